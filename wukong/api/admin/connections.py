"""Lists and closes the client connections of a node (/connz, /conn/kick), and collects process statistics for /varz.

Session numbers are valid on their own node only, so requests for connections of another node are forwarded to it.
"""

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from itertools import batched, chain, compress
from typing import Annotated, Any, NamedTuple, cast

import msgspec
from aiohttp import web

from wukong import __version__
from wukong.api.data.node_rpc import NodeQuery, NodeRpc
from wukong.api.data.worker_rpc import Method, WorkerRpc, call_each
from wukong.api.http import responses
from wukong.api.http.body import Int, Int64, Uint64
from wukong.api.http.fields import Required
from wukong.api.http.request import page_size, refuse_if
from wukong.api.http.route import OK, Ok, get, post
from wukong.api.http.times import format_age, format_time
from wukong.constants import LEVEL_MASTER, LEVEL_SHARED
from wukong.dispatch.session_registry import LocalSession, SessionRegistry
from wukong.gateway.pool.pool import GatewayPool
from wukong.gateway.statistics import ConnectionInfo
from wukong.util import process
from wukong.util.clock import Clock
from wukong.util.work_queue import TimeSlice

NODE_UNKNOWN = "节点不存在！"

KICK_REASON = 12
KICK_TEXT = "server kick"
KICK_CLOSE_DELAY_MS = 2_000

DEFAULT_LIMIT = 20
MAX_LIMIT = 10_000

_DEVICES = {0: "App", 1: "Web", 2: "PC"}
_UNKNOWN_DEVICE = "未知"
_LOCAL = "本地连接"
_MAX_TEXT_CHARS = 1_000
_EXAMPLE = {"uid": "alice", "conn_id": 1}


class ConnectionShape(msgspec.Struct, frozen=True, gc=False):
    """A client connection with its traffic counters, as /connz lists it."""

    id: Annotated[int, "Id of the session, for /conn/kick"]
    uid: Annotated[str, "The user who has logged in"]
    ip: Annotated[str, "IP address of the client, as reported by trusted proxies"]
    port: Annotated[int, "The client's port"]
    last_activity: Annotated[str, "When the client last sent a frame"]
    uptime: Annotated[str, "Time since the client connected, such as 1h2m3s"]
    idle: Annotated[str, "Time since the client last sent a frame, such as 1h2m3s"]
    pending_bytes: Annotated[int, "Bytes that the client has not read yet"]
    in_msgs: Annotated[int, "Messages sent by the client"]
    out_msgs: Annotated[int, "Messages pushed to the client"]
    in_msg_bytes: Annotated[int, "Bytes of messages sent by the client"]
    out_msg_bytes: Annotated[int, "Bytes of messages pushed to the client"]
    in_packets: Annotated[int, "Frames sent by the client, including pings"]
    out_packets: Annotated[int, "Frames sent to the client, including replies"]
    in_packet_bytes: Annotated[int, "Bytes of frames sent by the client"]
    out_packet_bytes: Annotated[int, "Bytes of frames sent to the client"]
    device: Annotated[str, "Kind and level of the device, in Chinese"]
    device_id: Annotated[str, "The app's id for this installation"]
    version: Annotated[int, "Version of the client protocol"]
    proxy_type_format: Annotated[str, "Always 本地连接 (local connection)"]
    leader_id: Annotated[int, "The node that has the socket"]
    node_id: Annotated[int, "The node that has the socket"]


class ConnectionsShape(msgspec.Struct):
    connections: Annotated[list[ConnectionShape], "One page of sessions"]
    now: Annotated[str, "Time of the response, in the server's time zone"]
    total: Annotated[int, "Number of all connections on the node, logged in or not. Filters don't affect it"]
    offset: Annotated[int, "Sessions before this page"]
    limit: Annotated[int, "Maximum number of sessions on this page"]


