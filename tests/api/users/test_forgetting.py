"""POST /user/forget: which rows of a user go, which stay, and how nodes delete the user's logins."""

from pathlib import Path

import pytest

from tests.api.calls import GROUP, Api, FakeNodes, create_group, history, send, seqs
from tests.support.disk import read_files
from tests.support.stack import NODE_ID, Stack, make_session
from tests.support.waiting import until
from wukong.api.data.worker_rpc import WorkerRpc
from wukong.api.users import forgetting
from wukong.api.users.forgetting import LoginEraser
from wukong.channel.commands import LIST_DENY, OP_SET, ForgetLogins, NodeRow, PutNode, UpdateList
from wukong.channel.schema.effects import SessionEnded
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.channel.users import forgetting as queue
from wukong.dispatch.delivery_history import DeliveryHistory
from wukong.dispatch.login_history import LoginHistory
from wukong.limits import DAY_MS, MIB

UID = "forgettable"
OWN = {"channel_id": UID, "channel_type": 1}


def kinds_of_rows(stack: Stack) -> set[bytes]:
    """First letters of the rows that name the user, except those of the messages of their chats and of copies."""
    rows = [row for state in stack.node.states for row in state.view.scan(b"")]
    return {key[:1] for key, value in rows if UID.encode() in key + value} - {b"M", b"K", b"i", b"I", b"o", b"l", b"b"}


def text_of_files(directory: Path) -> str:
    return read_files(directory).decode()


async def forget(api: Api, uid: str = UID) -> int:
    """Follow the cursor, and return the number of requests."""
    answers = [await api.post("/user/forget", {"uid": uid})]
    while cursor := answers[-1]["cursor"]:
        answers.append(await api.post("/user/forget", {"uid": uid, "cursor": cursor}))
    assert all("messages" in each["kept"][0] and "backups" in each["kept"][-1] for each in answers)
    return len(answers)


@pytest.mark.slow
@pytest.mark.parametrize("limit_s", [60, 0])
async def test_no_row_of_a_forgotten_user_is_left_except_their_messages(
    api: Api, monkeypatch: pytest.MonkeyPatch, limit_s: int
) -> None:
    monkeypatch.setattr(forgetting, "RUN_LIMIT_S", limit_s)
    monkeypatch.setattr(forgetting, "_CHANNELS_PER_PAGE", 2)
    monkeypatch.setattr(queue, "CHANNELS_PER_COMMAND", 1)
    monkeypatch.setattr(queue, "LIST_SLICE_ROWS", 1)
    for name in [*"gabcdefhijklmnopqrstuvwxyz", "left"]:
        await create_group(api, "a", UID, channel_id=name)
    await send(api, from_uid=UID)
    await send(api, channel_id="left")
    for path, body in (
        ("/user/token", {"uid": UID, "token": "t"}),
        ("/user/systemuids_add", {"uids": [UID]}),
        ("/bot", {"uid": UID, "url": "http://bot.invalid/"}),
        ("/channel/subscriber_remove", {**GROUP, "channel_id": "left", "subscribers": [UID]}),
        ("/channel/subscriber_add", {**GROUP, "channel_type": 9, "subscribers": [UID], "temp_subscriber": 1}),
        *[("/message/send", {"subscribers": [UID], "header": {"sync_once": 1}, "payload": "e30="})] * 3,
        ("/message/sync", {"uid": UID, "limit": 1}),
        ("/channel/blacklist_add", {**OWN, "uids": ["troll"]}),
        ("/channel/whitelist_add", {**OWN, "uids": ["friend"]}),
        ("/channel/whitelist_add", {**OWN, "channel_id": "friend", "uids": [UID]}),
        ("/channel/blacklist_add", {**GROUP, "channel_id": "b", "uids": [UID]}),
        ("/channel/whitelist_add", {**GROUP, "uids": [UID]}),
    ):
        await api.post(path, body)
    await api.stack.connect(UID, 1)
    assert (await forget(api) > 1) == (limit_s == 0)
    # The friend keeps their side of the chat, whose id has both uids.
    await forget(api, "friend")
    assert kinds_of_rows(api.stack) == set()
    assert [effect.kicked for effect in api.stack.effects_of(SessionEnded)] == [True]
    assert (await api.get(f"/user/search?text={UID}"))["users"] == []
    assert seqs((await history(api))["messages"]) == [1]
    assert (await api.stack.client_sends(ChannelId(2, "g"), "a")).reason == 13, "the allowlist still keeps others out"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/conversation/sync", {"uid": UID}),
        ("/channel/whitelist_add", {**OWN, "channel_id": "a", "uids": [UID]}),
        ("/conversations/clearUnread", {**OWN, "channel_id": "a", "uid": UID}),
    ],
)
async def test_a_chat_of_two_begins_again_with_the_next_message_and_a_ban_stays(
    api: Api, path: str, body: dict
) -> None:
    async def listed(uid: str) -> list[tuple[int, list[int]]]:
        chats = await api.post("/conversation/sync", {"uid": uid, "msg_count": 9})
        return [(chat["unread"], seqs(chat["recents"])) for chat in chats]

    chat = stored_channel("a", 1, UID)
    await api.stack.client_sends(chat, UID)
    await send(api, **OWN, header={"sync_once": 1})
    await api.post("/user/ban", {"uid": UID})
    await forget(api)
    await api.post(path, body)
    assert await api.post("/message/sync", {"uid": UID, "limit": 9}) == []
    assert (await listed(UID), await listed("a")) == ([], [(1, [1])])
    assert await api.post("/user/token", {"uid": UID, "token": "t"}) == {"status": 19}
    await api.stack.client_sends(chat, "a")
    assert (await listed(UID), await listed("a")) == ([(1, [2])], [(0, [2, 1])])


