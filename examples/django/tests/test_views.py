"""Only logged-in users get tokens and names."""

import asyncio

import pytest
from django.conf import settings
from django.test import Client
from projects.chat import User, to_group, to_uid
from projects.models import Project

from wukong.client import AdminClient, LoginRefused, connect

MARKUP = "<img src=x>"


@pytest.fixture
def user(client: Client, db: None) -> User:
    user = User.objects.create_user("ann", first_name=MARKUP)
    client.force_login(user)
    return user


def test_a_token_logs_in_only_its_user(wukong: AdminClient, client: Client, user: User) -> None:
    token = client.post("/chat/token").json()["token"]

    async def log_in(uid: str) -> None:
        async with connect(settings.WUKONG_WS, uid, token=token):
            pass

    asyncio.run(log_in(to_uid(user.pk)))
    with pytest.raises(LoginRefused):
        asyncio.run(log_in(to_uid(user.pk + 1)))


@pytest.mark.parametrize("path", ["/chat/token", "/chat/profiles"])
def test_strangers_forged_requests_and_dismissed_users_are_refused(client: Client, user: User, path: str) -> None:
    assert Client().post(path).status_code == 401

    other_site = Client(enforce_csrf_checks=True)
    other_site.force_login(user)
    assert other_site.post(path).status_code == 403

    user.is_active = False
    user.save()
    assert client.post(path).status_code == 401


def test_a_user_gets_the_names_of_only_their_own_projects(client: Client, user: User) -> None:
    own, secret = user.projects.create(name="Launch"), Project.objects.create(name="Merger")
    ids = [to_group(own.pk), to_group(secret.pk), "project-" + "9" * 30, "project-²", ""]
    assert client.post("/chat/profiles", {"id": ids, "type": 2}).json() == {to_group(own.pk): {"name": "Launch"}}


def test_another_spelling_of_a_uid_is_not_that_user(client: Client, user: User) -> None:
    assert client.post("/chat/profiles", {"id": [f"user-0{user.pk}", user.pk], "type": 1}).json() == {}


def test_a_deleted_user_is_not_shown_by_their_uid(client: Client, user: User) -> None:
    uid = f"user-{user.pk + 1}"
    assert client.post("/chat/profiles", {"id": [uid], "type": 1}).json() == {uid: {"name": "Deleted user"}}


def test_names_are_escaped(client: Client, user: User) -> None:
    user.projects.create(name=MARKUP).members.add(User.objects.create_user("ben", last_name=MARKUP))
    page = client.get("/").text
    assert MARKUP not in page
    assert page.count("&lt;img src=x&gt;") == 3
