"""Routes to send and read messages."""

from base64 import b64encode
from typing import Any

import pytest

from tests.api.calls import GROUP, PAYLOAD, Api, create_group, history, send
from tests.pre_send_hooks.fake_hooks import FakeHookClient
from tests.support.stack import Stack
from wukong.api.data.channel_names import ChannelLog, fnv1a_64
from wukong.api.messages.messages import Messages, new_client_msg_no
from wukong.channel.commands import ChannelInfo, PutChannel, SendMessage
from wukong.channel.permissions import SEND_BAN
from wukong.channel.schema.effects import FanOut
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings
from wukong.dispatch.latency_probes import LatencyProbes
from wukong.errors import RequestRefused
from wukong.limits import MAX_PAYLOAD_BYTES
from wukong.pre_send_hooks.hook import PreSendHook
from wukong.pre_send_hooks.messages import STORE, HookRequest, HookResult
from wukong.pre_send_hooks.pipeline import PreSendHooks

CANNOT_SEND = "无法处理发送消息请求！"
NO_PAYLOAD = "payload不能为空！"
INVALID_ID = "频道ID不合法！"
COMMAND = {"sync_once": 1}
G = ChannelId(2, "g")

REFUSED = [
    # /message/send: payload, target, id.
    ("/message/send", {}, NO_PAYLOAD),
    ("/message/send", {"payload": ""}, NO_PAYLOAD),
    ("/message/send", {"payload": None, "channel_id": "x@y"}, NO_PAYLOAD),
    ("/message/send", {"payload": []}, NO_PAYLOAD),
    ("/message/send", {"payload": PAYLOAD}, CANNOT_SEND),
    ("/message/send", {"payload": PAYLOAD, "channel_id": " "}, CANNOT_SEND),
    ("/message/send", {"payload": PAYLOAD, "channel_id": "x@y", "subscribers": ["a"], "header": COMMAND}, CANNOT_SEND),
    ("/message/send", {"payload": PAYLOAD, "subscribers": ["a"]}, CANNOT_SEND),
    ("/message/send", {"payload": PAYLOAD, "subscribers": ["a"], "header": {"sync_once": 2}}, CANNOT_SEND),
    ("/message/send", {"payload": PAYLOAD, "subscribers": [], "header": COMMAND}, CANNOT_SEND),
    *(("/message/send", {"payload": PAYLOAD, "channel_id": f"x{sign}y"}, INVALID_ID) for sign in "@#&"),
    ("/message/send", {"payload": PAYLOAD, "channel_id": "b", "channel_type": 1, "from_uid": "x@y"}, INVALID_ID),
    ("/message/sendbatch", {}, "from_uid不能为空！"),
    ("/message/sendbatch", {"from_uid": " "}, "from_uid不能为空！"),
    ("/message/sendbatch", {"from_uid": "a"}, "subscribers不能为空！"),
    ("/message/sendbatch", {"from_uid": "a", "subscribers": ["b"]}, NO_PAYLOAD),
    ("/messages", {}, "channel_id不能为空！"),
    ("/messages", {"channel_id": "g", "message_ids": ["1"]}, "数据格式有误！"),
    ("/message", {}, "channel_id不能为空！"),
    ("/message", {"channel_id": "g"}, "channel_type不能为0"),
    ("/message", {"channel_id": "g", "channel_type": 1}, "login_uid不能为空！"),
    ("/channel/messagesync", {}, "channel_id不能为空！"),
    ("/channel/messagesync", {"channel_id": "g"}, "login_uid不能为空！"),
    ("/channel/messagesync", {**GROUP, "login_uid": "a", "limit": -1}, "limit不能为负数！"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("path", "body", "text"), REFUSED)
async def test_checks_come_in_the_documented_order(api: Api, path: str, body: dict[str, Any], text: str) -> None:
    before = api.stack.commands(SendMessage)
    assert await api.refused(path, body) == text
    assert api.stack.commands(SendMessage) == before


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("/message/byclientmsgno", "channel_id不能为空"),
        ("/message/byclientmsgno?channel_id=g", "channel_type不能为0"),
        ("/message/byclientmsgno?channel_id=g&channel_type=2", "client_msg_no不能为空"),
        ("/channel/max_message_seq", "channel_id不能为空"),
        ("/channel/max_message_seq?channel_id=b&channel_type=1", "login_uid不能为空"),
        ("/channel/last_message", "channel_id不能为空"),
        ("/channel/last_message?channel_id=b&channel_type=1", "login_uid不能为空"),
        ("/channel/last_message?channel_id=a@b&channel_type=1", "login_uid不能为空"),
    ],
)
async def test_queries_check_in_the_documented_order(api: Api, query: str, text: str) -> None:
    assert await api.refused(query, method="GET") == text


