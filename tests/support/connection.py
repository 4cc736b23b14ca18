"""The protocol client of the tests, with control over every byte: WKProto or JSON-RPC, over TCP or WebSocket.

It raises AssertionError for data that no correct server sends. `wire.Client` reads from it in the background.
"""

import asyncio
import base64
import json
import os
import ssl
from collections import deque
from typing import Any, Self, cast

import pytest
from msgspec.structs import replace

from wukong.gateway.frames import unmask
from wukong.protocol.codec import decode, encode
from wukong.protocol.crypto import Cipher, ClientHandshake, recv_signed_text, send_signed_text
from wukong.protocol.decoder import FrameDecoder
from wukong.protocol.json_stream import JsonSplitter
from wukong.protocol.packets import (
    Connack,
    Connect,
    Disconnect,
    Event,
    Packet,
    PacketType,
    Ping,
    Pong,
    Recv,
    Send,
    Sendack,
)

TIMEOUT_S = 60.0
# One key pair serves all connections of a process, because the server's half is new for each.
_HANDSHAKE = ClientHandshake()


class Closed(Exception):
    """The server closed the connection. code: from a WebSocket's CLOSE, else None."""

    def __init__(self, code: int | None) -> None:
        super().__init__(f"closed with {code}")
        self.code = code


def websocket_frame(body: bytes, first: int = 0x82, *, masked: bool = True, mask: bytes | None = None) -> bytes:
    size = len(body)
    bit = 0x80 if masked else 0
    if size < 126:
        header = bytes((first, bit | size))
    elif size < 0x10000:
        header = bytes((first, bit | 126)) + size.to_bytes(2, "big")
    else:
        header = bytes((first, bit | 127)) + size.to_bytes(8, "big")
    if not masked:
        return header + body
    mask = os.urandom(4) if mask is None else mask
    return header + mask + unmask(mask, body)


def connect_packet(uid: str = "alice", token: str = "") -> Connect:
    return Connect(5, uid, token, "d1", 0, 0, _HANDSHAKE.client_key)


