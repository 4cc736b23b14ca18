"""`preview_bytes` in the calls that read pins, the originals of quotes, and changes."""

import json
from base64 import b64decode, b64encode
from typing import Any

import pytest

from tests.api.calls import GROUP, Api, create_group, send
from tests.api.user_calls.users import User

LIMIT_BYTES = 200
LONG = "x" * 5_000
PICTURE = {"type": 2, "width": 4, "height": 3, "size": 9, "url": "/a.png", "name": "a.png"}


def to_payload(content: Any) -> str:
    return b64encode(json.dumps(content).encode()).decode()


def read_content(message: dict[str, Any]) -> Any:
    return json.loads(b64decode(message["payload"]))


async def read_preview(api: Api, **fields: Any) -> dict[str, Any]:
    """Send a message, and return it as a preview."""
    await create_group(api, "a", "b")
    await send(api, **fields)
    answer = await User(api).in_group("messages", seqs=[1], preview_bytes=LIMIT_BYTES)
    [message] = answer["messages"]
    assert answer["cut"] == [1]
    assert len(b64decode(message["payload"])) <= LIMIT_BYTES
    return dict(message)


async def test_only_large_messages_are_cut_and_only_on_request(api: Api) -> None:
    await create_group(api, "a", "b")
    user = User(api)
    cursor = (await user.in_group("history"))["cursor"]
    contents = [{"type": 1, "content": text, "own": 1} for text in ("short", LONG)]
    for content in contents:
        await user.in_group("pin", message_id=(await send(api, payload=to_payload(content)))["message_idstr"])
    calls: list[tuple[str, dict[str, Any], str]] = [
        ("pins", {"above": 0}, "messages"),
        ("messages", {"seqs": [1, 2]}, "messages"),
        ("changes", {"cursor": cursor, "extras": 1}, "updates"),
    ]
    for name, body, field in calls:
        whole = await user.in_group(name, **body)
        assert ([read_content(each) for each in whole[field]], "cut" in whole) == (contents, False)
        answer = await user.in_group(name, **body, preview_bytes=LIMIT_BYTES)
        short, cut = answer[field]
        assert (answer["cut"], short) == ([2], whole[field][0])
        assert cut == whole[field][1] | {"payload": cut["payload"]}
        assert read_content(cut) == {"type": 1, "content": "x" * (LIMIT_BYTES - len('{"type":1,"content":""}'))}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("content", "preview"),
    [
        (PICTURE | {"padding": LONG, "content": "hi"}, PICTURE | {"content": "hi"}),
        ({"type": 8, "url": LONG, "name": "a", "content": [LONG]}, {"type": 8, "name": "a"}),
        ({"reply": {"message_seq": 7, "payload": LONG}}, {"reply": {"message_seq": 7}}),
        ({"type": LONG, "reply": LONG, "content": "hi"}, {"content": "hi"}),
        ({"reply": {"message_id": LONG}}, {}),
        ({"content": "你" * 2_000}, {"content": "你" * 62}),
        ({"content": "\x01" * 2_000}, {"content": "\x01" * 31}),
    ],
    ids=["picture", "long address", "reply", "odd types", "long id", "Chinese", "escapes"],
)
async def test_a_preview_keeps_the_parts_that_fit(api: Api, content: Any, preview: Any) -> None:
    assert read_content(await read_preview(api, payload=to_payload(content))) == preview


@pytest.mark.slow
@pytest.mark.parametrize("payload", [LONG.encode(), b"[" * 50_000, b'{"content":"\xff%b"}' % LONG.encode()])
async def test_a_payload_that_is_no_valid_json_object_is_cut_too(api: Api, payload: bytes) -> None:
    await read_preview(api, payload=b64encode(payload).decode())


async def test_a_long_number_is_cut_too(api: Api) -> None:
    assert (await read_preview(api, client_msg_no=LONG))["client_msg_no"] == "x" * 128


async def test_a_streamed_text_is_cut_and_comes_only_once(api: Api) -> None:
    await create_group(api, "a", "b")
    await send(api, client_msg_no="n", is_stream=1)
    event = {**GROUP, "from_uid": "a", "client_msg_no": "n", "event_id": "1", "event_type": "stream.delta"}
    await api.post("/message/event", event | {"payload": {"kind": "text", "delta": LONG}})
    answer = await User(api).in_group("messages", seqs=[1], preview_bytes=LIMIT_BYTES)
    assert (answer["cut"], b64decode(answer["messages"][0]["stream_data"])) == ([1], b"x" * LIMIT_BYTES)
    assert len(json.dumps(answer)) < len(LONG)
