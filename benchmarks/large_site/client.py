"""HTTP requests and WKProto connections to the running nodes of a site."""

import asyncio
import itertools
import json
import secrets
from typing import Any, Self

import aiohttp

from benchmarks.large_site.nodes import Node
from benchmarks.large_site.shape import token_of
from wukong.cli.common.raw_connection import RawConnection
from wukong.constants import LEVEL_MASTER, RED_DOT
from wukong.protocol.packets import Sendack
from wukong.protocol.reasons import ReasonCode


class Rejected(Exception):
    """The server has answered with an error, or with less data than the site contains."""

    def __init__(self, text: str, status: int | None = None) -> None:
        super().__init__(text)
        self.status = status
        """Of an HTTP response."""


class Client:
    """Works in an `async with` block, and has no timeouts except for logins. Users reach the nodes in turn."""

    def __init__(self, nodes: list[Node]) -> None:
        self.first_node = nodes[0]
        self._operator_token = nodes[0].read_operator_token()
        self._http_turns, self._login_turns = itertools.cycle(nodes), itertools.cycle(nodes)
        self._http = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), timeout=aiohttp.ClientTimeout())
        self._acks: dict[tuple[RawConnection, int], asyncio.Future[int]] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._http.close()

    async def _request(self, method: str, node: Node, path: str, **options: Any) -> bytes:
        async with self._http.request(method, node.url + path, **options) as response:
            body = await response.read()
        if response.status != 200:
            raise Rejected(f"{path}: {response.status} {body[:200].decode(errors='replace')}", response.status)
        return body

    async def post(self, path: str, **body: Any) -> bytes:
        """Make a request of the site's backend."""
        return await self._request("POST", next(self._http_turns), path, json=body)

    async def get_as_operator(self, path: str, **query: str) -> bytes:
        return await self._request("GET", self.first_node, path, params=query, headers={"token": self._operator_token})

    async def post_as_operator(self, path: str, **body: Any) -> bytes:
        return await self._request("POST", self.first_node, path, json=body, headers={"token": self._operator_token})

    async def post_until_done(self, path: str, **body: Any) -> None:
        """Continue an operator's request with each response's cursor, until there is none."""
        cursor = ""
        while cursor := json.loads(await self.post_as_operator(path, cursor=cursor, **body))["cursor"]:
            pass

    async def sum_terms(self) -> int:
        """The sum of all slots' Raft terms, which rises with each election and each transfer of leadership."""
        return sum(slot["term"] for slot in json.loads(await self.get_as_operator("/cluster/status"))["slots"])

    async def set_token(self, uid: str, device_flag: int) -> None:
        await self.post("/user/token", uid=uid, token=token_of(uid), device_flag=device_flag, device_level=LEVEL_MASTER)

    async def log_in(self, uid: str, node: Node | None = None) -> RawConnection:
        port = (node or next(self._login_turns)).config.tcp_port
        return await RawConnection.open("127.0.0.1", port, uid, token_of(uid), on_sendack=self._receive_ack)

    async def send(self, connection: RawConnection, channel_id: str, channel_type: int, payload: bytes) -> None:
        """Send a message, and wait for its SENDACK."""
        if connection.closed:
            raise Rejected("the server has closed the connection")
        client_seq = connection.send(channel_id, channel_type, payload, secrets.token_hex(16), RED_DOT)
        ack = self._acks[connection, client_seq] = asyncio.get_running_loop().create_future()
        if (reason := await ack) != ReasonCode.SUCCESS:
            raise Rejected(f"a SENDACK has the reason {reason}")

    def _receive_ack(self, connection: RawConnection, ack: Sendack) -> None:
        if not (waiting := self._acks.pop((connection, ack.client_seq))).cancelled():
            waiting.set_result(ack.reason_code)