class Connection:
    """A client's connection. kind: tcp, ws or wss. pings: the number of WebSocket PINGs received."""

    def __init__(self, kind: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.kind = kind
        self.reader = reader
        self.writer = writer
        self.version = 5
        self.pings = 0
        self.answers_pings = False
        self.timeout_s: float | None = TIMEOUT_S
        self._is_encrypted = self._is_logged_in = False
        self._cipher: Cipher | None = None
        self._decoder = FrameDecoder()
        self._packets: deque[Packet] = deque()
        self._texts = JsonSplitter(limit_bytes=1 << 20)
        self._raw = bytearray()

    # Opening ---------------------------------------------------------------------------------------------------------

    @classmethod
    async def open(
        cls,
        kind: str,
        port: int,
        *,
        host: str = "127.0.0.1",
        before: bytes = b"",
        cut: int = 0,
        headers: str = "",
        tls: ssl.SSLContext | None = None,
    ) -> Self:
        """Connect. before: raw bytes to send first. cut: send this many of them in a packet of their own."""
        reader, writer = await asyncio.open_connection(host, port, ssl=tls)
        try:
            if cut:
                writer.write(before[:cut])
                await asyncio.sleep(0.02)
            writer.write(before[cut:])
            return await cls.upgraded(kind, reader, writer, headers)
        except BaseException:
            writer.close()
            raise

    @classmethod
    async def upgraded(
        cls, kind: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, headers: str = ""
    ) -> Self:
        """Create a client on an open connection, after the WebSocket handshake if needed."""
        client = cls(kind, reader, writer)
        if kind != "tcp":
            writer.write(upgrade_request(headers))
            head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), TIMEOUT_S)
            if not head.startswith(b"HTTP/1.1 101 "):
                raise AssertionError(head)
        return client

    async def login(
        self, uid: str = "alice", *, version: int = 5, device_id: str = "d1", token: str = "", device_flag: int = 0
    ) -> Connack:
        self.send_connect(Connect(version, uid, token, device_id, device_flag))
        connack = await self.packet()
        assert isinstance(connack, Connack), connack
        return connack

    # Sending ---------------------------------------------------------------------------------------------------------

    def send_bytes(self, data: bytes) -> None:
        """Send data in one write; over WebSocket in one binary message."""
        self.writer.write(data if self.kind == "tcp" else websocket_frame(data))

    def send_packet(self, packet: Packet) -> None:
        self.send_bytes(encode(packet, self.version))

    def send_connect(self, packet: Connect) -> None:
        """Send a CONNECT with a client key. Payloads are encrypted after its CONNACK."""
        self.version, self._is_encrypted = packet.version, True
        self.send_packet(replace(packet, client_key=_HANDSHAKE.client_key))

    def frame(self, packet: Packet) -> bytes:
        """Encode a packet. A SEND is encrypted and signed first."""
        if isinstance(send := packet, Send) and self._cipher is not None:
            payload = self._cipher.encrypt(send.payload)
            text = send_signed_text(send.client_seq, send.client_msg_no, send.channel_id, send.channel_type, payload)
            packet = replace(send, payload=payload, msg_key=self._cipher.sign(text).decode())
        return encode(packet, self.version)

    def message(self, client_seq: int, payload: bytes = b"hello", flags: int = 2) -> bytes:
        return self.frame(Send(flags, 0, client_seq, f"no-{client_seq}", "bob", 1, payload=payload))

    def send_messages(self, count: int, payload: bytes = b"hello") -> None:
        """Send SENDs with client_seq 1 to `count` in one write."""
        self.send_bytes(b"".join(self.message(seq, payload) for seq in range(1, count + 1)))

    def send_json(self, value: dict[str, Any]) -> None:
        data = json.dumps(value).encode()
        self.writer.write(data if self.kind == "tcp" else websocket_frame(data, 0x81))

    def send_close(self, code: int) -> None:
        """Send a WebSocket's CLOSE."""
        self.writer.write(websocket_frame(code.to_bytes(2, "big"), 0x88))

    def stop_reading(self) -> None:
        """Leave received data in the kernel."""
        cast("asyncio.Transport", self.writer.transport).pause_reading()

    def resume_reading(self) -> None:
        cast("asyncio.Transport", self.writer.transport).resume_reading()

    # Receiving -------------------------------------------------------------------------------------------------------

    async def read(self) -> bytes:
        """Read available data from the socket. Raises Closed."""
        try:
            async with asyncio.timeout(self.timeout_s):
                data = await self.reader.read(1 << 20)
        except ConnectionError:
            data = b""
        if not data:
            raise Closed(None)
        return data

    async def next_message(self) -> tuple[int, bytes]:
        """Return the first byte and the body of a WebSocket frame; over TCP 0 and the data of one read."""
        if self.kind == "tcp":
            return 0, await self.read()
        while True:
            raw = self._raw
            if len(raw) >= 2:
                size, at = raw[1], 2
                if size >= 126:
                    width = 2 if size == 126 else 8
                    size, at = int.from_bytes(raw[2 : 2 + width], "big"), 2 + width
                if len(raw) >= at + size:
                    first, body = raw[0], bytes(raw[at : at + size])
                    del raw[: at + size]
                    if first == 0x88:
                        raise Closed(int.from_bytes(body[:2], "big") if body else None)
                    if first != 0x89:
                        return first, body
                    self.pings += 1
                    if self.answers_pings and not self.writer.is_closing():
                        self.writer.write(websocket_frame(body, 0x8A))
                    continue
            self._raw += await self.read()

    async def packets(self) -> list[Packet]:
        """Return the packets of the next read, RECVs decrypted. A WebSocket message must be one binary packet."""
        first, data = await self.next_message()
        self._decoder.receive_data(data)
        packets = [
            self._decode(each.frame_type, each.flags, each.body) for each in iter(self._decoder.next_frame, None)
        ]
        is_one_packet = (first, len(packets), self._decoder.buffered_bytes) == (0x82, 1, 0)
        assert self.kind == "tcp" or is_one_packet, f"WebSocket frame {first:#x} with {len(packets)} packets"
        return packets

    def _decode(self, frame_type: int, flags: int, body: bytes) -> Packet:
        # A flag of the CONNACK shows whether it has the fields of version 4.
        is_short = frame_type == PacketType.CONNACK and not flags & 1
        packet = decode(frame_type, flags, body, min(self.version, 3) if is_short else self.version)
        assert isinstance(packet, Recv | Sendack | Connack | Disconnect | Event | Pong), f"unexpected {packet}"
        if isinstance(packet, Connack):
            assert not self._is_logged_in, "a second CONNACK"
            if packet.reason_code == 1:
                self._is_logged_in = True
                self.version = min(self.version, 3 if packet.server_version is None else packet.server_version)
                self._cipher = _HANDSHAKE.finish(packet.server_key, packet.salt) if self._is_encrypted else None
        elif isinstance(packet, Recv) and (cipher := self._cipher):
            key = cipher.sign(recv_signed_text(packet) + packet.payload)
            assert key == packet.msg_key.encode(), f"wrong msg_key: {packet}"
            packet = replace(packet, payload=cipher.decrypt(packet.payload))
        return replace(packet, msg_key="") if isinstance(packet, Recv) else packet

    async def packet(self) -> Packet:
        while not self._packets:
            self._packets += await self.packets()
        return self._packets.popleft()

    async def recv(self) -> Recv:
        packet = await self.packet()
        assert isinstance(packet, Recv), packet
        return packet

    async def expect_sendacks(self, count: int) -> None:
        """Expect the SENDACKs of client_seq 1 to `count`, in order."""
        acks = [await self.packet() for _ in range(count)]
        assert [ack.client_seq for ack in acks if isinstance(ack, Sendack)] == list(range(1, count + 1))

    async def ping(self) -> None:
        """Send a PING and expect its PONG as the next packet."""
        self.send_packet(Ping())
        assert await self.packet() == Pong()

    async def json(self) -> dict[str, Any]:
        """Return the next JSON object. Over WebSocket it must be alone in a text message."""
        if self.kind != "tcp":
            first, data = await self.next_message()
            assert first == 0x81, f"WebSocket frame {first:#x} instead of text"
            return json.loads(data)
        while (text := self._texts.next_text()) is None:
            self._texts.receive_data(await self.read())
        return json.loads(text)

    async def expect_close(self, code: int | None = None) -> None:
        """Expect a close without any packet before it. code: the close code of a WebSocket, if it matters."""
        with pytest.raises(Closed) as closed:
            await self.next_message()
        assert code is None or closed.value.code == (None if self.kind == "tcp" else code)

    async def accepted_then_closed(self, code: int | None = None) -> None:
        """Expect a CONNACK and then a close, which makes every SDK reconnect."""
        connack = await self.packet()
        assert isinstance(connack, Connack), connack
        assert connack.reason_code == 1
        await self.expect_close(code)

    async def closed(self) -> int | None:
        """Wait for the close, ignore earlier data, and answer a WebSocket's CLOSE. Returns its code."""
        code: int | None = None
        try:
            while True:
                await self.next_message()
        except Closed as closed:
            code = closed.code
        if code is not None:
            self.send_close(code)
            try:
                while True:
                    await self.read()
            except Closed:
                pass
        return code

    def close(self) -> None:
        self.writer.close()

    def abort(self) -> None:
        self.writer.transport.abort()


def upgrade_request(headers: str = "", path: str = "/any/path?x=1") -> bytes:
    key = base64.b64encode(os.urandom(16)).decode()
    return (
        f"GET {path} HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: keep-alive, Upgrade\r\n"
        f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {key}\r\n{headers}\r\n"
    ).encode()
