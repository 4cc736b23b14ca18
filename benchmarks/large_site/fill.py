"""Writes the rows of a site into a stopped node's store. It also runs with the package `wukong` of an earlier commit.

Tokens and groups go through the server's rules. The rows of messages are written directly, which is five times faster.
The messages cover the last year, and those of all chats are interleaved. The older ones are compacted once. The recent
ones pass through RocksDB's own compactions, with the heads and read marks that they change, so that the rows of a chat
lie in several levels, as on a real site.
"""

import itertools
import json
import random
import sys
import time
from array import array
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, cast

from rocksdict import WriteOptions

from benchmarks.large_site.shape import LAYERS, PEER_WEIGHTS, Shape, text_payload, token_of, uid_of, word_of
from benchmarks.stored_chats import open_for_filling
from wukong.channel.commands import ChannelInfo, PutChannel, SetToken
from wukong.channel.messages.idempotency import idempotency_key
from wukong.channel.rule_table import RULES
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import slot_of
from wukong.channel.schema.row_keys import channel_of_part, channel_part, listed_key, seq_part, text_part
from wukong.channel.schema.rows import Head, UserRow, decode_head, encode, encode_head, encode_user
from wukong.channel.state import State
from wukong.channel.users.presence import hash_token
from wukong.constants import LEVEL_MASTER, MESSAGE_ID_BASE_MS, RED_DOT
from wukong.store.generations import META_PREFIX, slot_prefix
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore

OLD_SHARE = 0.88
_YEAR_MS = 365 * 86_400_000
_HOUR_MS = 3_600_000
_BATCH_ROWS = 20_000
_MEMBERS_PER_COMMAND = 200
_PROGRESS_MESSAGES = 500_000
_WORDS_COUNT = 30_000
_PAYLOADS_COUNT = 100_000
# What a daily user sends, as in day_mix.py.
_PERSON_MESSAGES_PER_DAY = 16
_GROUP_MESSAGES_PER_DAY = {20: 4, 200: 1.8, 2_000: 0.2}


def read_prefixes(store_path: Path) -> list[bytes]:
    """The key prefix of each slot. The server that has created the data directory has chosen their number."""
    slot_count = json.loads(store_path.with_name("node.json").read_text())["slot_count"]
    return [slot_prefix(slot, 0) for slot in range(slot_count)]


def draw_payloads(rng: random.Random) -> list[bytes]:
    """Texts of about 78 bytes, whose words follow Zipf's law."""
    words = list(map(word_of, range(_WORDS_COUNT)))
    weights = list(itertools.accumulate(1 / (rank + 1) for rank in range(_WORDS_COUNT)))
    return [text_payload(rng.choices(words, cum_weights=weights, k=rng.randint(2, 14))) for _ in range(_PAYLOADS_COUNT)]


def draw_channels(shape: Shape, rng: random.Random) -> Iterator[int]:
    """The number of each message's channel, without end. The first messages open all channels."""
    yield from rng.sample(range(shape.channels_count), shape.channels_count)
    layers_by_size = Counter(layer.group_size for layer in LAYERS)
    weights = [_PERSON_MESSAGES_PER_DAY * weight / sum(PEER_WEIGHTS) for weight in PEER_WEIGHTS]
    weights += [_GROUP_MESSAGES_PER_DAY[layer.group_size] / layers_by_size[layer.group_size] for layer in LAYERS]
    kinds = [*shape.person_numbers, *shape.group_numbers.values()]
    while True:
        yield from map(rng.choice, rng.choices(kinds, weights, k=10_000))


