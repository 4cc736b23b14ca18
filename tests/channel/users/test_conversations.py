"""Commands with explicit recipients, contiguous acknowledgements, and which messages create conversations.

test_machine.py compares everything else with the model.
"""

import pytest

from tests.channel.messages.test_imports import message
from tests.channel.slot import Slot
from tests.support.conversations import read_conversation
from wukong.channel.commands import (
    CONVERSATION_OP_CLEAR,
    LIST_ALLOW,
    LIST_DENY,
    OP_ADD,
    OP_REMOVE,
    AcknowledgeCommands,
    ImportMembers,
    ImportMessages,
    PutChannel,
    PutSettings,
    SendMessage,
    UpdateConversation,
    UpdateList,
    UpdateSystemUids,
)
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.rows import Settings, encode
from wukong.channel.users.command_messages import pending_commands
from wukong.constants import CUSTOMER_SERVICE, LIVE, PERSON, TEMP

GROUP = ChannelId(2, "g")
CHAT = ChannelId(PERSON, person_id("shop", "bob"))
DESK = ChannelId(CUSTOMER_SERVICE, "visitor|desk")


@pytest.mark.parametrize(("between", "confirmed"), [(64, True), (65, False)])
def test_a_contiguous_acknowledgement_checks_at_most_64_earlier_commands(between: int, confirmed: bool) -> None:
    slot = Slot()
    slot.do(PutChannel(GROUP, None, ["u", "v"]))
    for number in range(between + 1):
        named = ["v"] if number < between else None
        slot.do(SendMessage(GROUP, True, "boss", b"do", trusted=True, recipients=named))
    slot.do(AcknowledgeCommands(GROUP, "u", between + 1, contiguous=True))
    assert bool(pending_commands(slot.state, "u", limit=100)) is not confirmed


@pytest.mark.parametrize(("kind", "has_chat"), [(TEMP, False), (LIVE, False), (CUSTOMER_SERVICE, True)])
def test_lifting_a_denial_creates_no_conversation_in_channel_types_without_any(kind: int, has_chat: bool) -> None:
    slot, channel = Slot(), ChannelId(kind, "c")
    slot.do(PutChannel(channel, None, ["u"], create_conversations=has_chat))
    slot.do(SendMessage(channel, False, "boss", b"hello", trusted=True))
    for op in (OP_ADD, OP_REMOVE):
        slot.do(UpdateList(channel, LIST_DENY, op, ["u"]))
    found = read_conversation(slot.state, channel, "u", after_seq=0, unread_only=False, count=1)
    assert (found is not None) is has_chat


@pytest.mark.parametrize("log_format", range(1, NEWEST_FORMAT + 1))
def test_a_member_who_rejoins_sees_new_messages_and_can_mark_them_as_read(log_format: int) -> None:
    slot, join = Slot(format=log_format), PutChannel(GROUP, None, ["u"])
    for change in (join, PutChannel(GROUP, None, ["v"], reset=True), join):
        slot.do(change)
        slot.do(SendMessage(GROUP, False, "boss", b"hello", trusted=True))
    found = read_conversation(slot.state, GROUP, "u", after_seq=0, unread_only=False, count=1)
    assert [each.message_seq for each in found.messages] == [3]
    assert found.unread
    slot.do(UpdateConversation(GROUP, "u", CONVERSATION_OP_CLEAR))
    assert unread_counts(slot, GROUP, "u") == [0]


# -- chats that are listed without a subscription --


def unread_counts(slot: Slot, channel: ChannelId, *uids: str) -> list[int | None]:
    """Unread messages of each user, None for those who do not have the conversation."""
    found = [read_conversation(slot.state, channel, uid, after_seq=0, unread_only=False, count=1) for uid in uids]
    return [None if each is None else each.unread for each in found]


@pytest.mark.parametrize("anyone_may_write", [True, False])
@pytest.mark.parametrize("sender", ["system account", "back end", "one-sided friend"])
def test_the_first_message_of_a_chat_of_two_lists_it_for_both(sender: str, anyone_may_write: bool) -> None:
    slot = Slot(whitelist_off_of_person=anyone_may_write)
    if sender == "system account":
        slot.do(UpdateSystemUids(OP_ADD, ["shop"]))
    if sender == "one-sided friend":
        slot.do(UpdateList(ChannelId(PERSON, "bob"), LIST_ALLOW, OP_ADD, ["shop"]))
    slot.deliver()
    assert slot.do(SendMessage(CHAT, False, "shop", b"shipped", trusted=sender == "back end")).message_seq == 1
    assert unread_counts(slot, CHAT, "shop", "bob") == [0, 1]


def test_a_chat_that_an_older_format_did_not_list_appears_with_its_next_message() -> None:
    slot = Slot(format=3, whitelist_off_of_person=False)
    slot.do(SendMessage(CHAT, False, "shop", b"shipped", trusted=True))
    assert unread_counts(slot, CHAT, "bob") == [None]
    slot.do(PutSettings(encode(Settings(format=4, whitelist_off_of_person=False))))
    slot.deliver()
    slot.do(SendMessage(CHAT, False, "shop", b"delivered", trusted=True))
    assert unread_counts(slot, CHAT, "shop", "bob") == [0, 2]


@pytest.mark.parametrize(("channel", "uid"), [(CHAT, "bob"), (DESK, "visitor")])
def test_an_imported_chat_without_conversations_appears_with_its_next_message(channel: ChannelId, uid: str) -> None:
    slot = Slot()
    slot.do(ImportMessages(channel, False, [message(seq) for seq in range(1, 6)]))
    assert unread_counts(slot, channel, uid) == [None]
    slot.do(SendMessage(channel, False, "shop", b"new"))
    assert unread_counts(slot, channel, uid) == [1], "imported messages count as read"


def test_a_message_in_an_existing_chat_reads_no_rows_of_its_members(monkeypatch: pytest.MonkeyPatch) -> None:
    slot = Slot()
    slot.do(SendMessage(CHAT, False, "shop", b"1"))
    slot.restart()
    read: list[bytes] = []
    get = slot.state.get
    monkeypatch.setattr(slot.state, "get", lambda key: read.append(key[:1]) or get(key))
    slot.do(SendMessage(CHAT, False, "bob", b"2"))
    assert b"h" in read and b"m" not in read


def test_adding_a_member_whom_an_import_left_without_a_conversation_creates_it() -> None:
    slot = Slot()
    slot.do(ImportMessages(GROUP, False, [message(1)]))
    slot.do(ImportMembers(GROUP, ["alice"]))
    slot.effects()
    slot.do(PutChannel(GROUP, None, ["alice"]))
    assert slot.effects() == [], "no user joined"
    slot.do(SendMessage(GROUP, False, "bob", b"new", trusted=True))
    assert unread_counts(slot, GROUP, "alice") == [1]
