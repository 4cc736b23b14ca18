"""The Python clients of reconnects.py. They run in their own process, so that they can come from another commit.

They log in at a first address and print a line. After a line on stdin, they may reconnect to a second address. When
each has received its messages, the process prints the CPU time that it has used since that line, in seconds.
"""

import asyncio
import sys
import time
from contextlib import AsyncExitStack

from wukong.client import Client, connect, sign_token


async def run_clients(secret: str, first: str, second: str, clients_count: int, messages_count: int) -> None:
    clients: list[Client] = []
    may_move = asyncio.Event()

    async def wait_to_reconnect(delay_s: float) -> None:
        await may_move.wait()
        await asyncio.sleep(delay_s)

    def choose_address() -> str:
        return second if may_move.is_set() else first

    async def receive(client: Client) -> None:
        for _ in range(messages_count):
            await anext(client)

    async with AsyncExitStack() as stack:
        for number in range(clients_count):
            uid = f"user-{number}"
            client = connect(choose_address, uid, token=sign_token(secret, uid), calls=True, sleep=wait_to_reconnect)
            clients.append(await stack.enter_async_context(client))
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        before_s = time.process_time()
        may_move.set()
        await asyncio.gather(*map(receive, clients))
        print(time.process_time() - before_s, flush=True)


if __name__ == "__main__":
    asyncio.run(run_clients(*sys.argv[1:4], *map(int, sys.argv[4:])))