class ConnectionsQuery(NodeQuery):
    uid: Annotated[str, "Only users whose uid contains this text"] = ""
    offset: Annotated[Int, "Sessions to skip"] = 0
    limit: Annotated[Int, "Sessions per page: 20 by default"] = 0
    sort: Annotated[str, "A column such as inMsg, uptime or idle; append Desc for descending order"] = ""


class ConnectionBody(msgspec.Struct):
    uid: Annotated[str, Required("The user of the connection")] = ""
    conn_id: Annotated[Int64, Required("`id` of the connection in /connz")] = 0
    node_id: Annotated[
        Uint64, "The node that has the connection (`node_id` in /connz); by default, the node that receives the request"
    ] = 0
    op_node_id: Annotated[Uint64, "Used if node_id is absent"] = 0


_SessionWithInfo = tuple[LocalSession, ConnectionInfo]
# Value of the query field `sort` -> field of ConnectionInfo.
_SORT_FIELDS = {
    "inMsg": "in_messages",
    "outMsg": "out_messages",
    "inMsgBytes": "in_message_bytes",
    "outMsgBytes": "out_message_bytes",
    "inPacket": "in_packets",
    "outPacket": "out_packets",
    "inPacketBytes": "in_packet_bytes",
    "outPacketBytes": "out_packet_bytes",
    "uptime": "uptime_ms",
    "idle": "idle_ms",
    "protoVersion": "version",
}


class _Closing(NamedTuple):
    uid: str
    session: int
    kick: bool


class _Figures(NamedTuple):
    """The part of /varz that each process has."""

    uids: list[str]
    sessions: int
    tasks: int


# Calls from a core to its workers.
_RANK = Method[ConnectionsQuery, list[tuple[int, int]]]("rank sessions", ConnectionsQuery, list[tuple[int, int]])
_DESCRIBE = Method[list[int], dict[int, bytes]]("describe sessions", list[int], dict[int, bytes])
_CLOSE = Method[_Closing, None]("close session", _Closing, None)
_COUNT = Method[None, _Figures]("count sessions", None, _Figures)
_WORKERS_TIMEOUT_S = 3.0
_USERS_STEP_COUNT = 5_000


