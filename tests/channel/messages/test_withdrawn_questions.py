"""Answers to a question that was recalled, erased or deleted, or whose asker was forgotten."""

import pytest

from tests.channel.integrations.test_bot_queue import CHAT, LUNCH, with_bots
from tests.channel.slot import Slot
from wukong.channel.commands import (
    ANSWER_THINKING,
    AnswerQuestion,
    Command,
    EraseMessages,
    ForgetInChannel,
    ForgetUser,
    PutChannel,
    RecallMessage,
    SendMessage,
    ShowAnswerState,
    TrimMessages,
)
from wukong.channel.integrations import webhooks
from wukong.channel.integrations.bot_queue import bots_with_questions
from wukong.channel.schema.effects import AnswerStateShown
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.constants import CUSTOMER_SERVICE, LIVE, VISITORS

SUPPORT = ChannelId(CUSTOMER_SERVICE, "alice|shop")
CHANNELS = [CHAT, LUNCH, SUPPORT, ChannelId(VISITORS, "alice"), ChannelId(LIVE, "show")]


def ask(slot: Slot, channel: ChannelId, uid: str = "alice") -> int:
    if channel != CHAT:
        slot.do(PutChannel(channel, None, [uid, "helper"]))
    return slot.do(SendMessage(channel, False, uid, b"why?")).message_id


def forget(slot: Slot, channel: ChannelId, uid: str = "alice") -> None:
    slot.do(ForgetUser(uid))
    slot.do(ForgetInChannel(channel, uid))


@pytest.mark.parametrize("is_partial", [False, True])
@pytest.mark.parametrize("channel", CHANNELS)
def test_a_forgotten_user_gets_no_answer_but_the_next_holder_does(channel: ChannelId, is_partial: bool) -> None:
    slot = with_bots("helper")
    former = ask(slot, channel)
    forget(slot, channel)
    later = ask(slot, channel)
    slot.effects()
    for question in (former, later):
        slot.do(ShowAnswerState(channel, "helper", question, "alice", ANSWER_THINKING))
    assert [each.question_id for each in slot.effects() if isinstance(each, AnswerStateShown)] == [later]
    assert slot.do(AnswerQuestion("helper", former, b"secret", "n1", is_partial)).duplicate
    slot.do(AnswerQuestion("helper", later, b"welcome", "n2"))
    assert (slot.texts(channel), bots_with_questions(slot.state)) == (["why?", "why?", "welcome"], [])


@pytest.mark.parametrize(("channel", "answers"), [(SUPPORT, []), (LUNCH, ["because"])])
def test_the_question_of_another_user_is_dropped_only_in_the_forgotten_ones_own_chat(
    channel: ChannelId, answers: list[str]
) -> None:
    slot = with_bots("helper")
    question = ask(slot, channel, "bob")
    forget(slot, channel)
    slot.do(AnswerQuestion("helper", question, b"because", "n"))
    assert slot.texts(channel)[1:] == answers


@pytest.mark.parametrize(("log_format", "is_answered"), [(11, True), (12, False), (NEWEST_FORMAT, False)])
@pytest.mark.parametrize("how", ["forget", "erase", "recall", "trim"])
def test_from_format_12_on_no_answer_begins_to_a_withdrawn_question(
    how: str, log_format: int, is_answered: bool
) -> None:
    slot = with_bots("helper", log_format=log_format)
    question = ask(slot, CHAT)
    commands: dict[str, Command] = {
        "forget": ForgetUser("alice"),
        "erase": EraseMessages(CHAT, False, "alice", [1]),
        "recall": RecallMessage(CHAT, 1, question, "alice"),
        "trim": TrimMessages(CHAT, False, 1),
    }
    slot.do(commands[how])
    slot.do(AnswerQuestion("helper", question, b"because", "n"))
    assert ("because" in slot.texts(CHAT), bots_with_questions(slot.state)) == (is_answered, [])


@pytest.mark.parametrize(
    ("log_format", "commands", "is_pushed"),
    [
        (11, [ForgetUser("alice")], True),
        (NEWEST_FORMAT, [ForgetUser("alice")], False),
        (NEWEST_FORMAT, [TrimMessages(CHAT, False, 1), ForgetUser("alice")], False),
        (NEWEST_FORMAT, [EraseMessages(CHAT, False, "alice", [1])], True),
    ],
)
def test_an_answer_that_has_begun_is_completed_but_not_pushed_to_the_next_holder(
    log_format: int, commands: list[Command], is_pushed: bool
) -> None:
    slot = with_bots("helper", log_format=log_format, webhook_on=True)
    question = ask(slot, CHAT)
    slot.do(AnswerQuestion("helper", question, b"", "n", is_partial=True))
    for command in commands:
        slot.do(command)
    slot.do(AnswerQuestion("helper", question, b"because", "n"))
    offline = webhooks.pending_records(slot.state, webhooks.OFFLINE, limit=9)
    assert slot.texts(CHAT)[-1] == "because"
    assert any(each.message and each.message.from_uid == "helper" for each in offline) == is_pushed
