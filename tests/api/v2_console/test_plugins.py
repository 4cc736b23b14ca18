"""Plugin routes, and calls that plugins make to the server."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.api.calls import FORBIDDEN, OK, Api
from tests.plugins.environment import LUNCH, PluginEnvironment
from tests.plugins.fake_plugin import install_fake_plugin, recorded_lines
from tests.support.stack import NODE_ID
from tests.support.waiting import until
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.plugins.admin import PluginAdmin
from wukong.api.plugins.calls import PluginCalls
from wukong.channel.commands import PutChannel
from wukong.channel.schema.effects import EventPush
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import Thread, stored_channel
from wukong.channel.schema.rows import Settings
from wukong.plugins import service

UNKNOWN = {"msg": "plugin not found", "status": 404}
TO_LUNCH = {"channel_id": "lunch", "channel_type": 2}
FIELDS = (("name", "string"), ("count", "number"), ("password", "secret"))


@pytest.mark.parametrize("method", ["GET", "POST", "PUT", "PATCH", "DELETE"])
@pytest.mark.parametrize("path", ["/plugins/wk.plugin.other/usersearch", "/plugins/x/", "/plugins/x/a/b?c=d"])
async def test_an_unknown_plugin_is_refused_in_the_documented_format(api: Api, method: str, path: str) -> None:
    answer = await api.call(method, path, raw=b"not even JSON")
    assert (answer.status, answer.body) == (400, UNKNOWN)
    assert answer.content_type == "application/json; charset=utf-8"


async def test_the_list_of_plugins_is_empty_without_plugins(api: Api) -> None:
    assert await api.get("/plugins") == await api.get("/plugins?type=ai") == []
    assert await api.refused("/plugins?node_id=7", method="GET") == "node not found"


@pytest.mark.parametrize("path", ["/plugin/uninstall", "/pluginconfig/x"])
async def test_changes_need_a_permission(api: Api, path: str) -> None:
    body = {"plugin_no": "x", "config": {}}
    answer = await api.call("POST", path, body, headers={"token": ""})
    assert (answer.status, answer.v2_body) == (400, FORBIDDEN)
    assert await api.refused(path, body) in ("plugin not found", "node_id is required")


class Served(PluginEnvironment):
    api: Api


@pytest.fixture
async def env(
    starts_server: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> AsyncIterator[Served]:
    """With a plugin that runs. A parameter gives the settings of the cluster."""
    monkeypatch.setattr(service, "POLL_INTERVAL_S", 0.05)
    env = Served(tmp_path / "plugins")
    await env.stack.start(*getattr(request, "param", ()))
    await env.stack.execute(LUNCH.id, PutChannel(LUNCH, None, ["alice"]))
    nothing: Any = None
    PluginCalls(env.stack.use_cases, env.stack.node, nothing, PluginAdmin(env.plugins, NodeRpc(NODE_ID)))
    await env.start()
    install_fake_plugin(env.folder, fields=FIELDS)
    await until(env.plugins.known_plugins)
    # A plugin gets a changed configuration only once it is ready.
    await until(env.plugins.running["probe"].is_ready.is_set)
    async with Api(env.stack) as env.api:
        yield env
    await env.stop()


async def test_a_plugin_is_listed_configured_and_removed(env: Served) -> None:
    api = env.api
    (plugin,) = await api.get("/plugins")
    assert {**plugin, "created_at": "", "updated_at": ""} == {
        "node_id": NODE_ID,
        "no": "probe",
        "name": "probe.wkp",
        "config_template": {"fields": [{"name": name, "type": kind, "label": name} for name, kind in FIELDS]},
        "created_at": "",
        "updated_at": "",
        "status": 1,
        "version": "1",
        "methods": ["Send", "PersistAfter", "Receive", "Route"],
        "priority": 1,
        "is_ai": 1,
    }
    config = {"name": "Ada", "count": 3, "password": "secret"}
    path = "/pluginconfig/probe"
    assert await api.post(path, {"node_id": NODE_ID, "config": config}) == OK
    shown = (await api.get("/plugins"))[0]["config"]
    assert shown == {**config, "password": "******"}
    # As a form sends it: a secret that was not touched, a field left empty.
    form = {**shown, "name": "Bea", "count": "", "more": None}
    assert await api.post(path, {"node_id": NODE_ID, "config": form}) == OK
    assert json.loads(recorded_lines(env.folder)[-1].removeprefix("config ")) == {"name": "Bea", "password": "secret"}
    assert await api.refused(path, {"node_id": NODE_ID, "config": {"count": "3"}}) == "count must be a number"
    assert await api.refused(path, {"node_id": NODE_ID, "config": [1]}) == "config must be an object"
    assert await api.refused("/plugin/uninstall", {"plugin_no": "other"}) == "plugin not found"
    assert await api.post("/plugin/uninstall", {"plugin_no": "probe", "node_id": NODE_ID}) == OK
    assert await api.get("/plugins") == []
    assert not (env.folder / "probe.wkp").exists()


async def test_a_request_is_forwarded_to_a_plugin_without_credentials(env: Served) -> None:
    headers = {"Authorization": "Bearer x", "Cookie": "c=1", "content-type": "text/x"}
    answer = await env.api.call("PUT", "/plugins/probe/a/b?x=1&x=2&y=%20", raw=b"body", headers=headers)
    method, path, given, query, body = answer.body if isinstance(answer.body, list) else json.loads(answer.body)
    assert (answer.status, answer.headers["x-probe"]) == (201, "yes")
    assert (method, path, query, body) == ("PUT", "/a/b", {"x": "1", "y": " "}, "body")
    assert given["Content-Type"] == "text/x"
    assert not {"authorization", "token", "cookie"} & {name.lower() for name in given}


async def test_a_plugin_that_does_not_respond_is_an_error(env: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "ROUTE_TIMEOUT_S", 0.2)
    answer = await env.api.call("GET", "/plugins/probe/hang")
    assert (answer.status, answer.body) == (500, "no response within 0.2 s")


async def plugin_call(env: Served, path: str, **request: object) -> str:
    """Let the plugin call the server, and return the response that it received."""
    answer = await env.api.call("POST", f"/plugins/probe/call?path={path}", request)
    return str(answer.body)


async def test_a_plugin_sends_and_reads_messages(env: Served) -> None:
    sent = await plugin_call(env, "/message/send", **TO_LUNCH, from_uid="robot", payload="hi")
    assert sent.startswith("0 Sent(message_id=")
    read = await plugin_call(env, "/channel/messages")
    assert read == "0 ChannelRanges(channels=[])"
    channels = await plugin_call(env, "/conversation/channels", uid="alice")
    assert channels == "0 Channels(channels=[Channel(channel_id='lunch', channel_type=2)])"
    assert (
        await plugin_call(env, "/message/send", **TO_LUNCH) == "1 the payload of the plugin's message must not be empty"
    )
    assert await plugin_call(env, "/nowhere") == "2 /nowhere: this server does not support this plugin call"


@pytest.mark.parametrize("env", [(Settings(format=NEWEST_FORMAT, api_version=3),)], indirect=True)
async def test_with_api_version_3_a_plugin_sends_only_what_the_user_may(env: Served) -> None:
    async def send(path: str = "/message/send", **fields: object) -> str:
        return await plugin_call(env, path, **{**TO_LUNCH, "from_uid": "alice", "payload": "hi", **fields})

    assert (await send()).startswith("0 Sent(")
    assert (await send(channel_id="bob@alice", channel_type=1)).startswith("0 Sent(")
    assert await send(from_uid="stranger") == "1 message send rejected: reason=3"
    await env.api.post("/user/send_ban", {"uid": "alice", "send_ban": 1})
    assert await send() == await send(channel_id="bob", channel_type=1) == "1 message send rejected: reason=25"
    assert (await send("/stream/open")).endswith("(reason 25)")
    await env.api.post("/user/send_ban", {"uid": "____system", "send_ban": 1})
    assert await send(from_uid="") == "1 message send rejected: reason=25"
    assert len(env.stack.messages(LUNCH)) == 1


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        ("/channel", {"subscribers": ["carol"], "reset": 1}),
        ("/channel/subscriber_add", {"subscribers": ["carol"], "reset": 1}),
        ("/channel/subscriber_remove", {"subscribers": ["alice"]}),
        ("/channel/subscriber_remove_all", {}),
        ("/channel/blacklist_add", {"uids": ["alice"]}),
    ],
)
async def test_a_plugin_is_told_no_chat_that_the_user_can_no_longer_read(
    env: Served, path: str, fields: dict[str, object]
) -> None:
    await plugin_call(env, "/message/send", channel_id="alice", channel_type=1, from_uid="bob", payload="hi")
    await plugin_call(env, "/message/send", **TO_LUNCH, from_uid="robot", payload="hi")
    assert "lunch" in await plugin_call(env, "/conversation/channels", uid="alice")
    await env.api.post(path, TO_LUNCH | fields)
    channels = await plugin_call(env, "/conversation/channels", uid="alice")
    assert channels.count("channel_type=1") == channels.count("channel_id=") == 1


async def test_a_chat_that_the_user_can_no_longer_read_takes_no_place_in_a_limited_list(
    env: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: Any = env.plugins.call_handlers["/conversation/channels"]
    monkeypatch.setattr(calls.__self__, "_list_limit_count", 1)
    for sender in ("bob", "carol"):
        await plugin_call(env, "/message/send", channel_id="alice", channel_type=1, from_uid=sender, payload="hi")
        env.stack.clock.advance(1)
    await plugin_call(env, "/message/send", **TO_LUNCH, from_uid="robot", payload="hi")
    await env.api.post("/channel/blacklist_add", TO_LUNCH | {"uids": ["alice"]})
    channels = await plugin_call(env, "/conversation/channels", uid="alice")
    assert channels.count("channel_id=") == 1 and "carol" in channels


@pytest.mark.parametrize(
    "env", [(Settings(format=NEWEST_FORMAT, api_version=version),) for version in (2, 3)], indirect=True
)
async def test_a_plugin_writes_and_reads_replies_by_their_chat_and_root(env: Served) -> None:
    await env.until_followed()
    for chat, name, sender in ((LUNCH, "lunch", "alice"), (stored_channel("alice", 1, "robot"), "alice", "robot")):
        root_id = (await env.stack.client_sends(chat, "alice")).message_id
        thread = {"channel_id": name, "channel_type": chat.type, "thread_root_message_id": str(root_id)}
        assert (await plugin_call(env, "/message/send", **thread, from_uid=sender, payload="hi")).startswith("0 Sent(")
        await env.until_told(f"stored {chat.id} 1 hi in {chat.id} {chat.type} {root_id}")
        number = (await plugin_call(env, "/stream/open", **thread, from_uid=sender)).split("'")[1]
        assert (await plugin_call(env, "/stream/write", stream_no=number, payload="word")).startswith("0 Sent(")
        assert env.stack.effects_of(EventPush)[-1].channel == Thread(chat, root_id).channel
        read = await plugin_call(env, "/channel/messages", channels=[thread | {"channel_id": chat.id}])
        assert read.count(f"channel_id='{chat.id}', channel_type={chat.type}") == read.count(f"'{root_id}'") == 3
    assert "must be the message_idstr" in await plugin_call(
        env, "/message/send", **TO_LUNCH, thread_root_message_id="x", payload="hi"
    )


async def test_a_stream_of_a_plugin_is_a_message_with_events(env: Served) -> None:
    to = {**TO_LUNCH, "from_uid": "robot"}
    opened = await plugin_call(env, "/stream/open", **to, payload='{"type":1,"content":"..."}')
    number = opened.partition("stream_no='")[2].partition("'")[0]
    for text in ("good ", "morning"):
        payload = json.dumps({"type": 1, "content": text})
        assert (await plugin_call(env, "/stream/write", stream_no=number, payload=payload)).startswith("0 Sent(")
    assert await plugin_call(env, "/stream/close", stream_no=number) == "0 Empty()"
    assert (await plugin_call(env, "/stream/write", stream_no=number, payload="late")).startswith(
        "1 this plugin has no open stream"
    )
    (message,) = env.stack.messages(LUNCH)
    synced = await env.api.post("/message/eventsync", {**TO_LUNCH, "client_msg_no": message.client_msg_no})
    (lane,) = synced["data"]["events"]
    assert (lane["event_type"], lane["payload"]["text"]) == ("stream.close", "good morning")
