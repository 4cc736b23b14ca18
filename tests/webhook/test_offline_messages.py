"""The recipients in msg.offline: who has muted the chat, and when the log stores who was online."""

import asyncio
from itertools import count
from unittest.mock import Mock

import pytest

from tests.support.cold_store import ColdStore
from tests.support.waiting import until
from tests.webhook.backend import GROUP, OFFLINE_EVENT, FakeBackEnd, WebhookEnvironment
from tests.webhook.conftest import Make
from wukong.channel.commands import (
    OP_SET,
    AnswerQuestion,
    BindBot,
    CloseSession,
    EraseMessages,
    OpenSession,
    PutChannel,
    RecordOnlineRecipients,
    RemoveMembers,
    SendMessage,
    SetChat,
    SetChatRules,
    SetModerators,
    SetToken,
)
from wukong.channel.integrations.webhooks import OFFLINE, pending_records
from wukong.channel.schema.ids import ChannelId, person_id, stored_channel
from wukong.webhook import cursors, dispatcher, offline_messages

PAIR = stored_channel("a", 1, "b")
SETTINGS = {"webhook_events": [OFFLINE_EVENT]}


async def test_a_late_event_names_those_who_had_muted_the_chat_when_its_message_was_sent(make: Make) -> None:
    env = await make(main := FakeBackEnd()).start(**SETTINGS)
    main.crash()
    for muted in (False, True, True, False, True):
        for channel in (GROUP, PAIR):
            await env.execute(channel.id, SetChat(channel, "b", muted))
            await env.send(channel)
    await env.execute(GROUP.id, SetChat(GROUP, "b", False))
    main.recover()
    await until(lambda: not env.waiting)
    for kind in (1, 2):
        items = {each["message_seq"]: each for each in main.items(OFFLINE_EVENT) if each["channel_type"] == kind}
        assert [items[seq].get("muted_uids") for seq in range(1, 6)] == [None, ["b"], ["b"], None, ["b"]]
        assert all("b" in each["to_uids"] for each in items.values())


@pytest.mark.parametrize("is_erased", [False, True])
async def test_an_event_has_its_message_as_it_is_after_its_rows_were_read_from_disk(make: Make, is_erased) -> None:
    env = await make(main := FakeBackEnd(), store=(store := ColdStore())).start(**SETTINGS)
    store.cool()
    store.held = []
    await env.send(PAIR)
    await until(lambda: store.held)
    if is_erased:
        await env.execute(PAIR.id, EraseMessages(PAIR, False, "a", [1]))
    store.release()
    await until(lambda: not env.waiting)
    assert [each["to_uids"] for each in main.items(OFFLINE_EVENT)] == ([] if is_erased else [["b"]])


async def test_an_event_says_whether_a_mention_of_all_counts_if_a_rule_reserves_that(make: Make) -> None:
    env = await make(main := FakeBackEnd()).start(**SETTINGS)
    for command in (
        SetModerators(GROUP, ["b"], True),
        SetChatRules(GROUP, only_moderators_mention_all=True),
        SetModerators(GROUP, ["a"], True),
    ):
        await env.execute(GROUP.id, command)
        await env.execute(GROUP.id, SendMessage(GROUP, False, "a", b'{"mention": {"all": 1}}'))
        await env.until_delivered()
    assert [each.get("mentions_all") for each in main.items(OFFLINE_EVENT)] == [None, False, True]


async def test_a_bots_answer_is_not_pushed_to_members_whose_history_begins_during_its_stream(make: Make) -> None:
    env = await make(main := FakeBackEnd()).start(**SETTINGS)
    await env.execute(0, BindBot("bot", OP_SET, url="http://bot.example"))
    await env.execute(GROUP.id, PutChannel(GROUP, None, ["a", "b", "bot"], reset=True))
    question = await env.execute(GROUP.id, SendMessage(GROUP, False, "a", b"?"))
    for command in (
        SetChatRules(GROUP, history_from_joining=True),
        AnswerQuestion("bot", question.message_id, b"", "answer", is_partial=True),
        RemoveMembers(GROUP, ["b"]),
        PutChannel(GROUP, None, ["b", "late"]),
        AnswerQuestion("bot", question.message_id, b"secret", "answer"),
    ):
        await env.execute(GROUP.id, command)
    await env.until_delivered()
    assert [each["to_uids"] for each in main.items(OFFLINE_EVENT) if each["from_uid"] == "bot"] == [["a"]]


async def test_a_compressed_list_has_its_offline_muted_recipients_of_all_pages(
    make: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_messages, "PAGE_UIDS", 2)
    env = await make(main := FakeBackEnd(), compress_above=1).start(**SETTINGS, token_auth_on=True)
    await env.execute(GROUP.id, PutChannel(GROUP, None, ["x", "y", "z"]))
    for uid in "abyz":
        await env.execute(GROUP.id, SetChat(GROUP, uid, True))
    await env.connect_master_device("y", 1)
    await env.send()
    await env.send(recipients=["x", "y", "z"])
    await env.until_delivered()
    items = sorted(main.items(OFFLINE_EVENT), key=lambda each: each["message_seq"])
    assert [(each["to_uids"], each["muted_uids"]) for each in items] == [([], ["b", "z"]), ([], ["z"])]


