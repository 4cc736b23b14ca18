"""A file is uploaded for a chat, can be sent in any of its threads, and is as visible as its reply."""

import json
from base64 import b64encode

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.files.site import DATA, DAY_S, running_site
from tests.api.threads.calls import as_channel, new_root, set_member
from tests.api.user_calls.users import code_of
from wukong.channel.commands import SendMessage
from wukong.channel.schema.formats import THREADS_FORMAT
from wukong.channel.schema.ids import ChannelId, Thread

OTHER = {"channel_id": "other", "channel_type": 2}


@pytest.fixture
async def site(tmp_path):
    async with running_site(tmp_path / "files", access="members") as running:
        yield running


async def with_key(site, url, uid="b", chat=GROUP):
    return (await site.user(uid).call("file_urls", **chat, urls=[url]))["urls"][0]


async def test_a_file_for_the_chat_or_any_thread_is_bound_by_the_first_message_that_has_it(site):
    await create_group(site.api, "a", "b", **OTHER)
    first, second = await new_root(site.api), await new_root(site.api)
    for uploaded_for, sent_in in ((GROUP, first), (first, first), (first, second), (first, GROUP)):
        url = await site.upload(**uploaded_for)
        message_id = await site.send(url, **sent_in)
        link_id = await site.send(url, **first)
        keyed = await with_key(site, url)
        assert keyed == await with_key(site, url, chat=second)
        assert await with_key(site, url, chat=OTHER) is None
        await site.user().call("recall", **first, message_id=link_id)
        assert await site.download(keyed) == DATA
        await site.user().call("recall", **sent_in, message_id=message_id)
        assert await site.download(keyed) == 404


async def test_a_backend_sends_a_chats_files_in_its_threads_but_not_in_those_of_other_chats(site):
    await create_group(site.api, "a", "b", **OTHER)
    thread, elsewhere = await new_root(site.api), await new_root(site.api, OTHER)
    target = await site.api.post("/file/upload", as_channel(thread) | {"from_uid": "a", "size": len(DATA)})
    assert await site.code("PUT", target["uploadUrl"], data=DATA) == (200, "")
    body = {"from_uid": "a", "payload": b64encode(json.dumps({"type": 2, "url": target["url"]}).encode()).decode()}
    for where in (thread, GROUP):
        assert (await site.api.call("POST", "/message/send", elsewhere | body)).body["code"] == "file_of_other_chat"
        assert (await site.api.post("/message/send", where | body))["reason"] == 1
    assert await site.download(await with_key(site, target["url"])) == DATA


async def test_nobody_gets_a_file_of_a_thread_that_does_not_exist_for_them(site):
    thread = await new_root(site.api)
    await set_member(site.api, "c", is_member=True)
    await site.send(url := await site.upload(), **thread)
    of_b, of_c = await with_key(site, url), await with_key(site, url, "c")
    assert await site.download(of_c) == DATA
    await site.api.post("/channel/rules", GROUP | {"history": "joined"})
    assert (await site.download(of_b), await site.download(of_c), await with_key(site, url, "c")) == (DATA, 403, None)
    assert await with_key(site, url, "c", await new_root(site.api)) is None
    assert await code_of(site.user("c"), "upload", **thread, size=1) == "message_not_found"
    await set_member(site.api, "b", is_member=False)
    assert await site.download(of_b) == 403
    assert await code_of(site.user("b"), "file_urls", **thread, urls=[url]) == "channel_not_accessible"


async def test_both_users_of_a_pair_open_the_files_of_its_threads(site):
    thread = await new_root(site.api, {"channel_id": "b", "channel_type": 1})
    await site.send(url := await site.upload(**thread), **thread)
    pair = {"channel_id": "a", "channel_type": 1}
    assert await site.download(await with_key(site, url, "b", pair)) == DATA
    assert await with_key(site, url, "c", pair) is None


async def test_erasing_a_user_deletes_their_sent_and_unsent_files_of_threads(site):
    thread = await new_root(site.api)
    await site.send(await site.upload(**thread), **thread)
    await site.upload(**thread)
    await site.api.post("/erase", {"uid": "a"})
    await site.sweep_after(DAY_S / 2 + 1)
    assert site.stored() == set()


async def test_a_format_without_threads_binds_no_file_of_another_channel(tmp_path):
    async with running_site(tmp_path / "files", log_format=THREADS_FORMAT - 1) as site:
        url, channel = await site.upload(), Thread(ChannelId(2, "g"), 7).channel
        command = SendMessage(channel, False, "a", url.encode(), trusted=True)
        assert (await site.stack.execute(channel.id, command)).message_seq == 1
        assert await site.download(url) == 404
