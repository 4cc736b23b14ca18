"""Syncs each change after its transaction has committed, so that a rollback changes nothing in Wukong."""

from collections.abc import Iterable
from typing import NamedTuple

from django.contrib.auth.hashers import get_hasher
from django.db import transaction
from django.db.models.signals import m2m_changed, post_delete, post_save, pre_delete, pre_save
from django.dispatch import receiver

from .chat import User, revoke_old_tokens, sync_ban, sync_on_commit, sync_project
from .models import Deletion, Project


class Access(NamedTuple):
    """The attributes of a user that decide whether their tokens are valid."""

    is_active: bool
    password: str


def sync_projects_on_commit(project_ids: Iterable[int]) -> None:
    for project_id in project_ids:
        sync_on_commit(sync_project, project_id)


@transaction.atomic
def sync_projects_of_user_on_commit(user: User) -> None:
    # Without this lock, another transaction could add the user to a project that the list then lacks.
    User.objects.select_for_update().filter(pk=user.pk).first()
    sync_projects_on_commit(user.projects.values_list("pk", flat=True))


@receiver(m2m_changed, sender=Project.members.through)
def on_members_changed(instance: Project | User, action: str, pk_set: set[int] | None, **kwargs: object) -> None:
    # After `user.projects.clear()`, the user's projects are unknown. Django sends "pre_" inside the transaction too.
    if not action.startswith("pre_"):
        return
    if isinstance(instance, Project):
        sync_projects_on_commit([instance.pk])
    elif action == "pre_clear":
        sync_projects_of_user_on_commit(instance)
    else:
        sync_projects_on_commit(pk_set)


@receiver(post_delete, sender=Project)
def on_project_deleted(instance: Project, **kwargs: object) -> None:
    Deletion.objects.create(kind="project", object_id=instance.pk)
    sync_projects_on_commit([instance.pk])


def is_hash_upgrade(user: User, old_hash: str) -> bool:
    """Whether a login has replaced an outdated hash of the same password. Django then clears `_password`."""
    hasher = get_hasher()
    is_outdated = not old_hash.startswith(f"{hasher.algorithm}$") or hasher.must_update(old_hash)
    return is_outdated and user._password is None and user.has_usable_password()


def read_access(user: User) -> Access | None:
    """Read the database, because an instance may be outdated, and a save may write only some of its fields."""
    stored = User.objects.filter(pk=user.pk).first()
    return stored and Access(stored.is_active, stored.password)


@transaction.atomic  # Otherwise, each sync would run immediately, and wait for its own timeout.
def sync_access_on_commit(user: User) -> None:
    sync_on_commit(sync_ban, user.pk)
    sync_projects_of_user_on_commit(user)
    # A revocation must come last. Other tabs then ask for a token, and need the new session cookie by that time.
    sync_on_commit(revoke_old_tokens, user.pk)


@receiver(pre_save, sender=User)
def on_user_saving(instance: User, update_fields: frozenset[str] | None, **kwargs: object) -> None:
    old = read_access(instance)
    if not old and instance.pk is not None:
        instance._may_be_recreated = True  # A deleted user with this key, as in a restored backup, is still banned.
    vars(instance).setdefault("_old_access", old)  # Another handler may save the user again before ours runs.
    if not old or old.password == instance.password or (update_fields is not None and "password" not in update_fields):
        return
    if update_fields == {"password"} and is_hash_upgrade(instance, old.password):
        instance._old_access = old._replace(password=instance.password)
    else:
        Deletion.objects.create(kind="tokens", object_id=instance.pk)


@receiver(post_save, sender=User)
def on_user_saved(instance: User, **kwargs: object) -> None:
    # Other changes, such as a new user, a new name or a login, must not wait for Wukong.
    old = vars(instance).pop("_old_access", None)
    if vars(instance).pop("_may_be_recreated", False) or (old and old != read_access(instance)):
        sync_access_on_commit(instance)


@receiver(pre_delete, sender=User)
def on_user_deleting(instance: User, **kwargs: object) -> None:
    Deletion.objects.create(kind="user", object_id=instance.pk)
    sync_access_on_commit(instance)