class LocalConnections:
    """Client connections and process statistics of this node, with those of its workers.

    children: the node's other processes."""

    def __init__(
        self,
        *,
        node_id: int,
        registry: SessionRegistry,
        gateway: GatewayPool,
        clock: Clock,
        rpc: WorkerRpc | None = None,
        children: Sequence[process.ChildUsage] = (),
    ) -> None:
        self.node_id = node_id
        self.rpc = rpc or WorkerRpc()
        self._registry = registry
        self._gateway = gateway
        self._clock = clock
        self._children = children
        self._started = clock.monotonic()
        self._last_cpu = (self._started, time.process_time())
        self.rpc.serve(_RANK, self._rank)
        self.rpc.serve(_DESCRIBE, self._describe)
        self.rpc.serve_notice(_CLOSE, self._close)
        self.rpc.serve(_COUNT, self._count)

    async def page(self, query: ConnectionsQuery) -> ConnectionsShape:
        """One page of this node's sessions, filtered and sorted by the query."""
        limit, offset = page_size(query.limit, DEFAULT_LIMIT, MAX_LIMIT), max(query.offset, 0)
        query = msgspec.structs.replace(query, limit=limit, offset=offset)
        ranked = await self._rank(query)
        workers = list(self.rpc.workers)
        answers = await call_each(workers, _RANK, query, _WORKERS_TIMEOUT_S)
        ranked += chain.from_iterable(filter(None, answers))
        numbers = [number for _, number in sorted(ranked)[offset : offset + limit]]
        described = await self._describe(numbers)
        # Not those without an answer, because a frozen worker would delay the page again.
        for shapes_of_worker in await call_each(compress(workers, answers), _DESCRIBE, numbers, _WORKERS_TIMEOUT_S):
            described |= shapes_of_worker or {}
        shapes = [msgspec.Raw(described[number]) for number in numbers if number in described]
        now, total = format_time(self._clock.now_ms()), self._gateway.connection_count
        return ConnectionsShape(cast("list[ConnectionShape]", shapes), now, total, offset, limit)

    async def _rank(self, query: ConnectionsQuery) -> list[tuple[int, int]]:
        """Sort key and number of this process's sessions that can be on the page, or before it."""
        found = [session for session in self._registry.online_sessions() if query.uid in session.uid]
        if (field := _SORT_FIELDS.get(query.sort.removesuffix("Desc"))) is None:
            sign = -1 if query.sort == "idDesc" else 1
            ranked = [(sign * session.number, session.number) for session in found]
        else:
            sign = -1 if query.sort.endswith("Desc") else 1
            ranked = [(sign * getattr(info, field), session.number) for session, info in await self._with_infos(found)]
        return sorted(ranked)[: query.offset + query.limit]

    async def _describe(self, numbers: list[int]) -> dict[int, bytes]:
        """By number, the JSON of those sessions that this process has."""
        shapes, time_slice = {}, TimeSlice()
        for session, info in await self._with_infos(list(filter(None, map(self._registry.by_number.get, numbers)))):
            shapes[session.number] = msgspec.json.encode(self._shape(session, info))
            await time_slice.yield_if_expired()
        return shapes

    async def _with_infos(self, sessions: list[LocalSession]) -> list[_SessionWithInfo]:
        infos = await self._gateway.session_infos([session.number for session in sessions])
        return [(session, info) for session, info in zip(sessions, infos, strict=True) if info is not None]

    def _shape(self, session: LocalSession, info: ConnectionInfo) -> ConnectionShape:
        level = {LEVEL_MASTER: "(主)", LEVEL_SHARED: "(共)"}.get(session.level, "(从)")
        return ConnectionShape(
            session.number,
            session.uid,
            info.ip,
            info.port,
            format_time(info.last_activity_ms),
            format_age(info.uptime_ms),
            format_age(info.idle_ms),
            info.pending_bytes,
            info.in_messages,
            info.out_messages,
            info.in_message_bytes,
            info.out_message_bytes,
            info.in_packets,
            info.out_packets,
            info.in_packet_bytes,
            info.out_packet_bytes,
            _DEVICES.get(session.device_flag, _UNKNOWN_DEVICE) + level,
            session.device_id,
            info.version,
            _LOCAL,
            self.node_id,
            self.node_id,
        )

    async def close(self, uid: str, session: int, *, kick: bool) -> None:
        """Disconnect or kick one client of this node, for /conn/remove and /conn/kick. Ignores an unknown session.

        Without `kick`, the socket is closed at once, and the client's SDK reconnects. With it, the client gets a
        DISCONNECT and stays logged out; its socket is closed two seconds later.
        """
        self._close(closing := _Closing(uid, session, kick))
        await self.rpc.notify_all(_CLOSE, closing)

    def _close(self, closing: _Closing) -> None:
        uid, session, kick = closing
        found = self._registry.by_number.get(session)
        if found is None or found.uid != uid or not found.is_online:
            return
        if kick:
            found.end_text = KICK_TEXT
            self._gateway.end_session(session, reason=KICK_REASON, text=KICK_TEXT, close_after_ms=KICK_CLOSE_DELAY_MS)
        else:
            self._gateway.disconnect(session)

    async def _count(self, _: None = None) -> _Figures:
        # So a worker's counters reach the core before this answer.
        self._gateway.refresh_heartbeat()
        return _Figures(list(self._registry.by_uid), len(self._registry), len(asyncio.all_tasks()))

    async def process_stats(self) -> dict[str, Any]:
        """Collect the statistics of this node's processes for /varz, by field name.

        `mem` is in bytes, `cpu` in percent of one core since the previous call.
        """
        figures = [await self._count(), *filter(None, await self.rpc.call_all(_COUNT, None, _WORKERS_TIMEOUT_S))]
        counters = self._gateway.counters
        now = self._clock.monotonic()
        return {
            "server_id": str(self.node_id),
            "version": f"wukong {__version__}",
            "connections": self._gateway.connection_count,
            "user_handler_count": await _count_users([each.uids for each in figures]),
            "user_handler_conn_count": sum(each.sessions for each in figures),
            "uptime": format_age(int((now - self._started) * 1000)),
            "goroutine": sum(each.tasks for each in figures),
            "mem": process.total_memory_bytes(self._children),
            "cpu": self._cpu_percent(now),
            "in_msgs": counters.in_messages,
            "out_msgs": counters.out_messages,
            "in_bytes": counters.in_bytes,
            "out_bytes": counters.out_bytes,
            "slow_clients": counters.slow_closed,
            "retry_queue": self._gateway.unacknowledged_count,
        }

    def _cpu_percent(self, now: float) -> float:
        used = process.total_cpu_s(self._children)
        last_time, last_used = self._last_cpu
        self._last_cpu = now, used
        return round(100 * (used - last_used) / (now - last_time), 1) if now > last_time else 0.0


