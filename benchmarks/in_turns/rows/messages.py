"""Other kinds of messages: large, unstored, over WebSocket, to groups, streamed and edited."""

import itertools
import json
import random
from base64 import b64decode
from collections import Counter
from functools import partial

from benchmarks.in_turns.checks import check, wait_for_all
from benchmarks.in_turns.clients import JsonRpcClient
from benchmarks.in_turns.measuring import CALLERS_COUNT, Load
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import PAIRS_COUNT, Site, for_each, text, texts
from wukong.constants import GROUP, NO_PERSIST, SETTING_STREAM
from wukong.limits import KIB

IN_FLIGHT_COUNT = 2 * PAIRS_COUNT
SIZES = [{"size": 64}, {"size": 4096}]
DELTAS = [f"word{at} " for at in range(40)]
EDITED_COUNT = 10
"""The messages of each group that are edited in turn."""


@scenario("One-to-one message, {kib} KiB of random bytes", inputs=[{"kib": 1}, {"kib": 16}])
async def payloads(site: Site, kib: int) -> Rows:
    yield Load(await site.connect_pairs(payload=partial(random.randbytes, kib * KIB)), IN_FLIGHT_COUNT)


@scenario("no_persist message, one-to-one", "no_persist message, group of 50 (25 online)")
async def no_persist(site: Site) -> Rows:
    yield Load(await site.connect_pairs(flags=NO_PERSIST), IN_FLIGHT_COUNT)
    yield Load(await site.connect_group(50, 25, NO_PERSIST))


@scenario("JSON-RPC message over WebSocket, {size:,} bytes", inputs=SIZES)
async def websocket(site: Site, size: int) -> Rows:
    yield Load(await site.connect_pairs(payload=texts(size), kind=JsonRpcClient), IN_FLIGHT_COUNT)


@scenario(
    "Message to a group of {size:,} ({online} online)",
    inputs=[{"size": 50, "online": 25}, {"size": 1_000, "online": 200}],
)
async def fan_out(site: Site, size: int, online: int) -> Rows:
    yield Load(await site.connect_group(size, online))


@scenario("Stream delta, {listeners} listening", inputs=[{"listeners": 1}, {"listeners": 50}])
async def streams(site: Site, listeners: int) -> Rows:
    writer, *uids = site.new_uids(1 + listeners)
    clients = await site.connect(uids)
    groups = await for_each(range(CALLERS_COUNT), lambda _: site.create_group([writer, *uids]))
    await for_each(groups, lambda group: site.api_send(writer, group, GROUP, text()))
    written: list[str] = []

    async def stream(caller: int) -> None:
        number, group = site.new_id("m"), groups[caller]
        await site.api_send(writer, group, GROUP, text(), client_msg_no=number, setting=SETTING_STREAM)
        message = {"from_uid": writer, "channel_id": group, "channel_type": GROUP, "client_msg_no": number}
        for at, delta in enumerate(DELTAS):
            payload = {"kind": "text", "delta": delta}
            await site.post("/message/event", **message, event_id=str(at), event_type="stream.delta", payload=payload)
        await site.post("/message/event", **message, event_id="end", event_type="stream.finish")
        written.append(group)

    def count_missing() -> int:
        return sum(max(0, len(written) * len(DELTAS) - client.events["stream.delta"]) for client in clients)

    async def verify() -> None:
        [message] = await site.history(uids[0], written[-1], 0, 1, include_event_meta=1, event_summary_mode="full")
        check("".join(DELTAS) in json.dumps(message), "the history lacks a stream's text")

    yield Load(stream, weight=len(DELTAS), finish=partial(wait_for_all, count_missing, "deltas"), verify=verify)


@scenario("Edit, {size:,} bytes", inputs=SIZES)
async def edits(site: Site, size: int) -> Rows:
    author, reader = site.new_uids(2)
    await site.connect([reader])
    payloads = texts(size)
    groups = await for_each(range(CALLERS_COUNT), lambda _: site.create_group([author, reader]))
    sent = await for_each(groups * EDITED_COUNT, lambda group: site.api_send(author, group, GROUP, payloads()))
    turns = [itertools.cycle(each["message_id"] for each in sent[at::CALLERS_COUNT]) for at in range(CALLERS_COUNT)]
    versions: Counter[int] = Counter()
    latest: dict[int, bytes] = {}

    async def edit(caller: int) -> None:
        message_id = next(turns[caller])
        latest[message_id] = payloads()
        where = {"channel_id": groups[caller], "channel_type": GROUP, "message_id": str(message_id)}
        expected = {"expected_version": str(versions[message_id]), "expected_content_epoch": "0"}
        change = {"login_uid": author, "request_id": site.new_id("r"), "payload": latest[message_id]}
        await site.post("/message/update", where | expected | change)
        versions[message_id] += 1

    async def verify() -> None:
        pages = await for_each(groups, lambda group: site.history(reader, group, 0, EDITED_COUNT))
        stored = {message["message_id"]: b64decode(message["payload"]) for page in pages for message in page}
        check(latest.items() <= stored.items(), "the history lacks an edit")

    yield Load(edit, verify=verify)
