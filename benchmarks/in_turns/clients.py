"""Users' connections. They acknowledge what they receive, and cost far less than those of the SDK."""

import asyncio
import itertools
import time
from abc import ABC, abstractmethod
from base64 import b64decode
from collections import Counter
from collections.abc import Callable
from typing import Any

import aiohttp
import msgspec

from benchmarks.in_turns.checks import WrongResult, check_reason, error_of_status
from benchmarks.servers import NodeConfig
from wukong.client.connection.wire import ClientProtocol, Received
from wukong.constants import NO_PERSIST, RED_DOT, DeviceFlag
from wukong.protocol.crypto import ClientHandshake
from wukong.protocol.packets import Connack, Event, Send, Sendack

_LOGIN = 0
"""The number of a connection's first request."""


class Client(ABC):
    """on_message: called with the user's id, and with the client_msg_no and the payload of a received message."""

    def __init__(self, uid: str, on_message: Callable[[str, str, bytes], None]) -> None:
        self.uid = uid
        self.is_lost = False
        self.events: Counter[str] = Counter()
        """How many events of each type have arrived."""
        self._on_message = on_message
        self._numbers = itertools.count(_LOGIN)
        self._responses: dict[int, asyncio.Future[Any]] = {}

    @abstractmethod
    async def log_in(self, node: NodeConfig, token: str) -> None: ...

    @abstractmethod
    async def send(self, channel: str, channel_type: int, client_msg_no: str, payload: bytes, flags: int) -> None:
        """Send a message, and wait for its acknowledgment."""

    @abstractmethod
    async def close(self) -> None: ...

    def _expect_response(self) -> tuple[int, asyncio.Future[Any]]:
        number = next(self._numbers)
        response = self._responses[number] = asyncio.get_running_loop().create_future()
        return number, response

    def _resolve(self, number: int, value: object) -> None:
        if not (response := self._responses.pop(number)).cancelled():
            response.set_result(value)

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_lost = True
        for response in self._responses.values():
            if not response.done():
                response.set_exception(WrongResult("the server has closed a connection"))


class TcpClient(Client, asyncio.Protocol):
    """The binary protocol, with encryption."""

    _HANDSHAKE = ClientHandshake()

    async def log_in(self, node: NodeConfig, token: str) -> None:
        self._wire = ClientProtocol(handshake=self._HANDSHAKE, decrypt_payloads=False)
        loop = asyncio.get_running_loop()
        self._transport, _ = await loop.create_connection(lambda: self, "127.0.0.1", node.tcp_port)
        _, reason = self._expect_response()
        device = {"device_id": self.uid, "device_flag": DeviceFlag.WEB}
        now_ms = time.time_ns() // 1_000_000
        self._transport.write(self._wire.connect_frame(uid=self.uid, token=token, now_ms=now_ms, **device))
        check_reason(await reason)

    async def send(self, channel: str, channel_type: int, client_msg_no: str, payload: bytes, flags: int) -> None:
        number, reason = self._expect_response()
        packet = Send(flags, 0, number, client_msg_no, channel, channel_type, payload=payload)
        self._transport.write(self._wire.send_frame(packet))
        check_reason(await reason)

    async def close(self) -> None:
        self._transport.close()

    def data_received(self, data: bytes) -> None:
        for event in self._wire.receive_data(data):
            if isinstance(event, Received):
                packet = event.packet
                self._on_message(self.uid, packet.client_msg_no, self._wire.cipher.decrypt(packet.payload))
                self._transport.write(self._wire.recvack_frame(packet.flags, packet.message_id, packet.message_seq))
            elif isinstance(event, Sendack):
                self._resolve(event.client_seq, event.reason_code)
            elif isinstance(event, Event):
                self.events[event.type] += 1
            elif isinstance(event, Connack):
                self._resolve(_LOGIN, event.reason_code)


class JsonRpcClient(Client):
    """JSON-RPC over WebSocket. Payloads must be JSON objects, as in the EasySDKs."""

    async def log_in(self, node: NodeConfig, token: str) -> None:
        self._session = aiohttp.ClientSession()
        self._socket = await self._session.ws_connect(f"ws://127.0.0.1:{node.ws_port}/")
        self._reader = asyncio.create_task(self._read())
        await self._ask_for_reason("connect", uid=self.uid, token=token, deviceId=self.uid, deviceFlag=DeviceFlag.WEB)

    async def send(self, channel: str, channel_type: int, client_msg_no: str, payload: bytes, flags: int) -> None:
        header = {"redDot": bool(flags & RED_DOT), "noPersist": bool(flags & NO_PERSIST)}
        fields = {"channelId": channel, "channelType": channel_type, "clientMsgNo": client_msg_no}
        await self._ask_for_reason("send", header=header, payload=msgspec.Raw(payload), **fields)

    async def call(self, name: str, **body: object) -> Any:
        """Make a user call, and return its result."""
        response = await self._ask("call", {"name": name, "body": body})
        if error := response.get("error"):
            raise error_of_status(error["code"], error["message"])
        return response["result"]

    async def close(self) -> None:
        self._reader.cancel()
        await self._socket.close()
        await self._session.close()

    async def _ask_for_reason(self, method: str, **params: object) -> None:
        response = await self._ask(method, params)
        check_reason(response["error"]["code"] if "error" in response else response["result"]["reasonCode"])

    async def _ask(self, method: str, params: dict[str, object]) -> Any:
        number, response = self._expect_response()
        await self._write(id=str(number), method=method, params=params)
        return await response

    async def _write(self, **fields: object) -> None:
        await self._socket.send_frame(msgspec.json.encode({"jsonrpc": "2.0", **fields}), aiohttp.WSMsgType.TEXT)

    async def _read(self) -> None:
        async for frame in self._socket:
            message = msgspec.json.decode(frame.data)
            if message.get("method") == "recv":
                params = message["params"]
                payload = params["payload"]
                payload = b64decode(payload) if isinstance(payload, str) else msgspec.json.encode(payload)
                self._on_message(self.uid, params["clientMsgNo"], payload)
                await self._write(method="recvack", params={key: params[key] for key in ("messageId", "messageSeq")})
            elif "id" in message:
                self._resolve(int(message["id"]), message)
        self.connection_lost(None)
