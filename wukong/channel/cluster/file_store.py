"""The first claim of a store of files, in slot 0. Format 12.

Only the node that the row names may mark a store without an owner as the cluster's, and only once. So neither a missing
mount nor a node's own directory is ever taken for a new store.
"""

from typing import NamedTuple

import msgspec

from wukong.channel.commands import ClaimFileStore
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.rows import encode
from wukong.channel.state import State


class Claim(NamedTuple):
    node: int
    is_complete: bool
    """The store has been marked."""


_decode_claim = msgspec.msgpack.Decoder(Claim).decode


def file_store_claim(state: State) -> Claim | None:
    """None if the cluster has never had a store, and so has no files."""
    row = state.get(row_keys.FILE_STORE_CLAIM)
    return None if row is None else _decode_claim(row)


@rule(ClaimFileStore, bound=bounds.only_own_rows, subjects=NoSubjects.NOT_FROM_REQUEST)
def claim_file_store(state: State, command: ClaimFileStore) -> Reply:
    """Let the first node that asks mark the store, or note that it is marked."""
    if command.is_complete or file_store_claim(state) is None:
        state.put(row_keys.FILE_STORE_CLAIM, encode(Claim(command.node, command.is_complete)))
    return DONE
