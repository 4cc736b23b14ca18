"""Messages between a gateway and what is behind it. Encoded as arrays, because most are sent once per chat message."""

import logging
from typing import Final

import msgspec

from wukong.dispatch.gateway import ContentChange, Place
from wukong.dispatch.login import Login
from wukong.gateway.retransmission import Totals
from wukong.gateway.statistics import ConnectionInfo, Counters
from wukong.protocol.packets import Event, Send, Sendack
from wukong.protocol.recv_frame import SharedRecv

HEARTBEAT_INTERVAL_S: Final = 0.25

TCP, WEBSOCKET, WSS = range(3)
"""Kind of the listener that accepted a socket."""


class _Message(msgspec.Struct, array_like=True, gc=False):
    pass


# To the core ---------------------------------------------------------------------------------------------------------


class SendRequest(_Message, tag=1):
    """Gateway to core: a client's SEND. received_at: monotonic time in seconds; from a front: its age."""

    session: int
    received_at: float
    packet: Send


class LoginRequest(_Message, tag=2):
    """Gateway to core: a client requests a login. The core answers with `LoginResult`."""

    session: int
    login: Login


class SessionClosed(_Message, tag=3):
    """Gateway to core: a session has ended, because its socket is closed or closing."""

    session: int
    why: str


class CommandAcknowledged(_Message, tag=4):
    """Gateway to core: a client acknowledged a command message with a RECVACK."""

    session: int
    place: Place


class DeliveryMarks(_Message, tag=5):
    """Gateway to core: a batch of RECVACKs and retransmissions for the delivery history.

    moved_ms: what to add to its times to get the core's monotonic clock."""

    acknowledged: bytes
    repeated: bytes
    moved_ms: int = 0


class QueryResult(_Message, tag=6):
    """Gateway to core: the reply to a `ConnectionsQuery` or a `FlushQuery`.

    query_id: the id in that query."""

    query_id: int
    infos: list[ConnectionInfo | None] = []
    waiting: list[tuple[int, int]] = []
    """See `AckMonitor.find_waiting`."""


class Heartbeat(_Message, tag=8):
    """Gateway to core: a sign of life with the gateway's metrics, sent every HEARTBEAT_INTERVAL_S.

    counters, totals: since the previous heartbeat. arrived: sockets received since the gateway's start."""

    counters: Counters
    totals: Totals
    arrived: int
    connections: int
    unauthenticated: int
    sessions_to_write: int
    unacknowledged: int
    cpu_s: float = 0.0
    memory_bytes: int = 0
    """These two are always 0. They keep the positions of the next fields, which 0.16 reads."""
    out_of_files: bool = False
    reload_failed: bool = False
    """Only from a front: the last reload of its configuration or certificate has failed."""


class HintsRequested(_Message, tag=9):
    """Gateway to core: a client switches its hints about changed messages on or off. A `PushEvent` answers."""

    session: int
    enabled: bool
    chats: bool = False
    blocks: bool = False
    answers: bool = False


class CallRequest(_Message, tag=10):
    """Gateway to core: a client's call, with its body as JSON. The core answers with `CallResponse`."""

    session: int
    request_id: str
    name: str
    body: bytes


class Unacknowledged(_Message, tag=11):
    """Gateway to core: a session has not acknowledged these messages of a channel. Only if `CoreStatus` asks for it.

    channel_id: as it is stored. seqs: oldest first. is_repeat: they were reported at their deadline already."""

    session: int
    channel_type: int
    channel_id: str
    is_cmd: bool
    seqs: list[int]
    is_repeat: bool


FromFront = SendRequest | LoginRequest | SessionClosed | CommandAcknowledged | DeliveryMarks | QueryResult | Heartbeat
"""The messages that a front lists in its `Hello`. A node of 0.16 refuses a front that lists the others of `ToCore`."""
ToCore = FromFront | HintsRequested | CallRequest | Unacknowledged

