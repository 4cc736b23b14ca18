"""Only the tests that ask for a server get one."""

import asyncio

import pytest
from django.conf import settings
from projects.chat import User, get_admin

from wukong.client import AdminClient, ApiRefused


@pytest.mark.parametrize("database", ["db", "transactional_db"])
def test_a_test_without_the_fixture_contacts_no_server(database: str, request: pytest.FixtureRequest) -> None:
    request.getfixturevalue(database)
    get_admin.cache_clear()
    user = User.objects.create_user("ann")
    user.projects.create(name="Launch")
    user.delete()
    assert (settings.WUKONG_API, get_admin.cache_info().misses) == ("", 0)


@pytest.mark.parametrize("wukong_config", [{"WK_WUKONG_BACKENDMAYERASE": "false"}])
def test_a_test_can_change_the_settings_of_its_server(wukong: AdminClient) -> None:
    with pytest.raises(ApiRefused) as refusal:
        asyncio.run(wukong.erase_account("ann"))
    assert refusal.value.code == "erasure_off"
