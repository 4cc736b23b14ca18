"""Wukong follows the database."""

import asyncio
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from asgiref.sync import sync_to_async
from django.conf import settings
from django.contrib.auth.hashers import PBKDF2PasswordHasher, make_password
from django.core.management import CommandError, call_command
from django.db import transaction
from django.test import Client, override_settings
from projects import chat
from projects.chat import User, to_group, to_uid
from projects.models import Deletion, Project

from wukong.client import AdminClient, ApiRefused, ChannelType, LoginRefused, connect, sign_token, text_payload

pytestmark = pytest.mark.usefixtures("wukong")
OUTDATED_HASH = PBKDF2PasswordHasher().encode("old", "salt", iterations=1)


@pytest.fixture
def ann() -> User:
    return User.objects.create_user("ann@example.com")


@pytest.fixture
def ben() -> User:
    return User.objects.create_user("ben@example.com")


@pytest.fixture
def project(ann: User, ben: User) -> Project:
    project = Project.objects.create(name="Launch")
    project.members.add(ann, ben)
    return project


def read_members(wukong: AdminClient, project_id: int) -> set[int]:
    return {int(uid.removeprefix("user-")) for uid in asyncio.run(wukong.subscribers(to_group(project_id)))}


def can_log_in(user_id: int, token: str = "") -> bool:
    async def log_in() -> bool:
        uid = to_uid(user_id)
        try:
            async with connect(settings.WUKONG_WS, uid, token=token or sign_token(settings.WUKONG_TOKEN_SECRET, uid)):
                return True
        except LoginRefused:
            return False

    return asyncio.run(log_in())


