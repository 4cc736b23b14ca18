"""The audit of the audience index finds planted differences and no others."""

import asyncio
import logging
from random import Random

import pytest

from tests.dispatch.environment import SessionStack
from wukong.channel.commands import PutChannel, RemoveMembers
from wukong.channel.schema.ids import ChannelId
from wukong.constants import GROUP
from wukong.dispatch.audience_audit import CHANNELS_PER_RUN, LOG_LINES_PER_RUN, USERS_LIMIT, AudienceAudit
from wukong.dispatch.session_registry import OPEN
from wukong.util.clock import SystemClock

TEAM = ChannelId(GROUP, "team")
PEOPLE = [f"u{number}" for number in range(USERS_LIMIT + 40)]


async def start_team(*uids: str) -> tuple[SessionStack, AudienceAudit]:
    stack = await SessionStack().start()
    if uids:
        await stack.execute("team", PutChannel(TEAM, None, list(uids)))
    for uid in uids:
        await stack.log_in(uid)
    parts = {"node": stack.node, "registry": stack.registry, "audience": stack.audience}
    return stack, AudienceAudit(**parts, clock=SystemClock(), rng=Random(5))


def remove_from_audience(stack: SessionStack, channel: ChannelId, uid: str) -> None:
    for session in stack.registry.sessions_of(uid):
        stack.audience.leave(channel, session)


async def test_members_with_sessions_are_the_audience() -> None:
    stack, audit = await start_team("ann", "bob")
    audit.check_channel(TEAM)
    await stack.execute("team", RemoveMembers(TEAM, ["bob"]))
    audit.check_channel(TEAM)
    assert (audit.checked_channels, audit.differences) == (2, 0)


async def test_a_missing_member_is_counted_and_logged(caplog: pytest.LogCaptureFixture) -> None:
    stack, audit = await start_team("ann", "bob")
    remove_from_audience(stack, TEAM, "bob")
    audit.check_channel(TEAM)
    assert audit.differences == 1
    (line,) = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert "bob of channel team (type 2)" in line.getMessage()


async def test_a_non_member_in_the_audience_is_counted() -> None:
    stack, audit = await start_team("ann")
    number = await stack.log_in("eve")
    stack.audience.join(TEAM, stack.registry.by_number[number])
    audit.check_channel(TEAM)
    assert audit.differences == 1


async def test_a_member_without_a_session_in_the_audience_is_counted() -> None:
    stack, audit = await start_team("ann")
    await stack.execute("team", PutChannel(TEAM, None, ["bob"]))
    bob = stack.registry.by_number[await stack.log_in("bob")]
    stack.registry.end(bob)
    audit.check_channel(TEAM)
    assert audit.differences == 1


async def test_a_user_may_be_missing_during_the_login() -> None:
    stack, audit = await start_team("ann")
    await stack.execute("team", PutChannel(TEAM, None, ["bob"]))
    stack.log.hold = True
    login = asyncio.ensure_future(stack.log_in("bob"))
    await asyncio.sleep(0)
    # The log has accepted the session, which has not joined its audiences yet.
    bob = stack.registry.by_number[2]
    stack.registry.start(2, 1)
    audit.check_channel(TEAM)
    assert audit.differences == 0
    login.cancel()
    bob.state = OPEN
    audit.check_channel(TEAM)
    assert audit.differences == 1


async def test_a_few_runs_find_any_difference() -> None:
    stack, audit = await start_team("ann", "bob")
    for name in range(30):
        await stack.execute(f"g{name}", PutChannel(ChannelId(GROUP, f"g{name}"), None, ["ann", "bob"]))
    audit.check_some_channels()
    assert 0 < audit.checked_channels <= CHANNELS_PER_RUN
    for _ in range(100):
        audit.check_some_channels()
    assert audit.differences == 0
    remove_from_audience(stack, ChannelId(GROUP, "g7"), "ann")
    remove_from_audience(stack, ChannelId(GROUP, "g7"), "bob")
    for _ in range(1_000):
        audit.check_some_channels()
        if audit.differences:
            break
    assert audit.differences > 0


async def test_a_part_of_a_large_channel_is_checked() -> None:
    stack, audit = await start_team(*PEOPLE)
    audit.check_channel(TEAM)
    assert audit.differences == 0
    for uid in PEOPLE[:200]:
        remove_from_audience(stack, TEAM, uid)
    for _ in range(10):
        audit.check_channel(TEAM)
    assert audit.differences > 0


async def test_differences_do_not_flood_the_log(caplog: pytest.LogCaptureFixture) -> None:
    stack, audit = await start_team(*PEOPLE[:20])
    for uid in PEOPLE[:20]:
        remove_from_audience(stack, TEAM, uid)
    audit.check_channel(TEAM)
    assert audit.differences == 20
    assert len([record for record in caplog.records if record.levelno == logging.ERROR]) == LOG_LINES_PER_RUN


async def test_a_run_without_clients_checks_nothing() -> None:
    _, audit = await start_team()
    audit.check_some_channels()
    assert (audit.checked_channels, audit.differences) == (0, 0)


async def test_a_run_ends_at_its_time_limit() -> None:
    stack, audit = await start_team("ann", "bob", "cleo")
    remove_from_audience(stack, TEAM, "cleo")
    audit.check_channel(TEAM, deadline=0.0)
    assert (audit.checked_channels, audit.differences) == (1, 0)