async def _count_users(uids_by_process: list[list[str]]) -> int:
    """A user with connections to several processes counts once."""
    if len(uids_by_process) == 1:
        return len(uids_by_process[0])
    users, time_slice = set[str](), TimeSlice()
    for uids in uids_by_process:
        for batch in batched(uids, _USERS_STEP_COUNT):
            users.update(batch)
            await time_slice.yield_if_expired()
    return len(users)


class ConnectionRoutes:
    def __init__(self, local: LocalConnections, nodes: NodeRpc) -> None:
        self._local = local
        self._nodes = nodes
        nodes.register("connz", self._handle_connz)
        nodes.register("kick", partial(self._handle_close, kick=True))
        nodes.register("remove", partial(self._handle_close, kick=False))

    @get("/connz", answers=(ConnectionsShape,))
    async def connz(self, query: ConnectionsQuery) -> web.Response:
        """List the client connections of a node."""
        node = self._nodes.resolve(query.node_id, NODE_UNKNOWN)
        uid, sort = query.uid[:_MAX_TEXT_CHARS], query.sort[:_MAX_TEXT_CHARS]
        args = {"uid": uid, "offset": query.offset, "limit": query.limit, "sort": sort}
        return responses.encoded_json_response(await self._nodes.call(node, "connz", args))

    async def _handle_connz(self, args: dict[str, Any]) -> bytes:
        return msgspec.json.encode(await self._local.page(msgspec.convert(args, ConnectionsQuery)))

    @post("/conn/kick", example=_EXAMPLE, is_audited=True)
    async def kick(self, body: ConnectionBody) -> Ok:
        """Log a client out and close its connection."""
        return await self._close(body, "kick")

    @post("/conn/remove", example=_EXAMPLE, is_audited=True)
    async def remove(self, body: ConnectionBody) -> Ok:
        """Close a connection; the client may reconnect."""
        return await self._close(body, "remove")

    async def _close(self, body: ConnectionBody, rpc_name: str) -> Ok:
        """Close or kick a connection by a call to the node that has its socket. An unknown one is not an error.

        `node_id` names that node. WuKongIM forwards to `op_node_id` instead, so it is used if `node_id` is absent.
        """
        op_node = self._nodes.resolve(body.op_node_id)
        refuse_if(body.conn_id == 0, "conn_id is 0")
        refuse_if(not body.uid, "uid is missing; specify the user of the connection")
        if (node := body.node_id or op_node) in self._nodes.known_nodes:
            await self._nodes.call(node, rpc_name, {"uid": body.uid, "conn_id": body.conn_id})
        return OK

    async def _handle_close(self, args: dict[str, Any], *, kick: bool) -> bytes:
        await self._local.close(str(args["uid"]), int(args["conn_id"]), kick=kick)
        return b""
