"""No command writes more than its bound, in random steps and with the longest ids and lists."""

import json
from collections.abc import Callable
from random import Random
from typing import Any

import msgspec
import pytest

from tests.channel import golden
from tests.channel.environment import ChannelEnvironment
from tests.channel.slot import Slot
from tests.channel.steps import FILE_IDS, SYSTEM, keep_format, make_limits_small, naming, random_steps
from wukong.channel import commands, machine
from wukong.channel.commands import Command, ContinueReplacement, Guarded, PutChannel, RemoveAllMembers
from wukong.channel.messages import edits, message_bounds, sending
from wukong.channel.messages.deletion import retention
from wukong.channel.messages.files.rows import FileState
from wukong.channel.messages.messages import stored_message
from wukong.channel.queries import member_page
from wukong.channel.rule_table import RULES, bound_of
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import LONGEST_IDS_BYTES, NOTHING
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.limits import (
    LIST_SLICE_ROWS,
    MAX_EVENT_LANE_BYTES,
    MAX_FILES_PER_MESSAGE,
    MAX_MEDIA_TYPE_BYTES,
    MAX_MENTIONS_PER_MESSAGE,
    MAX_STRING_BYTES,
    MIB,
)

TIDIED = (row_keys.EXPIRY_QUEUE, row_keys.LANE_TEXT, row_keys.OPEN_LANE_QUEUE)
GUARD_ROWS = (row_keys.CHANGE_RECORD, row_keys.RECENT_CHANGES)
EXPIRED_ROWS = bounds.rows(8, LONGEST_IDS_BYTES)
TIDYING = {
    commands.SendMessage: EXPIRED_ROWS,
    commands.AnswerQuestion: EXPIRED_ROWS,
    commands.EditMessage: EXPIRED_ROWS,
    commands.AcknowledgeCommands: EXPIRED_ROWS,
    # A lane has at most 160 pieces.
    commands.PostEvent: (bounds.rows(164, LONGEST_IDS_BYTES) + bounds.content(2 * MAX_EVENT_LANE_BYTES)) * 4,
    commands.StopAnswer: (bounds.rows(164, LONGEST_IDS_BYTES) + bounds.content(2 * MAX_EVENT_LANE_BYTES)) * 5,
    commands.EraseStream: EXPIRED_ROWS,
    commands.EraseMessages: EXPIRED_ROWS * retention.MESSAGES_PER_COMMAND,
    commands.TrimMessages: EXPIRED_ROWS * retention.MESSAGES_PER_COMMAND,
}
"""Writes of commands beyond their bound, when they delete expired rows or merge the pieces of lanes."""
ID_FIELDS = {"id", "uid", "from_uid", "client_msg_no", "event_key", "key", "uids", "add", "recipients", "online"}
MANY = [f"u{number}" for number in range(LIST_SLICE_ROWS)]
MENTIONS = json.dumps({name: {"uids": [name + uid for uid in MANY]} for name in ("mention", "a", "b", "c")}).encode()


@pytest.fixture
def applied(monkeypatch: pytest.MonkeyPatch) -> list[tuple[Command, int]]:
    """Check each command that is applied against its bound, and list it with the bytes that it wrote."""
    found: list[tuple[Command, int]] = []

    def measured(handler: Callable[[State, Any], Reply]) -> Callable[[State, Any], Reply]:
        def apply(state: State, command: Command) -> Reply:
            bound, put, delete = bound_of(state, command), state.put, state.delete
            rows: dict[bytes, bytes | None] = {}

            def write(key: bytes, value: bytes | None = None) -> None:
                rows[key] = value
                delete(key) if value is None else put(key, value)

            state.put = state.delete = write
            reply = handler(state, command)
            state.put, state.delete = put, delete
            if any(value is None and key.startswith(TIDIED) for key, value in rows.items()):
                bound += TIDYING.get(type(getattr(command, "command", command)), NOTHING)
            expired = [key for key, value in rows.items() if value is None and key.startswith(GUARD_ROWS)]
            bound += bounds.Bound(len(expired), sum(map(len, expired)))
            size = sum(len(key) + len(value or b"") for key, value in rows.items())
            assert len(rows) <= bound.rows and size <= bound.size_bytes, (
                f"{type(command).__name__} wrote {len(rows)} rows and {size} bytes, more than {bound}"
            )
            found.append((command, size))
            return reply

        return apply

    for kind, rule in RULES.items():
        monkeypatch.setitem(RULES, kind, msgspec.structs.replace(rule, apply=measured(rule.apply)))
    return found


def test_the_golden_entries_stay_within_their_bounds(applied: list[tuple[Command, int]]) -> None:
    for chapter in golden.CHAPTERS:
        state = golden.state_after(golden.before(chapter))
        for index, pack in golden.packs(chapter).items():
            machine.apply_pack(state, index, pack)
    assert len({type(command) for command, _ in applied}) > 60


def stretched(value: Any, random: Random, name: str = "") -> Any:
    """A command with ids of the largest size, and sometimes with the longest lists and the most mentions."""
    if isinstance(value, msgspec.Struct):
        fields = {field: stretched(getattr(value, field), random, field) for field in value.__struct_fields__}
        return type(value)(**fields)
    if isinstance(value, list | tuple):
        items = [stretched(item, random, "uid" if name == "members" else name) for item in value]
        is_long = name in ("uids", "add", "recipients") and random.random() < 0.03
        return type(value)(items + MANY * is_long)
    if isinstance(value, str) and name in ID_FIELDS and value.strip() and value not in FILE_IDS:
        uids = value.split("@")
        return "@".join(uid if uid == SYSTEM else "_" * (MAX_STRING_BYTES - len(uid.encode())) + uid for uid in uids)
    return MENTIONS if name == "payload" and b"mention" in (value or b"") and random.random() < 0.1 else value