@pytest.mark.slow
async def test_ids_and_payloads_over_their_limits_are_refused(api: Api) -> None:
    for field in ("channel_id", "from_uid", "client_msg_no"):
        assert "32767" in await api.refused("/message/send", {**GROUP, "payload": PAYLOAD, field: "x" * 40_000})
    for path, to in (("/message/send", GROUP), ("/message/sendbatch", {"from_uid": "a", "subscribers": ["b"]})):
        largest = b64encode(b"x" * MAX_PAYLOAD_BYTES).decode()
        await api.post(path, {**to, "payload": largest})
        text = await api.refused(path, {**to, "payload": b64encode(b"x" * (MAX_PAYLOAD_BYTES + 1)).decode()})
        assert "655361 bytes; the limit is 655360 (wukong.payloadBytes)" in text


# -- sending --


async def test_a_message_can_be_read_as_soon_as_the_send_is_answered(api: Api) -> None:
    header = {"red_dot": 1, "sync_once": 3, "no_persist": -1}
    sent = await send(api, client_msg_no="n1", header=header, expire=60, is_stream=1, topic="t")
    [message] = (await history(api))["messages"]
    assert (sent["client_msg_no"], sent["message_id"]) == ("n1", message["message_id"])
    assert message["message_idstr"] == str(message["message_id"])
    assert message["message_id"] > 2**53
    assert message["header"] == {"no_persist": 0, "red_dot": 1, "sync_once": 0}
    assert (message["expire"], message["setting"], "topic" in message) == (60, 2, False)


async def test_the_answer_has_the_outcome_as_v3_gives_it(api: Api) -> None:
    await create_group(api, "a", "b")
    body = {**GROUP, "payload": PAYLOAD}
    sent = await api.post("/message/send", body)
    assert (sent["reason"], sent["message_seq"], sent["message_id"]) == (1, 1, sent["data"]["message_id"])
    await api.post("/channel/delete", GROUP)
    refused = await api.post("/message/send", body)
    assert (refused["reason"], refused["message_seq"], refused["message_id"]) == (24, 0, 0)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"payload": ""}, "invalid request"),
        ({"payload": "!!"}, "invalid payload"),
        ({"channel_id": "a#b"}, "invalid channel id"),
        ({"channel_id": "", "subscribers": ["b"]}, "request subscribers require sync_once"),
    ],
)
async def test_a_refusal_has_the_error_of_v3(api: Api, fields: dict[str, object], error: str) -> None:
    answer = await api.call("POST", "/message/send", {**GROUP, "payload": PAYLOAD, **fields})
    assert (answer.status, answer.body["error"]) == (400, error)


async def test_the_fields_of_v3_are_read_beside_the_header(api: Api) -> None:
    await create_group(api, "a", "b")
    await send(api, from_uid="", sender_uid="b", setting=128 | 2)
    await send(api, sync_once=2, client_msg_no="command")
    await send(api, no_persist=1)
    assert [(each["from_uid"], each["setting"]) for each in (await history(api))["messages"]] == [("b", 2)]
    assert [each["client_msg_no"] for each in await api.post("/message/sync", {"uid": "b"})] == ["command"]


async def test_other_data_under_the_names_of_v3_s_fields_is_still_ignored(api: Api) -> None:
    await send(api, setting={"receipt": True}, topic=5, sync_once="no", sender_uid=7, device_id=7)
    [message] = (await history(api))["messages"]
    assert (message["setting"], "topic" in message) == (0, False)


async def test_without_a_sender_the_system_account_sends(api: Api) -> None:
    await send(api, from_uid=" ")
    [message] = (await history(api))["messages"]
    assert message["from_uid"] == ""


async def test_the_same_number_and_payload_twice_is_one_message_and_one_entry_of_the_log(api: Api) -> None:
    first, entries = await send(api, client_msg_no="n"), len(api.stack.log.entries)
    assert await send(api, client_msg_no="n") == first
    assert len(api.stack.effects_of(FanOut)) == 1
    assert len(api.stack.log.entries) == entries


