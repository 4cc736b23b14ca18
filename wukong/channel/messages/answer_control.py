"""The rules for a bot's unfinished answer: showing its state to clients, and stopping it."""

import msgspec

from wukong.channel.commands import (
    ANSWER_ENDED,
    CHECK_NONE,
    EVENT_CANCEL,
    EVENT_FINISH,
    EVENT_TYPES,
    AnswerQuestion,
    PostEvent,
    ShowAnswerState,
    StopAnswer,
)
from wukong.channel.homes import thread_in
from wukong.channel.integrations.bot_queue import Question, find_question
from wukong.channel.messages.bot_answers import (
    answer_bound,
    answer_question,
    encode_text,
    is_forgotten,
    unfinished_answer,
    written_text,
)
from wukong.channel.messages.streams import FINISH_LANE, MAIN_LANE, post_event
from wukong.channel.messages.views.access import Action, check_command
from wukong.channel.permissions import SUCCESS, check_answer_permission
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import NOTHING, Bound
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema.effects import AnswerStateShown, QuestionStopped
from wukong.channel.schema.ids import ChannelId, shown_id
from wukong.channel.schema.replies import DONE, NOT_FOUND, Reply
from wukong.channel.state import State
from wukong.constants import THREAD
from wukong.limits import MAX_PAYLOAD_BYTES

_NO_QUESTION = msgspec.structs.replace(DONE, duplicate=True)


def find_question_in(state: State, channel: ChannelId, uid: str, question_id: int) -> Question | None:
    """A bot's open question, unless it is from another channel of the slot."""
    question = find_question(state, uid, question_id)
    return question if question is not None and question.channel == channel else None


@rule(ShowAnswerState, bound=bounds.only_own_rows, subjects=NoSubjects.NOT_FROM_REQUEST)
def show_answer_state(state: State, command: ShowAnswerState) -> Reply:
    """Push the state of an answer, unless its question is closed or forgotten, or the bot may not write in the chat.

    The end is always pushed, because clients may still show an earlier state."""
    channel, uid = command.channel, command.uid
    if command.state != ANSWER_ENDED:
        question = find_question_in(state, channel, uid, command.id)
        if question is None or is_forgotten(state, question):
            return _NO_QUESTION
        if (reason := check_answer_permission(state, channel, uid)) != SUCCESS:
            return Reply(reason)
    state.effects.append(AnswerStateShown(channel, uid, command.id, command.asker, command.state))
    return DONE


def _stop_bound(state: State, c: StopAnswer) -> Bound:
    question = find_question_in(state, c.channel, c.uid, c.id)
    if question is None:
        return NOTHING
    answer = _answer_so_far(state, c.uid, question)
    return answer_bound(state, answer) + bounds.total(map(bounds.own_rows, _final_events(state, answer, question)))


@rule(StopAnswer, bound=_stop_bound, subjects=NoSubjects.HAS_OWN_ID, is_valid=lambda c: c.check != CHECK_NONE)
def stop_answer(state: State, command: StopAnswer) -> Reply:
    """Close a question, and end its answer with the text that users have seen.

    One command does both, so the stop needs nothing of the node that calls the program, which may have failed."""
    channel, uid = command.channel, command.uid
    question = find_question_in(state, channel, uid, command.id)
    if question is None:
        return _NO_QUESTION
    if question.message is None:
        return Reply(NOT_FOUND)
    if refusal := check_command(state, channel, command.asker, command.check, Action.STOP_ANSWER, question.message):
        return refusal
    answer = _answer_so_far(state, uid, question)
    answer_question(state, answer)
    for event in _final_events(state, answer, question):
        post_event(state, event)
    state.effects.append(QuestionStopped(channel, uid, command.id))
    show_answer_state(state, ShowAnswerState(channel, uid, command.id, command.asker, ANSWER_ENDED))
    return DONE


def _answer_so_far(state: State, uid: str, question: Question) -> AnswerQuestion:
    """The command that closes a question with the streamed text, or without an answer if none has begun."""
    started = unfinished_answer(state, question)
    if started is None:
        return AnswerQuestion(uid, question.id)
    text = written_text(state, question.channel, started.client_msg_no)
    if len(payload := encode_text(text)) > MAX_PAYLOAD_BYTES:
        # A control character takes six bytes in JSON.
        payload = encode_text(text[: MAX_PAYLOAD_BYTES // 7])
    return AnswerQuestion(uid, question.id, payload, started.client_msg_no, is_cut_off=True)


def _final_events(state: State, answer: AnswerQuestion, question: Question) -> list[PostEvent]:
    """The events that end the stream of a stopped answer, if it has one."""
    if answer.payload is None:
        return []
    channel = question.channel
    is_plain = channel.type == THREAD and thread_in(state, channel) is None
    return [
        PostEvent(
            channel,
            answer.client_msg_no,
            lane,
            f"stop.{question.id}.{lane}",
            EVENT_TYPES[kind],
            kind,
            channel.id if is_plain else shown_id(channel, answer.uid),
            answer.uid,
            occurred_at=state.now_ms,
        )
        for lane, kind in ((MAIN_LANE, EVENT_CANCEL), (FINISH_LANE, EVENT_FINISH))
    ]
