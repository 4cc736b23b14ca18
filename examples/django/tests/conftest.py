"""To test your own project with a real Wukong server, copy these fixtures and local_wukong.py."""

import secrets
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache

import django.conf
import pytest
from local_wukong import run_wukong

from wukong.client import AdminClient


def pytest_configure() -> None:
    """Without the fixture `wukong`, a test has no server, and none of your real secrets."""
    django.conf.settings.WUKONG_API = django.conf.settings.WUKONG_WS = ""
    for name in ("SECRET_KEY", "WUKONG_BACKEND_TOKEN", "WUKONG_TOKEN_SECRET", "WUKONG_WEBHOOK_SECRET"):
        setattr(django.conf.settings, name, secrets.token_hex())


@pytest.fixture(scope="session")
def start_wukong(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., dict[str, str]]]:
    """Start servers on free ports and with new secrets. Tests with the same configuration share one."""
    with ExitStack() as servers:
        yield cache(lambda **config: servers.enter_context(run_wukong(tmp_path_factory.mktemp("wukong"), config)))


@pytest.fixture
def wukong_config() -> dict[str, str]:
    """The server's settings, as environment variables. Override or parametrize this fixture to change them."""
    return {}


@pytest.fixture
def wukong(
    start_wukong: Callable[..., dict[str, str]], wukong_config: dict[str, str], settings, transactional_db
) -> AdminClient:
    """Point Django at a server. With the fixture `db`, nothing would commit, so nothing would be synced."""
    for name, value in start_wukong(**wukong_config).items():
        setattr(settings, name, value)
    return AdminClient(settings.WUKONG_API, settings.WUKONG_BACKEND_TOKEN)
