"""Field types with value ranges for log commands, and the compiler of their validators.

The range is a Python expression for a value `{0}` in the annotation.

msgspec checks the types, and apply the ranges. Every message is checked, so the expressions of all fields are
compiled into one function, as dataclasses do it.
"""

from collections.abc import Callable, Iterable
from typing import Annotated, Any, get_args, get_origin

import msgspec

from wukong.constants import LOCKED
from wukong.limits import (
    DAY_MS,
    FILE_SECRET_BYTES,
    MAX_DEVICE_ID_BYTES,
    MAX_EVENT_PAYLOAD_BYTES,
    MAX_FILE_BYTES,
    MAX_LOGOUT_TEXT_BYTES,
    MAX_MEDIA_TYPE_BYTES,
    MAX_NODE_ID,
    MAX_REASON_CHARS,
    MAX_STRING_BYTES,
)

Validator = Callable[[Any], bool]

MAX_U32 = 0xFFFF_FFFF
MAX_I63 = 0x7FFF_FFFF_FFFF_FFFF


def between(least: int, most: int) -> str:
    return f"{least} <= {{0}} <= {most}"


def max_length(limit: int) -> str:
    return f"len({{0}}) <= {limit}"


def max_utf8_bytes(limit_bytes: int) -> str:
    # A character has at most four bytes in UTF-8, so short texts need no encoding.
    return f"(len({{0}}) <= {limit_bytes // 4} or len({{0}}.encode()) <= {limit_bytes})"


Byte = Annotated[int, between(0, 0xFF)]
U32 = Annotated[int, between(0, MAX_U32)]
U63 = Annotated[int, between(0, MAX_I63)]
U64 = Annotated[int, between(0, 0xFFFF_FFFF_FFFF_FFFF)]
Positive = Annotated[int, between(1, MAX_I63)]
Signed = Annotated[int, between(-MAX_I63, MAX_I63)]
Flags = Annotated[int, f"not {{0}} & {~(0x0F | LOCKED)}"]
LogFormat = Annotated[int, between(1, 0xFF)]
NodeId = Annotated[int, between(1, MAX_NODE_ID)]
OldNodeId = Annotated[int, between(0, 0xFFFF)]
Retention = Annotated[int, between(0, 3_650 * DAY_MS)]
Text = Annotated[str, max_utf8_bytes(MAX_STRING_BYTES)]
NonEmptyText = Annotated[str, f"{{0}} and {max_utf8_bytes(MAX_STRING_BYTES)}"]
# Two uids and a separator. The length must fit into the two bytes that keys have for it.
StoredId = Annotated[str, max_utf8_bytes(2 * MAX_STRING_BYTES + 1)]
# Address of a node. Host names have at most 255 bytes, and the whole node table is sent to all nodes.
Address = Annotated[str, max_utf8_bytes(1_024)]
FileId = Annotated[str, max_utf8_bytes(64)]
# A slot's totals add up the sizes, and must fit into 64 bits.
FileSize = Annotated[int, between(0, MAX_FILE_BYTES)]
FileDigest = Annotated[bytes, "len({0}) in (0, 32)"]
FileSecret = Annotated[bytes, f"len({{0}}) in (0, {FILE_SECRET_BYTES})"]
MediaType = Annotated[str, max_utf8_bytes(MAX_MEDIA_TYPE_BYTES)]
Reason = Annotated[str, max_length(MAX_REASON_CHARS)]
DeviceId = Annotated[str, max_utf8_bytes(MAX_DEVICE_ID_BYTES)]
LogoutText = Annotated[str, max_utf8_bytes(MAX_LOGOUT_TEXT_BYTES)]
EventData = Annotated[bytes, max_length(MAX_EVENT_PAYLOAD_BYTES)]
EventText = Annotated[str, max_length(MAX_EVENT_PAYLOAD_BYTES)]


def build_validator(kind: Any) -> Validator:  # any: a type, also one like list[Text]
    """Compile a function that tells whether a value of this type is in range."""
    fits: Validator = eval(f"lambda value: {_condition(kind, 'value') or True}")
    return fits


def _condition(kind: Any, value: str) -> str:  # any: a type
    """Python source that checks the range of the expression `value` of type `kind`. Empty if all are valid."""
    origin, inner = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return str(kind.__metadata__[0]).format(value)
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return _and(_condition(field.type, f"{value}.{field.name}") for field in msgspec.structs.fields(kind))
    if origin is tuple:
        return _and(_condition(member, f"{value}[{index}]") for index, member in enumerate(inner))
    if origin is list:
        condition = _condition(inner[0], "each")
        return condition and f"all([{condition} for each in {value}])"
    condition = _and(_condition(member, value) for member in inner)  # one alternative is None
    return condition and f"({value} is None or {condition})"


def _and(conditions: Iterable[str]) -> str:
    return " and ".join(filter(None, conditions))
