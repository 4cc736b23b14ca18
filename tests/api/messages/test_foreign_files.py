"""A backend learns when it sends a file that the recipients could not open, or would lose."""

import json
from base64 import b64encode
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.edit_calls import edit
from tests.api.files.site import DATA, Site, payload_of, running_site
from wukong.api.messages import messages
from wukong.channel.commands import SendMessage
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.errors import Unavailable
from wukong.limits import MAX_FILE_URLS_PER_MESSAGE, MAX_FILES_PER_MESSAGE

OTHER = {"channel_id": "other", "channel_type": 2}


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with running_site(tmp_path / "files") as running:
        await create_group(running.api, "a", "b", channel_id="other")
        yield running


def encode(content: object) -> str:
    raw = content if isinstance(content, bytes) else json.dumps(content).replace("/", "\\/").encode()
    return b64encode(raw).decode()


async def send(site: Site, content: object, chat: dict[str, Any] = OTHER, **fields: Any) -> Any:
    return await site.api.call("POST", "/message/send", {**chat, "from_uid": "a", "payload": encode(content), **fields})


@pytest.mark.slow
@pytest.mark.parametrize("access", ["link", "members"])
async def test_a_file_of_another_chat_is_refused_before_its_message_is_proposed(site: Site, access: str) -> None:
    await site.api.post("/file/access", {"access": access})
    (sent, _), unsent = await site.send_file(), await site.upload()
    proposed_count = site.stack.commands(SendMessage)
    urls = (sent, unsent, f"{sent}?key=abc", sent.replace("127.0.0.1", "old.example"), sent.rpartition("/")[0])
    for url, kind in zip(urls * 2, (2, 3, 4, 5, 8, "2", "8", 2.0, 8, 8), strict=True):
        for fields in ({}, {"client_msg_no": "new"}, {"header": {"no_persist": 1}}):
            refusal = await send(site, {"type": kind, "url": url}, **fields)
            assert (refusal.status, "upload the file again" in refusal.body["msg"]) == (400, True), (url, kind)
    assert site.stack.commands(SendMessage) == proposed_count


async def test_all_other_messages_that_name_the_file_are_stored(site: Site) -> None:
    url, _ = await site.send_file()
    picture = {"type": 2, "url": url}
    for content in (
        {"type": 1, "content": url, "url": url},
        {"type": 1, "content": "nice", "reply": {"payload": picture}},
        {"type": 100, "url": url},
        {"type": 2, "url": f"https://example.com/view?of={url}"},
        {"type": 2, "url": f"http://another.example/wukong-files/wkfile{'f' * 36}/a.png"},
        {"type": 2, "url": [url]},
        [picture],
        url.encode(),
        b'{"type": 2, "url": "\xff%s"}' % url.encode(),
        b'{"a": %s "%s"' % (b"[" * 20_000, url.encode()),
    ):
        assert (await send(site, content)).status == 200, content
    assert (await send(site, picture, GROUP, from_uid="b")).status == 200
    assert (await send(site, picture, header={"sync_once": 1})).status == 200
    assert (await site.stack.client_sends(ChannelId(2, "other"), "a", json.dumps(picture).encode())).message_seq


async def test_the_repeat_of_a_forward_that_was_stored_unchecked_gets_its_first_result(site: Site, monkeypatch) -> None:
    picture = {"type": 2, "url": (await site.send_file())[0]}
    with monkeypatch.context() as patch:
        patch.setattr(messages, "refuse_foreign_file", AsyncMock())
        first = (await send(site, picture, client_msg_no="once")).body
    # A traced message skips the usual search for its first copy.
    for path in ("/message/send", "/message/send?trace=1"):
        body = {**OTHER, "from_uid": "a", "payload": encode(picture), "client_msg_no": "once"}
        assert (await site.api.post(path, body))["message_id"] == first["message_id"]
    assert (await send(site, picture, client_msg_no="twice")).status == 400


async def test_a_batch_names_the_recipients_who_could_not_open_its_file(site: Site) -> None:
    letter = {"type": 8, "url": await site.upload(channel_id="b", channel_type=1)}
    body = {"from_uid": "a", "subscribers": ["c", "b", "d"], "payload": encode(letter)}
    answer = await site.api.post("/message/sendbatch", body)
    assert (answer["fail_uids"], "another chat" in answer["reason"][1]) == (["c", "d"], True)
    assert [len(site.stack.messages(ChannelId(1, person_id("a", uid)))) for uid in "bcd"] == [1, 0, 0]


async def test_a_file_of_the_same_chat_waits_for_no_barrier(site: Site, monkeypatch) -> None:
    async def refuse(*_: object) -> None:
        raise Unavailable("a removal could overtake the message during this wait")

    picture = {"type": 2, "url": (await site.send_file())[0]}
    monkeypatch.setattr(site.stack.log, "barrier", refuse)
    assert (await send(site, picture, GROUP)).status == 200


async def test_a_foreign_thumbnail_and_the_unsent_file_of_another_sender_are_refused(site: Site) -> None:
    video = {"type": 5, "url": await site.upload(**OTHER), "cover": await site.upload()}
    assert "another chat" in (await send(site, video)).body["msg"]
    assert "another sender" in (await send(site, video | {"cover": ""}, from_uid="b")).body["msg"]


async def test_a_message_or_an_edit_with_too_many_files_is_refused(site: Site) -> None:
    url, links = await site.upload(), [f"wkfile{number:036x}" for number in range(MAX_FILES_PER_MESSAGE)]
    message_id = await site.send(*links[1:], url, url)
    assert await site.download(url) == DATA
    for urls in ([*links, url], [links[0]] * MAX_FILE_URLS_PER_MESSAGE + [url]):
        payload = payload_of(*urls)
        assert "too many files" in await site.api.refused("/message/send", {**GROUP, "payload": payload})
        change = edit({**GROUP, "message_id": message_id}, payload=payload)
        assert "too many files" in await site.api.refused("/message/update", change)
