"""Does a message cost more when much is stored, or when a group is large?

    python -m benchmarks.growth [--messages 1000000] [--members 10000] [--repeat 3]

Everything of a node but its sockets: log with fdatasync, state machine, RocksDB, fan-out plan. CPU time of the process
per message, the stages of the log's thread and RocksDB's background work included, in one process: so the ratio counts,
not the figure. Stored messages: the same persons write when the store holds a thousand messages and when it holds a
million. Members: messages into a group of ten and into one of ten thousand, nobody online.
"""

import argparse
import asyncio
import statistics
from collections.abc import Callable

from benchmarks.figures import medians
from benchmarks.replica import Replica, running_replica
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.constants import GROUP, PERSON

CHANNELS = 1_000


async def measure(replica: Replica, messages: int, members: int, repeat: int) -> None:
    pairs = [(ChannelId(PERSON, person_id(f"a{n}", f"b{n}")), f"a{n}") for n in range(CHANNELS)]
    groups = {}
    for size in (10, members):
        group = groups[size] = ChannelId(GROUP, f"g{size}")
        for first in range(0, size, 1_000):
            uids = [f"u{n}" for n in range(first, min(size, first + 1_000))]
            await replica.node.execute(replica.node.slot(group.id), PutChannel(group, None, uids))
    sample = min(20_000, messages)

    async def median(to: Callable[[int], tuple[ChannelId, str]]) -> float:
        return statistics.median([await replica.write(sample, to) for _ in range(repeat)])

    await replica.write(CHANNELS, lambda n: pairs[n])
    stored = replica.sent
    before = await median(lambda n: pairs[n % CHANNELS])
    writers = (lambda n: (groups[10], f"u{n % 10}"), lambda n: (groups[members], f"u{n % members}"))
    few, many = medians([[await replica.write(sample, to) for to in writers] for _ in range(repeat)])
    print(f"members:  10: {few:.1f} µs   {members:,}: {many:.1f} µs   ratio {many / few:.2f}", flush=True)
    if messages > replica.sent:
        await replica.write(messages - replica.sent, lambda n: pairs[n % CHANNELS])
    after = await median(lambda n: pairs[n % CHANNELS])
    print(
        f"stored:  {stored:,}: {before:.1f} µs   {replica.sent:,}: {after:.1f} µs   ratio {after / before:.2f}",
        flush=True,
    )


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=1_000_000)
    parser.add_argument("--members", type=int, default=10_000)
    parser.add_argument("--repeat", type=int, default=3)
    options = parser.parse_args()
    async with running_replica() as replica:
        await measure(replica, options.messages, options.members, options.repeat)


if __name__ == "__main__":
    asyncio.run(main())
