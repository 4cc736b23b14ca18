"""A running server, with what its backend and its users do."""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from benchmarks.in_turns.back_end import EventBackEnd
from benchmarks.in_turns.checks import Busy, WrongResult, check_reason, error_of_status
from benchmarks.in_turns.clients import Client, TcpClient
from benchmarks.in_turns.light_http import LightClient
from benchmarks.in_turns.measuring import TIMEOUT_S, Meter
from benchmarks.in_turns.stages import Stage
from benchmarks.servers import Installation
from wukong.constants import GROUP, PERSON, RED_DOT, DeviceFlag, DeviceLevel

TOKEN = "secret"
PAIRS_COUNT = 50
_RETRIES_COUNT = 50
_MEMBERS_PER_REQUEST = 5_000
_WORDS = ["see", "you", "at", "lunch", "today", "thanks", "the", "report", "is", "late", "call", "me", "when", "ready"]

type Sender = Callable[[int], Awaitable[str]]
"""Sends a message for the caller with this number, as `Site.deliver` does."""


def texts(size_bytes: int = 64) -> Callable[[], bytes]:
    """A source of text messages of this size, which are made in advance."""

    def make() -> bytes:
        content = " ".join(random.choices(_WORDS, k=size_bytes // 3))[: size_bytes - 23]
        # The keys are sorted, in case a server decodes and encodes the payload.
        return msgspec.json.encode({"content": content, "type": 1})

    return itertools.cycle([make() for _ in range(500)]).__next__


text = texts()


async def for_each[T, R](items: Iterable[T], action: Callable[[T], Awaitable[R]], at_once: int = 128) -> list[R]:
    """Run an action for many items concurrently, and return the results in order."""
    results, queue = {}, enumerate(items)

    async def work() -> None:
        for at, item in queue:
            async with asyncio.timeout(TIMEOUT_S):
                results[at] = await action(item)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(at_once):
            tasks.create_task(work())
    return [results[at] for at in range(len(results))]


async def retrying[T](request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request while the server is busy, as apps and backends do."""
    for attempt in range(_RETRIES_COUNT):
        with suppress(Busy):
            return await request()
        await asyncio.sleep(min(0.002 * 2**attempt, 0.2))
    return await request()


class Delivery(NamedTuple):
    """A message that is on its way to connected users."""

    payload: bytes
    missing_uids: set[str]
    is_done: asyncio.Future[None]


class Site:
    """Connections and requests go to random nodes. seconds, rounds_count: of the measurements of each row."""

    def __init__(
        self, installation: Installation, stage: Stage, back_end: EventBackEnd, seconds: float, rounds_count: int
    ) -> None:
        self.installation, self.back_end = installation, back_end
        self.seconds, self.rounds_count = seconds, rounds_count
        self.meter = Meter(installation)
        self.clients: list[Client] = []
        self._has_tokens = stage.has_tokens
        self._http = [LightClient(f"http://127.0.0.1:{node.http_port}") for node in installation.configs]
        self._numbers = itertools.count()
        self._deliveries: dict[str, Delivery] = {}

    def new_id(self, prefix: str = "u") -> str:
        return f"{prefix}{next(self._numbers):08}"

    def new_uids(self, count: int) -> list[str]:
        return [self.new_id() for _ in range(count)]

    async def disconnect(self) -> None:
        clients, self.clients = self.clients, []
        await asyncio.gather(*(client.close() for client in clients))
        for http in self._http:
            http.close()

    # The backend ------------------------------------------------------------------------------------------------------

    async def post(self, path: str, body: object = None, /, **fields: object) -> Any:
        return await self.post_to(random.randrange(len(self._http)), path, body or fields)

    async def post_to(self, node: int, path: str, body: object) -> Any:
        """node: any number. Equal numbers mean the same node."""
        http, data = self._http[node % len(self._http)], msgspec.json.encode(body)

        async def request() -> Any:
            status, response = await http.post(path, data)
            # WuKongIM v3 has no status of its own for being too busy for an event.
            if status == 400 and path == "/message/event":
                raise Busy(f"{path}: {response.decode(errors='replace')}")
            if status != 200:
                raise error_of_status(status, f"{path}: {response.decode(errors='replace')}")
            return msgspec.json.decode(response)

        return await retrying(request)

    async def set_token(self, uid: str, token: str = TOKEN) -> None:
        await self.post(
            "/user/token", uid=uid, token=token, device_flag=DeviceFlag.WEB, device_level=DeviceLevel.MASTER
        )

    async def add_members(self, group: str, uids: Sequence[str]) -> None:
        await self.post("/channel/subscriber_add", channel_id=group, channel_type=GROUP, subscribers=uids)

    async def create_group(self, uids: Sequence[str]) -> str:
        group = self.new_id("g")
        first, *rest = itertools.batched(uids, _MEMBERS_PER_REQUEST)
        await self.post("/channel", channel_id=group, channel_type=GROUP, subscribers=first)
        for batch in rest:
            await self.add_members(group, batch)
        return group

    async def api_send(self, uid: str, channel: str, channel_type: int, payload: bytes, **more: object) -> Any:
        chat = {"from_uid": uid, "channel_id": channel, "channel_type": channel_type}
        body = {"header": {"red_dot": 1}, "client_msg_no": self.new_id("m"), "payload": payload, **chat, **more}

        async def request() -> Any:
            response = await self.post("/message/send", body)
            # In the API of v3, a rejected message has status 200 too.
            if "reason" in response:
                check_reason(response["reason"])
            return response

        return await retrying(request)

    async def history(self, uid: str, group: str, last_seq: int, limit: int, **more: object) -> list[Any]:
        """A group's messages up to `last_seq`, or the latest ones if that is 0."""
        page = {"start_message_seq": last_seq, "limit": limit, "pull_mode": 0, **more}
        found = await self.post("/channel/messagesync", login_uid=uid, channel_id=group, channel_type=GROUP, **page)
        return found["messages"]

    async def create_history(self, uids: Sequence[str], length: int) -> str:
        """Create a group in which the first user has sent this many messages."""
        group = await self.create_group(uids)
        [writer] = await self.connect(uids[:1])
        await for_each(range(length), lambda _: self.deliver(writer, group, GROUP, [], text()))
        await writer.close()
        return group

    # Users ------------------------------------------------------------------------------------------------------------

    async def log_in[C: Client](self, uid: str, kind: type[C] = TcpClient, token: str = TOKEN) -> C:
        client = kind(uid, self._on_message)
        await client.log_in(random.choice(self.installation.configs), token)
        self.clients.append(client)
        return client

    async def connect[C: Client](self, uids: Sequence[str], kind: type[C] = TcpClient) -> list[C]:
        if self._has_tokens:
            await for_each(uids, self.set_token)
        return await for_each(uids, lambda uid: self.log_in(uid, kind))

    def expect(self, client_msg_no: str, payload: bytes, uids: Iterable[str]) -> asyncio.Future[None]:
        """Return a future that is done when these users have received a message that is about to be sent."""
        delivery = Delivery(payload, set(uids), asyncio.get_running_loop().create_future())
        if delivery.missing_uids:
            self._deliveries[client_msg_no] = delivery
        else:
            delivery.is_done.set_result(None)
        return delivery.is_done

    def _on_message(self, uid: str, client_msg_no: str, payload: bytes) -> None:
        delivery = self._deliveries.get(client_msg_no)
        if delivery is None or delivery.is_done.done():
            return
        delivery.missing_uids.discard(uid)
        if payload != delivery.payload:
            delivery.is_done.set_exception(WrongResult("a message has arrived with another payload"))
        elif not delivery.missing_uids:
            self._deliveries.pop(client_msg_no).is_done.set_result(None)

    async def deliver(
        self, sender: Client, channel: str, channel_type: int, uids: Iterable[str], payload: bytes, flags: int = RED_DOT
    ) -> str:
        """Send a message, and wait until it is acknowledged and these users have it. Return its client_msg_no."""
        number = self.new_id("m")
        arrival = self.expect(number, payload, uids)
        await retrying(lambda: sender.send(channel, channel_type, number, payload, flags))
        await arrival
        return number

    async def connect_pairs(
        self,
        count: int = PAIRS_COUNT,
        payload: Callable[[], bytes] = text,
        kind: type[Client] = TcpClient,
        flags: int = RED_DOT,
    ) -> Sender:
        """Connect pairs of users. Each caller sends in the chat of one pair."""
        senders, receivers = [await self.connect(self.new_uids(count), kind) for _ in range(2)]

        def send(caller: int) -> Awaitable[str]:
            uid = receivers[caller % count].uid
            return self.deliver(senders[caller % count], uid, PERSON, [uid], payload(), flags)

        await for_each(range(count), send)  # The first message of a chat costs more than the others.
        return send

    async def connect_group(self, size: int, online_count: int, flags: int = RED_DOT) -> Sender:
        """Create a group with some connected members. Each caller sends as one of them."""
        members = self.new_uids(size)
        group = await self.create_group(members)
        clients = await self.connect(members[:: size // online_count])
        uids = {client.uid for client in clients}

        def send(caller: int) -> Awaitable[str]:
            sender = clients[caller % online_count]
            return self.deliver(sender, group, GROUP, uids - {sender.uid}, text(), flags)

        await for_each([0], send)
        return send
