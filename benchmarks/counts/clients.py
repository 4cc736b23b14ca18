"""The site's back end and its two kinds of apps, as parts of the driver. They check each answer's status."""

import itertools
import json
import re
import socket
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from benchmarks.counts.lockstep import Steps
from benchmarks.counts.network import Network
from benchmarks.day_mix import PHONE
from wukong.client.connection.wire import ClientProtocol, Received
from wukong.constants import GROUP, LEVEL_MASTER, LEVEL_SLAVE, RED_DOT
from wukong.protocol.crypto import ClientHandshake
from wukong.protocol.json_stream import JsonSplitter
from wukong.protocol.packets import Connack, Send, Sendack

_SUCCESS = 1
_HANDSHAKE = ClientHandshake()
_REQUEST = (
    b"POST %b HTTP/1.1\r\nHost: 127.0.0.1\r\nUser-Agent: Go-http-client/1.1\r\nContent-Length: %d\r\n"
    b"Content-Type: application/json\r\nAccept-Encoding: gzip\r\n\r\n%b"
)


class HttpReader:
    """Collects the HTTP messages of a connection, and passes on head and body. A chunked body keeps its framing."""

    def __init__(self, on_message: Callable[[bytes, bytes], None]) -> None:
        self._on_message = on_message
        self._data = b""

    def receive(self, data: bytes) -> None:
        self._data += data
        head, blank_line, body = self._data.partition(b"\r\n\r\n")
        length = re.search(rb"(?i)content-length: *(\d+)", head)
        if blank_line and (len(body) >= int(length[1]) if length else body.endswith(b"0\r\n\r\n")):
            self._data = b""
            self._on_message(head, body)


class HttpConnection:
    """A connection to the routes, for one request at a time."""

    def __init__(self, network: Network, port: int) -> None:
        self._answers: list[tuple[bytes, bytes]] = []
        self.socket = network.connect(port, HttpReader(lambda head, body: self._answers.append((head, body))).receive)

    def post(self, path: str, body: bytes) -> Steps[bytes]:
        self.socket.sendall(_REQUEST % (path.encode(), len(body), body))
        while not self._answers:
            yield
        head, answer = self._answers.pop()
        assert head.startswith(b"HTTP/1.1 200"), (path, head, answer)
        return answer


class BackEnd:
    """Calls the routes of the nodes in turns, and accepts their webhook requests."""

    def __init__(self, network: Network, http_ports: list[int], webhook_port: int) -> None:
        self._network = network
        self._ports = itertools.cycle(http_ports)
        self._idle: deque[HttpConnection] = deque()
        self.pushed: set[str] = set()
        """The client_msg_no of each msg.offline event."""
        network.listen(webhook_port, self._serve_webhook)

    def _serve_webhook(self, connection: socket.socket) -> None:
        def answer(head: bytes, body: bytes) -> None:
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            if b"event=msg.offline" in head:
                self.pushed.add(json.loads(body)["client_msg_no"])

        self._network.watch(connection, HttpReader(answer).receive)

    def post(self, path: str, **fields: object) -> Steps[bytes]:
        connection = self._idle.popleft() if self._idle else HttpConnection(self._network, next(self._ports))
        answer = yield from connection.post(path, json.dumps(fields).encode())
        self._idle.append(connection)
        return answer

    def close_connections(self) -> None:
        while self._idle:
            self._network.close(self._idle.pop().socket)

    def set_token(self, uid: str, device_flag: int = PHONE) -> Steps[bytes]:
        level = LEVEL_MASTER if device_flag == PHONE else LEVEL_SLAVE
        return self.post("/user/token", uid=uid, token=f"token of {uid}", device_flag=device_flag, device_level=level)

    def add_members(self, group: str, uids: list[str]) -> Steps[bytes]:
        return self.post("/channel/subscriber_add", channel_id=group, channel_type=GROUP, subscribers=uids)


class BinaryClient:
    """An app's connection with WKProto. It acknowledges the messages that it receives."""

    def __init__(self, network: Network, port: int) -> None:
        self.socket = network.connect(port, self._receive)
        self._wire = ClientProtocol(handshake=_HANDSHAKE, decrypt_payloads=False)
        self._is_logged_in = False
        self._client_seqs = itertools.count(1)
        self._acked_seqs: set[int] = set()

    def _receive(self, data: bytes) -> None:
        acks = []
        for event in self._wire.receive_data(data):
            if isinstance(event, Received):
                packet = event.packet
                acks.append(self._wire.recvack_frame(packet.flags, packet.message_id, packet.message_seq))
            elif isinstance(event, Sendack):
                assert event.reason_code == _SUCCESS, event
                self._acked_seqs.add(event.client_seq)
            elif isinstance(event, Connack):
                assert event.reason_code == _SUCCESS, event
                self._is_logged_in = True
        if acks:
            self.socket.sendall(b"".join(acks))

    def log_in(self, uid: str) -> Steps[None]:
        token, now_ms = f"token of {uid}", time.time_ns() // 10**6
        frame = self._wire.connect_frame(uid=uid, token=token, device_id=uid, device_flag=PHONE, now_ms=now_ms)
        self.socket.sendall(frame)
        while not self._is_logged_in:
            yield

    def send(self, channel_id: str, channel_type: int, client_msg_no: str, payload: bytes) -> Steps[None]:
        seq = next(self._client_seqs)
        packet = Send(RED_DOT, 0, seq, client_msg_no, channel_id, channel_type, payload=payload)
        self.socket.sendall(self._wire.send_frame(packet))
        while seq not in self._acked_seqs:
            yield

    def ping(self) -> Steps[None]:
        self.socket.sendall(self._wire.ping_frame())
        yield


class CallClient:
    """An app's connection with JSON-RPC, for one call at a time. It acknowledges the messages that it receives."""

    def __init__(self, network: Network, port: int) -> None:
        self.socket = network.connect(port, self._receive)
        self._texts = JsonSplitter(limit_bytes=1 << 20)
        self._answers: list[dict[str, Any]] = []

    def _receive(self, data: bytes) -> None:
        self._texts.receive_data(data)
        while (text := self._texts.next_text()) is not None:
            received = json.loads(text)
            if received.get("id") == "1":
                self._answers.append(received)
            elif received.get("method") == "recv":
                ack = {key: received["params"][key] for key in ("messageId", "messageSeq")}
                self._write(method="recvack", params=ack)

    def _write(self, **fields: object) -> None:
        self.socket.sendall(json.dumps(fields).encode())

    def _request(self, method: str, **params: object) -> Steps[Any]:
        self._write(id="1", method=method, params=params)
        while not self._answers:
            yield
        answer = self._answers.pop()
        assert "result" in answer, (params, answer)
        return answer["result"]

    def log_in(self, uid: str, device_flag: int) -> Steps[None]:
        yield from self._request("connect", uid=uid, token=f"token of {uid}", deviceId=uid, deviceFlag=device_flag)
        self._write(method="event", params={"type": "message_updates.enable", "data": '{"enabled":true,"chats":true}'})

    def call(self, name: str, **body: object) -> Steps[Any]:
        return self._request("call", name=name, body=body)
