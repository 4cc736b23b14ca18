"""Writes the rows of chats straight into a store, which is much faster than sending their messages.

Benchmarks also import this file with the package of an earlier commit, which then writes its own files.
"""

import hashlib
import itertools
import json
import random
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from wukong.channel.messages.idempotency import idempotency_key
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, implicit_members, slot_of, stored_channel
from wukong.channel.schema.row_keys import channel_part, seq_part
from wukong.channel.schema.rows import Head, encode, encode_head
from wukong.constants import MESSAGE_ID_BASE_MS, PERSON, RED_DOT
from wukong.store.disk_usage import MAX_WRITE_BUFFER_BYTES
from wukong.store.generations import slot_prefix
from wukong.store.rocks import RocksStore

ROOT = Path(__file__).parents[1]
SLOT_COUNT = 16
SENDERS_COUNT = 100
CHAT_MESSAGES_COUNT = 100
_FIRST_MS = 1_750_000_000_000
_MEAN_PAUSE_MS = 3_600_000


def run_in_tree(tree: Path | None, script: str, *arguments: object) -> Any:
    """Run a script of this checkout with the package `wukong` of another one, and return the JSON that it prints."""
    code = f"import runpy, sys, wukong; sys.path[0] = {str(ROOT)!r}; runpy.run_path({script!r}, run_name='__main__')"
    command = [sys.executable, "-c", code, *map(str, arguments)]
    return json.loads(subprocess.run(command, cwd=tree, stdout=subprocess.PIPE, check=True).stdout)


def open_for_filling(path: Path) -> RocksStore:
    # With the full size of buffers, compactions have the lowest priority, and never end on a busy machine.
    return RocksStore(path, write_buffer_bytes=MAX_WRITE_BUFFER_BYTES - 1)


def users_of(chat: int) -> tuple[str, str]:
    """The uids in the chat with this number."""
    return _hex_id(f"sender {chat % SENDERS_COUNT}"), _hex_id(f"peer {chat}")


def channel_of(chat: int) -> ChannelId:
    sender, peer = users_of(chat)
    return stored_channel(peer, PERSON, sender)


def prefix_of(channel: ChannelId) -> bytes:
    return slot_prefix(slot_of(channel.id, SLOT_COUNT), 0)


def write_chats(store: RocksStore, chats_count: int, next_payload: Callable[[], bytes]) -> None:
    """Write messages, idempotency rows and heads. In the order of their keys, so that compactions need not merge."""
    channels = sorted(map(channel_of, range(chats_count)), key=lambda channel: (prefix_of(channel), channel))
    rng = random.Random(1)
    for prefix, of_slot in itertools.groupby(channels, prefix_of):
        later_rows = []
        for channel in of_slot:
            part, messages = channel_part(channel), list(_messages(channel, rng, next_payload))
            log = prefix + row_keys.MESSAGE + part
            store.write({log + seq_part(each.message_seq): encode(each) for each in messages})
            head = Head(last_seq=len(messages), last_ts=messages[-1].timestamp, has_conversations=True)
            later_rows.append((prefix + row_keys.HEAD + part, encode_head(head)))
            later_rows += [
                (prefix + idempotency_key(part, False, each.client_msg_no, each.from_uid), seq_part(each.message_seq))
                for each in messages
            ]
        later_rows.sort()
        for start in range(0, len(later_rows), 1_000):
            store.write(dict(later_rows[start : start + 1_000]))


def _messages(channel: ChannelId, rng: random.Random, next_payload: Callable[[], bytes]) -> Iterator[Message]:
    now_ms, slot = _FIRST_MS, slot_of(channel.id, SLOT_COUNT)
    for seq, uid in enumerate(rng.choices(implicit_members(channel), k=CHAT_MESSAGES_COUNT), 1):
        now_ms += int(rng.expovariate(1 / _MEAN_PAUSE_MS))
        message_id = (now_ms - MESSAGE_ID_BASE_MS) << 22 | slot << 12
        number = rng.randbytes(16).hex()
        yield Message(message_id, seq, RED_DOT, 0, uid, number, now_ms // 1000, next_payload(), 0, "", None)


def _hex_id(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()[:32]
