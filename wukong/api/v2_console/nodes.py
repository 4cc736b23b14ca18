"""Nodes and slots in the format of WuKongIM's console.

WuKongIM's configuration log corresponds to slot 0, which stores the node table; its leader counts as the cluster's
leader. Routes that move slots or channels are refused with a pointer to this server's own routes, because slots are
balanced automatically and channels have no groups of their own.
"""

from typing import Annotated, Any

import msgspec
from aiohttp import web

from wukong.api.access.auth import Permits, require_permission
from wukong.api.admin.cluster import ClusterAdmin, NodeReport
from wukong.api.data.node_rpc import NODE_NOT_FOUND, NodeQuery
from wukong.api.http.body import Int
from wukong.api.http.request import read_raw_body, refuse_if
from wukong.api.http.route import Ok, get, post
from wukong.api.http.times import format_age
from wukong.errors import RequestRefused

SLOT_NOT_FOUND = "slot not found"

USE_TRANSFER = "to move a leader, use POST /cluster/transfer or `wukong cluster transfer`"
USE_REPLACE = (
    "to replace a node, use POST /cluster/member/replace or `wukong cluster replace`; its slots follow automatically"
)
NO_CHANNEL_GROUPS = "this endpoint is not supported, because Wukong replicates slots and not individual channels"

_SLOT = "/cluster/slots/{id}"
_CHANNEL = "/cluster/channels/{channel_id}/{channel_type}"
_SLOT_LOG = 2

_JOINING, _JOINED = 2, 3
_STATUS_FORMATS = {_JOINING: "加入中", _JOINED: "已加入"}
_NORMAL, _CANDIDATE = 0, 1
_FOLLOWER, _LEADER, _LEARNER = 1, 3, 4
_ROLE_FORMATS = {_FOLLOWER: "follower", _LEADER: "leader", _LEARNER: "learner"}


