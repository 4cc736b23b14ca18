"""The index of messages by client_msg_no, which also detects repeated messages."""

from hashlib import blake2b

import msgspec

from wukong.channel.commands import DIGEST_BYTES, SendMessage
from wukong.channel.expiring_rows import EXPIRING_BYTES, put_expiring
from wukong.channel.messages.files.ids import without_file_ids
from wukong.channel.messages.messages import stored_message, undeleted_message
from wukong.channel.messages.tombstones import find_tombstone, put_tombstone
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import (
    OWN_STREAMS_FORMAT,
    PAYLOAD_DIGEST_FORMAT,
    REPEATED_UPLOADS_FORMAT,
    UNSTORED_STREAMS_FORMAT,
)
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part, prefix_end, seq_part
from wukong.channel.state import State
from wukong.constants import NO_PERSIST, SETTING_STREAM

# Row of a stored message: its seq (8 bytes), preceded by its `original_digest` if it has one. For messages that are not
# stored, see `remember_unstored`.
_UNSTORED_BYTES = EXPIRING_BYTES


def idempotency_key(part: bytes, is_cmd: bool, client_msg_no: str, uid: str) -> bytes:
    raw = client_msg_no.encode()
    return (
        (row_keys.CMD_IDEMPOTENCY if is_cmd else row_keys.IDEMPOTENCY)
        + part
        + len(raw).to_bytes(2, "big")
        + raw
        + uid.encode()
    )


def find_first_reply(state: State, command: SendMessage, part: bytes, key: bytes, now_ms: int) -> Reply | None:
    """Detect a resent message: returns the reply to the first with the same client_msg_no, sender and payload.

    None if there is none. A message with another payload is new, unless only the ids of its files differ. So is one to
    be stored after an unstored one."""
    row = state.get(key)
    if row is None:
        return None
    digests = _accepted_digests(state, command)
    if len(row) < _UNSTORED_BYTES:
        message = stored_message(state, part, command.is_cmd, int.from_bytes(row[-8:], "big"))
        if (
            message is None
            or not any(_is_same(row[:-8], message.payload, digest, command.payload) for digest in digests)
            or message.timestamp * 1000 + state.settings.idempotency_retention_ms < now_ms
        ):
            return None
        return Reply(1, message.message_id, message.message_seq, message.timestamp, duplicate=True)
    if not command.flags & NO_PERSIST:
        return None
    is_same = any(row[24:_UNSTORED_BYTES] == (digest or payload_digest(command.payload)) for digest in digests)
    if not is_same or int.from_bytes(row[:8], "big") <= now_ms:
        return None
    message_id, timestamp = int.from_bytes(row[8:16], "big"), int.from_bytes(row[16:24], "big")
    return Reply(1, message_id, 0, timestamp, duplicate=True)


def find_duplicate_reply(state: State, command: SendMessage, now_ms: int) -> Reply | None:
    """Before a message is proposed or sent to hooks, look for the reply to an earlier copy in this node's state.

    None does not rule out a duplicate."""
    if not command.client_msg_no:
        return None
    part = channel_part(command.channel)
    key = idempotency_key(part, command.is_cmd, command.client_msg_no, command.from_uid)
    return find_first_reply(state, command, part, key, now_ms) or find_deleted_reply(state, command, part, now_ms)


def find_deleted_reply(state: State, command: SendMessage, part: bytes, now_ms: int) -> Reply | None:
    """Detect the resend of a message that was erased or deleted: returns the reply to the first, or None."""
    head = state.peek_head(part)
    if head is None or head.tombstones_until_ms <= now_ms or not command.client_msg_no:
        return None
    for digest in [each or payload_digest(command.payload) for each in _accepted_digests(state, command)]:
        found = find_tombstone(state, part, command.is_cmd, command.client_msg_no, command.from_uid, digest, now_ms)
        if found is not None and now_ms <= found.timestamp * 1000 + state.settings.idempotency_retention_ms:
            return Reply(1, found.message_id, found.seq, found.timestamp, duplicate=True)
    return None


