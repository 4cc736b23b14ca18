"""Compatibility check between fronts and nodes of different versions."""

import msgspec
import pytest

from wukong.config import Config
from wukong.config.keys import ClusterConfig
from wukong.fronts.handshake import (
    Hello,
    apply_client_config,
    client_config_of,
    incompatibility,
    incompatible_messages,
    message_schemas,
)
from wukong.gateway.messages import FromFront, ToGateway


class Left(msgspec.Struct, array_like=True, tag=3):
    session: int
    why: str


class LeftWithOptionalField(msgspec.Struct, array_like=True, tag=3):
    session: int
    why: str
    at: float = 0.0


class LeftWithRequiredField(msgspec.Struct, array_like=True, tag=3):
    session: int
    why: str
    at: float


class LeftInAnotherOrder(msgspec.Struct, array_like=True, tag=3):
    why: str
    session: int


class Gone(msgspec.Struct, array_like=True, tag=4):
    session: int


def schema(kind: type) -> dict[str, object]:
    """Schema of a struct, as if it were another version of `SessionClosed`."""
    (found,) = message_schemas(kind).values()
    return {"Left": found}


@pytest.mark.parametrize(
    ("other", "we_decode", "they_decode"),
    [
        (Left, True, True),
        (LeftWithOptionalField, True, True),
        (LeftWithRequiredField, True, False),
        (LeftInAnotherOrder, False, False),
        (Gone, False, False),
    ],
)
def test_an_additional_field_is_compatible_if_it_has_a_default(other: type, we_decode: bool, they_decode: bool) -> None:
    """we_decode: this version can decode the other one's messages; they_decode: the other way round."""
    assert (not incompatible_messages(schema(other), schema(Left))) is we_decode
    assert (not incompatible_messages(schema(Left), schema(other))) is they_decode
    if we_decode:
        encoded = msgspec.msgpack.encode(other(*(1, "x", 2.0)[: len(other.__struct_fields__)]))
        assert msgspec.msgpack.decode(encoded, type=Left) == Left(1, "x")


def test_a_version_is_compatible_with_itself_and_names_incompatible_messages() -> None:
    hello = Hello("9.9", message_schemas(FromFront), message_schemas(ToGateway))
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(hello), type=Hello) == hello
    assert incompatibility(hello) == ""
    strange = {**message_schemas(FromFront), "Sung": {"prefixItems": []}}
    text = incompatibility(Hello("9.9", strange, message_schemas(ToGateway)))
    assert "version 9.9" in text and "(Sung)" in text and "run the same version" in text
    assert "are incompatible" in incompatibility(Hello())


def test_a_front_uses_the_settings_of_its_node_that_clients_notice() -> None:
    node = Config(disable_encryption=True, conn_idle_time_ms=5_000, cluster=ClusterConfig(node_id=1))
    front = apply_client_config(Config(cluster=ClusterConfig(node_id=2)), {**client_config_of(node), "unknown.key": 1})
    assert (front.disable_encryption, front.conn_idle_time_ms, front.cluster.node_id) == (True, 5_000, 2)