@contextmanager
def outage() -> Iterator[None]:
    """Point Django at a port that refuses connections."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with override_settings(WUKONG_API=f"http://127.0.0.1:{closed.getsockname()[1]}"):
            yield


@contextmanager
def hanging_server(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """Point Django at a port that accepts connections and never responds. Each timeout is then logged."""
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.MonkeyPatch.context() as patch:
        patch.setattr(chat, "TIMEOUT_S", 0.2)
        with override_settings(WUKONG_API=f"http://127.0.0.1:{silent.getsockname()[1]}"):
            caplog.clear()
            yield


def change_user(user: User, **values: object) -> None:
    vars(user).update(values)
    user.save()


def test_members_are_synced_only_after_the_commit(wukong: AdminClient, project: Project, ann: User, ben: User) -> None:
    with transaction.atomic():
        project.members.remove(ben)
        assert read_members(wukong, project.pk) == {ann.pk, ben.pk}
    assert read_members(wukong, project.pk) == {ann.pk}


def test_a_rollback_changes_nothing(wukong: AdminClient, project: Project, ann: User, ben: User) -> None:
    with transaction.atomic():
        project.members.remove(ann)
        User.objects.filter(pk=ben.pk).delete()
        Project.objects.all().delete()
        transaction.set_rollback(True)
    assert read_members(wukong, project.pk) == {ann.pk, ben.pk}
    assert can_log_in(ben.pk)


def test_changes_from_both_sides_are_synced(wukong: AdminClient, project: Project, ann: User, ben: User) -> None:
    ann.projects.remove(project)
    assert read_members(wukong, project.pk) == {ben.pk}
    ann.projects.add(project)
    assert read_members(wukong, project.pk) == {ann.pk, ben.pk}
    ben.projects.clear()
    assert read_members(wukong, project.pk) == {ann.pk}
    project.members.set([ben])
    assert read_members(wukong, project.pk) == {ben.pk}
    project.members.clear()
    assert read_members(wukong, project.pk) == set()


def test_changes_in_the_admin_are_synced(wukong: AdminClient, client: Client, project: Project, ann: User) -> None:
    client.force_login(User.objects.create_superuser("boss"))
    client.post(f"/admin/projects/project/{project.pk}/change/", {"name": "Launch", "members": [ann.pk]})
    assert read_members(wukong, project.pk) == {ann.pk}
    client.post("/admin/projects/project/", {"action": "delete_selected", "_selected_action": project.pk, "post": "y"})
    assert read_members(wukong, project.pk) == set()


def test_a_slow_sync_does_not_bring_back_a_member_who_was_removed_meanwhile(
    wukong: AdminClient, project: Project, ann: User, ben: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def set_members_late(*arguments: object) -> None:
        monkeypatch.undo()
        await sync_to_async(project.members.remove)(ben)
        await chat.set_members(*arguments)

    monkeypatch.setattr(chat, "set_members", set_members_late)
    project.members.remove(ann)
    assert read_members(wukong, project.pk) == set()


def test_a_dismissed_user_has_no_access_until_they_return(
    wukong: AdminClient, project: Project, ann: User, ben: User
) -> None:
    ben.is_active = False
    ben.save()
    assert not can_log_in(ben.pk)
    assert read_members(wukong, project.pk) == {ann.pk}

    ben.is_active = True
    ben.save(update_fields=["is_active"])
    assert can_log_in(ben.pk)
    assert read_members(wukong, project.pk) == {ann.pk, ben.pk}


def test_a_deleted_user_has_no_access(wukong: AdminClient, project: Project, ann: User, ben: User) -> None:
    User.objects.filter(pk=ben.pk).delete()
    assert not can_log_in(ben.pk)
    assert read_members(wukong, project.pk) == {ann.pk}


@pytest.mark.parametrize("is_erased", [False, True])
def test_a_deleted_user_who_is_created_again_can_log_in(ben: User, is_erased: bool) -> None:
    User.objects.filter(pk=ben.pk).delete()
    if is_erased:
        call_command("sync_chat")
    User.objects.create_user(ben.username, pk=ben.pk)
    assert can_log_in(ben.pk)


def test_the_command_erases_deleted_users_and_then_removes_the_records(
    wukong: AdminClient, project: Project, ann: User, ben: User
) -> None:
    group, uids = to_group(project.pk), [to_uid(ann.pk), to_uid(ben.pk)]
    for uid in uids:
        asyncio.run(wukong.send_message(group, ChannelType.GROUP, text_payload("hello"), from_uid=uid))
    Deletion.objects.create(kind="user", object_id=ann.pk)  # Ann was deleted, and then restored from a backup.
    User.objects.filter(pk=ben.pk).delete()
    Project.objects.create(name="Closed").delete()
    with outage(), pytest.raises(CommandError):
        call_command("sync_chat")
    assert Deletion.objects.count() == 3

    call_command("sync_chat")
    history = asyncio.run(wukong.sync_messages(uids[0], group, ChannelType.GROUP))
    assert [each.recalled for each in history.messages] == [False, True]
    assert Deletion.objects.count() == 0
    assert not can_log_in(ben.pk)


def test_the_command_erases_no_user_whom_a_custom_manager_hides(
    wukong: AdminClient, project: Project, ben: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = to_group(project.pk)
    asyncio.run(wukong.send_message(group, ChannelType.GROUP, text_payload("hello"), from_uid=to_uid(ben.pk)))
    Deletion.objects.create(kind="user", object_id=ben.pk)
    monkeypatch.setattr(User, "objects", User.objects.exclude(pk=ben.pk))  # as after a soft deletion
    call_command("sync_chat")
    assert not asyncio.run(wukong.last_message(group, ChannelType.GROUP)).recalled


@pytest.mark.parametrize(
    ("change", "timeouts_count"),
    [
        pytest.param(lambda user: change_user(user, first_name="Anna"), 0, id="name"),
        pytest.param(lambda user: User.objects.create_user("new"), 0, id="new user"),
        pytest.param(lambda user: change_user(user, is_active=False), 1, id="dismissal"),
        pytest.param(lambda user: change_user(user, password=make_password("new")), 1, id="password"),
        pytest.param(lambda user: user.projects.clear(), 1, id="leaving"),
        pytest.param(lambda user: user.projects.set(user.projects.all()[:1]), 1, id="leaving some"),
        pytest.param(lambda user: User.objects.all().delete(), 1, id="deleted users"),
        pytest.param(lambda user: Project.objects.all().delete(), 1, id="deleted projects"),
    ],
)
def test_a_change_waits_for_at_most_one_timeout_and_a_name_for_none(
    project: Project, ann: User, change: Callable[[User], object], timeouts_count: int, caplog: pytest.LogCaptureFixture
) -> None:
    for name in ("Second", "Third"):
        ann.projects.create(name=name)
    Deletion.objects.create(kind="tokens", object_id=ann.pk)  # An earlier outage has left this revocation.
    with hanging_server(caplog):
        change(ann)
    assert len(caplog.messages) == timeouts_count


def test_the_next_change_after_a_timeout_is_synced(ann: User, ben: User, caplog: pytest.LogCaptureFixture) -> None:
    with hanging_server(caplog):
        change_user(ann, is_active=False)
    change_user(ben, is_active=False)
    assert [can_log_in(ann.pk), can_log_in(ben.pk)] == [True, False]


def test_a_new_password_ends_the_old_tokens_even_after_an_outage(wukong: AdminClient, ann: User, ben: User) -> None:
    tokens = {user.pk: sign_token(settings.WUKONG_TOKEN_SECRET, to_uid(user.pk)) for user in (ann, ben)}
    ann.save()
    with outage():
        ben.set_password("a new password")
        ben.save()
    assert [can_log_in(*each) for each in tokens.items()] == [True, True]

    ann.set_password("a new password")
    ann.save(update_fields=["password"])
    assert [can_log_in(*each) for each in tokens.items()] == [False, True]
    call_command("sync_chat")
    assert [can_log_in(*each) for each in tokens.items()] == [False, False]
    assert [can_log_in(user_id) for user_id in tokens] == [True, True]


def test_a_new_password_ends_the_tokens_only_after_the_groups_are_synced(
    project: Project, ann: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = sign_token(settings.WUKONG_TOKEN_SECRET, to_uid(ann.pk))
    logins = []

    async def try_token(*arguments: object) -> None:
        logins.append(await sync_to_async(can_log_in)(ann.pk, token))

    monkeypatch.setattr(chat, "set_members", try_token)
    ann.set_password("a new password")
    ann.save()
    assert [*logins, can_log_in(ann.pk, token)] == [True, False]


def test_a_login_that_upgrades_the_hash_neither_revokes_nor_needs_wukong(
    client: Client, ann: User, caplog: pytest.LogCaptureFixture
) -> None:
    User.objects.update(password=OUTDATED_HASH)
    with outage():
        assert client.login(username=ann.username, password="old")
    assert User.objects.get().password != OUTDATED_HASH
    assert (Deletion.objects.count(), caplog.messages) == (0, [])


@pytest.mark.parametrize(
    ("is_outdated", "change"),
    [
        (True, lambda user: user.set_password("new")),
        (True, User.set_unusable_password),
        (False, lambda user: setattr(user, "password", make_password("new"))),
    ],
)
def test_other_changes_of_the_hash_are_revocations(
    ann: User, is_outdated: bool, change: Callable[[User], None]
) -> None:
    User.objects.update(password=OUTDATED_HASH if is_outdated else make_password("old"))
    change(ann)
    with outage():
        ann.save(update_fields=["password"])
    assert Deletion.objects.filter(kind="tokens").count() == 1


def test_a_stale_user_revokes_only_if_it_writes_its_old_password_back(ann: User) -> None:
    User.objects.update(password=make_password("new"))
    with outage():
        ann.save(update_fields=["first_name"])
        assert Deletion.objects.count() == 0
        ann.save()
    assert Deletion.objects.count() == 1


def test_the_ban_of_a_moderator_outlasts_a_sync_and_a_dismissal(wukong: AdminClient, ann: User) -> None:
    asyncio.run(wukong.ban(to_uid(ann.pk), why="spam"))
    for is_active in (True, False, True):
        ann.is_active = is_active
        ann.save()
        assert not can_log_in(ann.pk)


def test_a_dismissal_replaces_a_ban_that_would_expire(wukong: AdminClient, ann: User) -> None:
    asyncio.run(wukong.ban(to_uid(ann.pk), seconds=600))
    ann.is_active = False
    ann.save()
    [ban] = asyncio.run(wukong.ask(list[dict], "GET", "/user/restricted", query={"uid": to_uid(ann.pk)}))
    assert ban["until"] == 0


def test_the_chat_of_a_deleted_project_is_neither_listed_nor_readable(
    wukong: AdminClient, project: Project, ann: User
) -> None:
    uid, group = to_uid(ann.pk), to_group(project.pk)
    asyncio.run(wukong.send_message(group, ChannelType.GROUP, text_payload("the budget")))
    assert group in str(asyncio.run(wukong.user_call(uid, "conversations")))

    project.delete()
    assert group not in str(asyncio.run(wukong.user_call(uid, "conversations")))
    with pytest.raises(ApiRefused) as refusal:
        asyncio.run(wukong.user_call(uid, "history", {"channel_id": group, "channel_type": ChannelType.GROUP}))
    assert refusal.value.code == "channel_not_accessible"


def test_the_command_repairs_what_an_outage_has_missed(
    wukong: AdminClient, project: Project, ann: User, ben: User
) -> None:
    dismissed, deleted, returned = (User.objects.create_user(name, is_active=name != "c") for name in "abc")
    project.members.add(dismissed, deleted, returned)
    closed = Project.objects.create(name="Closed")
    closed.members.add(ann)
    with outage():
        project.members.remove(ben)
        dismissed.is_active, returned.is_active = False, True
        dismissed.save()
        returned.save()
        User.objects.filter(pk=deleted.pk).delete()
        Project.objects.filter(pk=closed.pk).delete()
        opened = ben.projects.create(name="Opened")
        with pytest.raises(CommandError, match="8 of 8"):
            call_command("sync_chat")
    assert read_members(wukong, project.pk) == {ann.pk, ben.pk, dismissed.pk, deleted.pk}

    call_command("sync_chat")
    assert read_members(wukong, project.pk) == {ann.pk, returned.pk}
    assert read_members(wukong, closed.pk) == set()
    assert read_members(wukong, opened.pk) == {ben.pk}
    assert [can_log_in(user.pk) for user in (dismissed, deleted, returned)] == [False, False, True]


def test_the_command_removes_more_than_a_page_of_members(
    wukong: AdminClient, project: Project, ann: User, ben: User
) -> None:
    strangers = [to_uid(1_000_000 + number) for number in range(2_500)]
    asyncio.run(wukong.add_subscribers(to_group(project.pk), ChannelType.GROUP, strangers))
    call_command("sync_chat")
    assert read_members(wukong, project.pk) == {ann.pk, ben.pk}


def test_the_command_continues_after_a_failure_and_reports_it(
    wukong: AdminClient, project: Project, ann: User, ben: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    User.objects.filter(pk=ben.pk).update(is_active=False)
    monkeypatch.setattr(chat, "BANNED_BY", "x" * 40_000)  # Wukong refuses a ban with such a long name.
    with pytest.raises(CommandError, match="1 of 3"):
        call_command("sync_chat")
    assert read_members(wukong, project.pk) == {ann.pk}