def remember_deleted(state: State, part: bytes, is_cmd: bool, message: Message, *, since_ms: int) -> int:
    """Leave a tombstone for a message, before it is removed from the index. Returns the number of written rows."""
    row = state.get(idempotency_key(part, is_cmd, message.client_msg_no, message.from_uid)) or b""
    first_digest = row[:-8] if len(row) < _UNSTORED_BYTES and row[-8:] == seq_part(message.message_seq) else b""
    digest = first_digest or payload_digest(message.payload)
    return put_tombstone(state, part, is_cmd, message, digest, since_ms=since_ms)


def replace_payload(state: State, command: SendMessage, payload: bytes) -> SendMessage:
    """Replace the payload of a message before it is stored, as a pre-send hook asks.

    Resent messages are still recognised by their original payload."""
    if state.settings.format < PAYLOAD_DIGEST_FORMAT:
        return msgspec.structs.replace(command, payload=payload)
    digest = original_digest(state, command) or payload_digest(command.payload)
    return msgspec.structs.replace(command, payload=payload, digest=digest)


def payload_digest(payload: bytes) -> bytes:
    return blake2b(payload, digest_size=DIGEST_BYTES).digest()


def original_digest(state: State, command: SendMessage) -> bytes:
    """The digest by which a message's resends are recognised; empty if that is the digest of the stored payload.

    It is that of the payload before pre-send hooks changed it, and without the ids of files, which each upload changes.
    """
    if command.digest and state.settings.format >= PAYLOAD_DIGEST_FORMAT:
        return command.digest
    if (
        state.settings.format < REPEATED_UPLOADS_FORMAT
        or (rest := without_file_ids(command.payload)) == command.payload
    ):
        return b""
    return payload_digest(rest)


def _accepted_digests(state: State, command: SendMessage) -> tuple[bytes, ...]:
    """The original digests of the messages that a command repeats. An empty one stands for its exact payload."""
    digest = original_digest(state, command)
    # Imported and restored messages with files, and those of older formats, are known only by their exact payload.
    return (digest, b"") if digest and not command.digest else (digest,)


def _is_same(first_digest: bytes, first: bytes, digest: bytes, payload: bytes) -> bool:
    """Whether two payloads were equal before pre-send hooks changed them.

    An empty digest means that the payload was not changed."""
    if first_digest or digest:
        return (first_digest or payload_digest(first)) == (digest or payload_digest(payload))
    return first == payload


def remember_unstored(state: State, key: bytes, message: Message, digest: bytes) -> None:
    """Remember the client_msg_no of a message that is not stored, to recognise duplicates.

    The row has the expiry, message id, timestamp and payload digest, followed by the row of a stored message that had
    the number before, which must still be found by it."""
    previous = state.get(key)
    stored = b"" if previous is None else previous if len(previous) < _UNSTORED_BYTES else previous[_UNSTORED_BYTES:]
    until = seq_part(state.now_ms + state.settings.no_persist_idempotency_retention_ms)
    facts = seq_part(message.message_id) + seq_part(message.timestamp) + digest
    put_expiring(state, key, until + facts + stored)


def keep_first_digest(state: State, part: bytes, message: Message) -> None:
    """Before an edit or recall, store the original payload's digest, so that a repeated SEND is still recognised."""
    key, seq = idempotency_key(part, False, message.client_msg_no, message.from_uid), seq_part(message.message_seq)
    row = state.get(key) if message.client_msg_no else None
    if row is not None and len(row) % _UNSTORED_BYTES == len(seq) and row.endswith(seq):
        state.put(key, row.removesuffix(seq) + payload_digest(message.payload) + seq)