@pytest.mark.parametrize(("flags", "reason"), [({"ban": 1}, 19), ({"disband": 1}, 24), ({"ban": 1, "disband": 1}, 19)])
async def test_a_send_to_a_banned_channel_is_answered_as_usual_with_the_reason_beside_it(
    api: Api, flags: dict[str, int], reason: int
) -> None:
    await api.post("/channel", {**GROUP, **flags})
    answers = [await send(api, client_msg_no=number) for number in ("n1", "n2")]
    assert [(each["client_msg_no"], each["reason"]) for each in answers] == [("n1", reason), ("n2", reason)]
    assert len({each["message_id"] for each in answers}) == 2 and min(each["message_id"] for each in answers) > 2**53
    assert (await history(api))["messages"] == []
    if "disband" not in flags:
        assert "reason" not in await send(api, header=COMMAND)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("channel_id", "channel_type", "flags", "log"),
    [
        ("g", 2, {}, ChannelLog(G, False)),
        ("g", 2, COMMAND, ChannelLog(G, True)),
        ("g____cmd", 2, {}, ChannelLog(G, True)),
        ("g____cmd", 2, COMMAND, ChannelLog(G, True)),
        ("t", 8, COMMAND, ChannelLog(ChannelId(8, "t"), False)),
        ("systemcmdonline", 8, COMMAND, ChannelLog(ChannelId(8, "systemcmdonline"), False)),
        ("systemcmdonline", 2, COMMAND, ChannelLog(ChannelId(2, "systemcmdonline"), False)),
        ("bob", 1, {}, ChannelLog(ChannelId(1, "bob@alice"), False)),
        ("bob", 1, COMMAND, ChannelLog(ChannelId(1, "bob@alice"), True)),
        ("bot", 11, {}, ChannelLog(ChannelId(11, "alice@bot"), False)),
    ],
)
async def test_a_send_goes_to_the_log_that_its_target_and_flags_name(
    api: Api, channel_id: str, channel_type: int, flags: dict[str, int], log: ChannelLog
) -> None:
    await send(api, channel_id=channel_id, channel_type=channel_type, from_uid="alice", header=flags)
    [effect] = api.stack.effects_of(FanOut)
    assert (ChannelLog(effect.channel, effect.is_cmd), effect.message.message_seq) == (log, 1)


def test_generated_numbers_are_a_uuid_and_a_zero() -> None:
    number = new_client_msg_no()
    assert (len(number), number[-1]) == (33, "0")
    assert int(number, 16)
    assert number != new_client_msg_no()


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("", 0xCBF29CE484222325),
        ("a", 0xAF63DC4C8601EC8C),
        ("foobar", 0x85944171F73967E8),
        ("u1,u2", 17922244540036557902),
    ],
)
def test_the_hash_is_fnv_1a(text: str, value: int) -> None:
    assert fnv1a_64(text.encode()) == value


async def command(api: Api, uids: list[str], **header: int) -> None:
    body = {"subscribers": uids, "payload": PAYLOAD, "header": {**COMMAND, **header}, "from_uid": "a"}
    answer = await api.post("/message/send", body)
    assert (answer["status"], answer["reason"], answer["message_id"] > 0, "data" in answer) == (200, 1, True, False)


async def test_a_stored_command_to_listed_users_names_a_channel_by_the_hash_of_the_list(api: Api) -> None:
    await command(api, ["u1", "u2"])
    [effect] = api.stack.effects_of(FanOut)
    assert (effect.channel, effect.is_cmd) == (ChannelId(8, "17922244540036557902"), True)
    assert effect.message.recipients == ["u1", "u2"]
    [message] = await api.post("/message/sync", {"uid": "u2"})
    assert (message["channel_id"], message["channel_type"]) == ("17922244540036557902____cmd", 8)
    # Too long to be hashed on the loop.
    uids = [f"user-{n:030}" for n in range(1_500)]
    await command(api, uids)
    assert api.stack.effects_of(FanOut)[-1].channel.id == str(fnv1a_64(",".join(uids).encode()))


