"""A message that is sent again with a new upload of its files."""

import json
from base64 import b64decode
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.api.calls import GROUP, send
from tests.api.files.site import DATA, DAY_S, Site, id_of, payload_of, running_site
from wukong.channel.commands import RaiseFormat, SendMessage
from wukong.channel.messages.idempotency import replace_payload
from wukong.channel.schema.formats import FILES_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId

pytestmark = pytest.mark.slow


LUNCH = ChannelId(2, "g")


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with running_site(tmp_path, keep_deleted_ms=1_000) as site:
        yield site


async def send_numbered(site: Site, *urls: str, uid: str = "a") -> dict:
    return await send(site.api, from_uid=uid, payload=payload_of(*urls), client_msg_no="invoice")


async def test_a_repeat_names_the_first_files_and_its_own_uploads_expire(site: Site) -> None:
    urls, spare_urls = [[await site.upload(), await site.upload(name="cover.png")] for _ in range(2)]
    first, repeat = await send_numbered(site, *urls), await send_numbered(site, *spare_urls)
    assert "payload" not in first
    assert repeat == first | {"payload": payload_of(*urls)}
    assert (await site.stack.client_sends(LUNCH, "a", b64decode(payload_of(*spare_urls)), "invoice")).duplicate
    await site.sweep_after(2 * DAY_S + 1)
    assert site.stored() == set(map(id_of, urls))
    assert await site.download(urls[0]) == DATA


async def test_another_name_sender_or_number_makes_a_new_message(site: Site) -> None:
    await send_numbered(site, await site.upload())
    await send_numbered(site, await site.upload(uid="b"), uid="b")
    await site.send(await site.upload(), client_msg_no="other")
    assert (await send_numbered(site, await site.upload(name="other.png")))["message_seq"] == 4


@pytest.mark.parametrize("change", ["edit", "recall", "erase"])
async def test_a_changed_or_deleted_message_does_not_return(site: Site, change: str) -> None:
    message_id = (await send_numbered(site, await site.upload()))["message_idstr"]
    if change == "erase":
        await site.api.post("/erase", {**GROUP, "uid": "a"})
    else:
        await (site.edit(message_id, 0) if change == "edit" else site.recall(message_id))
    repeat = await send_numbered(site, await site.upload())
    assert repeat["message_idstr"] == message_id
    assert not json.loads(b64decode(repeat["payload"])).get("urls")


async def test_a_message_that_a_hook_has_changed_is_recognised(site: Site) -> None:
    command = SendMessage(LUNCH, False, "a", b64decode(payload_of(await site.upload())), "invoice")
    await site.stack.execute(LUNCH.id, replace_payload(site.stack.node.state_of(LUNCH.id), command, b"{}"))
    assert (await send_numbered(site, await site.upload()))["message_seq"] == 1


async def test_a_message_that_was_stored_before_format_13_is_recognized_as_a_repeat(tmp_path: Path) -> None:
    async with running_site(tmp_path, log_format=FILES_FORMAT) as site:
        await send_numbered(site, url := await site.upload())
        await site.stack.execute(0, RaiseFormat(NEWEST_FORMAT))
        assert (await send_numbered(site, url))["message_seq"] == 1
