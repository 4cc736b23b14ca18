"""Which bots receive a message, and when a conversation between bots ends."""

import msgspec
import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import (
    LIST_DENY,
    OP_ADD,
    OP_CLEAR,
    OP_SET,
    AnswerQuestion,
    BindBot,
    DiscardQuestions,
    EraseMessages,
    PutChannel,
    RemoveMembers,
    RestoreMessages,
    SendMessage,
    UpdateList,
)
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.bot_queue import bots_with_questions, find_question, list_questions, read_queue
from wukong.channel.messages.messages import stored_message
from wukong.channel.permissions import IN_DENYLIST, NOT_SUBSCRIBER
from wukong.channel.schema.effects import QuestionAdded
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.row_keys import channel_part, seq_part
from wukong.constants import AGENT, GROUP, NO_PERSIST, PERSON, SETTING_STREAM, SYNC_ONCE
from wukong.limits import CONSECUTIVE_BOT_RESET_MS, MAX_CONSECUTIVE_BOT_MESSAGES

LUNCH = ChannelId(GROUP, "lunch")
CHAT = ChannelId(PERSON, person_id("alice", "helper"))


def with_bots(*uids: str, webhook_on: bool = False, log_format: int = NEWEST_FORMAT) -> Slot:
    slot = Slot(format=log_format, webhook_on=webhook_on)
    for uid in uids:
        slot.do(BindBot(uid, OP_SET, url="http://10.0.0.5/answer"))
    slot.deliver()
    slot.do(PutChannel(LUNCH, None, ["alice", "bob", *uids]))
    slot.effects()
    return slot


def notified_bots(slot: Slot) -> list[str]:
    """The bots that got a question since the last call."""
    return [effect.uid for effect in slot.effects() if isinstance(effect, QuestionAdded)]


def webhook_payloads(slot: Slot) -> list[bytes]:
    """Payloads queued for webhooks: msg.notify and msg.offline must agree."""
    found = [
        [each.message.payload for each in webhooks.pending_records(slot.state, kind, limit=9) if each.message]
        for kind in (webhooks.NOTIFY, webhooks.OFFLINE)
    ]
    assert found[0] == found[1]
    return found[0]


def test_every_bot_of_a_group_and_the_bot_of_a_person_chat_get_the_question() -> None:
    slot = with_bots("helper", "parrot")
    slot.do(SendMessage(LUNCH, False, "alice", b"noon?"))
    assert notified_bots(slot) == ["helper", "parrot"] == bots_with_questions(slot.state)
    slot.do(SendMessage(CHAT, False, "alice", b"hi"))
    assert notified_bots(slot) == ["helper"]
    slot.do(SendMessage(ChannelId(PERSON, person_id("alice", "bob")), False, "alice", b"hi"))
    assert notified_bots(slot) == []


def test_questions_go_to_the_bots_that_are_members_at_the_messages_position() -> None:
    slot = with_bots("helper")
    slot.do(SendMessage(LUNCH, False, "alice", b"1"))
    slot.do(RemoveMembers(LUNCH, ["helper"]))
    slot.do(SendMessage(LUNCH, False, "alice", b"2"))
    slot.do(PutChannel(LUNCH, None, ["helper"]))
    slot.do(SendMessage(LUNCH, False, "alice", b"3"))
    slot.do(BindBot("helper", OP_CLEAR))
    slot.deliver()
    slot.do(SendMessage(LUNCH, False, "alice", b"4"))
    found = [
        find_question(slot.state, "helper", number)
        for number, _ in list_questions(slot.state, "helper", after_id=0, limit=9)
    ]
    assert [each.message.payload for each in found if each and each.message] == [b"1", b"3"]


def test_commands_system_messages_and_streamed_answers_are_no_questions() -> None:
    slot = with_bots("helper")
    slot.do(SendMessage(LUNCH, True, "alice", b"a command", trusted=True))
    slot.do(SendMessage(LUNCH, False, "alice", b"once", flags=SYNC_ONCE))
    slot.do(SendMessage(LUNCH, False, "____system", b"of the system"))
    slot.do(SendMessage(LUNCH, False, "alice", b"", "n", setting=SETTING_STREAM))
    slot.do(SendMessage(ChannelId(AGENT, "alice@helper"), False, "alice", b"of an agent"))
    slot.do(SendMessage(LUNCH, False, "helper", b"its own"))
    assert notified_bots(slot) == []


def test_a_question_that_is_not_stored_keeps_its_payload() -> None:
    slot = with_bots("helper")
    message_id = slot.do(SendMessage(LUNCH, False, "alice", b"typing", flags=NO_PERSIST)).message_id
    question = find_question(slot.state, "helper", message_id)
    assert question is not None and question.message is not None and question.message.payload == b"typing"


def test_a_conversation_between_bots_ends() -> None:
    slot = with_bots("helper", "parrot")

    def count_questions(payload: bytes) -> int:
        """Count the questions that follow a user's message if each bot answers at once."""
        slot.do(SendMessage(LUNCH, False, "alice", payload))
        count = 0
        while uids := notified_bots(slot):
            for uid in uids:
                ((number, _),) = list_questions(slot.state, uid, after_id=0, limit=1)
                slot.do(AnswerQuestion(uid, number, b"so?", f"{uid} {number}"))
                count += 1
        return count

    assert count_questions(b"1") == 2 + MAX_CONSECUTIVE_BOT_MESSAGES
    assert count_questions(b"2") == 2 + MAX_CONSECUTIVE_BOT_MESSAGES, "a user's message resets the count"
    slot.do(SendMessage(LUNCH, False, "helper", b"good morning"))
    assert notified_bots(slot) == []
    slot.now_ms += CONSECUTIVE_BOT_RESET_MS
    slot.do(SendMessage(LUNCH, False, "helper", b"good morning"))
    assert notified_bots(slot) == ["parrot"]


