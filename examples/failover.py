"""Kill a node of a local trial cluster while this program runs, and see whether a subscriber misses a message.

    python examples/failover.py [--seconds 20] [--no-catch-up] [--api URL,URL,URL] [--tcp HOST:PORT,HOST:PORT,HOST:PORT]

It connects a receiver to each node, keeps adding the receivers to new groups, and sends numbered messages to the
groups. The exit status is 1 if a message was missed, duplicated or out of order.
"""

import argparse
import asyncio
import itertools
import sys
import uuid
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial

try:
    import wukong.client as im
except ImportError:  # the client alone is installed
    import wukong_client as im

GROUP = im.ChannelType.GROUP
RUN = uuid.uuid4().hex[:6]


class Receiver:
    """A user who connects to the first of `addresses`, and to the next address when a node fails."""

    def __init__(self, uid: str, addresses: list[str], *, catch_up: bool) -> None:
        # The numbers of the messages, by group.
        self.expected: dict[str, set[int]] = defaultdict(set)
        self.received: dict[str, list[int]] = defaultdict(list)
        self.logins = 0
        self.addresses = itertools.cycle(addresses)
        self.client = im.connect(self.next_address, uid, calls=catch_up, retry_first=True, on_state=self.show_state)

    async def next_address(self) -> str:
        if self.logins:
            # Stay offline for a second, so that there are always messages to catch up on.
            await asyncio.sleep(1)
        return next(self.addresses)

    def show_state(self, change: im.StateChange) -> None:
        if change.state is im.State.CONNECTED:
            print(self.client.uid, "reconnected to" if self.logins else "connected to", self.client.address, flush=True)
            self.logins += 1

    async def receive(self) -> None:
        async for message in self.client:
            self.received[message.channel_id].append(int(message.text))

    def count_missed(self) -> int:
        return sum(len(numbers.difference(self.received[group])) for group, numbers in self.expected.items())


async def retry(request: Callable[[], Awaitable[object]]) -> None:
    """Retry a request for 30 seconds, while the cluster elects new leaders. AdminClient moves on to the next node."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + 30
    while True:
        try:
            await request()
            return
        except im.ApiUnavailable:
            if loop.time() > deadline:
                raise
            await asyncio.sleep(0.2)


async def fill_group(admin: im.AdminClient, group: str, receivers: list[Receiver]) -> None:
    """Add the receivers one by one, and start sending ten messages immediately after each request returns."""
    for index, newcomer in enumerate(receivers):
        await retry(partial(admin.add_subscribers, group, GROUP, [newcomer.client.uid]))
        for number in range(10 * index, 10 * index + 10):
            # With a client_msg_no, the server stores a retried message only once.
            payload = im.text_payload(str(number))
            await retry(partial(admin.send_message, group, GROUP, payload, client_msg_no=f"{group}-{number}"))
            for member in receivers[: index + 1]:
                member.expected[group].add(number)
            await asyncio.sleep(0.1)


def report(receivers: list[Receiver]) -> int:
    """Print the counts, and return the exit status."""
    lists = [numbers for each in receivers for numbers in each.received.values()]
    missed = sum(each.count_missed() for each in receivers)
    duplicated = sum(len(numbers) - len(set(numbers)) for numbers in lists)
    out_of_order = sum(first > second for numbers in lists for first, second in itertools.pairwise(numbers))
    if all(each.logins == 1 for each in receivers):
        print("No receiver had to reconnect. To see a failover, kill a node while this program runs.")
    print(f"Received {sum(map(len, lists))} messages:", end=" ")
    print(f"{missed} missed, {duplicated} duplicated, {out_of_order} out of order.")
    return 1 if missed or duplicated or out_of_order else 0


async def main(api: str, tcp: str, seconds: int, *, catch_up: bool) -> int:
    nodes = tcp.split(",")
    receivers = [Receiver(f"user{n + 1}-{RUN}", nodes[n:] + nodes[:n], catch_up=catch_up) for n in range(len(nodes))]
    async with im.AdminClient(api, timeout_s=5) as admin, asyncio.TaskGroup() as tasks, AsyncExitStack() as clients:
        await admin.health()
        for receiver in receivers:
            await clients.enter_async_context(receiver.client)
            tasks.create_task(receiver.receive())
        print(f"Sending for {seconds} seconds. Kill any one node now.", flush=True)
        groups = []
        for number in range(2 * seconds):
            groups.append(tasks.create_task(fill_group(admin, f"failover-{RUN}-{number}", receivers)))
            await asyncio.sleep(0.5)
        await asyncio.wait(groups)
        # A client can take over a minute to notice a node that has stopped without closing its connections.
        print("Waiting for the last messages.", flush=True)
        for _ in range(90 if catch_up else 3):
            await asyncio.sleep(1)
            if not any(each.count_missed() for each in receivers):
                break
    return report(receivers)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Count the messages that subscribers miss while you kill a node.")
    parser.add_argument("--api", default="http://127.0.0.1:5001,http://127.0.0.1:5002,http://127.0.0.1:5003")
    parser.add_argument("--tcp", default="127.0.0.1:5100,127.0.0.1:5101,127.0.0.1:5102")
    parser.add_argument("--seconds", type=int, default=20, help="how long to send messages")
    parser.add_argument("--no-catch-up", dest="catch_up", action="store_false", help="connect with calls=False")
    try:
        status = asyncio.run(main(**vars(parser.parse_args())))
    except* im.ClientError as errors:
        print(f"{errors.exceptions[0]}\nThis program needs a running trial cluster: see README.md.", file=sys.stderr)
        status = 2
    sys.exit(status)
