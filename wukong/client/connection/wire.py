"""The client's side of the protocol without I/O: parses received bytes into events and builds frames to send.

The counterpart of wukong.protocol.connection, for WKProto only.
"""

import msgspec
from msgspec.structs import replace

from wukong.client.message import Message
from wukong.constants import SYSTEM_UID, ChannelType
from wukong.errors import ProtocolError
from wukong.protocol.codec import PING_FRAME, decode, encode
from wukong.protocol.crypto import Cipher, ClientHandshake, PayloadError, recv_signed_text, send_signed_text
from wukong.protocol.decoder import FrameDecoder
from wukong.protocol.packets import (
    LATEST_VERSION,
    Connack,
    Connect,
    Disconnect,
    Event,
    PacketType,
    Pong,
    Recv,
    Recvack,
    Send,
    Sendack,
)
from wukong.protocol.reasons import ReasonCode


class Received(msgspec.Struct, frozen=True, gc=False):
    """A received message (RECV) with its decrypted and verified payload."""

    packet: Recv
    payload: bytes
    """Plaintext; `packet.payload` is still encrypted."""

    def to_message(self) -> Message:
        """Convert the RECV and its plaintext to the `Message` that the application receives."""
        packet = self.packet
        # With `wukong.apiVersion` 3 the server names the system account. Fetched messages never do, and must match.
        is_system_chat = packet.channel_id == SYSTEM_UID and packet.channel_type == ChannelType.PERSON
        return Message(
            channel_id="" if is_system_chat else packet.channel_id,
            channel_type=packet.channel_type,
            from_uid="" if packet.from_uid == SYSTEM_UID else packet.from_uid,
            message_seq=packet.message_seq,
            message_id=packet.message_id,
            client_msg_no=packet.client_msg_no,
            timestamp=packet.timestamp,
            payload=self.payload,
            flags=packet.flags,
            setting=packet.setting,
            topic=packet.topic,
            expire=packet.expire,
        )


class Unreadable(msgspec.Struct, frozen=True):
    """A RECV whose signature or encrypted payload is invalid. The client logs it and does not acknowledge it.

    Do not acknowledge it: the server then sends it again, and the gap in message_seq shows that it is missing.
    """

    packet: Recv
    error: ProtocolError


class CallAnswer(msgspec.Struct, frozen=True):
    """The answer to a call, which only JSON-RPC has: status 200 with its result as JSON, or an error."""

    number: int
    status: int
    code: str = ""
    text: str = ""
    retry_after_ms: int = 0
    result: bytes = b""
    is_incomplete: bool = False
    reason: int = 0


# Connack is the response to CONNECT, also when the login is refused.
WireEvent = Connack | Received | Unreadable | Sendack | Disconnect | Event | Pong | CallAnswer


class ClientProtocol:
    """Protocol state of one connection. Send `connect_frame` first, then pass received bytes to `receive_data`.

    Other frames can be built when `logged_in` is true, after a successful CONNACK.
    """

    def __init__(
        self, *, handshake: ClientHandshake | None, version: int = LATEST_VERSION, decrypt_payloads: bool = True
    ) -> None:
        """Prepare a connection that is encrypted with `handshake`; most servers refuse one without.

        With `decrypt_payloads` false, payloads are neither decrypted nor verified.
        """
        self._opens = decrypt_payloads
        self._handshake = handshake
        self._decoder = FrameDecoder()
        self.version = version
        self.cipher: Cipher | None = None
        self.logged_in = False

    def connect_frame(self, *, uid: str, token: str, device_id: str, device_flag: int, now_ms: int) -> bytes:
        """Build the CONNECT frame, which logs in. Raises EncodeError if a field is too long."""
        client_key = self._handshake.client_key if self._handshake else ""
        packet = Connect(self.version, uid, token, device_id, device_flag, now_ms, client_key)
        return encode(packet, self.version)

    def receive_data(self, data: bytes) -> list[WireEvent]:
        """Parse bytes from the server into events, in order. Raises ProtocolError if they violate the protocol."""
        decoder = self._decoder
        decoder.receive_data(data)
        events: list[WireEvent] = []
        while (frame := decoder.next_frame()) is not None:
            packet = decode(frame.frame_type, frame.flags, frame.body, self._layout_of(frame.frame_type, frame.flags))
            if isinstance(packet, Recv):
                events.append(self._decrypt(packet))
            elif isinstance(packet, Connack):
                self._handle_connack(packet)
                events.append(packet)
            elif isinstance(packet, (Sendack, Disconnect, Event, Pong)):
                events.append(packet)
            # Other packets are ignored: this client never subscribes, and servers do not send the rest.
        return events

    def send_frame(self, packet: Send) -> bytes:
        """Encrypt, sign and encode a SEND with a plaintext payload. Raises EncodeError if a field is too long."""
        if self.cipher is not None:
            payload = self.cipher.encrypt(packet.payload)
            signed_fields = packet.client_seq, packet.client_msg_no, packet.channel_id, packet.channel_type
            packet = replace(
                packet, payload=payload, msg_key=self.cipher.sign(send_signed_text(*signed_fields, payload)).decode()
            )
        return encode(packet, self.version)

    def recvack_frame(self, flags: int, message_id: int, message_seq: int) -> bytes:
        return encode(Recvack(flags, message_id, message_seq), self.version)

    def event_frame(self, event: Event) -> bytes:
        return encode(event, self.version)

    def ping_frame(self) -> bytes:
        return PING_FRAME

    def _layout_of(self, frame_type: int, flags: int) -> int:
        # The CONNACK's flag shows whether it has the fields of version 4.
        if frame_type == PacketType.CONNACK and not flags & 1:
            return min(self.version, 3)
        return self.version

    def _handle_connack(self, packet: Connack) -> None:
        if self.logged_in:
            raise ProtocolError("the server violated the protocol: it sent a second CONNACK (login response)")
        if packet.reason_code != ReasonCode.SUCCESS:
            return
        self.version = min(self.version, 3 if packet.server_version is None else packet.server_version)
        if self._handshake is not None:
            self.cipher = self._handshake.finish(packet.server_key, packet.salt)
        self.logged_in = True

    def _decrypt(self, packet: Recv) -> WireEvent:
        cipher = self.cipher
        if cipher is None or not self._opens:
            return Received(packet, packet.payload)
        try:
            return Received(packet, cipher.verify_and_decrypt(recv_signed_text(packet), packet.msg_key, packet.payload))
        except PayloadError as fault:
            return Unreadable(packet, fault)
