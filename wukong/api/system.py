"""Routes for a node's health, and statistics of the process."""

from typing import Annotated, Any, Final, Literal

import msgspec
from aiohttp import web

from wukong.api.admin.connections import ConnectionShape, ConnectionsQuery, LocalConnections
from wukong.api.data.node_rpc import NodeQuery, NodeRpc
from wukong.api.http import responses
from wukong.api.http.body import Int
from wukong.api.http.route import get, routes_of
from wukong.api.options import ApiOptions
from wukong.constants import WUKONG_USER_AGENT

HEALTH_PATH: Final = "/health"
LIVENESS_PATH: Final = "/healthz"
READINESS_PATH: Final = "/readyz"
HEALTH_PATHS: Final = (HEALTH_PATH, LIVENESS_PATH, READINESS_PATH)

# The real reason may name hosts and directories, and /readyz needs no token at any port.
_NOT_READY: Final = "this node is not serving clients; see GET /health for the reason"
_LACKS_DATA: Final = "this node's data is missing; mount its disk or restore a backup. GET /health has the details"


class Health(msgspec.Struct):
    status: Annotated[Literal["ok"], "The node is serving clients"]


class Unhealthy(msgspec.Struct):
    message: Annotated[str, "Why the node is not serving clients"]
    status: Annotated[Literal["error"], "The node is not serving clients"]


class Liveness(msgspec.Struct):
    status: Annotated[Literal["ok"], "The process responds"]


class Readiness(msgspec.Struct):
    ready: Annotated[bool, "Whether the node serves clients"]
    reason: Annotated[str | msgspec.UnsetType, "Why the node is not ready; omitted if it is ready"] = msgspec.UNSET


class MigrateShape(msgspec.Struct):
    status: Annotated[str, "Always running"]
    step: Annotated[str, "Always empty: this server has no such import"]
    last_err: Annotated[None, "Always null"]
    try_count: Annotated[int, "Always 0"]


class System:
    def __init__(self, options: ApiOptions) -> None:
        self._options = options

    @get(HEALTH_PATH, other={500: Unhealthy}, can_repeat=False)
    async def health(self, request: web.Request) -> Health | web.Response:
        """Check whether this node is serving clients."""
        reason = self._health_problem(request)
        return responses.json_response(Unhealthy(reason, "error"), 500) if reason else Health("ok")

    @get(LIVENESS_PATH, openness="everywhere", can_repeat=False)
    async def liveness(self) -> Liveness:
        """Liveness probe.

        It succeeds whenever the process responds, including during startup and when the cluster has no majority.
        """
        return Liveness("ok")

    @get(READINESS_PATH, other={503: Readiness}, openness="everywhere", can_repeat=False)
    async def readiness(self, request: web.Request) -> Readiness | web.Response:
        """Readiness probe. It fails with 503 while this node does not accept clients."""
        if self._health_problem(request):
            return responses.json_response(
                Readiness(False, _LACKS_DATA if self._options.lacks_data() else _NOT_READY), 503
            )
        return Readiness(True)

    def _health_problem(self, request: web.Request) -> str:
        return self._options.health(request.headers.get("User-Agent") != WUKONG_USER_AGENT)

    @get("/migrate/result", is_legacy=True)
    async def migrate_result(self) -> MigrateShape:
        """Get the status of WuKongIM's migration of version 1 data. Wukong has no such migration."""
        return MigrateShape("running", "", None, 0)


def health_routes(options: ApiOptions) -> list[web.RouteDef]:
    """Only the routes of health checks, for ports that do not serve the rest of the API."""
    return [route for route in routes_of(System(options)) if route.path in HEALTH_PATHS]


