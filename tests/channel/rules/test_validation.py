"""Values out of range get reason 15, and values at the limit are accepted."""

from copy import deepcopy

import msgspec
import pytest

from tests.channel.slot import Slot
from tests.channel.steps import START_MS
from wukong.channel import commands
from wukong.channel.copies import COPY_PAIR, COPY_SETTINGS, COPY_SYSTEM_UIDS, COPY_USER
from wukong.channel.messages.messages import LAST_MS
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.rows import Settings, encode
from wukong.constants import MESSAGE_ID_BASE_MS

OUT_OF_BOUNDS = Reply(15)


CHANNEL = ChannelId(2, "g")
LONG = "y" * 32_768
LONGEST = "用" * 10_922  # 32,766 bytes
PAIR = f"{LONGEST}@{LONGEST}"
GOOD_PAIR = ["a@b", "a", ""]
GOOD_MESSAGE = Message(1 << 40, 1, 0, 0, "a", "n", 1_600_000_000, b"")
LARGEST_ID = (LAST_MS - MESSAGE_ID_BASE_MS) << 22
LARGEST_MESSAGE = Message(
    LARGEST_ID, 1, 14, 255, LONGEST, LONGEST, LAST_MS // 1000, b"x" * 40_000, (1 << 32) - 1, LONGEST
)


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        commands.SendMessage(ChannelId(256, "g"), False, "u", b""),
        commands.SendMessage(ChannelId(-1, "g"), False, "u", b""),
        commands.SendMessage(ChannelId(2, LONG + "@" + LONG), False, "u", b""),
        commands.SendMessage(CHANNEL, False, LONG, b""),
        commands.SendMessage(CHANNEL, False, "u", b"", LONG),
        commands.SendMessage(CHANNEL, False, "u", b"", topic=LONG),
        commands.SendMessage(CHANNEL, False, "u", b"", flags=16),
        commands.SendMessage(CHANNEL, False, "u", b"", flags=64),
        commands.SendMessage(CHANNEL, False, "u", b"", flags=-1),
        commands.SendMessage(CHANNEL, False, "u", b"", setting=256),
        commands.SendMessage(CHANNEL, False, "u", b"", expire=1 << 32),
        commands.SendMessage(CHANNEL, False, "u", b"", expire=-1),
        commands.SendMessage(CHANNEL, False, "u", b"", digest=b"short"),
        commands.SendMessage(CHANNEL, False, "u", b"", session=-1),
        commands.SendMessage(CHANNEL, False, "u", b"", recipients=["a", LONG]),
        commands.PutChannel(CHANNEL, None, [LONG]),
        commands.PutChannel(CHANNEL, None, [], True, -1),
        commands.PutPlugin(1_024, "p", b"x"),
        commands.PutPlugin(1, "", b"x"),
        commands.PutPlugin(1, LONG, b"x"),
        commands.PutPlugin(1, "p", b"x" * (1 << 20)),
        commands.PutPlugin(1, "p", b"x", 3),
        commands.SetFollowers(-1, []),
        commands.SetFollowers(1, [LONG * 3]),
        commands.SetFollowers(1, ["a"] * 1_001),
        commands.AdvanceFollower("a", -1),
        commands.AdvanceFollower(LONG * 3, 1),
        commands.StageMembers(CHANNEL, 0, ["a"]),
        commands.StageMembers(ChannelId(300, "g"), 1, ["a"]),
        commands.StageMembers(CHANNEL, 1, [LONG]),
        commands.RemoveMembers(ChannelId(300, "g"), ["a"]),
        commands.RemoveMembers(CHANNEL, ["a", LONG]),
        commands.RemoveAllMembers(ChannelId(-1, "g")),
        commands.StageMembers(CHANNEL, 1 << 63, ["a"]),
        commands.Disband(ChannelId(300, "g")),
        commands.UpdateList(CHANNEL, 2, 0, ["a"]),
        commands.UpdateList(CHANNEL, 0, 4, ["a"]),
        commands.UpdateList(CHANNEL, 0, -1, ["a"]),
        commands.UpdateConversation(CHANNEL, "a", 3),
        commands.AcknowledgeCommands(CHANNEL, "a", -1),
        commands.AcknowledgeCommands(CHANNEL, "a", 1 << 63),
        commands.SetToken("a", 256, b"", 0),
        commands.SetToken("a", 0, b"", -1),
        commands.QuitDevices("a", [0, -1]),
        commands.OpenSession("a", -1, 0, "d", b""),
        commands.OpenSession("a", 1, 256, "d", b""),
        commands.CloseSession("a", 1 << 63),
        commands.RememberSync("a", [(ChannelId(-1, "g"), 1)]),
        commands.RememberSync("a", [(CHANNEL, -1)]),
        commands.AcknowledgeSync(LONG),
        commands.PutSettings(b""),
        commands.PutSettings(encode({"token_auth_on": 3})),
        commands.PutSettings(encode(Settings(idempotency_retention_ms=-1))),
        commands.PutSettings(encode(Settings(idempotency_retention_ms=3_650 * 24 * 3_600_000 + 1))),
        commands.PutSettings(encode(Settings(no_persist_idempotency_retention_ms=1 << 62))),
        commands.PutSettings(encode(Settings(webhook_backlog_bytes=-1))),
        commands.PutSettings(encode(Settings(webhook_backlog_bytes=1 << 63))),
        commands.AdvanceWebhooks(0, 1),
        commands.AdvanceWebhooks(3, 1),
        commands.AdvanceWebhooks(1, -1),
        commands.AdvanceWebhooks(1, 1 << 63),
        commands.AddDeadLetter(3, 1, 1, "", 1),
        commands.AddDeadLetter(1, 0, 1, "", 1),
        commands.AddDeadLetter(1, 1, -1, "", 1),
        commands.AddDeadLetter(1, 1, 1, LONG, 1),
        commands.AddDeadLetter(1, 1, 1, "", -1),
        commands.ReleaseDeadLetters(0, [1], True),
        commands.ReleaseDeadLetters(1, [0], True),
        commands.ReleaseDeadLetters(1, [1] * 101, True),
        commands.RecordOnlineRecipients([0], []),
        commands.RecordOnlineRecipients([1 << 63], []),
        commands.RecordOnlineRecipients([1], [LONG]),
        commands.RecordOnlineRecipients([1] * 1_001, []),
        commands.UpdateSystemUids(2, ["a"]),
        commands.UpdateSystemUids(0, ["a"], True),
        commands.UpdateSystemUids(0, [LONG]),
        commands.PutCopy(0, 1, [], b""),
        commands.PutCopy(5, 1, [], b""),
        commands.PutCopy(COPY_USER, 1, [], b"\x01"),
        commands.PutCopy(COPY_USER, 1, ["a"], b""),
        commands.PutCopy(COPY_USER, -1, ["a"], b"\x01"),
        commands.PutCopy(COPY_PAIR, 1, ["a@b", "a"], b"\x01"),
        commands.PutCopy(COPY_PAIR, 1, GOOD_PAIR, b""),
        commands.PutCopy(COPY_PAIR, 1, GOOD_PAIR, b"\x01\x01"),
        commands.PutCopy(COPY_SETTINGS, 1, [], b"\xc1"),
        commands.PutCopy(COPY_SYSTEM_UIDS, 1, [], encode("a")),
        commands.PutCopy(COPY_SYSTEM_UIDS, 1, [], encode([LONG])),
        commands.DeleteOutboxRecords([1, -1]),
        commands.PutChannel(CHANNEL, None, [], True, parts=-1),
        commands.PutChannel(CHANNEL, None, [], True, parts=1 << 32),
        commands.StageMembers(CHANNEL, 1, ["a"], -1),
        commands.StageMembers(CHANNEL, 1, ["a"], 1 << 32),
        commands.PutSettings(b"", True),
        commands.EndIncarnation(-1, 1),
        commands.EndIncarnation(65_536, 1),
        commands.EndIncarnation(1, -1),
        commands.EndIncarnation(1, 1 << 63),
        commands.PutNode(0, commands.NodeRow("a:1", 1, "")),
        commands.PutNode(1_024, commands.NodeRow("a:1", 1, "")),
        commands.PutNode(1, commands.NodeRow("a:1", -1, "")),
        commands.PutNode(1, commands.NodeRow("y" * 1_025, 1, "")),
        commands.PutNode(1, commands.NodeRow("a:1", 1, "用" * 342)),
        commands.AdmitNode(0, commands.NodeRow("a:1", 1, ""), None),
        commands.AdmitNode(1, commands.NodeRow("a:1", -1, ""), None),
        commands.AdmitNode(1, commands.NodeRow("a:1", 1, ""), commands.NodeRow("用" * 342, 1, "")),
        commands.RecordDuplicateNode(1_024, 1),
        commands.RecordDuplicateNode(1, -1),
        commands.StartNodeRemoval(0),
        commands.StartNodeRemoval(1_024),
        commands.FinishNodeRemoval(0),
        commands.FinishNodeRemoval(1_024),
        commands.ImportMessages(CHANNEL, False, []),
        commands.ImportMessages(ChannelId(256, "g"), False, [GOOD_MESSAGE]),
        *(
            commands.ImportMessages(CHANNEL, False, [msgspec.structs.replace(GOOD_MESSAGE, **{name: value})])
            for name, value in [
                ("message_id", 0),
                ("message_id", 1 << 63),
                ("message_id", ((LAST_MS - MESSAGE_ID_BASE_MS) << 22) + 1),
                ("message_seq", 0),
                ("message_seq", 1 << 63),
                ("flags", 1),
                ("flags", 16),
                ("flags", 32),
                ("setting", 256),
                ("from_uid", LONG),
                ("client_msg_no", LONG),
                ("topic", LONG),
                ("timestamp", -1),
                ("timestamp", LAST_MS // 1000 + 1),
                ("expire", 1 << 32),
                ("recipients", []),
            ]
        ),
        commands.ImportMessages(CHANNEL, False, [GOOD_MESSAGE, GOOD_MESSAGE]),
        commands.ImportMembers(CHANNEL, ["a", LONG]),
        commands.ImportConversations(CHANNEL, [commands.ImportedConversation(LONG, 1)]),
        commands.ImportConversations(CHANNEL, [commands.ImportedConversation("a", -1)]),
        commands.ImportConversations(CHANNEL, [commands.ImportedConversation("a", 1, 1 << 63)]),
    ],
)
def test_a_command_out_of_bounds_is_answered_with_reason_15_and_changes_nothing(command: commands.Command) -> None:
    slot = Slot()
    slot.apply(commands.Pack(1, 5, 1, 0, START_MS, [commands.PutChannel(CHANNEL, None, ["a"])]))
    slot.state.effects.clear()
    before = slot.rows()
    assert slot.apply(commands.Pack(1, 5, 2, 0, START_MS, [command])).replies == [OUT_OF_BOUNDS]
    assert not slot.state.effects
    after = slot.rows()
    assert {key for key in after.keys() | before.keys() if after.get(key) != before.get(key)} == {b"S\x00\x01"}


