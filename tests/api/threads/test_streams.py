"""Streamed replies: posting their events, and who may read them."""

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.threads.calls import as_channel, new_root, set_member, text
from wukong.channel.commands import PutSettings
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import person_id
from wukong.channel.schema.rows import Settings, encode

with_each_version = pytest.mark.parametrize("version", [2, 3])


async def use_version(api, version):
    await api.stack.execute(0, PutSettings(encode(Settings(format=NEWEST_FORMAT, api_version=version))))


async def begin(api, thread, number="s", **fields):
    body = {"from_uid": "a", "payload": text(""), "client_msg_no": number, "setting": 2}
    assert (await api.post("/message/send", thread | body | fields))["reason"] == 1


async def write(api, thread, words, number="s", **fields):
    event = {"client_msg_no": number, "event_id": words, "event_type": "stream.snapshot"}
    await api.post("/message/event", as_channel(thread) | event | {"payload": {"kind": "text", "text": words}} | fields)


async def read(api, thread, number="s", **fields):
    """The streamed text, or None if it is withheld or the reader is refused."""
    answer = await api.call("POST", "/message/eventsync", as_channel(thread) | {"client_msg_no": number} | fields)
    assert answer.status in (200, 400)
    events = answer.body["data"]["events"] if answer.status == 200 else []
    return events[0]["payload"]["text"] if events else None


@with_each_version
async def test_each_id_of_a_thread_in_a_one_to_one_chat_finds_its_stream(api, version):
    for_a = await new_root(api, {"channel_id": "b", "channel_type": 1})
    for_b, stored = for_a | {"channel_id": "a"}, for_a | {"channel_id": person_id("a", "b")}
    await use_version(api, version)
    await begin(api, for_a)
    for words, thread, fields in (("1", for_a, {"from_uid": "a"}), ("2", for_a, {}), ("3", stored, {})):
        await write(api, thread, words, **fields)
        assert await read(api, thread, **fields) == words
    assert await read(api, for_a, login_uid="a") == await read(api, for_b, login_uid="b") == "3"
    assert await read(api, for_b, login_uid="b", from_uid="a") == await read(api, for_a, login_uid="b") == "3"
    assert await read(api, stored, login_uid="c") is await read(api, for_a, login_uid="c") is None
    await api.post("/user/forget", {"uid": "b"})
    assert await read(api, for_b, login_uid="b") is None


@with_each_version
async def test_a_former_member_reads_no_text_that_was_streamed_after_they_left(api, version):
    await create_group(api, "a", "b", "c")
    thread = await new_root(api)
    await use_version(api, version)
    await begin(api, thread)
    await write(api, thread, "before")
    assert await read(api, thread, login_uid="b") == "before"
    await set_member(api, "b", is_member=False)
    await begin(api, thread, "later")
    for number in ("s", "later"):
        await write(api, thread, "after", number)
        assert [await read(api, thread, number, login_uid=uid) for uid in "bc"] == [None, "after"]


@pytest.mark.parametrize(("version", "no_persist"), [(2, 0), (2, 1), (3, 0)])
async def test_a_hidden_root_hides_the_streams_of_its_thread(api, version, no_persist):
    await create_group(api, "a")
    await api.post("/channel/rules", GROUP | {"history": "joined"})
    thread = await new_root(api)
    await set_member(api, "b", is_member=True)
    await use_version(api, version)
    await begin(api, thread, no_persist=no_persist)
    await write(api, thread, "secret")
    assert [await read(api, thread, login_uid=uid) for uid in "ab"] == ["secret", None]
