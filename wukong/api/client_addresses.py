"""The routes that return the addresses to which clients connect."""

import re
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from wukong.api.data.node_rpc import NodeRpc
from wukong.api.http import responses
from wukong.api.http.body import Int
from wukong.api.http.origin import is_local_caller, requested_host
from wukong.api.http.request import BAD_FORMAT
from wukong.api.http.route import get, post
from wukong.api.options import ApiOptions
from wukong.channel.messages.views.dialects import V3, Dialect
from wukong.config.values import Address
from wukong.errors import RequestRefused

_RPC_NAME: Final = "route"
_NODE_ID_NAMES: Final = ("node_id", "nodeId", "nodeID")
_HOST: Final = re.compile(r"[\w.-]{1,253}|[0-9a-fA-F:.]{2,45}", re.ASCII)
_BAD_NODE: Final = "节点参数有误！"


class BatchQuery(msgspec.Struct):
    intranet: Annotated[Int, "1: the address for clients in the server's own network"] = 0
    node_id: Annotated[Int, "With wukong.apiVersion 3: return the addresses of this node. Also nodeId or nodeID"] = 0


class RouteQuery(BatchQuery):
    uid: Annotated[str, "No effect: every node accepts every user"] = ""


class RouteShape(msgspec.Struct, frozen=True):
    tcp_addr: Annotated[str, "HOST:PORT for apps that connect over TCP"]
    ws_addr: Annotated[str, "ws:// URL for web pages and mini programs"]
    wss_addr: Annotated[str, "wss:// URL for pages loaded over HTTPS"]


class RouteBatchShape(RouteShape, frozen=True):
    uids: Annotated[list[str] | None, "Users to whom the addresses apply"]


class ClientAddresses:
    def __init__(self, options: ApiOptions, nodes: NodeRpc) -> None:
        self._options, self._nodes = options, nodes
        nodes.register(_RPC_NAME, self._answer)

    @get("/route", answers=(RouteShape,))
    async def route(self, query: RouteQuery, request: web.Request, dialect: Dialect) -> web.Response:
        """Get the address that a client should connect to.

        This is the front with the fewest clients, or this node if there are no fronts.
        """
        return _uncached(RouteShape(*await self._choose(query.intranet, request, dialect)), dialect)

    @post(
        "/route/batch",
        example=["alice", "bob"],
        answers=(list[RouteBatchShape],),
        malformed=BAD_FORMAT,
        is_change=False,
        can_repeat=True,
    )
    async def routes(
        self, body: list[str] | None, query: BatchQuery, request: web.Request, dialect: Dialect
    ) -> web.Response:
        """Get the connection address for several users."""
        tcp, ws, wss = await self._choose(query.intranet, request, dialect)
        return _uncached([RouteBatchShape(tcp, ws, wss, body)], dialect)

    async def _choose(self, intranet: int, request: web.Request, dialect: Dialect) -> list[str]:
        """The addresses for TCP, WebSocket, and WebSocket with TLS."""
        is_intranet = intranet != 0 if dialect is V3 else intranet == 1
        if dialect is V3 and (node := self._named_node(request)):
            encoded = await self._nodes.call(node, _RPC_NAME, {"is_intranet": is_intranet})
            return msgspec.json.decode(encoded, type=list[str])
        # A backend on this machine may pass the addresses on to other machines.
        host = requested_host(request) if dialect is V3 and not is_local_caller(request) else ""
        own = self._own_addresses(host, is_intranet=is_intranet, is_v3=dialect is V3)
        if (front := self._options.next_front()) is None:
            return own
        of_front = (front.intranet_tcp_addr, "", "") if is_intranet else (front.tcp_addr, front.ws_addr, front.wss_addr)
        # Fall back to this node for listeners that the front does not have.
        return [first or second for first, second in zip(of_front, own, strict=True)]

    def _named_node(self, request: web.Request) -> int:
        """The node that a request asks for, or 0. Raises RequestRefused."""
        text = next((request.query[name] for name in _NODE_ID_NAMES if name in request.query), None)
        nodes = {str(node): node for node in self._nodes.known_nodes}
        if text is not None and text not in nodes:
            raise RequestRefused(_BAD_NODE, hint=f"`node_id` must be one of {', '.join(nodes)}, or be omitted.")
        return nodes.get(text or "", 0)

    async def _answer(self, args: dict[str, Any]) -> bytes:
        return msgspec.json.encode(self._own_addresses("", is_intranet=bool(args["is_intranet"]), is_v3=True))

    def _own_addresses(self, host: str, *, is_intranet: bool, is_v3: bool) -> list[str]:
        """This node's addresses. host: unless it is empty, it replaces the hosts that the node could only guess."""
        own = self._options.addresses
        intranet_name = "tcp_listener" if is_v3 and not own.intranet_tcp else "intranet_tcp"
        found = [
            _with_host(getattr(own, name), host) if name in own.guessed else getattr(own, name)
            for name in ((intranet_name,) if is_intranet else ("tcp", "ws", "wss"))
        ]
        return [*found, "", ""][:3]


def _with_host(address: str, host: str) -> str:
    """Replace the host in `HOST:PORT` or `SCHEME://HOST:PORT`, unless clients cannot connect to the new one."""
    scheme, separator, rest = address.rpartition("://")
    new = Address(host, int(rest.rpartition(":")[2]))
    return f"{scheme}{separator}{new}" if _HOST.fullmatch(host) and not new.is_wildcard else address


def _uncached(shape: object, dialect: Dialect) -> web.Response:
    """A response that no proxy gives to another caller, if it may contain this caller's Host header."""
    response = responses.json_response(shape)
    if dialect is V3:
        response.headers["Cache-Control"] = "no-store"
    return response
