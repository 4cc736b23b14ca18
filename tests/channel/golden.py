"""Golden files: log entries and rows as they were first written, to prove that old data directories stay readable.

Each chapter starts with the rows of the one before, and its file has the rows that changed (null: deleted). Chapters
never change, because some server may have these bytes on its disk. To add one, name it at the end of CHAPTERS,
rewrite `new_entries`, and run `python -m tests.channel.golden`. Use every new field, set and with its default,
both before and after a PutCopy of settings that has the new format and a higher version than in the last chapter.

The same command replays the entries of a format that is not final yet, and stores their new results.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.support.memory_store import MemoryStore
from wukong.channel import commands
from wukong.channel.commands import (
    Command,
    Pack,
    decode_entry,
    encode_command,
    encode_entry,
    encode_pack,
)
from wukong.channel.machine import apply_pack
from wukong.channel.messages.messages import messages_between
from wukong.channel.schema.effects import ChatChanged, ContentErased
from wukong.channel.schema.formats import FINAL_FORMAT
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.store.overlay import Overlay

SLOT = 3
PREFIX = b"golden"
NOW_MS = 1_700_000_000_123

CHAPTERS = (
    "golden_v1.json",
    "golden_v1_cluster.json",
    "golden_v1_imports.json",
    "golden_v1_events.json",
    "golden_v1_webhooks.json",
    "golden_v1_webhooks_sweep.json",
    "golden_v1_datasource.json",
    "golden_v1_retention.json",
    "golden_v2_formats.json",
    "golden_v2_refused.json",
    "golden_v2_tokens.json",
    "golden_v2_replacing.json",
    "golden_v3_restoring.json",
    "golden_v3_lists.json",
    "golden_v3_bots.json",
    "golden_v3_payloads.json",
    "golden_v3_questions.json",
    "golden_v3_plugins.json",
    "golden_v3_moderation.json",
    "golden_v4_conversations.json",
    "golden_v5_changes.json",
    "golden_v6_extras.json",
    "golden_v7_rooms.json",
    "golden_v8_guards.json",
    "golden_v8_deletion.json",
    "golden_v9_calls.json",
    "golden_v10_switches.json",
    "golden_v10_unacknowledged.json",
    "golden_v10_reports.json",
    "golden_v10_sending.json",
    "golden_v10_blocks.json",
    "golden_v10_roles.json",
    "golden_v10_streams.json",
    "golden_v11_moderation.json",
    "golden_v11_undeleting.json",
    "golden_v11_installation.json",
    "golden_v11_imports.json",
    "golden_v12_members.json",
    "golden_v12_backups.json",
    "golden_v12_bots.json",
    "golden_v12_files.json",
    "golden_v12_webhooks.json",
    "golden_v13_files.json",
    "golden_v13_access.json",
    "golden_v13_unread.json",
    "golden_v14_admission.json",
    "golden_v14_reminders.json",
    "golden_v14_keys.json",
    "golden_v15_revocations.json",
    "golden_v16_slot_count.json",
    "golden_v16_lists.json",
    "golden_v16_senders.json",
    "golden_v16_devices.json",
    "golden_v16_queues.json",
    "golden_v16_acks.json",
    "golden_v16_leaving.json",
    "golden_v16_commands.json",
    "golden_v16_threads.json",
)


def new_entries(state: State) -> Iterator[list[Command]]:
    """The commands of each entry of the new chapter. An entry is applied before the next one is asked for."""
    chat = ChannelId(2, "talk")
    yield [
        commands.PutChannel(chat, None, ["ann", "bob", "cat"]),
        *(commands.SendMessage(chat, False, "ann", text) for text in (b"first root", b"second root")),
    ]
    roots = messages_between(state, channel_part(chat), is_cmd=False, first=1, last=2, limit=2)
    first, second = (Thread(chat, root.message_id).channel for root in roots)
    yield [
        commands.SendMessage(first, False, "bob", b'{"mention":{"uids":["cat"]}}', "r1"),
        commands.SendMessage(second, False, "bob", b"in the second thread"),
        commands.SendMessage(first, False, "ann", b"in the first again"),
        commands.SendMessage(Thread(chat, 7).channel, False, "bob", b"without a root"),
        commands.MarkThread(first, "bob", read_seq=2),
        commands.MarkThread(first, "ann", read_seq=0, lowers=True),
        commands.MarkThread(second, "ann", False),
        commands.MarkThread(second, "cat", True),
        commands.UpdateConversation(chat, "bob", commands.CONVERSATION_OP_DELETE, upto_reply_id=1 << 62),
        commands.RemoveMembers(chat, ["cat"]),
        commands.SetChatRules(chat, history_from_joining=True),
        commands.PutChannel(chat, None, ["dan"]),
        commands.SendMessage(first, False, "dan", b"under a hidden root"),
        commands.SendMessage(first, False, "bob", b"not for dan"),
    ]
    [edited] = messages_between(state, channel_part(first), is_cmd=False, first=2, last=2, limit=1)
    yield [
        commands.EditMessage(first, 2, edited.message_id, 0, "e1", bytes(8), b"edited"),
        commands.EraseMessages(second, False, "bob", [1]),
        commands.EditMessage(first, 2, edited.message_id, 1, "e2", bytes(8), b"edited again"),
    ]
    yield [commands.TrimMessages(second, False, 1), commands.ForgetUser("ann")]


def path(chapter: str) -> Path:
    return Path(__file__).parent / "golden_files" / chapter


def load(chapter: str) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(path(chapter).read_text())
    return found


def before(chapter: str) -> str | None:
    """The previous chapter, if any."""
    at = CHAPTERS.index(chapter)
    return CHAPTERS[at - 1] if at else None


def first_index(chapter: str) -> int:
    """Log index of the chapter's first entry."""
    return 1 + sum(len(load(each)["entries"]) for each in CHAPTERS[: CHAPTERS.index(chapter)])


