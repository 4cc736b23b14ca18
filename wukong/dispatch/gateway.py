"""Interface through which the core sends packets to clients and closes their connections.

All arguments are plain data, because the gateway may be another process.

Sessions are identified by their number, which is unique until the node restarts. Calls for unknown numbers are ignored:
their connection is closed.
"""

from collections.abc import Callable
from typing import Final, Protocol

import msgspec

from wukong.channel.schema.ids import ChannelId
from wukong.protocol.event_frame import SharedEvent
from wukong.protocol.packets import Sendack
from wukong.protocol.recv_frame import RecvView

SESSION_NUMBER_STEP: Final = 128
"""Largest number of gateways of a node. Gateway i numbers its sessions i, i + 128, …, so that a session's number tells
its gateway, and workers and fronts can come and go."""

_NODE_SHIFT: Final = 43
"""Ten bits of the node's id follow, so session numbers stay below 2^53, where JavaScript's numbers are exact."""
_START_SHIFT: Final = 33
"""Leaves room for 67 million logins per gateway before the range of the node's next start begins."""
_STARTS_COUNT: Final = 512
"""Successive starts with a range of their own. They fill half of the node's numbers, so the last one has room too."""


def first_session_number(node: int, start_number: int) -> int:
    """The number of a core's first session. Each node, and each of its recent starts, has a range of its own.

    So a number identifies a session in the whole cluster, and one from before a restart matches no new session."""
    return (node << _NODE_SHIFT) + (start_number % _STARTS_COUNT << _START_SHIFT) + 1


class Place(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Channel and seq of a command message, which travel with its push and come back with its RECVACK.

    Keep the name: fronts and nodes of other versions compare it."""

    channel: ChannelId
    seq: int


class ContentChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An edit or a deletion of stored messages, for gateways that may still have to send them."""

    channel: ChannelId
    is_cmd: bool
    seqs: tuple[int, ...] = ()
    trimmed_upto: int = 0
    """Instead of `seqs`: retention has deleted all messages up to this one."""
    payload: bytes | None = None
    """The new payload; None for a deletion."""
    keeps_client_msg_no: bool = False


class Gateway(Protocol):
    """Interface through which the core sends packets to clients and closes their connections."""

    def deliver(self, view: RecvView, sessions: list[int], place: Place | None) -> None:
        """Queue a message as a RECV packet for each of the given sessions, in the order of the calls.

        Encryption and writing follow in time slices. A session over its outbound limit is disconnected; its client
        fetches the missed messages. A stored message is sent again until the client acknowledges it. `place` is the
        position of a command message, and is returned with the client's RECVACK.
        """
        ...

    def deliver_event(self, event: SharedEvent, sessions: list[int]) -> None:
        """Queue an EVENT for each of the given sessions, in order with its RECVs. Skips clients without support."""
        ...

    def change_content(self, change: ContentChange) -> None:
        """Keep the old content of messages from all sessions, also from those that have left the channel.

        A queued message gets its new payload. A deleted one is sent empty, so that the client sees no gap, but it is
        not retransmitted, and the events of its stream are dropped."""
        ...

    def call_when_written(self, callback: Callable[[], None]) -> None:
        """Call back when all packets queued so far are written to their sockets, to time a sampled message.

        Clients that do not read are not waited for."""
        ...

    def sendack(self, session: int, packet: Sendack) -> None:
        """Send a session the SENDACK for one SEND, so that it may have another one in flight."""
        ...

    def answer_call(self, session: int, frame: bytes, *, status: int, was_run: bool) -> None:
        """Send a session the JSON-RPC response to one call, so that it may have another one in flight.

        status: as in HTTP. was_run: False for a refusal that has cost the user nothing of their rate."""
        ...

    def backlog_bytes(self, session: int) -> int:
        """Size of what waits to be sent to the process that has a session's connection."""
        ...

    def answer_login(self, session: int, reason: int, installation_id: str, *, follows_v3: bool) -> None:
        """Answer a login with a CONNACK. Reason 0: the outcome is unknown, so make the client connect again.

        follows_v3: the cluster's setting, which the connection keeps. A gateway's own configuration may differ."""
        ...

    def end_session(self, session: int, *, reason: int, text: str, close_after_ms: int) -> None:
        """Stop deliveries to a session that was kicked or replaced by a new login, and close its connection.

        With a reason, the client first gets a DISCONNECT, after which SDKs do not reconnect. With reason 0, the
        connection is closed after `close_after_ms`.
        """
        ...

    def disconnect(self, session: int) -> None:
        """Make a client reconnect, after a failed SEND, when its token expires, or on an operator's request.

        The connection is closed at once and without a packet (WebSocket code 1013)."""
        ...
