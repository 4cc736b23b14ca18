"""Fixtures for tests of the HTTP API over a node in memory."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from tests.api.calls import Api
from tests.support.stack import Stack
from wukong.api.users import revocations


@pytest.fixture
async def api(stack: Stack) -> AsyncIterator[Api]:
    async with Api(stack) as api:
        yield api


@pytest.fixture(autouse=True)
def instant_revocations(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some tests request every route many times, and each revocation would wait for three seconds."""
    monkeypatch.setattr(revocations, "asyncio", SimpleNamespace(sleep=lambda seconds: asyncio.sleep(0)))