class VarzShape(msgspec.Struct):
    server_id: Annotated[str, "Id of the node"]
    server_name: Annotated[str, "Always WuKongIM, for tools that check it"]
    version: Annotated[str, "Version of the node"]
    connections: Annotated[int, "Open connections of clients, logged in or not"]
    user_handler_count: Annotated[int, "Users logged in on this node"]
    user_handler_conn_count: Annotated[int, "Sessions of these users"]
    uptime: Annotated[str, "How long the process has been running"]
    goroutine: Annotated[int, "Tasks in the server's event loop"]
    mem: Annotated[int, "Memory in bytes"]
    cpu: Annotated[float, "Percent of one core since the last request"]
    in_msgs: Annotated[int, "Messages that clients sent"]
    out_msgs: Annotated[int, "Messages pushed to clients"]
    in_bytes: Annotated[int, "Bytes received from clients"]
    out_bytes: Annotated[int, "Bytes sent to clients"]
    slow_clients: Annotated[int, "Clients that were disconnected because they did not read"]
    retry_queue: Annotated[int, "Pushed messages that clients have not acknowledged yet"]
    tcp_addr: Annotated[str, "HOST:PORT for apps that connect over TCP"]
    ws_addr: Annotated[str, "ws:// URL of this node"]
    wss_addr: Annotated[str, "wss:// URL of this node"]
    manager_addr: Annotated[str, "Address that the console listens on"]
    manager_on: Annotated[int, "1: the console is enabled"]
    commit: Annotated[str, "Always empty: see `version`"]
    commit_date: Annotated[str, "Always empty: see `version`"]
    tree_state: Annotated[str, "Always empty: see `version`"]
    api_url: Annotated[str, "URL at which other nodes reach this API"]
    manager_uid: Annotated[str, "The account that logs in with the managerToken"]
    manager_token_on: Annotated[int, "1: every request needs the managerToken"]
    conversation_cache_count: Annotated[int, "Always 0: there is no such cache"]
    conns: Annotated[list[ConnectionShape] | msgspec.UnsetType, "Sessions with the most messages, with show=conn"] = (
        msgspec.UNSET
    )


class VarzQuery(NodeQuery):
    show: Annotated[str, "conn: include connections"] = ""
    conn_limit: Annotated[Int, "Number of connections: 20 by default"] = 0


class LoggerSetting(msgspec.Struct):
    trace_on: Annotated[int, "Always 0: this server sends no traces"]
    loki_on: Annotated[int, "Always 0: this server writes to no Loki"]


class SettingShape(msgspec.Struct):
    logger: Annotated[LoggerSetting, "Where the log goes"]
    prometheus_on: Annotated[int, "1: a Prometheus URL is configured"]
    stress_on: Annotated[int, "Always 0: use `wukong bench` instead"]


class Varz:
    def __init__(self, overview: LocalConnections, nodes: NodeRpc, options: ApiOptions) -> None:
        self._overview = overview
        self._nodes = nodes
        self._options = options
        nodes.register("varz", self._answer)

    @get("/varz", answers=(VarzShape,))
    async def varz(self, query: VarzQuery) -> web.Response:
        """Get statistics about a node's process."""
        node = self._nodes.resolve(query.node_id)
        args = {"conn": query.show == "conn", "limit": query.conn_limit}
        return responses.encoded_json_response(await self._nodes.call(node, "varz", args))

    async def _answer(self, args: dict[str, Any]) -> bytes:
        shape = await self._shape()
        if args["conn"]:
            page = await self._overview.page(ConnectionsQuery(limit=int(args["limit"]), sort="inMsgDesc"))
            shape.conns = page.connections
        return msgspec.json.encode(shape)

    async def _shape(self) -> VarzShape:
        options, addresses = self._options, self._options.addresses
        return VarzShape(
            **await self._overview.process_stats(),
            server_name="WuKongIM",
            tcp_addr=addresses.tcp,
            ws_addr=addresses.ws,
            wss_addr=addresses.wss,
            manager_addr=addresses.manager,
            manager_on=int(options.manager_on),
            api_url=addresses.api_url,
            manager_uid=options.manager_uid,
            manager_token_on=int(options.operators.has_manager_token),
            commit="",
            commit_date="",
            tree_state="",
            conversation_cache_count=0,
        )

    @get("/varz/setting", is_legacy=True)
    async def setting(self) -> SettingShape:
        """Check which optional features are enabled."""
        return SettingShape(LoggerSetting(0, 0), int(self._options.prometheus_on), 0)
