"""An erasure in all channels visits those with the user's content, and reads little of the others."""

from collections.abc import AsyncIterator
from random import Random
from typing import Any

import pytest

from tests.api.calls import Api
from tests.api.retention_calls import run, write
from tests.support.seeds import seeds
from tests.support.stack import Stack
from wukong.api.admin import erasing
from wukong.api.data.resumable_work import RunPosition
from wukong.channel.commands import PostEvent, React, SendMessage
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.limits import KIB

# Each uid is a prefix or a suffix of another.
UIDS = ("7", "17", "71", "717")


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """One slot, so that pages have many channels."""
    async with Api(await Stack(slot_count=1).start()) as api:
        yield api


async def write_random_content(stack: Stack, random: Random) -> None:
    """Write random content to channels without members, and mark each user's content with their uid."""
    for number in range(200):
        channel, uid = ChannelId(random.choice((2, 6)), f"g{random.randrange(40)}"), random.choice(UIDS)
        text, messages = f"<by {uid}>", stack.messages(channel)
        match random.choice(("message", "command", "stream", "reaction")):
            case "reaction" if messages:
                command: Any = React(channel, messages[-1].message_seq, messages[-1].message_id, uid, text)
            case "stream":
                # Only a channel that exists accepts events.
                await stack.execute(0, SendMessage(channel, False, "other", b"hi", trusted=True))
                command = PostEvent(channel, f"n{number}", "main", "e", "stream.delta", 2, channel.id, uid, text=text)
            case kind:
                payload = text.encode() * random.choice((1, 1, 100))
                command = SendMessage(channel, kind == "command", uid, payload, trusted=True)
        await stack.execute(0, command)


def count_marks(stack: Stack, uid: str) -> int:
    return sum(f"<by {uid}>".encode() in row for _, row in stack.node.states[0].scan(b""))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(6)))
async def test_an_erasure_with_small_pages_leaves_nothing_for_a_visit_of_every_channel(
    api: Api, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    print("seed", seed)
    random = Random(seed)
    monkeypatch.setattr(erasing, "_SCAN_PAGE_ROWS", random.randint(1, 12))
    monkeypatch.setattr(erasing, "_SCAN_PAGE_BYTES", random.choice((200, 64 * KIB)))
    monkeypatch.setattr(erasing, "RUN_LIMIT_S", 3 * (seed % 2))
    await write_random_content(api.stack, random)
    for uid in UIDS:
        assert count_marks(api.stack, uid) > 20
        body = {"uid": uid, "reactions": True, "cursor": ""}
        while cursor := (await api.post("/erase", body))["cursor"]:
            body["cursor"] = cursor
        assert count_marks(api.stack, uid) == 0


async def test_an_erasure_continues_the_cursor_of_an_earlier_version(api: Api) -> None:
    """That cursor is the key of the last finished channel's head, and a zero byte."""
    channels = [ChannelId(2, name) for name in "abc"]
    for channel in channels:
        await write(api, 1, channel=channel)
        await write(api, 1, channel=channel, flags=4)
    cursor = str(RunPosition(0, channel_part(channels[0]) + b"\x00"))
    assert await api.post("/erase", {"uid": "alice", "cursor": cursor}) == {"erased": 4, "cursor": ""}


@pytest.mark.slow
async def test_an_erasure_reads_the_rows_of_strangers_once_and_in_small_pages(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasing, "_SCAN_PAGE_ROWS", 20)
    for number in range(400):
        await write(api, 1, uid="17", channel=ChannelId(2, f"g{number}"))
    for number in range(0, 400, 20):
        await write(api, 1, uid="17", channel=ChannelId(2, f"g{number}"), flags=4)
    for number in range(8):
        await api.stack.execute(0, SendMessage(ChannelId(6, f"{number}"), True, "17", b"x" * 30 * KIB, trusted=True))
    pages, scan = [], api.stack.store.scan
    monkeypatch.setattr(api.stack.store, "scan", lambda *a, **k: pages.append(scan(*a, **k)) or pages[-1])
    assert await run(api, path="/erase", uid="7") == (0, 1)
    assert len(pages) < 40 and sum(map(len, pages)) < 1.1 * 428
    assert max(sum(len(row) for _, row in page) for page in pages) < 100 * KIB