def recorded_online(env: WebhookEnvironment) -> list[list[str] | None]:
    return [record.online for record in pending_records(env.node.state_of(PAIR.id), OFFLINE, limit=10)]


async def test_an_event_between_two_online_users_gets_no_queue(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatcher, "EventQueue", create_queue := Mock(wraps=dispatcher.EventQueue))
    env = await make(main := FakeBackEnd()).start(**SETTINGS, token_auth_on=True)
    await env.connect_master_device("a", 1)
    await env.connect_master_device("b", 2)
    await env.send_together(env.send(PAIR) for _ in range(250))
    await env.until_delivered()
    assert not main.tries and not create_queue.called


@pytest.mark.parametrize(
    ("token_auth_on", "level", "sender", "recipients"),
    [(True, 0, "a", None), (False, 1, "a", None), (True, 0, "c", None), (True, 0, "b", ["c"])],
)
async def test_an_event_between_two_connected_users_names_a_recipient_who_does_not_count_as_online(
    make: Make, token_auth_on: bool, level: int, sender: str, recipients: list[str] | None
) -> None:
    env = await make(main := FakeBackEnd()).start(**SETTINGS, token_auth_on=True)
    await env.connect_master_device("a", 1)
    await env.execute("b", SetToken("b", 0, b"h", level))
    await env.execute("b", OpenSession("b", 2, 0, "d", b"h"))
    await env.set(**SETTINGS, token_auth_on=token_auth_on)
    await env.send(PAIR, sender, recipients=recipients)
    await env.until_delivered()
    assert [each["to_uids"] for each in main.items(OFFLINE_EVENT)] == [recipients or ["b"]]


async def test_an_event_with_one_recipient_does_not_wait_for_the_log(
    make: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_messages, "RECORD_INTERVAL_S", 3_600)
    env = await make(main := FakeBackEnd(lambda event, data: False)).start(**SETTINGS, token_auth_on=True)
    await env.send(PAIR)
    await main.until(lambda: bool(main.tries))
    assert recorded_online(env) == [None]
    await env.connect_master_device("b", 1)
    main.recover()
    await env.send(PAIR)
    await env.until_delivered()
    assert [(each["message_seq"], each["to_uids"]) for each in main.items(OFFLINE_EVENT)] == [(1, ["b"])]


@pytest.mark.parametrize("online_uids", [["b"], ["b", "a"]])
async def test_the_log_gets_the_result_for_one_recipient_while_the_event_stays_in_the_queue(
    make: Make, monkeypatch: pytest.MonkeyPatch, online_uids: list[str]
) -> None:
    monkeypatch.setattr(offline_messages, "RECORD_INTERVAL_S", 0.01)
    env = await make(main := FakeBackEnd()).start(**SETTINGS, token_auth_on=True)
    for session, uid in enumerate(online_uids, 1):
        await env.connect_master_device(uid, session)
    # The request about this message holds the slot's cursor back.
    main.free.clear()
    neighbour = next(name for name in map(str, count()) if env.node.slot(name) == env.node.slot(PAIR.id))
    await env.send(ChannelId(2, neighbour), recipients=["c"])
    await env.send(PAIR)
    await until(lambda: recorded_online(env) == [[], ["b"]])


@pytest.mark.slow
@pytest.mark.parametrize("online_uids", [["b"], ["b", "a"]])
async def test_the_log_gets_the_result_if_the_recipient_leaves_before_the_position_is_stored(
    make: Make, monkeypatch: pytest.MonkeyPatch, online_uids: list[str]
) -> None:
    monkeypatch.setattr(cursors.Cursors, "advance", lambda *_: None)
    env = await make(FakeBackEnd()).start(**SETTINGS, token_auth_on=True)
    for session, uid in enumerate(online_uids, 1):
        await env.connect_master_device(uid, session)
    await env.send(PAIR)
    await asyncio.sleep(3 * offline_messages.RECORD_INTERVAL_S)
    assert recorded_online(env) == [None]
    await env.execute("b", CloseSession("b", 1))
    await until(lambda: recorded_online(env) == [["b"]])


async def test_nothing_is_recorded_after_the_sender_has_stopped(make: Make) -> None:
    env = await make(main := FakeBackEnd(lambda event, data: False)).start(**SETTINGS, token_auth_on=True)
    await env.send(PAIR)
    await main.until(lambda: bool(main.tries))
    await env.sender.stop()
    await asyncio.sleep(3 * offline_messages.RECORD_INTERVAL_S)
    assert recorded_online(env) == [None]


async def test_waiting_events_share_the_commands_that_store_who_was_online(make: Make) -> None:
    env = await make(main := FakeBackEnd()).start(**SETTINGS, token_auth_on=True)
    main.free.clear()
    uids = [uid for number in range(80) if env.node.slot(person_id("a", uid := f"u{number}")) == env.node.slot(PAIR.id)]
    for session, uid in enumerate(uids[::2], 1):
        await env.connect_master_device(uid, session)
    await env.send_together(env.send(ChannelId(1, person_id("a", uid))) for uid in ["b", *uids[:8]])
    await until(lambda: None not in recorded_online(env))
    assert recorded_online(env) == [[], *[uids[:8:2], []] * 4]
    assert env.commands(RecordOnlineRecipients) == 2
    main.free.set()
