"""What does search cost, and how long does a question take?

    python -m benchmarks.search [--messages 1000000] [--repeat 3]

Everything of a node but its sockets, and the search process beside it. Half of the texts are Chinese, of 3 to 30
characters, the others have 1 to 15 words. CPU per message stored: the same load with search and without, in turns, both
processes together. Questions: words of these texts, over the chats of somebody who has 500 of 5,000, while messages
come.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import os
import random
import statistics
import time
from pathlib import Path

from benchmarks.replica import Replica, running_replica
from wukong.api.data.slots import Slots
from wukong.api.data.text_search import TextQuery, TextSearch
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId
from wukong.constants import GROUP
from wukong.errors import Unavailable
from wukong.search.indexer import Indexer
from wukong.util.clock import SystemClock
from wukong.util.tasks import cancel_and_wait

CHANNELS, THEIRS = 5_000, 500
TEXTS, SAMPLE, QUESTIONS = 50_000, 20_000, 100
RATE = 200
"""Messages a second while questions are asked."""
TICKS = os.sysconf("SC_CLK_TCK")


def texts(rng: random.Random) -> list[str]:
    """A few words are in many texts, most are in few, as in a language."""
    letters = "abcdefghijklmnopqrstuvwxyz"
    english = ["".join(rng.choices(letters, k=rng.randint(2, 9))) for _ in range(20_000)]
    chinese = [chr(number) for number in rng.sample(range(0x4E00, 0x9FA5), 3_000)]
    often = list(itertools.accumulate(1 / (place + 5) for place in range(len(english))))
    return [
        " ".join(rng.choices(english, cum_weights=often, k=rng.randint(1, 15)))
        if number % 2
        else "".join(rng.choices(chinese, cum_weights=often[: len(chinese)], k=rng.randint(3, 30)))
        for number in range(TEXTS)
    ]


def cpu_s(pid: int) -> float:
    """Of another process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


class Bench:
    def __init__(self, replica: Replica) -> None:
        self.rng = random.Random(1)
        self.texts = texts(self.rng)
        replica.payloads = [
            json.dumps({"type": 1, "content": text}, ensure_ascii=False).encode() for text in self.texts
        ]
        self.groups = [ChannelId(GROUP, f"g{number}") for number in range(CHANNELS)]
        self.replica = replica
        self.folder = replica.path / "search"
        self.feed = Indexer(self.replica.node, self.folder, SystemClock())
        self.texts_of = TextSearch(Slots(self.replica.node), self.feed)

    async def create_groups(self) -> None:
        for number, group in enumerate(self.groups):
            uids = ["writer", "asker"] if number % (CHANNELS // THEIRS) == 0 else ["writer"]
            await self.replica.node.execute(self.replica.node.slot(group.id), PutChannel(group, None, uids))

    def searching(self, on: bool) -> None:
        self.replica.node._on_effects = self.feed.handle_effects if on else lambda effects: None

    async def write(self, count: int) -> float:
        """µs of CPU per message, of the node alone."""
        return await self.replica.write(count, lambda n: (self.rng.choice(self.groups), "writer"))

    @property
    def search_pid(self) -> int:
        feed = self.feed._feed
        assert feed is not None
        assert feed.process.child.pid is not None
        return feed.process.child.pid

    async def until_complete(self) -> None:
        """All that was written can be found."""
        while True:
            with contextlib.suppress(Unavailable):
                await self.texts_of.find_page(TextQuery("x"))
                if self.feed.complete_ratio == 1:
                    return
            await asyncio.sleep(0.05)

    async def ask(self) -> list[float]:
        """Times in ms."""
        took = []
        for _ in range(QUESTIONS):
            text = self.rng.choice(self.texts)
            word = text.split()[0] if text.isascii() else text[:2]
            began = time.perf_counter()
            await self.texts_of.find_page(TextQuery(word, uid="asker"))
            took.append((time.perf_counter() - began) * 1000)
            await asyncio.sleep(self.rng.random() / 10)
        return took


async def measure(replica: Replica, messages: int, repeat: int) -> None:
    bench = Bench(replica)
    await bench.create_groups()
    without, with_search, beside = [], [], []
    sample = min(SAMPLE, messages)
    life = asyncio.ensure_future(bench.feed.run())
    await bench.until_complete()
    for _ in range(repeat):
        bench.searching(False)
        without.append(await bench.write(sample))
        bench.searching(True)
        before = cpu_s(bench.search_pid)
        with_search.append(await bench.write(sample))
        await bench.until_complete()
        beside.append((cpu_s(bench.search_pid) - before) / sample * 1e6)
    node = statistics.median(with_search) - statistics.median(without)
    print(f"CPU per message: {node:.0f} µs in the node, {statistics.median(beside):.0f} µs beside it", flush=True)
    while (left := messages - bench.replica.sent) > 0:
        await bench.write(min(SAMPLE, left))
    await bench.until_complete()
    size = sum(file.stat().st_size for file in bench.folder.iterdir())
    print(f"{bench.replica.sent:,} messages: {size / bench.replica.sent:.0f} bytes each", flush=True)

    async def come() -> None:
        while True:
            await bench.write(RATE // 10)
            await asyncio.sleep(0.1)

    coming = asyncio.ensure_future(come())
    took = sorted(await bench.ask())
    median, late = took[len(took) // 2], took[len(took) * 95 // 100]
    print(f"a question over {THEIRS} chats: {median:.1f} ms, 95 % below {late:.1f} ms")
    await cancel_and_wait([coming, life])
    await measure_rebuild(bench)


async def measure_rebuild(bench: Bench) -> None:
    """Build the index from nothing, as after an upgrade that changes its format."""
    bench.feed = Indexer(bench.replica.node, bench.folder.with_name("rebuilt"), SystemClock())
    bench.texts_of = TextSearch(Slots(bench.replica.node), bench.feed)
    began_s, began_cpu_s = time.perf_counter(), time.process_time()
    life = asyncio.ensure_future(bench.feed.run())
    await bench.until_complete()
    took_s, used_s = time.perf_counter() - began_s, time.process_time() - began_cpu_s + cpu_s(bench.search_pid)
    print(f"a rebuild: {bench.replica.sent / took_s:,.0f} messages a second, {used_s:.1f} s of CPU in all")
    await cancel_and_wait([life])


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=1_000_000)
    parser.add_argument("--repeat", type=int, default=3)
    options = parser.parse_args()
    async with running_replica() as replica:
        await measure(replica, options.messages, options.repeat)


if __name__ == "__main__":
    asyncio.run(main())