@pytest.mark.parametrize(
    "command",
    [
        commands.SendMessage(
            ChannelId(255, LONGEST), True, LONGEST, b"", LONGEST, 15, 255, (1 << 32) - 1, LONGEST, (1 << 63) - 1, True
        ),
        commands.SendMessage(CHANNEL, False, "", b"", recipients=[LONGEST, ""], trusted=True),
        commands.PutChannel(ChannelId(0, ""), None, [LONGEST], True),
        commands.RemoveMembers(CHANNEL, ["y" * 32_767]),
        commands.DeleteOutboxRecords([0, (1 << 63) - 1]),
        commands.RememberSync("a", [(ChannelId(255, PAIR), (1 << 63) - 1), (CHANNEL, 0)]),
        commands.PutSettings(encode(Settings(idempotency_retention_ms=3_650 * 24 * 3_600_000))),
        commands.PutSettings(encode(Settings(idempotency_retention_ms=0, no_persist_idempotency_retention_ms=0))),
        commands.SetToken(LONGEST, 255, b"x" * 300, 255),
        commands.OpenSession(LONGEST, (1 << 63) - 1, 255, LONGEST, b""),
        commands.UpdateConversation(CHANNEL, LONGEST, 2, -(1 << 63)),
        commands.AcknowledgeCommands(CHANNEL, LONGEST, (1 << 63) - 1),
        commands.PutCopy(COPY_PAIR, (1 << 63) - 1, [PAIR, LONGEST, LONGEST], b"\xff"),
        commands.StageMembers(CHANNEL, (1 << 63) - 1, [LONGEST], (1 << 32) - 1),
        commands.PutChannel(CHANNEL, None, [], False, 0, True, (1 << 32) - 1),
        commands.EndIncarnation(0xFFFF, (1 << 63) - 2),
        commands.EndIncarnation(0, 0),
        commands.PutNode(1_023, commands.NodeRow("用" * 341, (1 << 64) - 1, "y" * 1_024, True)),
        commands.AdmitNode(1_023, commands.NodeRow("用" * 341, (1 << 64) - 1, "y" * 1_024), None),
        commands.RecordDuplicateNode(1_023, (1 << 64) - 1),
        commands.StartNodeRemoval(1_023),
        commands.FinishNodeRemoval(1),
        commands.ImportMessages(CHANNEL, True, [LARGEST_MESSAGE]),
        commands.ImportMembers(ChannelId(255, PAIR), [LONGEST, "", " "]),
        commands.ImportConversations(
            ChannelId(1, "no pair"),
            [
                commands.ImportedConversation(LONGEST, (1 << 63) - 1, (1 << 63) - 1),
                commands.ImportedConversation("", 0),
            ],
        ),
        commands.AdvanceWebhooks(4, (1 << 63) - 1, True),
        commands.RecordOnlineRecipients([(1 << 63) - 1] * 1_000, [LONGEST, ""]),
    ],
)
def test_a_command_at_its_limits_is_applied(command: commands.Command) -> None:
    slot = Slot()
    (reply,) = slot.apply(commands.Pack(0xFFFF, (1 << 63) - 1, 1, 0, START_MS, [command])).replies
    assert reply.reason == 1
    slot.restart()


def test_a_reset_uses_parts_that_were_staged_under_the_largest_number() -> None:
    slot, staged = Slot(), (1 << 63) - 1
    slot.do(commands.StageMembers(CHANNEL, staged, [LONGEST], part=1))
    assert slot.do(commands.PutChannel(CHANNEL, reset=True, staged=staged, parts=1)).reason == 1
    slot.restart()


@pytest.mark.parametrize(
    ("node", "incarnation", "first"), [(-1, 1, 1), (65_536, 1, 1), (1, -1, 1), (1, 1 << 63, 1), (1, 1, 0), (1, 1, -5)]
)
def test_a_pack_out_of_bounds_is_invalid_and_changes_nothing(node: int, incarnation: int, first: int) -> None:
    slot = Slot()
    before = slot.rows(), deepcopy(slot.state.origins)
    outcome = slot.apply(commands.Pack(node, incarnation, first, 0, START_MS, [commands.PutChannel(CHANNEL)]))
    assert outcome.invalid and not outcome.fenced and not outcome.replies
    assert (slot.rows(), slot.state.origins) == before
