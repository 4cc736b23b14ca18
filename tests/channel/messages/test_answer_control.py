"""Stopping a bot's answer, and showing its state."""

import json

import pytest

from tests.channel.integrations.test_bot_queue import CHAT, LUNCH, with_bots
from tests.channel.messages.test_bot_answers import ask, stored
from tests.channel.slot import Slot
from wukong.channel.commands import (
    ANSWER_ENDED,
    ANSWER_THINKING,
    CHECK_NONE,
    CHECK_USER,
    EVENT_DELTA,
    EVENT_SNAPSHOT,
    EVENT_TYPES,
    AnswerQuestion,
    MuteInChannel,
    PostEvent,
    RecallMessage,
    RemoveMembers,
    SendMessage,
    ShowAnswerState,
    StopAnswer,
)
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.bot_queue import bots_with_questions
from wukong.channel.messages.bot_answers import written_text
from wukong.channel.permissions import SUCCESS, SYSTEM_ERROR
from wukong.channel.schema.effects import AnswerStateShown, EventPush, QuestionStopped
from wukong.channel.schema.replies import EVENT_LATE, NOT_A_MEMBER, NOT_THE_AUTHOR, Reply
from wukong.constants import NO_PERSIST
from wukong.limits import MAX_BOT_TEXT_BYTES, MAX_PAYLOAD_BYTES


def write(slot: Slot, text: str, kind: int = EVENT_DELTA) -> Reply:
    event = ("n", "main", "e", EVENT_TYPES[kind], kind, LUNCH.id, "helper")
    return slot.do(PostEvent(LUNCH, *event, text=text, is_checked=True))


def begin_answer(slot: Slot, text: str) -> int:
    """Ask a question, and stream a text as its answer. Returns the question's id."""
    question = ask(slot)
    slot.do(AnswerQuestion("helper", question, b"", "n", is_partial=True))
    assert write(slot, text).reason == SUCCESS
    slot.effects()
    return question


def stop(slot: Slot, question: int, asker: str = "alice") -> Reply:
    return slot.do(StopAnswer(LUNCH, "helper", question, asker, CHECK_USER))


def test_a_stop_keeps_the_text_ends_the_stream_and_causes_no_push_notification() -> None:
    slot = with_bots("helper", webhook_on=True)
    question = begin_answer(slot, "so far")
    assert stop(slot, question) == Reply()
    assert json.loads(stored(slot, 2).payload) == {"type": 1, "content": "so far"}
    effects = slot.effects()
    events = [(each.event_type, each.status) for each in effects if isinstance(each, EventPush)]
    assert events == [("stream.cancel", "cancelled"), ("stream.finish", "closed")]
    assert QuestionStopped(LUNCH, "helper", question) in effects
    assert AnswerStateShown(LUNCH, "helper", question, "alice", ANSWER_ENDED) in effects
    kinds = (webhooks.NOTIFY, webhooks.OFFLINE)
    assert [len(webhooks.pending_records(slot.state, kind, limit=9)) for kind in kinds] == [2, 1]


def test_what_is_on_its_way_during_a_stop_changes_nothing() -> None:
    slot = with_bots("helper")
    stop(slot, question := begin_answer(slot, "so far"))
    slot.effects()
    assert write(slot, " and more").reason == write(slot, "all", EVENT_SNAPSHOT).reason == EVENT_LATE
    assert slot.do(AnswerQuestion("helper", question, b"all", "n")).duplicate
    assert slot.do(ShowAnswerState(LUNCH, "helper", question, "alice", ANSWER_THINKING)).duplicate
    assert stop(slot, question).duplicate
    assert (slot.effects(), written_text(slot.state, LUNCH, "n")) == ([], "so far")


def test_a_stop_after_the_end_leaves_the_whole_answer() -> None:
    slot = with_bots("helper")
    slot.do(AnswerQuestion("helper", question := begin_answer(slot, "so far"), b"all", "n"))
    assert stop(slot, question).duplicate
    assert stored(slot, 2).payload == b"all"


def test_only_the_asker_stops_an_answer_and_only_that_of_the_named_bot() -> None:
    slot = with_bots("helper", "parrot")
    question = ask(slot)
    assert stop(slot, question, "bob").reason == NOT_THE_AUTHOR
    assert slot.do(StopAnswer(LUNCH, "helper", question, "bob", CHECK_NONE)).reason == SYSTEM_ERROR
    assert slot.do(StopAnswer(CHAT, "helper", question, "alice", CHECK_USER)).duplicate
    assert bots_with_questions(slot.state) == ["helper", "parrot"]
    stop(slot, question)
    assert (bots_with_questions(slot.state), slot.texts(LUNCH)) == (["parrot"], ["why?"])
    slot.do(RemoveMembers(LUNCH, ["alice"]))
    assert slot.do(StopAnswer(LUNCH, "parrot", question, "alice", CHECK_USER)).reason == NOT_A_MEMBER


def test_a_muted_user_stops_the_answers_to_a_recalled_question_and_to_one_that_is_not_stored() -> None:
    slot = with_bots("helper")
    recalled, unstored = ask(slot), slot.do(SendMessage(LUNCH, False, "alice", b"?", flags=NO_PERSIST)).message_id
    slot.do(RecallMessage(LUNCH, 1, recalled, "alice"))
    slot.do(MuteInChannel(LUNCH, "alice", True, 0))
    assert stop(slot, recalled) == stop(slot, unstored) == Reply()
    assert bots_with_questions(slot.state) == []


def test_a_stop_does_not_bring_a_recalled_answer_back() -> None:
    slot = with_bots("helper")
    question = begin_answer(slot, "secret")
    slot.do(RecallMessage(LUNCH, 2, stored(slot, 2).message_id, "helper"))
    assert stop(slot, question) == Reply()
    assert b"secret" not in stored(slot, 2).payload and bots_with_questions(slot.state) == []


@pytest.mark.parametrize("character", ["\x01", "é"])
def test_the_payload_of_a_stopped_answer_has_the_size_of_a_message(character: str) -> None:
    slot = with_bots("helper")
    stop(slot, begin_answer(slot, "x" + character * (MAX_BOT_TEXT_BYTES - 1)))
    payload = stored(slot, 2).payload
    assert len(payload) <= MAX_PAYLOAD_BYTES and json.loads(payload)["content"].endswith(character)


def test_a_bot_that_may_not_write_shows_no_state() -> None:
    slot = with_bots("helper")
    command = ShowAnswerState(LUNCH, "helper", ask(slot), "alice", ANSWER_THINKING)
    slot.do(command)
    slot.do(MuteInChannel(LUNCH, "helper", True, 0))
    slot.do(command)
    assert sum(isinstance(each, AnswerStateShown) for each in slot.effects()) == 1
