"""The index follows the restore of a channel. Uses a real search process."""

import pytest

from tests.search.environment import SearchEnvironment
from tests.search.test_indexer import GROUPS, env  # noqa: F401 - a fixture
from wukong.channel.commands import PutChannel, RestoreMessages, TrimMessages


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
