"""Random tests of delivery to a back end that refuses, hangs, crashes and disappears.

No event is lost, the order in each chat holds, and only refused events wait or become dead letters.
"""

import asyncio
import random
from typing import Any

import pytest

from tests.support.seeds import seeds
from tests.webhook.backend import NOTIFY, OFFLINE_EVENT, FakeBackEnd, WebhookEnvironment
from tests.webhook.conftest import Make
from wukong.channel.integrations.dead_letters import list_dead_letters
from wukong.channel.integrations.webhooks import EVENT_NAMES
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.webhook.queues import TRUSTED, EventQueue, SlotQueues
from wukong.webhook.transport import Outcome

CHATS = 12


class Moody(FakeBackEnd):
    """A back end that never accepts some messages, each in its own way, and has outages."""

    def __init__(self, random: random.Random) -> None:
        super().__init__(self.answer)
        self.bad = {(f"p{random.randrange(CHATS)}", random.randrange(1, 12)) for _ in range(random.choice((0, 1, 4)))}
        self.way = random.choice([False, False, Outcome.UNANSWERED, Outcome.CONNECTION_LOST])
        if self.way is Outcome.CONNECTION_LOST:
            # Several crashing messages may incriminate others that were in the same requests.
            self.bad = set(sorted(self.bad)[:1])
        self.mood: bool | Outcome = True

    def answer(self, event: str, data: Any) -> bool | Outcome:
        items = data if isinstance(data, list) else [data]
        if self.mood is not True:
            return self.mood
        if self.bad.isdisjoint((item["channel_id"], item["message_seq"]) for item in items):
            return True
        if self.way is Outcome.CONNECTION_LOST:
            self.crash()
        return self.way


async def talk(env: WebhookEnvironment, main: Moody, random: random.Random) -> dict[str, int]:
    """Send messages to random chats. Returns how many each chat has."""
    sent = dict.fromkeys((f"p{number}" for number in range(CHATS)), 0)
    outages = 0 if main.way is Outcome.CONNECTION_LOST else random.randrange(3)
    for _ in range(random.randrange(50, 200)):
        uid = random.choice(list(sent))
        await env.send(ChannelId(1, person_id("a", uid)))
        sent[uid] += 1
        if random.random() < 0.1:
            await asyncio.sleep(random.choice((0, 0.001, 0.01)))
        if main.mood is not True and random.random() < 0.2:
            main.mood = True
        elif main.mood is True and outages and random.random() < 0.05:
            # After more crashes an event may count as a crashing one itself.
            outages -= 1
            main.mood = random.choice([False, Outcome.UNREACHABLE, Outcome.CONNECTION_LOST, Outcome.UNANSWERED])
        if random.random() < 0.02:
            env.lead(False)
            await asyncio.sleep(0)
            env.lead(True)
    main.mood = True
    return sent


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(1, 4)))
@pytest.mark.parametrize("event", [NOTIFY, OFFLINE_EVENT])
async def test_all_accepted_events_are_delivered_in_order_whatever_the_back_end_does(
    make: Make, event: str, seed: int
) -> None:
    draw = random.Random(seed)
    options = {
        "push_interval_ms": 1,
        "count_per_push": draw.choice((1, 3, 100)),
        "requests_limit": draw.choice((1, 4, 64)),
    }
    env = await make(main := Moody(draw), **options).start(webhook_events=[event])
    sent = await talk(env, main, draw)
    await env.send_until_delivered()
    aside = set()
    for state in env.node.states:
        for kind in EVENT_NAMES:
            for each in list_dead_letters(state, kind=kind, limit=1_000):
                assert each.record.channel and each.record.message
                aside.add((each.record.channel.id.replace("a", "").strip("@"), each.record.message.message_seq))
    assert aside == {(uid, seq) for uid, seq in main.bad if seq <= sent[uid]}
    for uid, count in sent.items():
        delivered = list(dict.fromkeys(main.seqs(uid, event)))
        wanted = [seq for seq in range(1, count + 1) if (uid, seq) not in main.bad]
        assert (delivered if event == NOTIFY else sorted(delivered)) == wanted, uid


def test_an_event_that_keeps_failing_does_not_keep_the_queues_of_later_ones_in_memory() -> None:
    slot_queues = SlotQueues(0)
    for event_id in range(1, 5_000):
        queue = slot_queues.queues[str(event_id)] = EventQueue(slot_queues, str(event_id), TRUSTED, True)
        queue.unsent_ids.append(event_id)
        slot_queues.update_first(queue)
        if event_id != 10:
            queue.unsent_ids.pop()
            slot_queues.update_first(slot_queues.queues.pop(queue.key))
    assert slot_queues.done_upto == 9
    assert len(slot_queues._firsts) < 1_100
