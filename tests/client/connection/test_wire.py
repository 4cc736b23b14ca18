import msgspec
import pytest

from tests.protocol.cases import read
from wukong.client.connection.wire import ClientProtocol, Received, Unreadable
from wukong.constants import RED_DOT, SETTING_TOPIC
from wukong.errors import ProtocolError
from wukong.protocol.codec import encode
from wukong.protocol.connection import Connection, ConnectionOptions, ConnectReceived, SendReceived
from wukong.protocol.crypto import ClientHandshake, accept_client_key
from wukong.protocol.packets import Connack, Pong, Recv, Recvack, Send, Sendack
from wukong.protocol.recv_frame import RecvView, SharedRecv

SALT = "abcdefghijklmnop"


def connected(*, encryption: bool = True, client_version: int = 5) -> tuple[ClientProtocol, Connection]:
    """Return a client and a server after the login."""
    client = ClientProtocol(handshake=ClientHandshake(), version=client_version)
    server = Connection(ConnectionOptions(encryption=encryption))
    frame = client.connect_frame(uid="alice", token="t", device_id="d", device_flag=1, now_ms=1_000)
    (event,) = server.receive_data(frame)
    assert isinstance(event, ConnectReceived)
    handshake = accept_client_key(event.packet.client_key, salt=SALT) if encryption else None
    (connack,) = client.receive_data(server.accept_login(node_id=7, now_ms=1_500, handshake=handshake))
    assert isinstance(connack, Connack)
    assert (connack.reason_code, connack.time_diff) == (1, 500)
    return client, server


def recv_frame(server: Connection) -> bytes:
    shared = SharedRecv(message_id=9, message_seq=3, client_msg_no="n1", timestamp=5, payload=b"hello")
    return server.recv_frame(RecvView(shared, "bob", "bob", 1, 2))


@pytest.mark.parametrize("encryption", [True, False])
@pytest.mark.parametrize("version", [1, 2, 3, 4, 5])
def test_send_to_servers_of_all_versions(version: int, encryption: bool) -> None:
    client, server = connected(encryption=encryption, client_version=version)
    packet = Send(RED_DOT, SETTING_TOPIC, 1, "n1", "bob", 1, expire=60, topic="tea", payload=b"hello")
    (event,) = server.receive_data(client.send_frame(packet))
    assert isinstance(event, SendReceived)
    assert (event.payload, event.packet.topic, event.packet.client_msg_no) == (b"hello", "tea", "n1")
    assert event.packet.expire == (60 if version >= 3 else 0)


@pytest.mark.parametrize("encryption", [True, False])
@pytest.mark.parametrize("version", [1, 3, 5])
def test_received_payload_is_verified_and_decrypted(version: int, encryption: bool) -> None:
    client, server = connected(encryption=encryption, client_version=version)
    (event,) = client.receive_data(recv_frame(server))
    assert isinstance(event, Received)
    assert (event.payload, event.packet.from_uid, event.packet.message_seq) == (b"hello", "bob", 3)


def test_frames_received_byte_by_byte() -> None:
    client, server = connected()
    frame = recv_frame(server)
    events = [event for byte in frame for event in client.receive_data(bytes((byte,)))]
    assert [type(event) for event in events] == [Received]


@pytest.mark.parametrize("field", ["from_uid", "message_id", "payload", "msg_key"])
def test_manipulated_message_is_unreadable(field: str) -> None:
    client, server = connected()
    good = recv_frame(server)
    packet = read(good)
    assert isinstance(packet, Recv)
    other: object = {"from_uid": "eve", "message_id": 10, "payload": packet.payload[::-1], "msg_key": "0" * 32}[field]
    bad = encode(msgspec.structs.replace(packet, **{field: other}), 5)
    events = client.receive_data(bad + good)
    assert [type(event) for event in events] == [Unreadable, Received]


def test_refused_login_is_an_event() -> None:
    client = ClientProtocol(handshake=ClientHandshake())
    server = Connection(ConnectionOptions())
    server.receive_data(client.connect_frame(uid="a", token="", device_id="d", device_flag=0, now_ms=0))
    (event,) = client.receive_data(server.refuse_login(2, node_id=1, now_ms=0))
    assert isinstance(event, Connack)
    assert (event.reason_code, client.logged_in) == (2, False)


@pytest.mark.parametrize(("connack", "version"), [(Connack(1, server_version=4), 4), (Connack(1), 3)])
def test_version_is_negotiated_with_an_older_server(connack: Connack, version: int) -> None:
    client = ClientProtocol(handshake=None)
    client.receive_data(encode(connack, version))
    assert (client.version, client.logged_in) == (version, True)


def test_second_connack_is_a_protocol_error() -> None:
    client, _ = connected()
    with pytest.raises(ProtocolError, match="second CONNACK"):
        client.receive_data(encode(Connack(1, server_version=5), 5))


def test_unexpected_packets_are_ignored() -> None:
    client, _ = connected()
    stray = encode(Send(0, 0, 1, "n", "c", 1), 5) + encode(Recvack(0, 1, 1), 5)
    events = client.receive_data(stray + encode(Sendack(0, 1, 1, 1, 1), 5) + encode(Pong(), 5))
    assert [type(event) for event in events] == [Sendack, Pong]
