"""A backend learns when it sends a private file that the recipients could not open."""

import json
from base64 import b64encode
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.files.site import Site, running_site
from wukong.channel.commands import SendMessage
from wukong.channel.schema.ids import ChannelId
from wukong.errors import Unavailable

OTHER = {"channel_id": "other", "channel_type": 2}


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with running_site(tmp_path / "files") as running:
        await create_group(running.api, "a", "b", channel_id="other")
        yield running


async def make_private(site: Site) -> None:
    await site.api.post("/file/access", {"access": "members"})


def encode(content: object) -> str:
    raw = content if isinstance(content, bytes) else json.dumps(content).replace("/", "\\/").encode()
    return b64encode(raw).decode()


async def send(site: Site, content: object, chat: dict[str, Any] = OTHER, **fields: Any) -> Any:
    return await site.api.call("POST", "/message/send", {**chat, "from_uid": "a", "payload": encode(content), **fields})


@pytest.mark.slow
async def test_a_file_message_with_the_file_of_another_chat_is_refused_before_it_is_proposed(site: Site) -> None:
    await make_private(site)
    (sent, _), unsent = await site.send_file(), await site.upload()
    proposed_count = site.stack.commands(SendMessage)
    urls = (sent, unsent, f"{sent}?key=abc", sent.replace("127.0.0.1", "old.example"), sent.rpartition("/")[0])
    for url, kind in zip(urls * 2, (2, 3, 4, 5, 8, "2", "8", 2.0, 8, 8), strict=True):
        for fields in ({}, {"client_msg_no": "new"}, {"header": {"no_persist": 1}}):
            refusal = await send(site, {"type": kind, "url": url}, **fields)
            assert (refusal.status, "upload the file again" in refusal.body["msg"]) == (400, True), (url, kind)
    assert site.stack.commands(SendMessage) == proposed_count


async def test_all_other_messages_that_name_the_file_are_stored(site: Site) -> None:
    await make_private(site)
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


async def test_the_repeat_of_a_forward_from_before_the_files_were_private_gets_its_first_result(site: Site) -> None:
    picture = {"type": 2, "url": (await site.send_file())[0]}
    first = (await send(site, picture, client_msg_no="once")).body
    await make_private(site)
    # A traced message skips the usual search for its first copy.
    for path in ("/message/send", "/message/send?trace=1"):
        body = {**OTHER, "from_uid": "a", "payload": encode(picture), "client_msg_no": "once"}
        assert (await site.api.post(path, body))["message_id"] == first["message_id"]
    assert (await send(site, picture, client_msg_no="twice")).status == 400


async def test_a_batch_names_the_recipients_who_could_not_open_its_file(site: Site) -> None:
    letter = {"type": 8, "url": await site.upload(channel_id="b", channel_type=1)}
    body = {"from_uid": "a", "subscribers": ["c", "b", "d"], "payload": encode(letter)}
    assert (await site.api.post("/message/sendbatch", body))["fail_uids"] == []
    await make_private(site)
    answer = await site.api.post("/message/sendbatch", body)
    assert (answer["fail_uids"], "another chat" in answer["reason"][1]) == (["c", "d"], True)
    assert len((await site.user("c").call("history", channel_id="a", channel_type=1))["messages"]) == 1


async def test_a_forward_of_a_public_file_waits_for_no_barrier(site: Site, monkeypatch) -> None:
    async def refuse(*_: object) -> None:
        raise Unavailable("a removal could overtake the message during this wait")

    picture = {"type": 2, "url": (await site.send_file())[0]}
    monkeypatch.setattr(site.stack.log, "barrier", refuse)
    assert (await send(site, picture)).status == 200
