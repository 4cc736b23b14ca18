"""Up to where the sessions of each process have acknowledged their messages. In slot 0. Format 16.

The record outlasts its process, so that msg.offline can name the users who lost a message with it
(wukong/app/lost_sessions.py). It is deleted when that is done.
"""

import msgspec

from wukong.channel.commands import RecordAckPosition
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.limits import MAX_SLOT_COUNT, MAX_WAITING_SESSIONS


class AckPosition(msgspec.Struct, array_like=True, frozen=True):
    """The messages that sessions have acknowledged, or for which they have caused msg.offline already."""

    last_ids: list[int]
    """By slot: all messages up to this id, with the exceptions in `waiting`."""
    waiting: list[tuple[int, int]]
    """The numbers of the sessions that are behind, each with the id of its first unacknowledged message."""


_decode = msgspec.msgpack.Decoder(AckPosition).decode


@rule(
    RecordAckPosition,
    bound=bounds.only_own_rows,
    subjects=NoSubjects.NOT_FROM_REQUEST,
    is_valid=lambda c: len(c.last_ids) <= MAX_SLOT_COUNT and len(c.waiting) <= MAX_WAITING_SESSIONS,
)
def record_ack_position(state: State, command: RecordAckPosition) -> Reply:
    """Store or delete the position of an incarnation."""
    key = row_keys.ACK_POSITION + command.node.to_bytes(2, "big") + command.incarnation.to_bytes(8, "big")
    if command.last_ids:
        state.put(key, encode(AckPosition(command.last_ids, command.waiting)))
    else:
        state.delete(key)
    return DONE


def ended_positions(first: State, states: list[State]) -> dict[tuple[int, int], AckPosition]:
    """The positions of the incarnations that have ended in all given slots, by node and incarnation. first: slot 0."""
    found = {}
    for key, value in first.scan(row_keys.ACK_POSITION, row_keys.prefix_end(row_keys.ACK_POSITION)):
        node, incarnation = int.from_bytes(key[-10:-8], "big"), int.from_bytes(key[-8:], "big")
        origins = (state.origins.get(node) for state in states)
        if not any(origin and origin.incarnation == incarnation and not origin.ended for origin in origins):
            found[node, incarnation] = _decode(value)
    return found
