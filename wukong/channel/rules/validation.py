"""Checks of values that the rules of several commands share, and the check of packs.

Decoding checks the types. The ranges are in the field types (field_types.py), and a rule's `is_valid` adds checks of
several fields and of contents. Proposers check earlier and return better errors, so this only protects apply: an
invalid command gets reason 15 on every node and changes nothing.
"""

from typing import Any

import msgspec

from wukong.channel.commands import Pack
from wukong.channel.schema.field_types import MAX_I63, StoredId, Text, Validator, build_validator

_MAX_NODE = 0xFFFF

are_texts = build_validator(list[Text])
is_stored_id = build_validator(StoredId)


def is_valid_pack(pack: Pack) -> bool:
    """Whether a committed pack's node id, incarnation and first counter are in range. If not, apply skips the pack."""
    return 0 <= pack.node <= _MAX_NODE and 0 <= pack.incarnation <= MAX_I63 and 0 < pack.first <= MAX_I63


def build_encoded_validator(kind: Any) -> Validator:  # any: a type, also one like list[Text]
    """Make a function that tells whether bytes are the encoding of a value of this type that is in range."""
    decode, is_in_range = msgspec.msgpack.Decoder(kind).decode, build_validator(kind)

    def is_valid(value: bytes) -> bool:
        try:
            return is_in_range(decode(value))
        except ValueError:
            return False

    return is_valid
