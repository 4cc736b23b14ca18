"""The index follows the text of streamed messages. Uses a real search process."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.search.environment import SearchEnvironment
from wukong.channel.commands import EVENT_DELTA, PostEvent, SendMessage
from wukong.channel.schema.ids import ChannelId
from wukong.constants import SETTING_STREAM
from wukong.util.tasks import cancel_and_wait

CHAT = ChannelId(1, "ann@ben")
FOUND = [(CHAT.id, 1)]


@pytest.fixture
async def env(starts_server: None, tmp_path: Path) -> AsyncIterator[SearchEnvironment]:
    env = SearchEnvironment(tmp_path / "search")
    await env.stack.start()
    await env.stack.execute(CHAT.id, SendMessage(CHAT, False, "ann", b"{}", "n", 0, SETTING_STREAM))
    assert await env.find("noon") == []
    yield env
    await cancel_and_wait([env.life])


async def stream(env: SearchEnvironment, text: str, lane: str = "main", visibility: str = "") -> None:
    event = PostEvent(CHAT, "n", lane, text, "stream.delta", EVENT_DELTA, "ben", text=text, visibility=visibility)
    await env.stack.execute(CHAT.id, event)


@pytest.mark.parametrize("lane", ["main", "answer"])
async def test_a_stream_is_found_by_its_present_text(env: SearchEnvironment, lane: str) -> None:
    await stream(env, "at no", lane)
    assert (await env.find("no"), await env.find("noon")) == (FOUND, [])
    await stream(env, "on", lane)
    assert (await env.find("no"), await env.find("noon")) == ([], FOUND)


async def test_text_that_was_streamed_while_the_search_process_was_down_is_found(env: SearchEnvironment) -> None:
    await env.checkpoint_much_later()
    async with env.outage():
        await stream(env, "noon")
    await env.until_found(FOUND, "noon")
