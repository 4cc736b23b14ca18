"""To test your own project with a real Wukong server, copy these fixtures and local_wukong.py."""

import secrets
from collections.abc import Iterator

import django.conf
import pytest
from local_wukong import run_wukong

from wukong.client import AdminClient


def pytest_configure() -> None:
    django.conf.settings.SECRET_KEY = secrets.token_hex()


@pytest.fixture(scope="session")
def wukong_settings(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """Start one server for all tests, on free ports and with new secrets."""
    with run_wukong(tmp_path_factory.mktemp("wukong")) as values:
        yield values


@pytest.fixture(autouse=True)
def wukong(wukong_settings: dict[str, str], settings, transactional_db) -> AdminClient:
    """Point Django at that server. With the fixture `db`, nothing would commit, so nothing would be synced."""
    for name, value in wukong_settings.items():
        setattr(settings, name, value)
    return AdminClient(settings.WUKONG_API, settings.WUKONG_BACKEND_TOKEN)
