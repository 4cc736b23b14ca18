"""A node with `tokenAuthOn` in a cluster that hasn't adopted the setting."""

import asyncio
from collections.abc import Iterable
from typing import Any

import pytest

from tests.dispatch.environment import SessionStack
from tests.support.stack import InProcessLog
from tests.support.waiting import run_pending, until
from wukong.channel.commands import BAN_USER, QuitDevices, RestrictUser, SetToken
from wukong.channel.permissions import AUTH_FAIL, BAN
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.channel.users.presence import hash_token, sessions_of
from wukong.client import sign_token
from wukong.config.token_keys import load_token_keys
from wukong.constants import LEVEL_MASTER, LEVEL_SHARED, LEVEL_SLAVE, VISITORS_SUFFIX
from wukong.dispatch.login import LoginRefused

SECRET = "a secret of the backend and of the server"
VISITOR = f"guest{VISITORS_SUFFIX}"


async def start(own: dict[str, Any] | None = None, **stored: Any) -> SessionStack:
    stack = await SessionStack().start(Settings(format=NEWEST_FORMAT, **stored))
    stack.sessions.own_settings = Settings(**{"token_auth_on": True} | (own or {}))
    stack.sessions.token_keys, _ = load_token_keys([SECRET], [])
    await stack.execute("ann", SetToken("ann", 0, hash_token("stored"), LEVEL_MASTER))
    return stack


async def outcome(stack: SessionStack, uid: str, token: str) -> int | tuple[bool, int]:
    """The reason of a refusal, or whether the session may make calls, and its device level."""
    try:
        session = stack.registry.by_number[await stack.log_in(uid, token)]
    except LoginRefused as refused:
        return refused.reason
    return session.has_checked_token, session.level


async def test_invalid_tokens_are_refused_without_a_log_entry() -> None:
    stack = await start()
    entry_count = len(stack.log.entries)
    for token in ("", "made up", sign_token(SECRET, "ben"), sign_token(SECRET.upper(), "ann")):
        assert await outcome(stack, "ann", token) == AUTH_FAIL
    assert await outcome(stack, "ben", "stored") == AUTH_FAIL
    assert len(stack.log.entries) == entry_count


@pytest.mark.parametrize(("is_adopted", "stored_level"), [(False, LEVEL_SLAVE), (True, LEVEL_MASTER)])
async def test_valid_tokens_may_make_calls_but_stored_levels_wait(is_adopted: bool, stored_level: int) -> None:
    stack = await start(token_auth_on=is_adopted)
    assert await outcome(stack, "ann", "stored") == (True, stored_level)
    assert await outcome(stack, "ann", sign_token(SECRET, "ann")) == (True, LEVEL_SHARED)
    await stack.execute("ann", RestrictUser("ann", BAN_USER, True))
    assert await outcome(stack, "ann", "stored") == await outcome(stack, "ann", sign_token(SECRET, "ann")) == BAN


@pytest.mark.parametrize(
    ("own", "stored", "admitted"),
    [
        ({}, {"visitors_on": True}, []),
        ({"visitors_on": True}, {}, [VISITOR]),
        ({"visitors_on": True, "visitors_suffix": "-v"}, {"visitors_on": True}, ["guest-v"]),
        ({"visitors_on": True}, {"token_auth_on": True}, []),
        ({}, {"token_auth_on": True, "visitors_on": True}, [VISITOR]),
        ({"token_auth_on": False}, {"token_auth_on": True}, []),
        ({"token_auth_on": False}, {}, ["ann", VISITOR, "guest-v"]),
    ],
)
async def test_the_settings_that_require_tokens_decide_who_needs_none(
    own: dict[str, Any], stored: dict[str, Any], admitted: list[str]
) -> None:
    stack = await start(own, **stored)
    for uid in ("ann", VISITOR, "guest-v"):
        assert await outcome(stack, uid, "") == ((False, LEVEL_SLAVE) if uid in admitted else AUTH_FAIL)


async def test_a_visitor_with_a_stored_token_may_make_calls() -> None:
    stack = await start({"visitors_on": True})
    await stack.execute(VISITOR, SetToken(VISITOR, 0, hash_token("stored"), LEVEL_SLAVE))
    assert await outcome(stack, VISITOR, "stored") == (True, LEVEL_SLAVE)


async def test_a_lagging_node_proposes_no_login_with_a_revoked_token(monkeypatch: pytest.MonkeyPatch) -> None:
    async def catch_up(log: InProcessLog, groups: Iterable[int], timeout_s: float) -> None:
        log.release()
        log.commit()

    stack = await start()
    monkeypatch.setattr(InProcessLog, "barrier", catch_up)
    stack.log.paused.add(stack.node.node_id)
    stack.node.propose(stack.node.slot("ann"), QuitDevices("ann", [0]), None)
    stack.log.commit()
    login = asyncio.create_task(outcome(stack, "ann", "stored"))
    await run_pending()
    stack.log.release()
    assert await login == AUTH_FAIL
    assert sessions_of(stack.node.state_of("ann"), "ann") == []


async def test_a_login_that_a_logout_overtakes_is_refused_and_leaves_no_session() -> None:
    stack = await start()
    stack.log.hold = True
    stack.node.propose(stack.node.slot("ann"), QuitDevices("ann", [0]), None)
    login = asyncio.create_task(outcome(stack, "ann", "stored"))
    await until(lambda: any(session.incarnation for session in stack.registry.by_number.values()))
    stack.log.release()
    assert await login == AUTH_FAIL
    [number] = stack.registry.by_number
    stack.sessions.logout(number, "")
    await until(lambda: not sessions_of(stack.node.state_of("ann"), "ann"))
