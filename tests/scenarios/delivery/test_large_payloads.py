"""Forwarded chats: payloads of the maximum size on every path into and out of the server."""

import asyncio
import json
from collections.abc import Callable

import pytest

from tests.scenarios.conftest import Clients
from tests.scenarios.room import Room
from tests.support.http import Api, payload_of
from tests.support.server import ServerProcess
from tests.support.webhooks import webhook_receiver
from tests.support.wire import GROUP, PERSON, SUCCESS, Kind, fence, unique
from wukong.client import AdminClient, ApiRefused, HttpSyncProvider, connect
from wukong.limits import MAX_PAYLOAD_BYTES

PAYLOAD_ERROR = 9
FORWARDED = (
    json.dumps({"type": 11, "msgs": [{"from": "bob", "content": "x" * 490}] * 970}).encode().ljust(MAX_PAYLOAD_BYTES)
)


async def test_a_forwarded_chat_reaches_every_kind_of_client_and_every_list(
    api: Api, clients: Clients, room: Room
) -> None:
    sender = await clients.connect(unique("a"))
    others = [await clients.connect(unique("u"), kind) for kind in Kind]
    offline = unique("offline")
    await room.create([sender.uid, offline, *(client.uid for client in others)])
    assert (await room.send(sender, b"x" * (MAX_PAYLOAD_BYTES + 1))).reason_code == PAYLOAD_ERROR
    assert (await room.send(sender, FORWARDED)).reason_code == SUCCESS
    await api.send(sender.uid, room.id, FORWARDED)
    await api.send(sender.uid, room.id, FORWARDED, no_persist=True)
    await api.send(sender.uid, room.id, FORWARDED, sync_once=True)
    await api.send_each(sender.uid, [client.uid for client in others], FORWARDED, no_persist=False)
    await fence(api, others)
    for client in others:
        # The group gets a client's message, an HTTP message, an unstored one and a command. The user gets one message.
        assert [each.payload for each in client.received] == [FORWARDED] * 5, client.kind
    assert [payload_of(each) for each in await api.history(offline, room.id)] == [FORWARDED] * 2
    recents = (await api.conversations(offline, msg_count=20))[room.id]["recents"]
    assert [payload_of(each) for each in recents] == [FORWARDED] * 2
    assert [payload_of(each) for each in await api.commands(offline)] == [FORWARDED]


async def test_a_client_that_reads_slowly_gets_two_large_messages_and_small_ones_behind_them(
    api: Api, clients: Clients, room: Room
) -> None:
    slow = await clients.connect(unique("slow"), Kind.TCP)
    await room.create([slow.uid])
    slow.stop_reading()
    for payload in (FORWARDED, b"small", FORWARDED, b"small"):
        await api.send("back end", room.id, payload)
    slow.resume_reading()
    await slow.until_received(4)
    assert [each.payload for each in slow.received] == [FORWARDED, b"small", FORWARDED, b"small"]


async def test_the_webhook_delivers_a_forwarded_chat(own_server: Callable[..., ServerProcess]) -> None:
    with webhook_receiver() as back_end:
        server = own_server(webhook={"httpAddr": back_end.address})
        server.start()
        async with AdminClient(server.http_url) as admin:
            await admin.create_channel("lunch", GROUP, subscribers=["alice", "bob"])
            await admin.send_message("lunch", GROUP, FORWARDED, from_uid="alice")
        assert await asyncio.to_thread(back_end.wait, lambda: len(back_end.requests) == 2)
        for event in ("msg.notify", "msg.offline"):
            assert [payload_of(item) for item in back_end.items(event)] == [FORWARDED]


async def test_a_bot_reads_a_history_of_forwarded_chats_that_is_larger_than_one_response(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server()
    server.start()
    count = 60
    async with AdminClient(server.http_url) as admin:
        await admin.create_channel("lunch", GROUP, subscribers=["alice", "bot"])
        for _ in range(count):
            await admin.send_message("lunch", GROUP, FORWARDED, from_uid="alice")
        sync = HttpSyncProvider(admin, "bot")
        async with connect(f"127.0.0.1:{server.tcp_port}", "bot", sync=sync, start="unread") as bot:
            seqs = [(await anext(bot)).message_seq for _ in range(count)]
            assert seqs == list(range(1, count + 1))
            assert (await bot.send("alice", PERSON, FORWARDED)).message_seq == 1


async def test_an_operator_can_lower_the_limit_and_the_error_names_the_setting(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server(wukong={"payloadBytes": "32KiB"})
    server.start()
    async with AdminClient(server.http_url) as admin:
        await admin.send_message("bob", PERSON, b"x" * 32_768, from_uid="alice")
        with pytest.raises(ApiRefused, match=r"32769 bytes; the limit is 32768 \(wukong.payloadBytes\)"):
            await admin.send_message("bob", PERSON, b"x" * 32_769, from_uid="alice")
