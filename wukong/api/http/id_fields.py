"""Refuses ids that are too long in every route, by the names of its fields, before its handler runs."""

from functools import cache
from typing import Final

import msgspec

from wukong.errors import RequestRefused
from wukong.limits import MAX_STRING_BYTES

# The stored id of a chat of two consists of both uids.
_LIMITS_BYTES: Final = {
    "uid": MAX_STRING_BYTES,
    "client_msg_no": MAX_STRING_BYTES,
    "channel_id": 2 * MAX_STRING_BYTES + 1,
}


def check_id_fields(received: object) -> None:
    """Raise RequestRefused for a long id in a body or query, or in the objects of its lists.

    Lists of uids may be very long, so handlers check them with pauses."""
    kind: type = type(received)
    ids, lists = _fields_of(kind)
    for name, limit_bytes in ids:
        text = getattr(received, name)
        if text and len(text) > limit_bytes // 4 and (size := len(text.encode())) > limit_bytes:
            raise RequestRefused(
                f"an id is too long: {size} bytes; the limit is {MAX_STRING_BYTES}", hint=f"Shorten `{name}`."
            )
    for name in lists:
        for item in getattr(received, name):
            check_id_fields(item)


@cache
def _fields_of(kind: type) -> tuple[list[tuple[str, int]], list[str]]:
    """The names of a type's ids with their limits, and the names of its lists of objects."""
    info = msgspec.inspect.type_info(kind)
    ids, lists = [], []
    for field in info.fields if isinstance(info, msgspec.inspect.StructType) else ():
        ids += [(field.name, limit) for end, limit in _LIMITS_BYTES.items() if f"_{field.name}".endswith(f"_{end}")]
        if isinstance(getattr(field.type, "item_type", None), msgspec.inspect.StructType):
            lists.append(field.name)
    return ids, lists