async def test_a_cursor_spares_a_new_account_and_a_running_replacement_does_not_bring_the_user_back(api: Api) -> None:
    listed = [*map(str, range(3_000)), UID]
    await api.stack.execute("g", UpdateList(ChannelId(2, "g"), LIST_DENY, OP_SET, listed))
    await forget(api)
    await until(lambda: not api.stack.node.state_of("g").replacements)
    assert kinds_of_rows(api.stack) == set()
    await create_group(api, UID)
    await api.post("/user/token", {"uid": UID, "token": "t"})
    await api.post("/user/forget", {"uid": UID, "cursor": "0..0.0"})
    assert kinds_of_rows(api.stack) == {b"C", b"m", b"n", b"u", b"t"}


async def test_the_answer_names_silent_nodes_and_the_log_keeps_the_uid_until_they_leave(stack: Stack) -> None:
    await stack.execute(0, PutNode(7, NodeRow("away:1", 1, "")))
    async with Api(stack, nodes=FakeNodes({7: TimeoutError()})) as api:
        assert (await api.post("/user/forget", {"uid": UID}))["pending_nodes"] == [7]
        assert kinds_of_rows(stack) == {b"C"} and not queue.has_work_for(stack.node.states[0], NODE_ID)
        assert "cannot be forgotten" in await api.refused("/user/forget", {"uid": "____system"})


@pytest.mark.parametrize(("count", "is_complete"), [(1, True), (40, True), (41, False)])
async def test_a_node_deletes_the_logins_of_forgotten_users_or_all_if_it_has_missed_some(
    stack: Stack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, is_complete: bool
) -> None:
    monkeypatch.setattr(queue, "MAX_FORGOTTEN_USERS", 40)
    monkeypatch.setattr(forgetting, "_UIDS_PER_PASS", 20)
    monkeypatch.setattr("wukong.dispatch.login_history._CHUNK_BYTES", 300)
    logins, deliveries = LoginHistory(tmp_path, stack.clock, 30 * DAY_MS), DeliveryHistory(MIB)
    uids = [f'u"\\,{n}' for n in range(50)]
    for number, uid in enumerate(uids):
        session = make_session(number, uid, device_id=f"<{number}>")
        logins.record_login(session)
        deliveries.record_session_end(session, 0, "idle")
        stack.clock.advance(3_600)
        await logins.flush()
    for uid in uids[:count]:
        await stack.execute(0, ForgetLogins(uid))
    await LoginEraser(stack.use_cases.slots, NODE_ID, logins, deliveries, WorkerRpc()).erase()
    kept = uids[count:] if is_complete else []
    text = text_of_files(tmp_path)
    assert [uid for number, uid in enumerate(uids) if f"<{number}>" in text] == kept
    assert [uid for uid in uids if await logins.find(uid, 0, 1 << 50)] == kept
    assert [each.uid for each in deliveries.ended_sessions()] == kept
    assert queue.forgotten_uids(stack.node.states[0], 0, 99) == []