# To a gateway ---------------------------------------------------------------------------------------------------------


class Push(_Message, tag=1):
    """Core to gateway: deliver a message as a RECV to the listed sessions.

    place: position of a command message in its channel. stored_id: the channel's, if it is not channel_id."""

    sessions: list[int]
    message: SharedRecv
    from_uid: str
    channel_id: str
    channel_type: int
    flags: int
    place: Place | None
    stored_id: str | None = None


class SendResult(_Message, tag=2):
    """Core to gateway: send a session the SENDACK for one of its SENDs."""

    session: int
    packet: Sendack


class PushEvent(_Message, tag=3):
    """Core to gateway: deliver an EVENT packet to the listed sessions."""

    sessions: list[int]
    event: Event
    stream: tuple[int, str, int, bool] | None = None
    """A StreamedMessage. Not by that name, because fronts of 0.16 compare the schemas."""


class LoginResult(_Message, tag=4):
    """Core to gateway: the result of a login. reason: for the CONNACK; 0 if the outcome is unknown."""

    session: int
    reason: int
    installation_id: str = ""
    follows_v3: bool = False


class EndSession(_Message, tag=5):
    """Core to gateway: close a kicked or replaced session's socket, after a DISCONNECT unless the reason is 0."""

    session: int
    reason: int
    text: str
    close_after_ms: int


class DropSession(_Message, tag=6):
    """Core to gateway: close a client's socket without a DISCONNECT, so that its SDK reconnects."""

    session: int


class CoreStatus(_Message, tag=7):
    """Core to gateway: whether SENDs must be held because of congestion, the logging level, and what to report.

    Sent at the start and on every change."""

    congested: bool = False
    log_level: int = logging.INFO
    wants_unacknowledged: bool = False
    problem: str = ""
    """For fronts: why logins have to wait. Empty while they don't."""
    should_move: bool = False
    """For fronts: the problem lasts, so they should look for another node."""


class CloseAll(_Message, tag=8):
    """Core to gateway: disconnect all clients, because the node has ended all sessions: they may miss messages.

    The cluster has expired or removed the node, a snapshot was installed, or delivering messages failed."""


class CloseSome(_Message, tag=9):
    """Core to gateway: disconnect `count` clients, so that they move to another node or to a worker."""

    count: int


class ConnectionsQuery(_Message, tag=10):
    """Core to gateway: request address and traffic counters of the listed sessions. `QueryResult` replies."""

    query_id: int
    sessions: list[int]
    wants_waiting: bool = False
    """Also list the sessions that have not acknowledged a message."""


class FlushQuery(_Message, tag=11):
    """Core to gateway: reply with a `QueryResult` once the frames queued now are written, to time a sampled message.

    Clients that do not read are not waited for."""

    query_id: int


class Stop(_Message, tag=12):
    """Core to gateway: disconnect all clients within timeout_s and end; at shutdown, or to release a front.

    A released front connects to a node again."""

    timeout_s: float


class DropUnauthenticated(_Message, tag=14):
    """Core to gateway: disconnect the oldest `count` connections without a login, as the node is over their limit."""

    count: int


class DropPendingLogins(_Message, tag=15):
    """Core to gateway: disconnect clients whose login is still pending, because the node stops serving."""


class ChangeContent(_Message, tag=17):
    """Core to gateway: messages were edited or deleted, so their old content must no longer be sent."""

    change: ContentChange


class CallResponse(_Message, tag=18):
    """Core to gateway: send a session the response to one of its calls. frame: JSON-RPC. status: as in HTTP."""

    session: int
    frame: bytes
    status: int
    was_run: bool


ToGateway = (
    Push
    | SendResult
    | PushEvent
    | LoginResult
    | EndSession
    | DropSession
    | CoreStatus
    | CloseAll
    | CloseSome
    | ConnectionsQuery
    | FlushQuery
    | Stop
    | DropUnauthenticated
    | DropPendingLogins
    | ChangeContent
    | CallResponse
)
