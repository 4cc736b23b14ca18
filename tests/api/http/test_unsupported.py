"""The fields, routes and channels of WuKongIM v3's agent groups are refused, and never ignored."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.api.calls import GROUP, PAYLOAD, Api, create_group, history, seqs
from tests.app.test_server import config_of
from tests.support.http import open_api
from tests.support.stack import Stack
from tests.support.wire import Client, Kind
from wukong.app.server import Server
from wukong.channel.commands import SendMessage
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings
from wukong.protocol.reasons import ReasonCode

REFUSAL = "Wukong does not support agent groups"
AGENT_GROUP = {"channel_id": "g", "channel_type": 12}
MESSAGE = {"from_uid": "a", "payload": PAYLOAD}
FINISH = {"client_msg_no": "n", "event_id": "e", "event_type": "stream.finish"}
AS_OPERATOR = {"X-Wukong-Api-Version": "2"}


@pytest.fixture(params=[2, 3])
def version(request: pytest.FixtureRequest) -> int:
    return request.param


@pytest.fixture
async def api(version: int) -> AsyncIterator[Api]:
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=version))) as api:
        await create_group(api, "a", "b")
        yield api


async def hint_of_refusal(api: Api, path: str, body: Any, method: str = "POST", **headers: str) -> str:
    response = await api.client.request(method, path, json=body, headers=headers)
    answer = await response.json()
    assert (response.status, answer["msg"]) == (400, REFUSAL), path
    return answer["hint"]


@pytest.mark.parametrize(
    ("path", "body", "name", "value"),
    [
        ("/message/send", MESSAGE, "Agent_Routing", {"wake_all": True}),
        ("/message/send", MESSAGE, "agent_routing", {"wake_uids": ["b"], "wake_all": False}),
        ("/message/event", FINISH, "wake_uids", ["b"]),
        ("/message/event", FINISH, "wake_all", True),
        ("/channel", {"reset": 1}, "member_specs", [{"uid": "c"}]),
        ("/channel/subscriber_add", {"reset": 1, "subscribers": ["c"]}, "member_specs", [{"uid": "d"}]),
        ("/channel/subscriber_remove", {"subscribers": ["a"]}, "member_specs", [{"uid": "b"}]),
        ("/channel/info", {"ban": 1}, "agent_group_policy", {"max_hop_depth": 3}),
    ],
)
async def test_a_field_is_refused_before_anything_changes(
    api: Api, path: str, body: dict[str, Any], name: str, value: Any
) -> None:
    assert f"`{name.lower()}`" in await hint_of_refusal(api, path, GROUP | body | {name: value})
    assert (await api.post("/message/send", GROUP | MESSAGE))["message_seq"] == 1
    assert seqs((await history(api, login_uid="a"))["messages"]) == [1]


@pytest.mark.parametrize("empty", [None, "", [], {}, False, {"wake_uids": [], "trace_id": "", "hop_depth": 0}])
async def test_empty_fields_of_a_typed_backend_pass(api: Api, empty: Any) -> None:
    await api.post("/channel", GROUP | {"member_specs": empty, "agent_group_policy": empty})
    sent = await api.post("/message/send", GROUP | MESSAGE | {"agent_routing": empty})
    assert sent["message_seq"] == 1


async def test_their_routes_are_refused(api: Api) -> None:
    assert "type 2" in await hint_of_refusal(api, "/channel/member_attributes", GROUP)
    assert "type 2" in await hint_of_refusal(api, "/channel/members?channel_id=g&channel_type=12", None, "GET")


async def test_their_channels_are_refused_but_version_2_keeps_the_type_for_apps(api: Api, version: int) -> None:
    for channel in [AGENT_GROUP] if version == 3 else []:
        for path, body in {
            "/channel": {"subscribers": ["a"]},
            "/channel/subscriber_add": {"subscribers": ["a"]},
            "/message/send": MESSAGE,
            "/message/event": FINISH,
            "/channel/messagesync": {"login_uid": "a"},
            "/channel/messagesyncbatch": {"login_uid": "a", "items": [GROUP, channel]},
            "/conversations/setUnread": {"uid": "a"},
        }.items():
            assert f"`channel_type` {channel['channel_type']}" in await hint_of_refusal(api, path, channel | body)
        await hint_of_refusal(
            api, "/channel/whitelist?channel_id={channel_id}&channel_type={channel_type}".format(**channel), None, "GET"
        )
        await hint_of_refusal(api, "/message/send", channel | MESSAGE, **AS_OPERATOR)
    for channel in [AGENT_GROUP] if version == 2 else []:
        await api.post("/channel", channel | {"subscribers": ["a"]})
        assert (await api.post("/message/send", channel | MESSAGE))["message_seq"] == 1


async def test_operators_read_erase_and_delete_what_is_stored(api: Api) -> None:
    channel = AGENT_GROUP
    stored = ChannelId(channel["channel_type"], channel["channel_id"])
    await api.stack.use_cases.slots.execute(stored.id, SendMessage(stored, False, "a", b"hi", "n", trusted=True))

    async def read() -> list[str]:
        page = await api.client.post(
            "/channel/messagesync", json=channel | {"login_uid": "a", "limit": 10}, headers=AS_OPERATOR
        )
        return [each["payload"] for each in (await page.json())["messages"]]

    assert await read() == [PAYLOAD]
    await api.post("/message/erase", channel | {"message_seq": 1})
    assert PAYLOAD not in await read()
    await api.post("/channel/subscriber_remove", channel | {"subscribers": ["a"]})
    await api.post("/channel/delete", channel)


@pytest.mark.slow
async def test_a_client_cannot_send_to_them(tmp_path: Path, version: int) -> None:
    server = Server(config_of(tmp_path, WK_WUKONG_APIVERSION=str(version)))
    services = await server.start()
    try:
        async with open_api(f"http://127.0.0.1:{services.http_port}") as api:
            await api.post("/user/systemuids_add", {"uids": ["ann"]})
        own = ReasonCode.SUCCESS if version == 2 else ReasonCode.NOT_SUPPORT_CHANNEL_TYPE
        client = await Client("ann", Kind.WS).open("127.0.0.1", services.ws_port)
        assert (await client.send("g", b"hi", kind=12)).reason_code == own
        await client.close()
    finally:
        await server.stop()