class ConsoleNode(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """A cluster node as WuKongIM's console shows it. Zero values are left out: an offline node has no `online`."""

    id: Annotated[int, "Id of the node: cluster.nodeId"]
    is_leader: Annotated[int, "1: the node leads slot 0, which stores the node table"] = 0
    role: Annotated[int, "0: voter; 1: non-voter"]
    cluster_addr: Annotated[str, "HOST:PORT at which other nodes reach the node"]
    api_server_addr: Annotated[str, "URL of the node's HTTP API"] = ""
    online: Annotated[int, "1: the node is reachable"] = 0
    allow_vote: Annotated[int, "1: the node is a voter"]
    slot_count: Annotated[int, "Number of slots that the node stores"] = 0
    term: Annotated[int, "Raft term of slot 0"] = 0
    slot_leader_count: Annotated[int, "Number of slots that the node leads"] = 0
    uptime: Annotated[str, "Time since the node started"] = ""
    app_version: Annotated[str, "Version of the node"] = ""
    config_version: Annotated[int, "Log index up to which the node has applied slot 0"] = 0
    status: Annotated[int, "2: joining; 3: member of the cluster"] = 0
    status_format: Annotated[str, "`status` in Chinese"] = ""


class ConsoleSlot(msgspec.Struct, frozen=True):
    id: Annotated[int, "Number of the slot"]
    leader_id: Annotated[int, "Node that leads the slot; 0: none"]
    term: Annotated[int, "Raft term"]
    replicas: Annotated[list[int], "Ids of the nodes that store the slot"]
    channel_count: Annotated[int, "Always 0: channels are not counted per slot"]
    log_index: Annotated[int, "Last index of the slot's log"]
    status: Annotated[int, "0: the slot has a leader; 1: it has none"]
    status_format: Annotated[str, "`status` in Chinese"]


class SlotConfig(msgspec.Struct, frozen=True):
    id: Annotated[int, "Number of the slot"]
    leader_id: Annotated[int, "Node that leads the slot; 0: none"]
    term: Annotated[int, "Raft term"]
    replicas: Annotated[list[int], "Ids of the nodes that store the slot"]
    log_max_index: Annotated[int, "Last log index on this node"]
    leader_log_max_index: Annotated[int, "Last log index on the leader"]
    applied_index: Annotated[int, "Last log index that this node has applied"]


class LocalReplica(msgspec.Struct, frozen=True, kw_only=True):
    replica_id: Annotated[int, "Id of the node that stores this replica"]
    leader_id: Annotated[int, "Node that leads the slot; 0: none"]
    running: Annotated[int, "Always 1"] = 1
    last_log_seq: Annotated[int, "Last index of the replica's log"]
    last_log_time: Annotated[int, "Always 0: log entries have no time"] = 0
    term: Annotated[int, "Raft term"]
    applied_index: Annotated[int, "Last applied log index"]
    committed_index: Annotated[int, "Last committed log index"]
    conf_version: Annotated[int, "Always 0: slots have no version of their own"] = 0


class SlotReplica(LocalReplica, frozen=True, kw_only=True):
    role: Annotated[int, "1 follower, 3 leader, 4 learner"]
    role_format: Annotated[str, "`role` as a word"]
    last_log_time_format: Annotated[str, "Always empty: log entries have no time"] = ""


class LogPage(msgspec.Struct, frozen=True):
    next: Annotated[int, "Start of the next page"]
    pre: Annotated[int, "Start of the previous page"]
    applied: Annotated[int, "Last applied log index"]
    last: Annotated[int, "Last log index"]
    more: Annotated[int, "1: there are more entries"]
    logs: Annotated[list[str], "Always empty: this server's entries are not WuKongIM's commands"]


class LogsQuery(NodeQuery):
    log_type: Annotated[Int, "1: log of the configuration; 2: log of a slot"] = 0
    slot: Annotated[Int, "Number of the slot, with log_type=2"] = 0
    pre: Annotated[Int, "`pre` of the previous response, to page backwards"] = 0
    next: Annotated[Int, "`next` of the previous response, to page forwards"] = 0
    limit: Annotated[Int, "Entries per page"] = 0


class SlotsQuery(msgspec.Struct):
    ids: Annotated[str, "Slot numbers separated by commas, such as 1,2"] = ""


def path_int(request: web.Request, name: str) -> int:
    """A number from the path. Raises RequestRefused with the text of Go's number parser, as WuKongIM does."""
    text = request.match_info[name]
    if not (text.isascii() and text.isdigit() and len(text) < 10):
        raise RequestRefused(f'strconv.ParseUint: parsing "{text[:50]}": invalid syntax')
    return int(text)


class ClusterRoutes:
    """Routes for nodes and slots of the cluster."""

    def __init__(self, admin: ClusterAdmin, permits: Permits) -> None:
        self._admin = admin
        self._permits = permits

    # -- nodes

    @get("/cluster/nodes", is_legacy=True, has_cors=False)
    async def nodes(self) -> dict[str, Any]:
        """List all nodes. For an unreachable node, the response contains what the other nodes know about it."""
        return _with_total(await self._nodes())

    @get("/cluster/simpleNodes", is_legacy=True, has_cors=False)
    async def simple_nodes(self) -> dict[str, Any]:
        """List all nodes, without details."""
        unsaid: dict[str, Any] = {"term": 0, "config_version": 0, "uptime": "", "app_version": ""}
        return _with_total([msgspec.structs.replace(node, **unsaid) for node in await self._nodes()])

    @get("/cluster/node", is_legacy=True, has_cors=False)
    async def node(self) -> ConsoleNode:
        """Get the address, role and state of this node."""
        return next(node for node in await self._nodes() if node.id == self._admin.node_id)

    async def _nodes(self) -> list[ConsoleNode]:
        status, reports = await self._admin.status(), await self._admin.node_reports()
        first = status.slots[0]
        return [
            ConsoleNode(
                id=node.id,
                is_leader=int(first.leader == node.id),
                role=0,
                cluster_addr=node.addr,
                api_server_addr=node.api_url,
                online=int(node.connected),
                allow_vote=int(node.state not in ("learner", "joining", "unknown")),
                slot_count=sum(any(member.node == node.id for member in slot.members) for slot in status.slots),
                term=first.term,
                slot_leader_count=node.leads,
                uptime=format_age(report.uptime_s * 1000) if report is not None else "",
                app_version=node.version,
                config_version=report.slots[0].applied if report is not None else 0,
                status=_node_status(node.state),
                status_format=_STATUS_FORMATS[_node_status(node.state)],
            )
            for node in status.nodes
            for report in (reports.get(node.id),)
        ]

    async def is_online(self, node: int) -> bool:
        """Whether a node is connected. Raises RequestRefused for an unknown node."""
        connected = {each.id: each.connected for each in (await self._admin.status()).nodes}
        refuse_if(node not in connected, NODE_NOT_FOUND)
        return connected[node]

    @get("/cluster/info", is_legacy=True, has_cors=False)
    async def info(self) -> dict[str, Any]:
        """Get the cluster's configuration. Fields with zero values are omitted."""
        status = await self._admin.status()
        voters = max(len(slot.members) for slot in status.slots)
        nodes = [
            {
                "id": node.id,
                "clusterAddr": node.addr,
                "apiServerAddr": node.api_url,
                "online": node.connected,
                "allowVote": node.state not in ("learner", "joining", "unknown"),
                "status": _node_status(node.state),
            }
            for node in status.nodes
        ]
        slots = [
            {
                "id": slot.id,
                "leader": slot.leader,
                "term": slot.term,
                "replicas": [member.node for member in slot.members if member.voter],
                "learners": [member.node for member in slot.members if not member.voter],
            }
            for slot in status.slots
        ]
        info = {
            "version": status.slots[0].applied,
            "slotCount": len(slots),
            "slotReplicaCount": voters,
            "channelReplicaCount": voters,
            "term": status.slots[0].term,
            "nodes": [_without_zeros(node) for node in nodes],
            "slots": [_without_zeros(slot) for slot in slots],
        }
        return _without_zeros(info)

    @get("/cluster/logs", is_legacy=True, has_cors=False)
    async def logs(self, query: LogsQuery) -> LogPage:
        """Get the last index and the applied index of a node's log."""
        refuse_if(not query.node_id, NODE_NOT_FOUND)
        await self.is_online(query.node_id)
        report = (await self._admin.node_reports()).get(query.node_id)
        if report is None:
            raise RequestRefused("node offline")
        slot_report = report.slots[self._check_slot(query.slot if query.log_type == _SLOT_LOG else 0)]
        return LogPage(0, 0, slot_report.applied, slot_report.last_index, 0, [])

    @get("/cluster/devtools/checkLogConflict", answers=(None,), is_legacy=True, has_cors=False)
    async def nothing(self) -> web.Response:
        """Check for conflicts between logs, as in WuKongIM.

        The response is always empty, because Wukong has no such conflicts.
        """
        return web.Response()

    # -- slots

    @get("/cluster/slots", is_legacy=True, has_cors=False)
    async def some_slots(self, query: SlotsQuery) -> list[ConsoleSlot]:
        """Get the leader, term and replicas of the slots in `ids`."""
        texts = [text.strip() for text in query.ids.split(",")]
        return await self.list_slots(
            [int(text) for text in texts if text.isascii() and text.isdigit() and len(text) < 10]
        )

    @get("/cluster/allslot", is_legacy=True, has_cors=False)
    async def all_slots(self) -> dict[str, Any]:
        """Get the leader, term and replicas of all slots."""
        return _with_total(await self.list_slots())

    async def list_slots(self, numbers: list[int] | None = None) -> list[ConsoleSlot]:
        """Describe slots in WuKongIM's format. numbers: the slots to include, unknown ones ignored; None for all."""
        status, reports = await self._admin.status(), await self._admin.node_reports()
        return [
            ConsoleSlot(
                slot.id,
                slot.leader,
                slot.term,
                [member.node for member in slot.members],
                0,
                _last_index(reports, slot.leader, slot.id) or self._admin.last_index(slot.id),
                _NORMAL if slot.leader else _CANDIDATE,
                "正常" if slot.leader else "候选",
            )
            for slot in status.slots
            if numbers is None or slot.id in numbers
        ]

    @get(f"{_SLOT}/config", is_legacy=True, has_cors=False)
    async def slot_config(self, request: web.Request) -> SlotConfig:
        """Get a slot's configuration and log position."""
        slot = self._check_slot(path_int(request, "id"))
        status, last = (await self._admin.status()).slots[slot], self._admin.last_index(slot)
        return SlotConfig(
            slot,
            status.leader,
            status.term,
            [member.node for member in status.members],
            last,
            _last_index(await self._admin.node_reports(), status.leader, slot) or last,
            self._admin.applied_index(slot),
        )

    @get(f"{_SLOT}/localReplica", is_legacy=True, has_cors=False)
    async def local_replica(self, request: web.Request) -> LocalReplica:
        """Get this node's replica of a slot."""
        replicas = await self.list_replicas(path_int(request, "id"))
        own = next((replica for replica in replicas if replica.replica_id == self._admin.node_id), None)
        refuse_if(own is None, "this node has no replica of the slot; send the request to another node")
        return msgspec.convert(own, LocalReplica, from_attributes=True)

    @get(f"{_SLOT}/replicas", is_legacy=True, has_cors=False)
    async def slot_replicas(self, request: web.Request) -> list[SlotReplica]:
        """List a slot's replicas on reachable nodes."""
        return await self.list_replicas(path_int(request, "id"))

    async def list_replicas(self, slot: int) -> list[SlotReplica]:
        status = (await self._admin.status()).slots[self._check_slot(slot)]
        reports = await self._admin.node_reports()
        replicas = []
        for member in status.members:
            if (report := reports.get(member.node)) is None:
                continue
            slot_report = report.slots[slot]
            role = _LEADER if member.node == status.leader else _FOLLOWER if member.voter else _LEARNER
            replicas.append(
                SlotReplica(
                    replica_id=member.node,
                    leader_id=status.leader,
                    last_log_seq=slot_report.last_index,
                    term=slot_report.term,
                    applied_index=slot_report.applied,
                    committed_index=slot_report.commit,
                    role=role,
                    role_format=_ROLE_FORMATS[role],
                )
            )
        return replicas

    def _check_slot(self, slot: int) -> int:
        refuse_if(not 0 <= slot < self._admin.slot_count, SLOT_NOT_FOUND)
        return slot

    # -- refused changes

    @post(f"{_SLOT}/migrate", is_change=False, is_legacy=True, has_cors=False, for_back_ends=False)
    async def migrate_slot(self, request: web.Request) -> Ok:
        """Always fails, because slots move automatically."""
        return await self._refuse_slot(request, "slotMigrate", USE_REPLACE)

    @post(f"{_SLOT}/election", is_change=False, is_legacy=True, has_cors=False, for_back_ends=False)
    async def elect(self, request: web.Request) -> Ok:
        """Always fails. Use POST /cluster/transfer instead."""
        return await self._refuse_slot(request, "slotElection", USE_TRANSFER)

    async def _refuse_slot(self, request: web.Request, resource: str, instead: str) -> Ok:
        await read_raw_body(request)
        require_permission(self._permits(request, resource))
        refuse_if(not await self.list_slots([path_int(request, "id")]), SLOT_NOT_FOUND)
        raise RequestRefused(instead)

    @post(f"{_CHANNEL}/migrate", is_change=False, is_legacy=True, has_cors=False, for_back_ends=False)
    async def migrate_channel(self, request: web.Request) -> Ok:
        """Always fails, because channels belong to slots and can't be moved individually."""
        await read_raw_body(request)
        raise RequestRefused(NO_CHANNEL_GROUPS)

    @post(f"{_CHANNEL}/start", is_change=False, is_legacy=True, has_cors=False, for_back_ends=False)
    async def start_channel(self, request: web.Request) -> Ok:
        """Always fails, because channels have no Raft group of their own to start."""
        require_permission(self._permits(request, "clusterchannelStart"))
        return await self.migrate_channel(request)

    @post(f"{_CHANNEL}/stop", is_change=False, is_legacy=True, has_cors=False, for_back_ends=False)
    async def stop_channel(self, request: web.Request) -> Ok:
        """Always fails, because channels have no Raft group of their own to stop."""
        require_permission(self._permits(request, "clusterchannelStop"))
        return await self.migrate_channel(request)


def _with_total(items: list[Any]) -> dict[str, Any]:
    return {"total": len(items), "data": items}


def _node_status(state: str) -> int:
    return _JOINING if state in ("joining", "unknown") else _JOINED


def _last_index(reports: dict[int, NodeReport], node: int, slot: int) -> int:
    report = reports.get(node)
    return report.slots[slot].last_index if report is not None else 0


def _without_zeros(value: dict[str, Any]) -> dict[str, Any]:
    return {key: item for key, item in value.items() if item}
