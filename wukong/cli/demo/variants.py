"""The delivery tests of `wukong demo`.

They look for this bug of WuKongIM v2.2.5: the HTTP API has confirmed that user U was added to a channel, the next
message is stored and reaches the other members, but U never gets it. They use only routes and packets that all
versions have.

    scene      user "123" sends to a channel while "456" and "789" are added
    fresh      a new channel with A; B is added; A sends at once. Each round has a new channel
    stream     A sends without a pause while users are added one by one; each must get all that was sent after the add
    commands   A sends a command message to a group, B is added, A sends another one: B must get that one

All users stay connected, so every message must be pushed. A message received twice counts as a duplicate, one whose
seq is not above the previous one as out of order.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from wukong.cli.common.output import warn
from wukong.cli.common.raw_connection import RawConnection, shared_login_token
from wukong.client.admin import AdminClient
from wukong.client.errors import ApiUnavailable, ConnectFailed, ConnectionLost
from wukong.constants import NO_PERSIST, RED_DOT, SYNC_ONCE, ChannelType
from wukong.protocol.packets import Recv, Sendack
from wukong.protocol.reasons import ReasonCode

STREAM_ADDS_DIVISOR: Final = 2
STREAM_SENDS_PER_S: Final = 200
STREAM_WINDOW: Final = 50
STREAM_TAIL_S: Final = 0.5
QUIET_S: Final = 1.0


@dataclass
class VariantResult:
    """Result of one delivery test of `wukong demo`. Its fields are those of --json."""

    variant: str
    expected: int = 0
    """Deliveries that must happen."""
    missed: int = 0
    doubles: int = 0
    out_of_order: int = 0
    refused: int = 0
    """SENDs of members that the server refused."""
    seconds: float = 0.0

    def __post_init__(self) -> None:
        self.started_s = time.monotonic()

    @property
    def is_clean(self) -> bool:
        return not (self.missed or self.doubles or self.out_of_order or self.refused)


class Recipient:
    """Records the messages that one user receives, in order of arrival.

    is_ordered: all messages are from one channel, so their seqs must increase.
    """

    def __init__(self, *, is_ordered: bool = True) -> None:
        self._is_ordered = is_ordered
        self.received: list[tuple[str, int]] = []
        self.last_received_s = 0.0

    def on_recv(self, connection: RawConnection, packet: Recv) -> None:
        self.received.append((packet.client_msg_no, packet.message_seq if self._is_ordered else 0))
        self.last_received_s = time.monotonic()

    def evaluate(self, expected: Sequence[str], result: VariantResult) -> None:
        """Count missed, duplicate and misplaced messages. expected: client_msg_nos in the order of sending."""
        seen_numbers: set[str] = set()
        last_seq = 0
        for number, seq in self.received:
            if number in seen_numbers:
                result.doubles += 1
            elif seq and seq <= last_seq:
                result.out_of_order += 1
            seen_numbers.add(number)
            last_seq = max(last_seq, seq)
        result.expected += len(expected)
        result.missed += sum(number not in seen_numbers for number in expected)


@dataclass
class Demo:
    """One run of all delivery tests of `wukong demo`, against the nodes of a cluster in turn.

    Nodes that cannot be reached are removed from `admins` and `addresses`.
    """

    admins: list[AdminClient]
    addresses: list[tuple[str, int]]
    on_progress: Callable[[str], None]
    wait_s: float
    """Longest time that a delivery may take."""

    def __post_init__(self) -> None:
        self._run_id = f"{int(time.time() * 10) & 0xFFFFFF:x}"
        self._connections: list[RawConnection] = []
        self._refused = 0
        self._token = ""

    async def run(self, rounds_count: int) -> tuple[dict[str, list[str]], list[VariantResult]]:
        """Run all delivery tests. Return the texts that each user of the first test received, and the results."""
        self._token = await self._in_turn(0, self.addresses, lambda node: shared_login_token(*node))
        self.on_progress("adding two users to a channel")
        scene, received = await self.run_scene()
        return received, [
            scene,
            await self.run_rounds("fresh", rounds_count, RED_DOT),
            await self.run_stream(max(1, rounds_count // STREAM_ADDS_DIVISOR)),
            await self.run_rounds("commands", rounds_count, SYNC_ONCE | NO_PERSIST),
        ]

    async def _in_turn[T, R](self, turn: int, nodes: list[T], work: Callable[[T], Awaitable[R]]) -> R:
        """Call `work` with the node whose turn it is. An unreachable node is removed, and the next one is used."""
        while True:
            node = nodes[turn % len(nodes)]
            try:
                return await work(node)
            except (ApiUnavailable, ConnectFailed) as fault:
                if len(nodes) == 1:
                    raise
                warn(f"{fault}; continuing with the other nodes")
                nodes.remove(node)

    async def _create(self, turn: int, channel: str, uids: Sequence[str]) -> None:
        await self._in_turn(
            turn, self.admins, lambda admin: admin.create_channel(channel, ChannelType.GROUP, subscribers=uids)
        )

    async def _add(self, turn: int, channel: str, uid: str) -> None:
        await self._in_turn(turn, self.admins, lambda admin: admin.add_subscribers(channel, ChannelType.GROUP, [uid]))

    async def _log_in(self, name: str, *, is_ordered: bool = True) -> tuple[RawConnection, Recipient]:
        recipient = Recipient(is_ordered=is_ordered)
        turn, uid, token = len(self._connections), f"{name}_{self._run_id}", self._token
        if token:
            await self._in_turn(turn, self.admins, lambda admin: admin.set_token(uid, token))
        connection = await self._in_turn(
            turn,
            self.addresses,
            lambda node: RawConnection.open(*node, uid, token, on_recv=recipient.on_recv, on_sendack=self._on_sendack),
        )
        self._connections.append(connection)
        return connection, recipient

    def _on_sendack(self, connection: RawConnection, packet: Sendack) -> None:
        self._refused += packet.reason_code != ReasonCode.SUCCESS

    async def _finish(
        self, result: VariantResult, expected_by_recipient: Sequence[tuple[Recipient, Sequence[str]]]
    ) -> None:
        """Wait for the expected messages, evaluate the test and disconnect its users.

        Gives up `wait_s` after the last arrival. When all have arrived, waits QUIET_S longer for duplicates.
        """
        started = time.monotonic()
        missing = [(recipient, set(expected)) for recipient, expected in expected_by_recipient]
        while missing:
            for recipient, expected in missing:
                expected.difference_update(number for number, _ in recipient.received)
            missing = [(recipient, expected) for recipient, expected in missing if expected]
            last = max(recipient.last_received_s for recipient, _ in expected_by_recipient)
            if time.monotonic() - max(started, last) > self.wait_s:
                break
            await asyncio.sleep(0.01)
        else:
            await asyncio.sleep(QUIET_S)
        for recipient, texts in expected_by_recipient:
            recipient.evaluate(texts, result)
        result.refused, self._refused = self._refused, 0
        result.seconds = round(time.monotonic() - result.started_s, 3)
        was_disconnected = any(connection.closed for connection in self._connections)
        for connection in self._connections:
            connection.close()
        self._connections.clear()
        await asyncio.sleep(0.1)
        if result.missed and was_disconnected:
            raise ConnectionLost(
                f'the test "{result.variant}" has no result, because a node closed a connection during the test. Run '
                "the demo again; you do not need to restart that node"
            )

    async def run_scene(self) -> tuple[VariantResult, dict[str, list[str]]]:
        """Run the first test: one user sends to a channel while two others are added.

        Returns the result and the texts that each user received.
        """
        result = VariantResult("scene")
        channel = f"ch_123_{self._run_id}"
        names = ("123", "456", "789")
        members = [await self._log_in(name) for name in names]
        sender, _ = members[0]
        expected_by_recipient: list[tuple[Recipient, list[str]]] = [(recipient, []) for _, recipient in members]

        def send_text(present_count: int, text: str) -> None:
            payload = f'{{"type":1,"content":"{text}"}}'.encode()
            sender.send(channel, ChannelType.GROUP, payload, text, RED_DOT)
            for _, texts in expected_by_recipient[1:present_count]:
                texts.append(text)

        await self._create(0, channel, [sender.uid])
        send_text(1, "alone")
        for number, (member, _) in enumerate(members[1:], start=2):
            await self._wait_for_sendacks(sender)
            await self._add(number, channel, member.uid)
            send_text(number, f"hello {names[number - 1]}")
        send_text(3, "hello all")
        await self._finish(result, expected_by_recipient)
        received = ([text for text, _ in recipient.received] for _, recipient in members)
        return result, dict(zip(names, received, strict=True))

    async def run_rounds(self, name: str, rounds_count: int, flags: int) -> VariantResult:
        """Test that a member gets a message sent right after they were added, with a new channel in each round.

        If flags has SYNC_ONCE, A also sends a command message before B is added.
        """
        result = VariantResult(name)
        sender, _ = await self._log_in("a")
        member, recipient = await self._log_in("b", is_ordered=False)
        expected = []
        for number in range(rounds_count):
            if number % 50 == 0:
                self.on_progress(f"{name}: {number} of {rounds_count} channels")
            channel = f"{name}_{self._run_id}_{number}"
            await self._create(number, channel, [sender.uid])
            if flags & SYNC_ONCE:
                sender.send(channel, ChannelType.GROUP, b'{"cmd":"typing"}', f"before-{number}", flags)
                await self._wait_for_sendacks(sender)
            await self._add(number + 1, channel, member.uid)
            expected.append(f"{name}-{number}")
            sender.send(channel, ChannelType.GROUP, b'{"type":1,"content":"hello"}', expected[-1], flags)
        await self._finish(result, [(recipient, expected)])
        return result

    async def _wait_for_sendacks(self, sender: RawConnection) -> None:
        """Wait for the sender's SENDACKs before a member is added; at most `wait_s`.

        Otherwise the add can overtake a message. The bug with command messages needs the first one to be handled.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.wait_s):
                while sender.in_flight:
                    await asyncio.sleep(0.001)

    async def run_stream(self, adds_count: int) -> VariantResult:
        """Test that users added during a continuous flow of messages get all that are sent afterwards."""
        result = VariantResult("stream")
        channel = f"stream_{self._run_id}"
        sender, sender_recipient = await self._log_in("a")
        existing_member, existing_recipient = await self._log_in("old")
        self.on_progress(f"stream: {adds_count} logins")
        new_members = [await self._log_in(f"u{number}") for number in range(adds_count)]
        await self._create(0, channel, [sender.uid, existing_member.uid])
        sent: list[str] = []

        async def keep_sending() -> None:
            while True:
                if sender.in_flight < STREAM_WINDOW:
                    sent.append(f"stream-{len(sent)}")
                    sender.send(channel, ChannelType.GROUP, b'{"type":1,"content":"stream"}', sent[-1], RED_DOT)
                await asyncio.sleep(1 / STREAM_SENDS_PER_S)

        sending = asyncio.create_task(keep_sending())
        start_indexes = {existing_recipient: 0}
        try:
            for number, (member, recipient) in enumerate(new_members):
                if number % 25 == 0:
                    self.on_progress(f"stream: {number} of {adds_count} added, {len(sent)} sent")
                await self._add(number, channel, member.uid)
                # Messages sent before this point may or may not reach the user; later ones must.
                start_indexes[recipient] = len(sent)
            await asyncio.sleep(STREAM_TAIL_S)
        finally:
            sending.cancel()
        self.on_progress(f"stream: {len(sent)} sent, waiting for the deliveries")
        expected_by_recipient = [(recipient, sent[start:]) for recipient, start in start_indexes.items()]
        await self._finish(result, [(sender_recipient, []), *expected_by_recipient])
        return result
