"""The files that a hook is told of."""

import json

import pytest

from tests.api.files.site import DATA, id_of, running_site
from tests.pre_send_hooks.fake_hooks import FakeHookClient
from wukong.errors import Unavailable
from wukong.pre_send_hooks.hook import PreSendHook
from wukong.pre_send_hooks.messages import HookResult
from wukong.pre_send_hooks.pipeline import PreSendHooks


@pytest.fixture
async def site(tmp_path, monkeypatch):
    async with running_site(tmp_path / "files") as site:
        site.hooks = PreSendHooks(site.stack.clock)
        site.hooks.node = site.stack.node
        for user in (site.stack.use_cases.messages, site.stack.use_cases.chats.messages):
            monkeypatch.setattr(user, "_pre_send_hooks", site.hooks)
        yield site


def add_hook(site, **options):
    client = FakeHookClient(HookResult(**options))
    site.hooks.add(PreSendHook(f"hook {len(site.hooks.hooks)}", client, site.stack.clock, includes_api=True))
    return client


def last_files(client):
    return [each["id"] for each in json.loads(client.requests[-1].body).get("files", [])]


async def test_a_refused_file_stays_unsent_and_is_listed_for_each_message_that_names_it(site):
    url, scanner = await site.upload(), add_hook(site, reason=100)
    for _ in range(2):
        await site.send(url, url)
        listed = json.loads(scanner.requests.pop().body)["files"]
        assert listed == [{"id": id_of(url), "size": len(DATA), "type": "image/png"}]
        assert site.files.local_row(id_of(url)).state.name == "UNSENT"
    assert await site.download(url) == 404


async def test_an_unfinished_upload_is_listed_but_no_link_is(site):
    live, _ = await site.send_file()
    recalled, message_id = await site.send_file()
    await site.recall(message_id)
    of_other_user, of_other_chat = await site.upload(uid="b"), await site.upload(channel_id="b", channel_type=1)
    unfinished, scanner = (await site.reserve())["url"], add_hook(site)
    await site.send(live, recalled, of_other_user, of_other_chat, live[:-11] + "x", unfinished)
    assert last_files(scanner) == [id_of(unfinished)]
    await site.send(live)
    assert "files" not in json.loads(scanner.requests[-1].body)
    await site.send(await site.upload(), header={"no_persist": 1})
    assert last_files(scanner) == []


async def test_an_edit_lists_the_files_that_it_adds_or_brings_back(site):
    first, message_id = await site.send_file()
    second, scanner = await site.upload(), add_hook(site)
    await site.edit(message_id, 0, second)
    assert last_files(scanner) == [id_of(second)]
    await site.edit(message_id, 1, second, first)
    assert last_files(scanner) == [id_of(first)]


async def test_a_later_hook_is_told_the_files_of_the_changed_payload(site):
    old, new = await site.upload(), await site.upload()
    hooks = [add_hook(site, payload=new.encode()), add_hook(site, payload=b"text"), add_hook(site)]
    await site.send(old)
    assert [last_files(each) for each in hooks] == [[id_of(old)], [id_of(new)], []]


async def test_no_hook_is_asked_by_a_node_that_may_have_missed_the_upload(site, monkeypatch):
    url, scanner = await site.upload(), add_hook(site)

    async def fail(slots, timeout_s=0):
        raise Unavailable("no leader")

    monkeypatch.setattr(site.stack.node, "barrier", fail)
    with pytest.raises(AssertionError, match="attached files cannot be looked up"):
        await site.send(url)
    assert scanner.requests == []


async def test_a_command_message_of_the_api_lists_no_files_because_it_publishes_none(site):
    url, scanner = await site.upload(), add_hook(site)
    await site.send(url, header={"sync_once": 1})
    assert last_files(scanner) == []
    assert await site.download(url) == 404
