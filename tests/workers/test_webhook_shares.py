"""Each led slot has exactly one sender of webhooks, while workers come and go."""

import asyncio
import random
from collections import Counter

from tests.support.waiting import run_pending
from wukong.util.tasks import cancel_and_wait
from wukong.workers.webhook_shares import WebhookShares

SLOTS_COUNT = 16


class Sender:
    def __init__(self, slots=()):
        self.slots, self.paused = set(slots), set()
        self.event_added = self.events_delivered = None

    def leadership_changed(self, slot, here):
        assert (slot in self.slots) != here
        self.slots ^= {slot}

    async def pause(self, slot, timeout_s):
        self.paused.add(slot)
        await asyncio.sleep(0)


async def test_the_led_slots_are_divided_evenly_whatever_changes_meanwhile() -> None:
    seed = random.randrange(1 << 32)
    print(f"seed {seed}")
    rng, led = random.Random(seed), set(range(SLOTS_COUNT))
    core, workers = Sender(led), []
    shares = WebhookShares(core, sorted(led))
    moving = asyncio.ensure_future(shares.run())
    for step in range(1, 401):
        if (choice := rng.randrange(6)) == 0 and len(workers) < 4:
            workers.append(Sender())
            shares.add(workers[-1])
        elif choice == 1 and workers:
            shares.remove(workers.pop(rng.randrange(len(workers))), is_replaced=True)
        else:
            led ^= {slot := rng.randrange(SLOTS_COUNT)}
            shares.leadership_changed(slot, slot in led)
        await asyncio.sleep(0)
        assert Counter(slot for sender in (core, *workers) for slot in sender.slots) == Counter(led)
        if step % 20 == 0 and workers:
            for _ in range(3):
                await run_pending()
            counts = [len(worker.slots) for worker in workers]
            assert not core.slots and max(counts) - min(counts) <= 1
    await cancel_and_wait([moving])


async def test_a_slot_is_paused_before_it_moves_and_stays_unassigned_when_the_node_stops() -> None:
    core, worker = Sender([0, 1]), Sender()
    shares = WebhookShares(core, [0, 1])
    moving = asyncio.ensure_future(shares.run())
    shares.add(worker)
    await run_pending()
    assert (core.paused, core.slots, worker.slots) == ({0, 1}, set(), {0, 1})
    await shares.pause(1, 1.0)
    assert worker.paused == {1}
    shares.remove(worker, is_replaced=False)
    assert core.slots == set()
    await cancel_and_wait([moving])