async def test_an_unstored_command_to_listed_users_uses_the_online_command_channel(api: Api) -> None:
    await command(api, ["u1", "u1", "", "u2"], no_persist=1)
    [effect] = api.stack.effects_of(FanOut)
    assert (effect.channel, effect.is_cmd) == (ChannelId(8, "systemcmdonline"), False)
    assert (effect.message.recipients, effect.message.message_seq) == (["u1", "u2"], 0)
    assert await api.post("/message/sync", {"uid": "u2"}) == []


@pytest.mark.slow
async def test_a_command_to_more_users_than_a_command_holds_reaches_each_once() -> None:
    async with Api(await Stack().start(Settings(members_per_command=10, format=NEWEST_FORMAT))) as api:
        uids = [f"u{n}" for n in range(25)]
        await command(api, uids)
        assert [uid for effect in api.stack.effects_of(FanOut) for uid in effect.message.recipients or ()] == uids
        assert [len(await api.post("/message/sync", {"uid": uid})) for uid in uids] == [1] * 25


@pytest.mark.parametrize("no_persist", [0, 1])
@pytest.mark.parametrize("uids", [["a", "b"], ["a", "b", "c", "d", "e"]], ids=["one message", "several"])
async def test_a_retried_command_reaches_each_listed_user_once(no_persist: int, uids: list[str]) -> None:
    async with Api(await Stack().start(Settings(members_per_command=2, format=NEWEST_FORMAT))) as api:
        body = {"payload": PAYLOAD, "header": COMMAND | {"no_persist": no_persist}, "client_msg_no": "n"}
        lists = uids, uids[::-1], ["z"]
        first, retry, _ = [await api.post("/message/send", body | {"subscribers": to}) for to in lists]
        assert first == retry
        sent_to = [uid for effect in api.stack.effects_of(FanOut) for uid in effect.message.recipients or ()]
        assert sent_to == [*uids, "z"]


async def test_a_batch_reaches_all_valid_uids_and_returns_the_others_with_a_reason(api: Api) -> None:
    body = {"from_uid": "a", "subscribers": ["b", "x@y", "c", " ", "b"], "payload": PAYLOAD}
    assert await api.post("/message/sendbatch", body) == {"fail_uids": ["x@y"], "reason": [INVALID_ID]}
    path = "/channel/max_message_seq?channel_type=1&login_uid=a&channel_id="
    assert [(await api.get(path + uid))["message_seq"] for uid in ("b", "c")] == [2, 1]


@pytest.mark.parametrize("header", [{}, {"sync_once": 1}, {"no_persist": 1}])
async def test_a_retried_batch_reaches_only_those_who_lack_its_message(api: Api, header: dict[str, int]) -> None:
    body = {"from_uid": "a", "client_msg_no": "sale", "payload": PAYLOAD, "header": header}
    for uids in (["b", "b"], ["c", "b"], ["b", "c"]):
        assert (await api.post("/message/sendbatch", {**body, "subscribers": uids}))["fail_uids"] == []
    assert [effect.message.client_msg_no for effect in api.stack.effects_of(FanOut)] == ["sale-b", "sale-c"]


@pytest.mark.parametrize(
    ("number", "change"),
    [("sale", {"client_msg_no": "other"}), ("sale", {"payload": "e30="}), (" ", {}), (None, {}), (7, {})],
)
async def test_a_batch_with_another_number_or_payload_or_without_a_valid_number_is_new(
    api: Api, number: object, change: dict[str, str]
) -> None:
    body = {"from_uid": "a", "subscribers": ["b"], "client_msg_no": number, "payload": PAYLOAD}
    await api.post("/message/sendbatch", body)
    await api.post("/message/sendbatch", body | change)
    assert [effect.message.message_seq for effect in api.stack.effects_of(FanOut)] == [1, 2]


async def test_a_batch_whose_outcome_is_unknown_fails_as_a_whole() -> None:
    async with Api(await Stack(timeout_ms=20).start()) as api:
        api.stack.log.hold = True
        body = {"from_uid": "a", "subscribers": ["b", "x@y"], "payload": PAYLOAD}
        assert (await api.call("POST", "/message/sendbatch", body)).status == 503


async def test_pre_send_hooks_check_messages_except_answers_to_a_hook_or_webhook(stack: Stack) -> None:
    hooks = PreSendHooks(stack.clock)
    hooks.add(PreSendHook("filter", FakeHookClient(HookResult(b"***")), stack.clock, includes_api=True))
    messages = stack.use_cases.messages = Messages(stack.use_cases.slots, pre_send_hooks=hooks)
    async with Api(stack) as api:
        for headers in ({}, {"X-Wukong-Id": "7"}):
            await api.call("POST", "/message/send", {**GROUP, "payload": PAYLOAD}, headers=headers)
    assert ([each.payload for each in stack.messages(G)], messages.sent_count) == ([b"***", b"hi"], 2)


