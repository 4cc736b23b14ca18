"""Uses the Python SDK for rows/sdks.py, which describes the input and the output."""

import asyncio
import json
import sys
import time
from contextlib import AsyncExitStack
from typing import Any

from wukong.client import AdminClient, Client, connect
from wukong.constants import GROUP, PERSON, DeviceFlag


class User:
    """Each operation is a method, which gets the number of its caller and a size."""

    def __init__(self, job: Any, admin: AdminClient, pairs: list[list[Client]]) -> None:
        self._job, self._admin, self._pairs = job, admin, pairs

    async def message(self, caller: int, size: int) -> None:
        sender, receiver = self._pairs[caller]
        await sender.send(receiver.uid, PERSON, "x" * size)
        assert len((await anext(receiver)).text) == size

    async def send(self, caller: int, size: int) -> None:
        sent = await self._admin.send_message(f"absent{caller}", PERSON, "x" * size, from_uid=self._job["reader"])
        assert sent.message_id

    async def history(self, caller: int, size: int) -> None:
        page = await self._admin.sync_messages(self._job["reader"], self._job["group"], GROUP, limit=size)
        assert len(page.messages) == size

    async def measure(self, operation: str, size: int, seconds: float) -> tuple[int, float, float]:
        started, cpu_before_s = time.monotonic(), time.process_time()

        async def call(caller: int) -> int:
            count = 0
            while time.monotonic() < started + seconds:
                await getattr(self, operation)(caller, size)
                count += 1
            return count

        counts = await asyncio.gather(*map(call, range(len(self._pairs))))
        return sum(counts), time.monotonic() - started, time.process_time() - cpu_before_s


async def main(job: Any) -> None:
    async with AdminClient(job["api"]) as admin, AsyncExitStack() as stack:

        async def log_in(uid: str) -> Client:
            client = connect(job["tcp"], uid, token=job["token"], device_flag=DeviceFlag.WEB, calls=False)
            return await stack.enter_async_context(client)

        user = User(job, admin, [[await log_in(uid) for uid in pair] for pair in job["pairs"]])
        while line := await asyncio.to_thread(sys.stdin.readline):
            print(json.dumps(await user.measure(*json.loads(line))), flush=True)


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
