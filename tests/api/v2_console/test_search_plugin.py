"""The routes of WuKongIM's search plugin."""

import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.api.calls import Api, send
from tests.search.environment import SearchEnvironment
from wukong.api.data import text_search
from wukong.api.v2_console import search_plugin
from wukong.api.v2_console.search_plugin import highlight
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId

GROUP = ChannelId(2, "lunch")


@pytest.fixture
async def api(starts_server: None, tmp_path: Path) -> AsyncIterator[Api]:
    env = SearchEnvironment(tmp_path)
    await env.stack.start()
    env.stack.use_cases.text_search._indexer = env.feed
    await env.stack.execute("lunch", PutChannel(GROUP, None, ["alice", "bob"]))
    await env.send(GROUP, "alice", "first noodles then words")
    await env.send(ChannelId(1, "bob@alice"), "alice", "first words")
    await env.until_complete()
    async with Api(env.stack) as api:
        yield api
    env.life.cancel()


async def test_a_user_finds_messages_as_the_plugin_would_answer(api: Api) -> None:
    asked = {"uid": "bob", "payload": {"content": "words"}, "limit": 10}
    answer = await api.post("/plugins/wk.plugin.search/usersearch", asked)
    assert {**answer, "cost": 0, "messages": []} == {"cost": 0, "total": 2, "limit": 10, "page": 0, "messages": []}
    newest = answer["messages"][0]
    assert newest["message_idstr"] == str(newest["message_id"])
    assert {name: newest[name] for name in ("message_seq", "from_uid", "channel_id", "channel_type")} == {
        "message_seq": 1,
        "from_uid": "alice",
        "channel_id": "alice",
        "channel_type": 1,
    }
    assert json.loads(newest["payload_json"]) == json.loads(base64.b64decode(newest["payload"]))
    one = await api.post("/plugins/wk.plugin.search/usersearch", {**asked, "channel_id": "alice", "channel_type": 1})
    assert one["messages"] == [newest]
    second = await api.post("/plugins/wk.plugin.search/usersearch", {**asked, "limit": 1, "page": 2})
    assert (second["total"], [each["channel_id"] for each in second["messages"]]) == (2, ["lunch"])


async def test_the_search_of_all_users_is_limited_by_a_uid_and_keeps_stored_ids(api: Api) -> None:
    async def found_ids(**fields: object) -> list[str]:
        answer = await api.post("/plugins/wk.plugin.search/search", {"payload": {"content": "words"}, **fields})
        return [each["channel_id"] for each in answer["messages"]]

    assert await found_ids(uid="bob") == await found_ids() == ["bob@alice", "lunch"]
    assert await found_ids(uid="eve") == await found_ids(uid="eve", channel_id="bob@alice", channel_type=1) == []
    for name in ("alice", "alice@bob"):
        assert await found_ids(uid="bob", channel_id=name, channel_type=1) == ["bob@alice"]


async def test_a_payload_with_a_huge_number_fails_no_search(api: Api) -> None:
    payload = base64.b64encode(b'{"type": 1, "content": "far", "n": 1e999}').decode()
    await send(api, channel_id="lunch", from_uid="alice", payload=payload)
    path, asked = "/plugins/wk.plugin.search/search", {"payload": {"content": "far"}}
    answer = await api.post(path, asked | {"highlights": ["payload.content"]})
    assert [each["payload"] for each in answer["messages"]] == [payload]
    assert (await api.post(path, asked | {"payload_types": [2]}))["messages"] == []


@pytest.mark.parametrize("is_hidden", [True, False], ids=["hidden", "filtered"])
async def test_a_search_reads_past_newer_messages_or_fails_but_never_reports_too_few(
    api: Api, monkeypatch: pytest.MonkeyPatch, is_hidden: bool
) -> None:
    monkeypatch.setattr(text_search, "_CANDIDATES_LIMIT_COUNT", 1)
    monkeypatch.setattr(search_plugin, "_MAX_FOUND", 2)
    # The index proposes a file by its name, which the plugin does not search.
    newer = {"type": 8, "name": "noodles"} if is_hidden else {"type": 7, "content": "noodles"}
    for content in [{"type": 1, "content": "noodles"}] + [newer] * 7:
        payload = base64.b64encode(json.dumps(content).encode()).decode()
        await send(api, channel_id="lunch", from_uid="alice", payload=payload)
    path, asked = "/plugins/wk.plugin.search/search", {"payload": {"content": "noodles"}, "payload_types": [1]}
    assert 2 in [each["message_seq"] for each in (await api.post(path, asked))["messages"]]
    monkeypatch.setattr(search_plugin, "_READS_LIMIT_COUNT", 2)
    refused = await api.call("POST", path, asked)
    assert (refused.status, "add words" in refused.body["msg"]) == (400, True)


async def test_without_a_uid_all_messages_are_searched_and_matches_highlighted(api: Api) -> None:
    asked = {"payload": {"content": "words"}, "highlights": ["payload.content"], "channel_id": "bob@alice"}
    answer = await api.post("/plugins/wk.plugin.search/search", {**asked, "channel_type": 1})
    (message,) = answer["messages"]
    assert json.loads(base64.b64decode(message["payload"]))["content"] == "first <mark>words</mark>"
    refused = await api.call("POST", "/plugins/wk.plugin.search/usersearch", {})
    assert (refused.status, refused.body) == (502, {"msg": "uid is empty", "status": 502})


@pytest.mark.parametrize(
    ("text", "words", "marked"),
    [
        ("Noon at noon", "NOON", "<mark>Noon</mark> at <mark>noon</mark>"),
        ("你是北京大学的吗", "北京", "你是<mark>北京</mark>大学的吗"),
        ("a <b> & c", "c", "a &lt;b&gt; &amp; <mark>c</mark>"),
        ("as it is", "?!", "as it is"),
    ],
)
def test_only_the_searched_words_are_highlighted(text: str, words: str, marked: str) -> None:
    assert highlight(text, words) == marked


async def test_the_plugin_searches_only_the_content_while_the_route_also_finds_names(api: Api) -> None:
    payload = base64.b64encode(b'{"type": 8, "name": "Invoice 1041.pdf"}').decode()
    await send(api, channel_id="lunch", from_uid="alice", payload=payload)
    assert len((await api.get("/message/search?text=invoice"))["messages"]) == 1
    assert (await api.post("/plugins/wk.plugin.search/search", {"payload": {"content": "invoice"}}))["total"] == 0


async def test_the_end_of_a_long_text_with_half_an_emoji_is_found_and_marked(api: Api, monkeypatch) -> None:
    monkeypatch.setattr(text_search, "_PAYLOADS_LIMIT_BYTES", 1)
    payload = json.dumps({"type": 1, "content": "long " * 20_000 + "quokka \ud83d"}).encode()
    for _ in range(2):
        await api.stack.client_sends(GROUP, "alice", payload)
    page = await api.get("/message/search?text=long+quokka&uid=bob")
    assert (len(page["messages"]), bool(page["cursor"])) == (1, True)
    asked = {"uid": "bob", "payload": {"content": "quokka"}, "payload_types": [1], "highlights": ["payload.content"]}
    found = (await api.post("/plugins/wk.plugin.search/usersearch", asked))["messages"]
    texts = [json.loads(base64.b64decode(each["payload"]))["content"] for each in found]
    assert texts == ["long " * 20_000 + "<mark>quokka</mark> \ufffd"] * 2
