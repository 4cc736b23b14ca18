"""Delivery guarantees of the client while a real server is killed and restarted with the same data."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.binary_client import connect
from tests.support.server import ServerProcess
from tests.support.waiting import until
from wukong.client import AdminClient, Backoff, ChannelType, Client, HttpSyncProvider, State

GROUP = ChannelType.GROUP
KILLS_COUNT = 3
SENDERS_COUNT = 20
TIMEOUT_S = 60


@pytest.fixture
def node(starts_server: None, tmp_path: Path) -> Iterator[ServerProcess]:
    process = ServerProcess(tmp_path / "node")
    process.start()
    yield process
    process.kill()
    assert process.complaints() == []


def crash_and_restart(node: ServerProcess) -> None:
    node.kill()
    node.run_with(node.directory / "wk.yaml")
    node.wait_ready()


async def test_messages_survive_server_crashes_once_and_in_order(node: ServerProcess) -> None:
    tcp = f"127.0.0.1:{node.tcp_port}"
    backoff = Backoff(base_s=0.05, cap_s=0.3)
    async with AdminClient(node.http_url) as admin:
        await admin.create_channel("g", subscribers=["ann", "ben"])
        sync = {uid: HttpSyncProvider(admin, uid) for uid in ("ann", "ben")}
        async with (
            connect(tcp, "ann", sync=sync["ann"], backoff=backoff) as ann,
            connect(node.ws_url, "ben", sync=sync["ben"], backoff=backoff) as ben,
        ):
            stop = asyncio.Event()
            received: list[tuple[int, str]] = []
            sent: dict[str, int] = {}
            receiving = asyncio.create_task(_receive(ben, received))
            sending = [asyncio.create_task(_send(ann, f"{number}", stop, sent)) for number in range(SENDERS_COUNT)]
            for _ in range(KILLS_COUNT):
                count = len(sent) + 200
                await until(lambda count=count: len(sent) >= count)
                await asyncio.to_thread(crash_and_restart, node)
            stop.set()
            async with asyncio.timeout(TIMEOUT_S):
                await asyncio.gather(*sending)
                await ben.wait_for(State.SYNCED)
                await until(lambda: len(received) >= len(sent))
            receiving.cancel()
            last_seq = await admin.max_message_seq("g", GROUP)
    # Every acknowledged message is stored once, and the receiver gets all of them in order.
    assert last_seq == len(sent)
    assert [seq for seq, _ in received] == list(range(1, last_seq + 1))
    assert {text: seq for seq, text in received} == sent
    # The texts of each sender are in order too, because they wait for each SENDACK.
    for number in range(SENDERS_COUNT):
        mine = [int(text.split("-")[1]) for _, text in received if text.startswith(f"{number}-")]
        assert mine == list(range(len(mine)))


async def _send(client: Client, name: str, stop: asyncio.Event, sent: dict[str, int]) -> None:
    count = 0
    while not stop.is_set():
        text = f"{name}-{count}"
        sent[text] = (await client.send("g", GROUP, text, timeout=TIMEOUT_S)).message_seq
        count += 1


async def _receive(client: Client, received: list[tuple[int, str]]) -> None:
    async for message in client:
        # Append one at a time, because other tasks read the list.
        received.append((message.message_seq, message.payload.decode()))  # noqa: PERF401


async def test_offline_device_gets_a_new_conversation_from_its_start(node: ServerProcess) -> None:
    tcp = f"127.0.0.1:{node.tcp_port}"
    is_online = asyncio.Event()
    is_online.set()

    async def address_when_online() -> str:
        await is_online.wait()
        return tcp

    chats = {"new": GROUP, "old": GROUP, "ann": ChannelType.PERSON}
    async with AdminClient(node.http_url) as admin:
        await admin.create_channel("known", subscribers=["ann", "ben"])
        await admin.send_message("known", GROUP, "hello", from_uid="ann")
        async with connect(address_when_online, "ben", device_id="pad", sync=HttpSyncProvider(admin, "ben")) as pad:
            await pad.wait_for(State.SYNCED)
            is_online.clear()
            await asyncio.to_thread(crash_and_restart, node)
            await admin.create_channel("old", subscribers=["ann"])
            await admin.send_message("old", GROUP, "before ben", from_uid="ann")
            for chat in ("new", "old"):
                await admin.create_channel(chat, subscribers=["ann", "ben"])
            async with connect(tcp, "ann") as ann, connect(tcp, "ben", device_id="phone") as phone:
                for chat, kind in chats.items():
                    to_ben = "ben" if kind == ChannelType.PERSON else chat
                    await ann.send(to_ben, kind, "one")
                    await phone.send(chat, kind, "two")
                    await ann.send(to_ben, kind, "three")
            is_online.set()
            received: dict[str, list[str]] = {chat: [] for chat in chats}
            async with asyncio.timeout(TIMEOUT_S):
                for _ in range(3 * len(chats)):
                    message = await anext(pad)
                    received[message.channel_id].append(message.text)
    assert received == {chat: ["one", "two", "three"] for chat in chats}