def test_a_repeated_answer_is_stored_once() -> None:
    slot = with_bots("helper")
    number = slot.do(SendMessage(LUNCH, False, "alice", b"noon?")).message_id
    first = slot.do(AnswerQuestion("helper", number, b"yes", "n"))
    assert first.message_seq == 2 and not first.duplicate
    again = slot.do(AnswerQuestion("helper", number, b"no", "n"))
    assert again.duplicate
    assert slot.texts(LUNCH) == ["noon?", "yes"]
    assert read_queue(slot.state, "helper") is None


def test_a_streamed_answer_is_one_message_with_the_whole_text_in_the_end() -> None:
    slot = with_bots("helper")
    number = slot.do(SendMessage(LUNCH, False, "alice", b"noon?")).message_id
    for _ in range(2):
        slot.do(AnswerQuestion("helper", number, b"", "n", True))
    assert slot.texts(LUNCH) == ["noon?", ""] and find_question(slot.state, "helper", number) is not None
    for _ in range(2):
        slot.do(AnswerQuestion("helper", number, b"yes, noon", "n"))
    assert slot.texts(LUNCH) == ["noon?", "yes, noon"] and find_question(slot.state, "helper", number) is None


def test_webhooks_report_a_streamed_answer_when_it_is_complete() -> None:
    slot = with_bots("helper", webhook_on=True)
    number = slot.do(SendMessage(LUNCH, False, "alice", b"noon?")).message_id
    slot.do(AnswerQuestion("helper", number, b"", "n", True))
    assert webhook_payloads(slot) == [b"noon?"]
    slot.do(AnswerQuestion("helper", number, b"yes, noon", "n"))
    assert webhook_payloads(slot) == [b"noon?", b"yes, noon"]


def test_a_question_whose_answer_has_begun_is_not_discarded() -> None:
    slot = with_bots("helper", webhook_on=True)
    first, second = [slot.do(SendMessage(LUNCH, False, "alice", words)).message_id for words in (b"noon?", b"where?")]
    slot.do(AnswerQuestion("helper", first, b"", "n", True))
    assert slot.do(DiscardQuestions("helper", second)).message_seq == 1
    slot.do(AnswerQuestion("helper", first, b"yes", "n"))
    assert webhook_payloads(slot) == [b"noon?", b"where?", b"yes"]


def test_an_answer_that_is_deleted_while_it_is_written_stays_deleted() -> None:
    slot = with_bots("helper", webhook_on=True)
    number = slot.do(SendMessage(LUNCH, False, "alice", b"noon?")).message_id
    seq = slot.do(AnswerQuestion("helper", number, b"", "n", True)).message_seq
    slot.do(EraseMessages(LUNCH, False, "helper", [seq]))
    slot.do(AnswerQuestion("helper", number, b"yes, noon", "n"))
    assert slot.texts(LUNCH) == ["noon?", '{"type":0}'] and find_question(slot.state, "helper", number) is None
    assert webhook_payloads(slot) == [b"noon?"]


def test_questions_are_discarded_oldest_first() -> None:
    slot = with_bots("helper")
    numbers = [slot.do(SendMessage(LUNCH, False, "alice", b"%d" % n)).message_id for n in range(5)]
    assert slot.do(DiscardQuestions("helper", numbers[2])).count == 3
    queue = read_queue(slot.state, "helper")
    assert queue is not None and (queue.first, queue.count) == (numbers[3], 2)
    assert slot.do(DiscardQuestions("helper", numbers[4])).count == 2
    assert bots_with_questions(slot.state) == []


@pytest.mark.parametrize("is_partial", [False, True])
def test_a_bot_that_is_removed_while_it_answers_still_answers_that_question(is_partial: bool) -> None:
    slot = with_bots("helper")
    question = slot.do(SendMessage(LUNCH, False, "alice", b"a human, please")).message_id
    slot.do(RemoveMembers(LUNCH, ["helper"]))
    assert slot.do(AnswerQuestion("helper", question, b"a colleague comes", "n", is_partial)).reason == 1
    assert slot.texts(LUNCH) == ["a human, please", "a colleague comes"]
    assert slot.do(SendMessage(LUNCH, False, "helper", b"and another thing")).reason == NOT_SUBSCRIBER


def test_a_bot_that_is_denied_while_it_answers_does_not_answer() -> None:
    slot = with_bots("helper")
    question = slot.do(SendMessage(LUNCH, False, "alice", b"hm?")).message_id
    slot.do(UpdateList(LUNCH, LIST_DENY, OP_ADD, ["helper"]))
    slot.do(RemoveMembers(LUNCH, ["helper"]))
    assert slot.do(AnswerQuestion("helper", question, b"spam", "n")).reason == IN_DENYLIST
    assert slot.texts(LUNCH) == ["hm?"] and bots_with_questions(slot.state) == []


def test_a_restored_answer_that_is_completed_keeps_the_bytes_of_format_5() -> None:
    slot, part = with_bots("helper", log_format=5), channel_part(LUNCH)
    question = slot.do(SendMessage(LUNCH, False, "alice", b"noon?")).message_id
    slot.do(AnswerQuestion("helper", question, b"", "n1", True))
    started = stored_message(slot.state, part, False, 2)
    assert started is not None
    slot.do(EraseMessages(LUNCH, False, "helper", [2]))
    slot.do(RestoreMessages(LUNCH, [started]))
    slot.do(AnswerQuestion("helper", question, b"yes", "n1"))
    assert slot.texts(LUNCH) == ["noon?", "yes"]
    assert msgspec.msgpack.decode(slot.rows()[b"M" + part + seq_part(2)])[-1] == [2, 2, slot.now_ms, ""]
