"""The Python clients of reconnects.py. They run in their own process, so that they can come from another commit.

They log in at a first address and print a line. After a line on stdin, they may reconnect to a second address. When
each has received its messages, the process prints the CPU time that it has used since that line, in seconds.
"""

import asyncio
import logging
import sys
import time
from contextlib import AsyncExitStack

from wukong.client import Client, connect, sign_token

LOGINS_AT_ONCE_COUNT = 50


async def run_clients(secret: str, first: str, second: str, clients_count: int, messages_count: int) -> None:
    may_move = asyncio.Event()

    async def wait_to_reconnect(delay_s: float) -> None:
        await may_move.wait()
        await asyncio.sleep(delay_s)

    def choose_address() -> str:
        return second if may_move.is_set() else first

    async def receive(client: Client) -> None:
        for _ in range(messages_count):
            await anext(client)

    uids = [f"user-{number}" for number in range(clients_count)]
    clients = [
        connect(choose_address, uid, token=sign_token(secret, uid), calls=True, sleep=wait_to_reconnect) for uid in uids
    ]
    async with AsyncExitStack() as stack:
        for start in range(0, clients_count, LOGINS_AT_ONCE_COUNT):
            await asyncio.gather(*map(stack.enter_async_context, clients[start : start + LOGINS_AT_ONCE_COUNT]))
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        before_s = time.process_time()
        may_move.set()
        await asyncio.gather(*map(receive, clients))
        print(time.process_time() - before_s, flush=True)


if __name__ == "__main__":
    # Each client would warn of each call that the busy node rejects.
    logging.disable(logging.WARNING)
    asyncio.run(run_clients(*sys.argv[1:4], *map(int, sys.argv[4:])))
