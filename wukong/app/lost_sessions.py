"""Causes msg.offline for the messages that sessions have lost with their node, worker or front.

A process that fails can't report them. So each process regularly stores in the log how far its sessions have
acknowledged their messages, and remembers that for each of its fronts. After a failure, the chats of these sessions'
users are searched for later messages. See docs/design/webhooks.md.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Iterable
from functools import partial
from operator import itemgetter
from typing import Final, NamedTuple

from wukong.channel.commands import RecordAckPosition
from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.threads.feeds import logged_replies
from wukong.channel.schema.formats import ACK_POSITIONS_FORMAT
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.row_keys import channel_of_part, session_key
from wukong.channel.schema.rows import Head, decode_session
from wukong.channel.state import last_message_id, timestamp_of_id
from wukong.channel.users.ack_positions import AckPosition, ended_positions
from wukong.dispatch.dispatcher import Dispatcher
from wukong.dispatch.session_registry import LocalSession
from wukong.errors import Unavailable
from wukong.gateway.ack_monitor import REPORT_LIMIT_COUNT
from wukong.gateway.pool.handle import GatewayHandle
from wukong.gateway.pool.pool import GatewayPool
from wukong.limits import MAX_WAITING_SESSIONS
from wukong.node.chat_lists import Chat
from wukong.node.node import Node
from wukong.util.tasks import TaskSet, cancel_and_wait
from wukong.util.work_queue import TimeSlice
from wukong.webhook.unacknowledged import Report, UnacknowledgedMessages

log = logging.getLogger(__name__)

INTERVAL_S: Final = 0.5
"""Between two positions. After a failure, a message that was acknowledged since the last one causes an event too."""
# Reports that share their events, and messages that a search remembers.
_GROUPED_REPORTS: Final = 2_000
_REMEMBERED_MESSAGES: Final = 100_000


class _Lost(NamedTuple):
    """A session that has ended with its process or front."""

    number: int
    uid: str
    level: int
    since_ms: int


class _Recent(NamedTuple):
    """A recent message, reduced to the fields that the search compares."""

    channel: ChannelId
    is_cmd: bool
    seq: int
    message_id: int
    recipients: frozenset[str] | None = None


class LostSessions:
    """Stores this process's position, and searches after the end of its fronts. The leader of slot 0 also searches
    after the end of any process."""

    def __init__(self, node: Node, dispatcher: Dispatcher, pool: GatewayPool, reports: UnacknowledgedMessages) -> None:
        self._node, self._dispatcher, self._pool, self._reports = node, dispatcher, pool, reports
        # By gateway: its last answer, and the number of the process's pushes when it was asked.
        self._positions: dict[GatewayHandle, tuple[AckPosition, int]] = {}
        self._asked: set[GatewayHandle] = set()
        self._recorded: RecordAckPosition | None = None
        self._is_recording = False
        self._searching: set[tuple[int, int]] = set()
        self._tasks = TaskSet()

    def start(self) -> None:
        """Begin to watch the sessions, and pass the gateways' reports on."""
        self._pool.unacknowledged, self._pool.on_gateway_ended = self._reports, self._on_gateway_ended
        self._dispatcher.leaving.has_other_slots = self._node.slot_count > 1
        self._tasks.start(self._run(), "positions of acknowledgements")

    async def stop(self) -> None:
        """At shutdown, after the clients are closed."""
        await cancel_and_wait(self._tasks)
        await self._reports.stop()

    async def _run(self) -> None:
        node = self._node
        while True:
            is_enabled = self._reports.is_enabled
            self._dispatcher.leaving.on_missed = self._reports.add_missed if is_enabled else None
            for gateway in self._pool.local_and_fronts if is_enabled else ():
                self._ask_if_outdated(gateway)
            for origin, position in ended_positions(node.states[0], node.states).items() if node.leads(0) else ():
                if origin not in self._searching:
                    self._searching.add(origin)
                    self._tasks.start(self._search_incarnation(*origin, position), "lost sessions")
            self._record()
            await asyncio.sleep(INTERVAL_S)

    # -- positions --

    def _ask_if_outdated(self, gateway: GatewayHandle) -> None:
        position, push_count = self._positions.get(gateway, (None, 0))
        is_outdated = position is None or position.waiting or push_count != self._dispatcher.push_count
        if is_outdated and gateway not in self._asked:
            self._asked.add(gateway)
            answer = partial(self._on_answer, gateway, self._last_ids(), self._dispatcher.push_count)
            self._pool.query_waiting(gateway, answer)

    def _last_ids(self) -> list[int]:
        return [max(0, last_message_id(state)) for state in self._node.states]

    def _on_answer(
        self, gateway: GatewayHandle, last_ids: list[int], push_count: int, waiting: list[tuple[int, int]]
    ) -> None:
        self._asked.discard(gateway)
        self._positions[gateway] = _merge([AckPosition(last_ids, waiting)]), push_count
        self._record()

    def _record(self) -> None:
        """Propose the position of all gateways together, if it has changed."""
        node = self._node
        if self._is_recording or not self._positions or node.states[0].settings.format < ACK_POSITIONS_FORMAT:
            return
        position = _merge([position for position, _ in self._positions.values()])
        command = RecordAckPosition(node.node_id, node.incarnation, position.last_ids, position.waiting)
        if command != self._recorded:
            self._recorded, self._is_recording = command, True
            node.propose_unchecked(0, command, self._on_recorded)

    def _on_recorded(self, _: object) -> None:
        self._is_recording = False

    # -- after a failure --

    def _on_gateway_ended(self, gateway: GatewayHandle, sessions: list[LocalSession]) -> None:
        """sessions: those that the gateway has not closed itself. They are logged out now."""
        self._asked.discard(gateway)
        position, _ = self._positions.pop(gateway, (AckPosition([0] * self._node.slot_count, []), 0))
        if sessions and self._reports.is_enabled:
            lost = (_Lost(each.number, each.uid, each.level, each.opened_ms) for each in sessions)
            self._tasks.start(self._search(lost, position), "lost sessions")

    async def _search_incarnation(self, origin: int, incarnation: int, position: AckPosition) -> None:
        try:
            if self._reports.is_enabled:
                await self._search(await self._read_sessions(origin, incarnation), position)
            await self._node.execute(0, RecordAckPosition(origin, incarnation, [], []))
        except Unavailable as error:
            log.info("msg.offline for the users of a failed process is postponed: %s", error)
        finally:
            self._searching.discard((origin, incarnation))

    async def _read_sessions(self, origin: int, incarnation: int) -> list[_Lost]:
        """Read the rows of an incarnation's sessions before a sweep deletes them."""
        lost, pace, states = [], TimeSlice(), self._node.states
        for slot in range(len(states)):
            for uid, number in states[slot].sessions.of_incarnation(origin, incarnation):
                if value := states[slot].get(session_key(uid, origin, incarnation, number)):
                    row = decode_session(value)
                    lost.append(_Lost(number, uid, row.level, row.since_ms))
                await pace.yield_if_expired()
        return lost

    async def _search(self, sessions: Iterable[_Lost], position: AckPosition) -> None:
        """Propose the events about the messages that followed a position, for the users who have not come back."""
        search, pace = _Search(self._node, position, self._last_ids()), TimeSlice()
        reports: list[Report] = []
        for session in sessions:
            if self._reports.counts_as_online(session.level) and not self._reports.online_sessions(session.uid):
                for chats in self._node.chat_lists.batches(session.uid):
                    for chat in await search.find_active(chats):
                        reports += search.find_missed(session, chat)
                        await pace.yield_if_expired()
            if len(reports) >= _GROUPED_REPORTS:
                await self._reports.process(reports)
                reports = []
            await pace.yield_if_expired()
        await self._reports.process(reports)