def index_client_number(state: State, part: bytes, message: Message) -> None:
    """Make a restored message findable by its client_msg_no, unless a newer message has the same."""
    key, seq = idempotency_key(part, False, message.client_msg_no, message.from_uid), seq_part(message.message_seq)
    row, unstored = state.get(key) or b"", b""
    if len(row) >= _UNSTORED_BYTES:
        unstored = row[:_UNSTORED_BYTES] if int.from_bytes(row[:8], "big") > state.now_ms else b""
        row = row[_UNSTORED_BYTES:]
    if row[-8:] < seq:
        state.put(key, unstored + seq)


def unindex_client_number(state: State, part: bytes, is_cmd: bool, message: Message) -> int:
    """Remove a deleted or erased message from the index by client_msg_no. Returns the number of changed rows."""
    key = idempotency_key(part, is_cmd, message.client_msg_no, message.from_uid)
    row = state.get(key)
    if row is None or len(row) == _UNSTORED_BYTES or row[-8:] != seq_part(message.message_seq):
        return 0
    if len(row) < _UNSTORED_BYTES or int.from_bytes(row[:8], "big") <= state.now_ms:
        # What remains belongs to an expired unstored message, and the expiry queue may have passed it.
        state.delete(key)
    else:
        state.put(key, row[:_UNSTORED_BYTES])
    return 1


def message_by_client_number(state: State, part: bytes, client_msg_no: str, *, is_cmd: bool = False) -> Message | None:
    """The newest stored message with this client_msg_no, from any sender."""
    seqs = seqs_by_client_number(state, part, client_msg_no, is_cmd=is_cmd)
    return stored_message(state, part, is_cmd, max(seqs)) if seqs else None


def streamed_by_client_number(state: State, part: bytes, client_msg_no: str) -> list[Message]:
    """Each sender's newest stored message with this client_msg_no, if that is streamed. Oldest first."""
    seqs = sorted(seqs_by_client_number(state, part, client_msg_no))
    found = (stored_message(state, part, False, seq) for seq in seqs)
    return [message for message in found if message is not None and message.setting & SETTING_STREAM]


def message_of_events(state: State, part: bytes, client_msg_no: str) -> Message | None:
    """The stored message that stream events with this client_msg_no are meant for.

    Every member learns the number of a streamed message, and could send a newer message with it."""
    if state.settings.format >= OWN_STREAMS_FORMAT and (found := streamed_by_client_number(state, part, client_msg_no)):
        return found[-1]
    return message_by_client_number(state, part, client_msg_no)


def is_number_in_use(state: State, part: bytes, client_msg_no: str) -> bool:
    """Whether some sender's newest message with this client_msg_no is stored and not recalled."""
    seqs = seqs_by_client_number(state, part, client_msg_no)
    return any(undeleted_message(state, part, seq) is not None for seq in seqs)


def seqs_by_client_number(state: State, part: bytes, client_msg_no: str, *, is_cmd: bool = False) -> list[int]:
    """Seq of each sender's newest stored message with this client_msg_no."""
    if not client_msg_no:
        return []
    prefix = idempotency_key(part, is_cmd, client_msg_no, "")
    return [
        int.from_bytes(row[-8:], "big")
        for _, row in state.scan(prefix, prefix_end(prefix))
        if len(row) != _UNSTORED_BYTES
    ]


def sender_by_client_number(state: State, part: bytes, client_msg_no: str) -> tuple[str, int]:
    """Sender and id of the message with this client_msg_no, for stream events that omit them. Or ("", 0).

    Stored messages come first, then unstored ones that are still remembered."""
    message = message_of_events(state, part, client_msg_no)
    if message is not None:
        return message.from_uid, message.message_id
    if not client_msg_no or state.settings.format < UNSTORED_STREAMS_FORMAT:
        return "", 0
    prefix = idempotency_key(part, False, client_msg_no, "")
    found = [
        (int.from_bytes(row[8:16], "big"), key[len(prefix) :].decode())
        for key, row in state.scan(prefix, prefix_end(prefix))
        if len(row) >= _UNSTORED_BYTES and int.from_bytes(row[:8], "big") > state.now_ms
    ]
    message_id, uid = max(found, default=(0, ""))
    return uid, message_id