async def test_a_message_of_a_plugin_or_the_console_is_not_marked_as_the_back_ends(stack: Stack) -> None:
    hooks, client = PreSendHooks(stack.clock), FakeHookClient()
    hooks.add(PreSendHook("filter", client, stack.clock, includes_api=True))
    messages = Messages(stack.use_cases.slots, pre_send_hooks=hooks)
    await messages.send(channel_id="g", channel_type=2, from_uid="a", payload=b"hi", flags=0)
    assert [b"from_backend" in each.body for each in client.requests] == [False]


@pytest.mark.parametrize("fields", [{"header": COMMAND}, {"device_id": "____device"}])
async def test_in_v3_a_sender_who_is_muted_while_a_hook_runs_stores_nothing(fields: dict[str, Any]) -> None:
    async def mute_sender(request: HookRequest) -> HookResult:
        await api.post("/user/mute", {**GROUP, "uid": "a"})
        return STORE

    stack = await Stack().start(Settings(format=NEWEST_FORMAT, api_version=3))
    hooks = PreSendHooks(stack.clock)
    hooks.add(PreSendHook("filter", FakeHookClient(mute_sender), stack.clock, timeout_ms=60_000, includes_api=True))
    stack.use_cases.messages = Messages(stack.use_cases.slots, pre_send_hooks=hooks)
    async with Api(stack) as api:
        await create_group(api, "a", "b")
        assert (await send(api, **fields)).get("reason") == SEND_BAN
    assert not stack.effects_of(FanOut)


@pytest.mark.parametrize(
    ("path", "fields", "status", "ignored"),
    [
        ("/message/send", {"no_persist": True}, 400, "`no_persist`"),
        ("/message/send", {"no_persist": 1, "sync_once": False, "client_msg_no": "7"}, 200, ""),
        ("/message/sendbatch", {"no_persist": 1}, 400, "`no_persist`"),
        ("/message/sendbatch", {"sync_once": "1"}, 400, "`sync_once`"),
        ("/message/sendbatch", {"client_msg_no": 7}, 200, "`client_msg_no`"),
        ("/message/sendbatch", {"no_persist": 1, "header": {"no_persist": 1}, "client_msg_no": "7"}, 200, ""),
    ],
)
async def test_a_flag_without_effect_is_refused_and_such_a_number_gets_a_hint(
    api: Api, path: str, fields: dict[str, Any], status: int, ignored: str
) -> None:
    target = {"channel_id": "b", "channel_type": 1} if path == "/message/send" else {"subscribers": ["b"]}
    answer = await api.call("POST", path, {**target, "from_uid": "a", "payload": "e30=", **fields})
    text = answer.body.get("msg") or answer.headers.get("x-wukong-hint", "")
    assert (answer.status, bool(api.stack.effects_of(FanOut))) == (status, status == 200)
    assert ignored in text if ignored else not text


# -- traces --


@pytest.mark.parametrize("banned", [False, True])
async def test_a_trace_contains_the_times_of_proposal_and_reply(stack: Stack, banned: bool) -> None:
    probes = LatencyProbes(stack.clock)
    messages = stack.use_cases.messages = Messages(stack.use_cases.slots, probes)
    await stack.execute("g", PutChannel(G, ChannelInfo(ban=banned)))
    async with Api(stack) as api:
        body = {**GROUP, "from_uid": "a", "payload": PAYLOAD}
        assert "trace" not in (await api.post("/message/send", body))["data"]
        data = (await api.post("/message/send?trace=1", body))["data"]
    if banned:
        assert data["reason"] == 19
        with pytest.raises(RequestRefused, match="banned"):
            await messages.send(channel_id="g", channel_type=2, from_uid="a", payload=b"x", flags=0, with_trace=True)
    else:
        # The stack has no dispatcher, so the effect does not run.
        trace = data["trace"]
        assert (trace["received_ms"], trace["applied_ms"], trace["written_ms"]) == (0.0, None, None)
        assert trace["answered_ms"] >= trace["proposed_ms"]
    assert probes.open == {}