class _Search:
    """Finds the messages after a position and up to `last_ids`, which are by slot."""

    def __init__(self, node: Node, position: AckPosition, last_ids: list[int]) -> None:
        self._node, self._position, self._last_ids = node, position, last_ids
        self._waiting = {number: first_id - 1 for number, first_id in position.waiting}
        self._lowest_id = min([*position.last_ids, *self._waiting.values()])
        lowest_ms = timestamp_of_id(self._lowest_id)
        # Ids stay ahead of the time after a wrong clock.
        self._lowest_s = lowest_ms // 1000 - 1 if lowest_ms <= node.now_ms + 1000 else 0
        # The members of a group share its messages.
        self._recent: dict[Chat, list[_Recent]] = {}
        self._recent_count = 0

    async def find_active(self, chats: list[Chat]) -> list[Chat]:
        """Return the chats whose last message or reply may be later than the position."""
        read = partial(self._node.chat_lists.decoded_heads, chats)
        try:
            heads = await self._node.prefetch.read(read)
        except Unavailable:
            heads = read()
        return [
            chat
            for chat, head in zip(chats, heads, strict=True)
            if head and (max(head.last_ts, head.cmd_ts) >= self._lowest_s or head.reply_id > self._lowest_id)
        ]

    def find_missed(self, session: _Lost, chat: Chat) -> list[Report]:
        slot, _ = chat
        after_id = min(self._position.last_ids[slot], self._waiting.get(session.number, self._last_ids[slot]))
        missed: defaultdict[tuple[ChannelId, bool], list[int]] = defaultdict(list)
        for each in self._read_recent(chat):
            if (
                after_id < each.message_id <= self._last_ids[slot]
                and timestamp_of_id(each.message_id) >= session.since_ms
                and (each.recipients is None or session.uid in each.recipients)
            ):
                missed[each.channel, each.is_cmd].append(each.seq)
        return [Report(session.uid, None, *log, seqs, False) for log, seqs in missed.items()]

    def _read_recent(self, chat: Chat) -> list[_Recent]:
        """A chat's newest messages, command messages and replies, the oldest of each first."""
        if (found := self._recent.get(chat)) is not None:
            return found
        if self._recent_count > _REMEMBERED_MESSAGES:
            self._recent, self._recent_count = {}, 0
        (slot, part), found = chat, []
        state, channel = self._node.states[slot], channel_of_part(part)
        head = state.peek_head(part) or Head()
        if ids := range(self._lowest_id + 1, head.reply_id + 1):
            for reply in logged_replies(state, part, ids, REPORT_LIMIT_COUNT, newest=True):
                found.append(_Recent(Thread(channel, reply.root_id).channel, False, reply.seq, reply.message_id))
        for is_cmd, last_seq in ((True, head.cmd_seq), (False, head.last_seq)):
            for seq in range(last_seq, max(0, last_seq - REPORT_LIMIT_COUNT), -1):
                message = stored_message(state, part, is_cmd, seq)
                if message is None or message.message_id <= self._lowest_id:
                    break
                named = None if message.recipients is None else frozenset(message.recipients)
                found.append(_Recent(channel, is_cmd, seq, message.message_id, named))
        found.reverse()
        self._recent[chat] = found
        self._recent_count += 1 + sum(1 + len(each.recipients or ()) for each in found)
        return found


def _merge(positions: list[AckPosition]) -> AckPosition:
    """One position for the sessions of several. If too many are behind, it goes back instead of listing them all."""
    last_ids = [min(ids) for ids in zip(*(each.last_ids for each in positions), strict=True)]
    waiting = sorted((session for each in positions for session in each.waiting), key=itemgetter(1))
    if len(waiting) > MAX_WAITING_SESSIONS:
        last_ids = [min(each, waiting[MAX_WAITING_SESSIONS][1] - 1) for each in last_ids]
    return AckPosition(last_ids, waiting[:MAX_WAITING_SESSIONS])
