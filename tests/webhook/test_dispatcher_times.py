"""Delays of other chats while a back end refuses very many, in simulated time."""

import asyncio
import json
import os
from collections.abc import Mapping
from typing import Any

import pytest

from tests.simulation.loop import ProcessClock, ProcessLoop, Scheduler
from tests.webhook.backend import GROUP, NOTIFY, OFFLINE_EVENT, WebhookEnvironment
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.webhook.transport import DeliveryFailed, Outcome

CALM = ChannelId(2, "calm")
ANSWER_S = 0.1
TALK_S = int(os.environ.get("TALK_S", "15"))
LATEST_S = {NOTIFY: 5.0, OFFLINE_EVENT: 10.0}


class Slow:
    """A slow back end that records when it accepted each message."""

    name = "backend"

    def __init__(self, loop: ProcessLoop) -> None:
        self.loop = loop
        self.delivered_at: dict[tuple[str, str, int], float] = {}
        self.refusals = 0

    async def post(self, event: str, body: bytes, headers: Mapping[str, str]) -> None:
        if b'"channel_id":"odd' in body:
            self.refusals += 1
            raise DeliveryFailed("HTTP 500", Outcome.REFUSED)
        await asyncio.sleep(ANSWER_S)
        data: Any = json.loads(body)
        for item in data if isinstance(data, list) else [data]:
            self.delivered_at.setdefault((event, item["channel_id"], item["message_seq"]), self.loop.time())

    async def close(self) -> None: ...


@pytest.mark.slow
@pytest.mark.parametrize("refused", [int(os.environ.get("REFUSED_CHATS", "1000"))])
def test_very_many_refused_chats_do_not_delay_others(refused: int) -> None:
    scheduler, faults = Scheduler(), []
    loop = ProcessLoop(scheduler, "node", lambda text, error: faults.append((text, error)))
    sent: dict[tuple[str, int], float] = {}

    async def talk(env: WebhookEnvironment, channel: ChannelId, per_second: float, seconds: float) -> None:
        for seq in range(1, int(per_second * seconds) + 1):
            sent[channel.id, seq] = loop.time()
            await env.send(channel)
            await asyncio.sleep(1 / per_second)

    async def main() -> Slow:
        env = WebhookEnvironment(
            backend := Slow(loop), clock=ProcessClock(loop, 1_700_000_000_000), push_interval_ms=500
        )
        await env.start()
        await env.node.execute(env.node.slot("calm"), PutChannel(CALM, None, ["a", "b"]))
        talks = [loop.create_task(talk(env, *each, TALK_S)) for each in ((GROUP, 30), (CALM, 1))]
        await asyncio.sleep(5)
        for number in range(refused):
            await env.send(ChannelId(1, person_id("a", f"odd{number}")))
        # A new chat is not delayed either.
        await asyncio.sleep(1)
        sent["new", 1] = loop.time()
        await env.send(ChannelId(1, person_id("a", "new")))
        await asyncio.gather(*talks)
        await asyncio.sleep(max(LATEST_S.values()))
        await env.stop()
        return backend

    running = loop.create_task(main())
    scheduler.run(TALK_S + 60)
    delivered_at = running.result().delivered_at
    for event, latest_s in LATEST_S.items():
        late = {key: delivered_at.get((event, *key), 999.0) - at_s for key, at_s in sent.items()}
        assert max(late.values()) < latest_s, (event, max(late, key=late.__getitem__))
        print(event, refused, "refused, others delivered after", round(max(late.values()), 2), "s at most")
    assert faults == []