def packs(chapter: str) -> dict[int, Pack]:
    """The chapter's packs by log index. Each entry has one."""
    packs = [decode_entry(bytes.fromhex(entry)) for entry in load(chapter)["entries"]]
    return {index: pack for index, (pack,) in enumerate(packs, first_index(chapter))}


def rows_after(chapter: str | None) -> dict[bytes, bytes]:
    """Rows after a chapter. None: an empty store."""
    rows = {} if chapter is None else rows_after(before(chapter))
    for key, value in load(chapter)["rows"].items() if chapter else ():
        if value is None:
            del rows[bytes.fromhex(key)]
        else:
            rows[bytes.fromhex(key)] = bytes.fromhex(value)
    return rows


def state_after(chapter: str | None) -> State:
    store = MemoryStore({PREFIX + key: value for key, value in rows_after(chapter).items()})
    return State(SLOT, Overlay(store).view(PREFIX))


def encode_entries(chapter: str, state: State) -> Iterator[bytes]:
    """The entries of the new chapter: a new incarnation of node 1, one second apart."""
    incarnation, first = state.origins[1].incarnation + 1, 1
    for index, some in enumerate(new_entries(state), first_index(chapter)):
        encoded = [encode_command(command) for command in some]
        yield encode_entry([encode_pack(1, incarnation, first, first // 2, NOW_MS + 1_000 * index, encoded)])
        first += len(some)


def write(chapter: str) -> None:
    """Apply the entries of a chapter, or the new ones if it has no file, and store them with their results."""
    old, state = rows_after(before(chapter)), state_after(before(chapter))
    is_new, entries, replies = not path(chapter).exists(), [], []
    given = encode_entries(chapter, state) if is_new else map(bytes.fromhex, load(chapter)["entries"])
    for index, entry in enumerate(given, first_index(chapter)):
        entries.append(entry)
        (pack,) = decode_entry(entry)
        replies.append(apply_pack(state, index, pack).replies)
    rows = dict(state.view.scan(b""))
    changed = {key: rows.get(key) for key in sorted(old.keys() | rows.keys()) if rows.get(key) != old.get(key)}
    golden = {
        "entries": [entry.hex() for entry in entries],
        "replies": [[encode(reply).hex() for reply in some] for some in replies],
        "effects": [
            encode(effect).hex() for effect in state.effects if not isinstance(effect, ChatChanged | ContentErased)
        ],
        "rows": {key.hex(): None if value is None else value.hex() for key, value in changed.items()},
    }
    path(chapter).write_text(json.dumps(golden, indent=1) + "\n")


if __name__ == "__main__":
    for name in CHAPTERS:
        if int(re.findall(r"\d+", name)[0]) > FINAL_FORMAT:
            write(name)
