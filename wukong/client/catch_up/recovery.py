"""Recovery of missed messages from the sync provider.

`load_positions` runs before the client is open, so that nothing is lost between the two. `catch_up` runs after every
login and fetches what was sent while the client was offline. A gap in a live channel is fetched after `gap_wait_s`,
because the SENDACK of an own message may still fill it. Channels recover concurrently.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from random import Random
from typing import Final, Literal, TypeVar

from wukong.client.backoff import Backoff
from wukong.client.callbacks import call_function, is_bug
from wukong.client.errors import SyncRefused, describe_error
from wukong.client.message import Message
from wukong.client.provider_timeout import provider_timeout
from wukong.client.receive_buffer import BufferKey, ReceiveBuffer
from wukong.client.sync import PAGE_COUNT, ChannelHead, CommandProvider, PartOfPage, SyncProvider, TemporaryRefusal
from wukong.constants import ChannelType
from wukong.limits import MIB

log = logging.getLogger("wukong.client")

PULLS_LIMIT_COUNT: Final = 8
BACKLOG_LIMIT_COUNT: Final = 32
"""Channels that catch up concurrently after a login. A channel with a new message waits only behind these."""
PROVIDER_TIMEOUT_S: Final = 15.0
# The server truncates larger answers, so there may be more commands.
FULL_BYTES: Final = 4 * MIB
PROVIDER_BACKOFF: Final = Backoff(base_s=0.5, cap_s=30.0)
# These channel types are not in the conversation list and are checked one by one.
UNLISTED_TYPES: Final = frozenset({ChannelType.DATA, ChannelType.LIVE})

# Fetch to the end of the history.
TO_THE_END: Final = 1 << 64

T = TypeVar("T")
Start = Literal["now", "unread"]


@dataclass
class Recovery:
    """Fetches the messages that a client missed, while offline or in a gap, from its sync provider."""

    buffer: ReceiveBuffer
    _: KW_ONLY
    provider: SyncProvider | None
    commands: CommandProvider | None
    start: Start
    gap_wait_s: float
    is_own: Callable[[Message], bool]
    """Returns whether a message is an unanswered SEND of this client."""
    random: Random
    timeout_s: float | None = PROVIDER_TIMEOUT_S
    """For one request to a provider."""

    def __post_init__(self) -> None:
        self._tasks: asyncio.TaskGroup | None = None
        # Per channel: the seq to recover up to, and the running task.
        self._targets: dict[BufferKey, int] = {}
        self._tasks_by_channel: dict[BufferKey, asyncio.Task[None]] = {}
        self._pulls = asyncio.Semaphore(PULLS_LIMIT_COUNT)
        self._has_warned = False

    def warn_without_provider(self, event: str) -> None:
        """Log once that a client without a provider may have missed messages."""
        if self.provider is None and not self._has_warned:
            self._has_warned = True
            log.warning(
                "the client %s and may have missed messages. To fetch missed messages, pass calls=True or "
                "sync=HttpSyncProvider(admin, uid) to connect()",
                event,
            )

    async def load_positions(self) -> None:
        """Before the client is open, set the start position of the channels for which the application gave none."""
        if self.provider is not None:
            for head in await self.provider.channels():
                begin = head.last_seq if self.start == "now" else head.start_seq
                self.buffer.start((head.channel_id, head.channel_type, False), begin)
        if self.commands is not None and self.start == "now":
            for row in await self.commands.commands(PAGE_COUNT):
                self.buffer.remember_command(row.message_id)

    def attach(self, tasks: asyncio.TaskGroup) -> None:
        """After each login, resume fetching known gaps, and hold back new channels and live commands for the catch-up.

        New channels are held back until `catch_up` knows their positions.
        """
        self._tasks = tasks
        self._targets.clear()
        self._tasks_by_channel.clear()
        self.buffer.awaits_positions = self.provider is not None
        self.buffer.awaits_commands = self.commands is not None
        for key in list(self.buffer.channels):
            self.fetch_gap(key)

    def stop(self) -> None:
        self._tasks = None

    async def catch_up(self) -> None:
        """After each login, list the user's channels and fetch the messages sent while the client was offline."""
        provider = self.provider
        if provider is None:
            return
        try:
            heads: Sequence[ChannelHead] = await self.call_provider("channels", provider.channels)
        except SyncRefused as fault:
            log.warning("cannot fetch the messages that arrived while the client was offline, skipping them: %s", fault)
            heads = ()
        targets = {(head.channel_id, head.channel_type, False): head for head in heads}
        for key, head in targets.items():
            self.buffer.start(key, head.start_seq)
        self.buffer.start_remaining()
        for key, head in targets.items():
            self._targets[key] = head.last_seq
        for key in self.buffer.channels:
            if key[1] in UNLISTED_TYPES and not key[2] and key not in targets:
                self._targets[key] = TO_THE_END
        behind = [key for key in self._targets if self._target(key) is not None]
        remaining = iter(behind)

        async def recover_remaining() -> None:
            for key in remaining:
                await self._task_for(key)

        assert self._tasks is not None, "recovery needs a connection"
        await asyncio.gather(*(self._tasks.create_task(recover_remaining()) for _ in behind[:BACKLOG_LIMIT_COUNT]))

    async def catch_up_on_commands(self) -> None:
        """After each login, deliver missed command messages, and confirm them once the application has taken them."""
        provider = self.commands
        if provider is None:
            return
        try:
            is_full = True
            while is_full:
                rows = await self.call_provider("commands", lambda: provider.commands(PAGE_COUNT))
                if rows:
                    await self._hand_out_commands(provider, rows)
                # The server limits answers by size too.
                is_large = sum(len(row.payload) for row in rows) > FULL_BYTES
                is_full = len(rows) == PAGE_COUNT or is_large or isinstance(rows, PartOfPage)
        except SyncRefused as fault:
            log.warning(
                "cannot fetch the command messages that arrived while the client was offline, skipping them: %s", fault
            )
        self.buffer.release_commands()

    async def _hand_out_commands(self, provider: CommandProvider, rows: Sequence[Message]) -> None:
        for row in rows:
            self.buffer.add((row.channel_id, row.channel_type, True), row, 0)
        await self.buffer.wait_until_taken()
        last_seq = max(row.message_seq for row in rows)
        await self.call_provider("commands", lambda: provider.commands_taken(last_seq))

    def fetch_gap(self, key: BufferKey) -> None:
        """When a channel has a gap in its seqs, start a task that waits briefly and then fetches the missing messages.

        Does nothing if its task is running already. Without a sync provider the task skips the gap.
        """
        channel = self.buffer.channels.get(key)
        if self._tasks is None or channel is None or (end := channel.order.gap_end) is None:
            return
        # A gap that a command explains won't be filled by a late message: fetch at once.
        commands = self.buffer.channels.get((*key[:2], True))
        is_command = commands is not None and any(
            (channel.order.position or 0) < seq <= end for seq in commands.command_seqs
        )
        self._task_for(key, wait_s=0.0 if is_command else self.gap_wait_s)

    def fetch_later(self, key: BufferKey, seq: int) -> None:
        """Schedule fetching a live message from the sync provider, after it was dropped because the buffer was full."""
        if self._tasks is not None and self.provider is not None and seq and not key[2]:
            self._targets[key] = max(self._targets.get(key, 0), seq)
            self._task_for(key)

    def _task_for(self, key: BufferKey, *, wait_s: float = 0.0) -> asyncio.Task[None]:
        """Return the recovery task of a channel, starting it if needed."""
        task = self._tasks_by_channel.get(key)
        if task is None:
            assert self._tasks is not None, "recovery needs a connection"
            task = self._tasks_by_channel[key] = self._tasks.create_task(self._recover(key, wait_s))
        return task

    async def _recover(self, key: BufferKey, wait_s: float) -> None:
        try:
            await asyncio.sleep(wait_s)
            while (target := self._target(key)) is not None:
                await self._pull_page(key, target)
        finally:
            self._tasks_by_channel.pop(key, None)
            self._targets.pop(key, None)

    def _target(self, key: BufferKey) -> int | None:
        """Return the seq to recover up to, or None if nothing is missing."""
        channel = self.buffer.channels.get(key)
        if channel is None or channel.order.position is None:
            return None
        target = max(self._targets.get(key, 0), channel.order.gap_end or 0)
        return target if target > channel.order.position else None

    async def _pull_page(self, key: BufferKey, target: int) -> None:
        """Fetch one page of a channel's missed messages into the buffer, skipping seqs that the history lacks."""
        channel_id, channel_type, _ = key
        provider = self.provider
        position = self.buffer.open_channel(key).order.position
        assert position is not None
        if provider is None:
            self.warn_without_provider(f"found a gap in the message sequence of channel {channel_id!r}")
            self.buffer.skip(key, target)
            return
        page: Sequence[Message] = ()
        try:
            async with self._pulls:
                page = await self.call_provider(
                    "history", lambda: provider.pull(channel_id, channel_type, position, PAGE_COUNT)
                )
                # Holding the semaphore keeps the pages of thousands of chats from piling up for a slow application.
                await self.buffer.wait_for_queue()
        except SyncRefused as fault:
            log.warning(
                "cannot fetch the missed messages %d to %d of channel %s, skipping them: %s",
                position + 1,
                target,
                channel_id,
                fault,
            )
        for message in page:
            is_command = message.sync_once
            if self.is_own(message) or (is_command and self.buffer.knows_command(message.message_id)):
                self.buffer.sent(key, message.message_seq)
                continue
            if is_command:
                self.buffer.remember_command(message.message_id)
            self.buffer.add(key, message, 0)
        if len(page) == PAGE_COUNT or isinstance(page, PartOfPage):
            self.buffer.skip(key, page[-1].message_seq)
        elif target < TO_THE_END:
            self.buffer.skip(key, target)
        else:
            if page:
                self.buffer.skip(key, page[-1].message_seq)
            self._targets[key] = 0

    async def call_provider(self, what: str, request: Callable[[], Awaitable[T]]) -> T:
        """Call a sync, command or change provider, and retry transient errors without limit. Raises SyncRefused.

        Waits with backoff between the attempts.
        """
        failures_count = 0
        while True:
            try:
                async with provider_timeout(self.timeout_s):
                    return await call_function(request)
            except Exception as fault:
                if self._is_final(fault):
                    raise
                failures_count += 1
                delay_s = PROVIDER_BACKOFF.delay_s(failures_count, self.random)
                reason = describe_error(fault)
                log.warning("the sync provider failed to return %s (%s), retrying in %.1f s", what, reason, delay_s)
            await asyncio.sleep(delay_s)

    def _is_final(self, error: Exception) -> bool:
        if isinstance(error, TemporaryRefusal):
            # Before the first login, a wrong URL or token is more likely, and `connect` must not hang.
            return self._tasks is None
        return isinstance(error, SyncRefused) or is_bug(error)
