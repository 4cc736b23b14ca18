"""Cases of threads that the random steps rarely or never produce."""

import json

import pytest

from tests.channel.integrations.test_bot_queue import LUNCH, with_bots
from tests.channel.slot import Slot
from wukong.channel import commands
from wukong.channel.commands import CHECK_USER, CONVERSATION_OP_DELETE, PutChannel, SendMessage, UpdateConversation
from wukong.channel.integrations.bot_queue import list_questions
from wukong.channel.messages import pins
from wukong.channel.messages.views.access import access_of
from wukong.channel.schema.effects import ChatChanged, FanOut, MessageChanged
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.replies import TOO_MANY_PINS
from wukong.limits import FORMER_MEMBER_MS

TEAM = ChannelId(2, "team")


@pytest.fixture
def slot():
    slot = Slot()
    slot.do(PutChannel(TEAM, None, ["ann", "bob", "cat"]))
    return slot


@pytest.fixture
def thread(slot):
    return Thread(TEAM, send(slot, TEAM)).channel


def send(slot, channel, payload=b"hi"):
    return slot.do(SendMessage(channel, False, "ann", payload)).message_id


def test_a_reply_may_mention_a_name_that_is_no_valid_text(slot, thread):
    send(slot, thread, json.dumps({"mention": {"uids": ["b\ud800ob", "cat"]}}).encode())
    assert [uid for uid in ("bob", "cat") if access_of(slot.state, thread, uid).is_following] == ["cat"]


@pytest.mark.parametrize("kind", [1, 2, 12])
@pytest.mark.parametrize("name", ["a", "a@b", "@", "a@", "a@b@c", " ", "____system"])
def test_apply_accepts_the_commands_of_a_thread_in_any_chat(kind, name):
    slot, chat = Slot(webhook_on=True), ChannelId(kind, name)
    for root_id in (slot.do(SendMessage(chat, False, "", b"root", trusted=True)).message_id, 10**19 - 1):
        thread = Thread(chat, root_id).channel
        for uid in ("", "a", "b@c", "____system"):
            mention = json.dumps({"mention": {"uids": ["", " ", "a", "b@c"], "all": 1}}).encode()
            sent = [slot.do(SendMessage(thread, False, uid, mention, trusted=each)) for each in (False, True)]
            slot.do(commands.MarkThread(thread, uid, True, (1 << 63) - 1))
            slot.do(commands.PinMessage(thread, sent[1].message_seq, sent[1].message_id, uid, True, CHECK_USER))
            assert (sent[1].reason == 1) == (root_id < 10**19 - 1)


def test_a_late_deletion_of_the_chat_keeps_the_replies_that_its_user_has_not_seen(slot, thread):
    seen_id, unseen_id = send(slot, thread), send(slot, thread)
    for reply_id in (seen_id, 0):
        slot.do(UpdateConversation(TEAM, "bob", CONVERSATION_OP_DELETE, upto=1, upto_reply_id=reply_id))
        assert access_of(slot.state, TEAM, "bob").reply_ids == [range(seen_id + 1, unseen_id + 1)]


def test_a_member_who_has_deleted_the_chat_cannot_displace_a_moderators_pin(slot, thread, monkeypatch):
    monkeypatch.setattr(pins, "MAX_PINS_PER_CHANNEL", 1)
    slot.do(commands.SetModerators(TEAM, ["ann"], True))
    slot.do(commands.PinMessage(thread, 1, pinned_id := send(slot, thread), "ann", True, CHECK_USER))
    slot.do(UpdateConversation(TEAM, "bob", CONVERSATION_OP_DELETE, upto_reply_id=pinned_id))
    assert slot.do(commands.PinMessage(thread, 2, send(slot, thread), "bob", True, CHECK_USER)).reason == TOO_MANY_PINS


def test_a_former_member_finds_a_chat_in_which_only_a_reply_is_recent(slot, thread):
    slot.now_ms += 2 * FORMER_MEMBER_MS
    reply_id = send(slot, thread)
    slot.do(commands.RemoveMembers(TEAM, ["bob"]))
    assert slot.state.channels_of("bob") == [TEAM]
    assert access_of(slot.state, TEAM, "bob").last_reply_id == reply_id


def test_a_former_member_whom_an_import_adds_again_gets_each_reply_once(slot, thread):
    first_id = send(slot, thread)
    slot.do(commands.RemoveAllMembers(TEAM))
    slot.do(commands.ImportMembers(TEAM, ["bob"]))
    assert sum(first_id in ids for ids in access_of(slot.state, TEAM, "bob").reply_ids) == 1


def test_new_followers_other_than_the_sender_get_a_hint_after_the_push_or_the_edit(slot, thread):
    def hints():
        return [(each.channel, each.uids) if isinstance(each, ChatChanged) else type(each) for each in slot.effects()]

    slot.effects()
    reply_id = slot.do(SendMessage(thread, False, "bob", b"hi")).message_id
    assert hints() == [FanOut, (TEAM, ["ann"])]
    mention = json.dumps({"mention": {"uids": ["ann", "cat"]}}).encode()
    slot.do(commands.EditMessage(thread, 1, reply_id, 0, "edit", bytes(8), mention))
    assert hints() == [MessageChanged, (TEAM, ["cat"])]
    send(slot, thread, mention)
    assert hints() == [FanOut]


def test_a_member_follows_when_the_end_of_a_streamed_answer_mentions_them():
    slot = with_bots("helper")
    slot.do(PutChannel(LUNCH, None, ["ann", "cat"]))
    thread = Thread(LUNCH, send(slot, LUNCH)).channel
    send(slot, thread)
    *_, (question_id, _) = list_questions(slot.state, "helper", after_id=0, limit=10)
    slot.do(commands.AnswerQuestion("helper", question_id, b"", "n", is_partial=True))
    slot.effects()
    slot.do(commands.AnswerQuestion("helper", question_id, b'{"mention":{"uids":["cat"]}}', "n"))
    view = access_of(slot.state, thread, "cat")
    assert (view.is_following, view.read_seq, view.mention_seq) == (True, 1, 2)
    assert ChatChanged(LUNCH, ["cat"]) in slot.effects()