class Filler:
    """Fills one store. It keeps numbers in arrays, by the channel's number, because a site has millions of channels."""

    def __init__(self, store: RocksStore, shape: Shape, messages_count: int) -> None:
        self._store, self._shape, self._messages_count = store, shape, messages_count
        self._prefixes = read_prefixes(Path(store.path))
        self._rng = random.Random(1)
        self._started_at = time.time()
        self._first_ms = int(self._started_at * 1000) - _YEAR_MS - _HOUR_MS
        self._uids = list(map(uid_of, range(shape.users_count)))
        self._payloads = draw_payloads(self._rng)
        self._message_channels = draw_channels(shape, self._rng)
        self._slots, self._parts = array("B"), list[bytes]()
        for channel in shape.channels():
            self._slots.append(slot_of(channel.id, len(self._prefixes)))
            self._parts.append(channel_part(channel))
        self._group_members = shape.group_members()
        self._group_heads: dict[int, Head] = {}
        self._last_seqs = array("I", [0]) * shape.channels_count
        self._last_timestamps = array("I", [0]) * shape.channels_count
        self._rows: dict[bytes, bytes] = {}

    def fill(self) -> None:
        database, old_count = self._store._db, int(self._messages_count * OLD_SHARE)
        unlogged = WriteOptions()
        unlogged.disable_wal = True  # type: ignore[assignment, method-assign]  # a property, despite its stub
        database.set_write_options(unlogged)
        database.set_options({"disable_auto_compactions": "true"})
        self._report("writing tokens and groups")
        self._create_tokens_and_groups()
        self._report("writing old messages")
        self._write_messages(range(old_count), are_recent=False)
        self._report("writing chats")
        self._write_chats()
        self._report("compacting")
        self._store.compact(b"", META_PREFIX)
        database.set_options({"disable_auto_compactions": "false"})
        self._report("writing recent messages")
        self._write_messages(range(old_count, self._messages_count), are_recent=True)
        self._store.flush_memtables()
        # No compaction must be left for the measured server.
        while self._store.stats()["running_compactions"] or database.property_int_value("rocksdb.compaction-pending"):
            time.sleep(0.2)

    def encode_last_messages(self) -> bytes:
        """The seq and the timestamp of each channel's last message, alternating."""
        pairs = zip(self._last_seqs, self._last_timestamps, strict=True)
        return array("I", itertools.chain.from_iterable(pairs)).tobytes()

    def _report(self, step: str) -> None:
        print(f"{time.time() - self._started_at:5.0f} s  {step}", file=sys.stderr, flush=True)

    def _create_tokens_and_groups(self) -> None:
        overlay = Overlay(self._store)
        states = [State(slot, overlay.view(prefix)) for slot, prefix in enumerate(self._prefixes)]

        def apply(slot: int, command: Any) -> None:
            state = states[slot]
            state.now_ms, state.index = self._first_ms, 1
            if (reason := RULES[type(command)].apply(state, command).reason) != 1:
                raise SystemExit(f"{type(command).__name__} was rejected with the reason {reason}")
            state.effects.clear()
            if len(overlay.changes) >= _BATCH_ROWS:
                overlay.commit()

        for uid in self._uids:
            apply(slot_of(uid, len(states)), SetToken(uid, 0, hash_token(token_of(uid)), LEVEL_MASTER))
        for number, members in self._group_members.items():
            slot, part = self._slots[number], self._parts[number]
            for start in range(0, len(members), _MEMBERS_PER_COMMAND):
                uids = [self._uids[user] for user in members[start : start + _MEMBERS_PER_COMMAND]]
                apply(slot, PutChannel(channel_of_part(part), ChannelInfo(), uids))
            self._group_heads[number] = decode_head(cast(bytes, states[slot].get(row_keys.HEAD + part)))
        overlay.commit()

    def _write_messages(self, positions: range, *, are_recent: bool) -> None:
        """are_recent: each message also changes its channel's head, and the read mark of a one-to-one chat."""
        for position, number in zip(positions, self._message_channels, strict=False):
            members = self._members_of(number)
            sender = self._rng.randrange(len(members))
            self._put_message(number, members[sender], self._first_ms + position * _YEAR_MS // self._messages_count)
            if are_recent:
                self._put_head(number)
                if number not in self._group_members:
                    self._put_read_mark(number, members[1 - sender])
            if position and position % _PROGRESS_MESSAGES == 0:
                self._report(f"  {position:,} of {self._messages_count:,} messages")
        self._write_batch()

    def _write_chats(self) -> None:
        """Write all heads, the users' rows in one-to-one chats, and the number of each user's channels in each slot."""
        counts = [array("H", [0]) * len(self._uids) for _ in self._prefixes]
        for number, part in enumerate(self._parts):
            self._put_head(number)
            for user in self._members_of(number):
                counts[self._slots[number]][user] += 1
                if number not in self._group_members:
                    self._put_read_mark(number, user)
                    self._put(self._slots[number], row_keys.USER_CHANNEL + text_part(self._uids[user]) + part, b"")
        for slot, counts_of_slot in enumerate(counts):
            for uid, count in zip(self._uids, counts_of_slot, strict=True):
                if count:
                    self._put(slot, listed_key(uid), count.to_bytes(4, "big"))
        self._write_batch()

    def _members_of(self, number: int) -> list[int] | tuple[int, int]:
        return self._group_members.get(number) or self._shape.pair_of(number)

    def _put_message(self, number: int, sender: int, now_ms: int) -> None:
        slot, part, uid = self._slots[number], self._parts[number], self._uids[sender]
        seq = self._last_seqs[number] = self._last_seqs[number] + 1
        timestamp = self._last_timestamps[number] = now_ms // 1000
        message_id = (now_ms - MESSAGE_ID_BASE_MS) << 22 | slot << 12
        client_msg_no, payload = self._rng.randbytes(16).hex(), self._rng.choice(self._payloads)
        message = Message(message_id, seq, RED_DOT, 0, uid, client_msg_no, timestamp, payload)
        self._put(slot, row_keys.MESSAGE + part + seq_part(seq), encode(message))
        self._put(slot, idempotency_key(part, False, client_msg_no, uid), seq_part(seq))
        self._put(slot, row_keys.LAST_SENT_SEQ + part + uid.encode(), seq_part(seq))

    def _put_head(self, number: int) -> None:
        created_ms = self._first_ms + number
        head = self._group_heads.get(number) or Head(
            created_ms=created_ms, updated_ms=created_ms, has_conversations=True
        )
        head.last_seq, head.last_ts = self._last_seqs[number], self._last_timestamps[number]
        self._put(self._slots[number], row_keys.HEAD + self._parts[number], encode_head(head))

    def _put_read_mark(self, number: int, user: int) -> None:
        updated_ms = self._last_timestamps[number] * 1000 + user % 1000
        row = UserRow([], True, self._last_seqs[number], created_ms=self._first_ms + number, updated_ms=updated_ms)
        key = row_keys.MEMBER + self._parts[number] + self._uids[user].encode()
        self._put(self._slots[number], key, encode_user(row))

    def _put(self, slot: int, key: bytes, value: bytes) -> None:
        self._rows[self._prefixes[slot] + key] = value
        if len(self._rows) >= _BATCH_ROWS:
            self._write_batch()

    def _write_batch(self) -> None:
        self._store.write(dict(sorted(self._rows.items())))
        self._rows.clear()


def main(store_path: str, last_messages_path: str, users_count: str, messages_count: str) -> None:
    """Fill the store, and print its size in bytes."""
    with closing(open_for_filling(Path(store_path))) as store:
        filler = Filler(store, Shape(int(users_count)), int(messages_count))
        filler.fill()
        Path(last_messages_path).write_bytes(filler.encode_last_messages())
        print(json.dumps(store.stats()["sst_bytes"]))


if __name__ == "__main__":
    main(*sys.argv[1:])
