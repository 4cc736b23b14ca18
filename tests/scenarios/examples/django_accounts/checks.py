"""The tests that run in the copy of the Django example whose users are accounts."""

import asyncio

from accounts.models import Account
from django.core.management import call_command
from django.test import Client
from projects.models import Deletion, Project

from wukong.client import AdminClient


def test_members_bans_and_deletions_are_synced(wukong: AdminClient) -> None:
    ann, ben, cora = (Account.objects.create(handle=name) for name in ("ann", "ben", "cora"))
    project = Project.objects.create(name="Launch")
    project.members.add(ann, ben, cora)
    gone = {f"user-{each.pk}" for each in (ben, cora)}
    ben.has_left = True
    ben.save(update_fields=["has_left"])
    cora.delete()
    assert asyncio.run(wukong.subscribers(f"project-{project.pk}")) == [f"user-{ann.pk}"]
    assert {each.uid for each in asyncio.run(wukong.restricted())} == gone

    ann.set_password("new")
    ann.save()
    call_command("sync_chat")
    assert Deletion.objects.count() == 0


def test_the_pages_and_profiles_show_names(client: Client, db: None) -> None:
    ann, ben = (Account.objects.create(handle=name) for name in ("ann", "ben"))
    ann.projects.create(name="Launch").members.add(ben)
    client.force_login(ann)
    uid = f"user-{ben.pk}"
    assert f'#chat={uid}&amp;type=1">ben</a>' in client.get("/").text
    assert client.post("/chat/profiles", {"id": [uid, "user-x"], "type": 1}).json() == {uid: {"name": "ben"}}
