"""The index follows the restore of a channel. Uses a real search process."""

import asyncio

import pytest

from tests.search.environment import SearchEnvironment
from tests.search.test_indexer import GROUPS, env  # noqa: F401 - a fixture
from wukong.channel.commands import Command, EraseMessages, PutChannel, RestoreMessages, TrimMessages


@pytest.mark.slow
@pytest.mark.parametrize("is_missed", [False, True])
async def test_a_message_that_is_restored_after_retention_is_found(
    env: SearchEnvironment,  # noqa: F811
    is_missed: bool,
) -> None:
    group = GROUPS[0]
    await env.stack.execute(group.id, PutChannel(group, None, ["u0"]))
    for text in ("zebra", "other"):
        await env.send(group, "u0", text)
    await env.until_found([(group.id, 1)], "zebra")
    backup = env.stack.messages(group)
    await env.stack.execute(group.id, TrimMessages(group, False, 1))
    await env.until_found([], "zebra")
    if is_missed:
        env.stack.node._on_effects = lambda effects: None
    await env.stack.execute(group.id, RestoreMessages(group, backup))
    if is_missed:
        env.feed.handle_snapshot(env.stack.node.slot(group.id))
    await env.until_found([(group.id, 1)], "zebra")


@pytest.mark.slow
@pytest.mark.parametrize("deletion", [TrimMessages(GROUPS[0], False, 1), EraseMessages(GROUPS[0], False, "u0", [1])])
async def test_a_message_is_found_if_a_node_applies_its_deletion_and_its_restore_in_one_step(
    env: SearchEnvironment,  # noqa: F811
    deletion: Command,
) -> None:
    """A node does that when it catches up with the log."""
    group = GROUPS[0]
    await env.stack.execute(group.id, PutChannel(group, None, ["u0"]))
    await env.send(group, "u0", "zebra")
    await env.until_found([(group.id, 1)], "zebra")
    restore = RestoreMessages(group, env.stack.messages(group))
    await asyncio.gather(env.stack.execute(group.id, deletion), env.stack.execute(group.id, restore))
    await env.commit()
    assert await env.find("zebra") == [(group.id, 1)]