def run_stretched(applied: list[tuple[Command, int]], log_format: int, seed: int) -> None:
    """Run random steps with the model, and then their commands again with long ids and the real limits."""
    random = Random(seed)
    with pytest.MonkeyPatch.context() as patch:
        make_limits_small(patch)
        ChannelEnvironment(head_limit=4096).run(keep_format(random_steps(random, 500), log_format))
    slot = Slot(format=log_format)
    for command, _ in list(applied):
        if not isinstance(command, commands.EndIncarnation):
            slot.now_ms += random.choice((0, 0, 1_000))
            longer = stretched(command, random)
            slot.do(Guarded(longer, slot.index, slot.index, 0) if log_format >= 8 and random.random() < 0.2 else longer)
            for key in list(slot.state.replacements):
                slot.do(ContinueReplacement(key))
            slot.effects()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("log_format", "seed"), [(1, 0), (5, 1), (7, 2), (8, 3), (9, 4), (10, 5), (12, 6), (NEWEST_FORMAT, 7)]
)
def test_random_commands_stay_within_their_bounds(
    applied: list[tuple[Command, int]], log_format: int, seed: int
) -> None:
    run_stretched(applied, log_format, seed)
    assert max(size for _, size in applied) > MIB


@pytest.mark.slow
@pytest.mark.parametrize("name", ["users", "mention_index", "message_removal"])
def test_the_random_commands_find_a_bound_that_is_too_low(
    applied: list[tuple[Command, int]], monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    for module in (bounds, message_bounds, edits, retention, sending):
        if hasattr(module, name):
            monkeypatch.setattr(module, name, lambda *arguments, **options: NOTHING)
    with pytest.raises(AssertionError, match="more than"):
        # Long lists are rare, so one run may have none.
        for seed in range(2, 10):
            applied.clear()
            run_stretched(applied, NEWEST_FORMAT, seed)


@pytest.mark.slow
def test_messages_with_the_most_files_stay_within_their_bounds(applied: list[tuple[Command, int]]) -> None:
    slot, channel = Slot(), ChannelId(2, "g" * MAX_STRING_BYTES)
    file_ids = [f"wkfile{number:036x}" for number in range(2 * MAX_FILES_PER_MESSAGE)]
    for file_id in file_ids:
        slot.do(commands.ReserveFile(file_id, channel, "a", 1, "t" * MAX_MEDIA_TYPE_BYTES))
        slot.do(commands.BeginUpload(file_id))
        slot.do(commands.FinishUpload(file_id))
    first, second = file_ids[::2], file_ids[1::2]
    message_id = slot.do(commands.SendMessage(channel, False, "a", naming(*first), trusted=True)).message_id
    restore = commands.RestoreMessages(channel, [stored_message(slot.state, channel_part(channel), False, 1)])
    for command in (
        commands.EditMessage(channel, 1, message_id, 0, "r", bytes(8), naming(*second)),
        commands.EraseMessages(channel, False, "a", [1]),
        commands.EraseFiles("a"),
        restore,
        commands.TrimMessages(channel, False, 1),
        commands.ExpireFiles(first, FileState.RELEASED, slot.now_ms),
    ):
        slot.do(command)
        assert applied[-1][1] > MAX_FILES_PER_MESSAGE * MAX_STRING_BYTES, type(command)
    assert slot.do(commands.DropFiles(first)).count == len(first)


@pytest.mark.parametrize(("id_bytes", "count"), [(MAX_STRING_BYTES, 3), (250, MAX_MENTIONS_PER_MESSAGE)])
def test_replies_that_make_followers_stay_within_their_bounds(
    applied: list[tuple[Command, int]], id_bytes: int, count: int
) -> None:
    slot, chat = Slot(), ChannelId(2, "g" * MAX_STRING_BYTES)
    author, sender, *mentioned = *(each * id_bytes for each in "ab"), *(uid.zfill(250) for uid in MANY[:count])
    slot.do(PutChannel(chat, None, [author, sender, *mentioned]))
    thread = Thread(chat, slot.do(commands.SendMessage(chat, False, author, b"root")).message_id).channel
    slot.do(commands.SendMessage(thread, False, sender, json.dumps({"mention": {"uids": mentioned}}).encode(), sender))
    assert applied[-1][1] > 2 * (count + 2) * MAX_STRING_BYTES
    for _ in range(retention.MESSAGES_PER_COMMAND):
        slot.do(commands.SendMessage(thread, False, sender, b"more"))
    for command in (
        commands.MarkThread(thread, author, False),
        commands.TrimMessages(thread, False, 100),
        commands.ForgetUser(author),
    ):
        assert slot.do(command).reason == 1


def test_lists_with_long_ids_are_replaced_in_small_slices(applied: list[tuple[Command, int]]) -> None:
    slot, channel = Slot(), ChannelId(2, "g" * MAX_STRING_BYTES)
    slot.do(PutChannel(channel, add=MANY[:100]))
    for command, members in (
        (PutChannel(channel, None, MANY[95:102], True), MANY[95:102]),
        (RemoveAllMembers(channel), []),
    ):
        applied.clear()
        slot.do(command)
        while slot.state.replacements:
            slot.do(ContinueReplacement(next(iter(slot.state.replacements))))
        assert member_page(slot.state, channel_part(channel), cursor="", limit=1_000)[0] == sorted(members)
        assert max(size for _, size in applied) < 2 * MIB
