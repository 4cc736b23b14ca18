"""Rows omit their unset newer fields, also in nested structs."""

from typing import ClassVar

import msgspec
import pytest

from wukong.channel.schema.row_encoder import OptionalTail, build_row_encoder


class Inner(msgspec.Struct, array_like=True):
    old: int = 0
    new: list[int] = []

    optional_tail: ClassVar[OptionalTail] = (("new",),)


class Outer(msgspec.Struct, array_like=True):
    old: int = 7
    first: int = 0
    second: bool = False
    inner: Inner | None = None

    optional_tail: ClassVar[OptionalTail] = (("first", "second"), ("inner",))


@pytest.mark.parametrize(
    ("row", "encoded"),
    [
        (Outer(), [7]),
        (Outer(first=1), [7, 1, False]),
        (Outer(second=True), [7, 0, True]),
        (Outer(inner=Inner()), [7, 0, False, [0]]),
        (Outer(inner=Inner(new=[3])), [7, 0, False, [0, [3]]]),
    ],
)
def test_a_row_ends_with_its_last_group_that_is_set(row: Outer, encoded: list[object]) -> None:
    data = build_row_encoder(Outer)(row)
    assert data == msgspec.msgpack.encode(encoded)
    assert msgspec.msgpack.decode(data, type=Outer) == row


@pytest.mark.parametrize(
    "tail",
    [
        pytest.param([("new", int, 0), ("newest", int, 0)], id="a field that the tail does not list"),
        pytest.param([("new", int, -1)], id="a default that counts as set"),
    ],
)
def test_a_tail_that_would_change_old_rows_is_refused(tail: list[tuple[str, type, int]]) -> None:
    kind = msgspec.defstruct("Row", [("old", int, 0), *tail], namespace={"optional_tail": (("new",),)})
    with pytest.raises(TypeError, match=r"Row\.optional_tail must list the last fields"):
        build_row_encoder(kind)
