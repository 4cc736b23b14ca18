"""Client of the webhook process, used by its node: keeps one running, and passes requests to it."""

import asyncio
import itertools
from collections.abc import Mapping
from typing import Final

from wukong.limits import MIB
from wukong.util.supervisor import Child, Supervisor
from wukong.util.tasks import cancel_and_wait
from wukong.webhook.messages import AddBackEnd, Post, ReloadCertificates, Result
from wukong.webhook.transport import DeliveryFailed, HttpTransport, Outcome

# Of the requests in progress in the process, which needs up to four times as much memory for them.
BODIES_LIMIT_BYTES: Final = 2 * MIB


class WebhookProcess:
    """The node's handle on its webhook process. Create it on the running loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self.bodies_bytes = 0
        """Size of the bodies that `post` is sending."""
        self._supervisor: Supervisor[Result] = Supervisor("the webhook process", "wukong.webhook.process", Result)
        self.usage = self._supervisor.usage
        self._back_ends: list[AddBackEnd] = []
        self._numbers = itertools.count(1)
        self._results: dict[int, asyncio.Future[Result]] = {}
        self._child: Child[Result] | None = None
        self._supervising: asyncio.Task[None] | None = None

    @property
    def is_ready(self) -> bool:
        """True from the first heartbeat of a process until it fails."""
        return self._child is not None and self._child.has_started and not self._child.ended.done()

    def add_back_end(self, address: str, *, connections: int) -> "ProcessTransport":
        """Return the transport for a back end's URL. Call it before `start`."""
        self._back_ends.append(AddBackEnd(address, connections))
        return ProcessTransport(self, len(self._back_ends) - 1, HttpTransport(address, connections=connections))

    def start(self) -> None:
        """Start the process, unless there is no back end, and keep one running until `stop`."""
        if self._back_ends:
            self._supervising = self._loop.create_task(self._supervisor.run(self._serve), name="webhook process")

    async def stop(self) -> None:
        await cancel_and_wait([self._supervising])

    def reload_certificates(self) -> None:
        if self._child is not None:
            self._child.send(ReloadCertificates())

    async def post(self, back_end: int, event: str, body: bytes, headers: Mapping[str, str]) -> None:
        """Have the process send a request once. Call it only while `is_ready`. Raises DeliveryFailed."""
        assert self._child is not None
        self.bodies_bytes += len(body)
        try:
            number = next(self._numbers)
            answer = self._results[number] = self._loop.create_future()
            self._child.send(Post(number, back_end, event, body, dict(headers)))
            result = await answer
        finally:
            self.bodies_bytes -= len(body)
        if result.outcome is not Outcome.DELIVERED:
            raise DeliveryFailed(result.error, result.outcome)

    def _handle_result(self, result: Result) -> None:
        if (answer := self._results.pop(result.number, None)) is not None and not answer.done():
            answer.set_result(result)

    async def _serve(self, child: Child[Result]) -> None:
        """Use a process for requests until cancelled at its end. Those in progress then fail."""
        self._child, child.on_message = child, self._handle_result
        for back_end in self._back_ends:
            child.send(back_end)
        try:
            await asyncio.Event().wait()
        finally:
            self._child = None
            for number in list(self._results):
                self._handle_result(Result(number, Outcome.INTERRUPTED, "the webhook process has failed"))


class ProcessTransport:
    """Sends webhook requests to one HTTP back end through the webhook process.

    The node sends a body itself while no process is ready, so that webhooks also work where none can be started. It
    does the same if the process has no room for the body. Waiting for room would let a few large requests without a
    response delay all others, and writing a large body to the pipe takes as long as sending it."""

    def __init__(self, process: WebhookProcess, back_end: int, direct: HttpTransport) -> None:
        self.name = direct.name
        self._process = process
        self._back_end = back_end
        self._direct = direct

    async def post(self, event: str, body: bytes, headers: Mapping[str, str]) -> None:
        if not self._process.is_ready or self._process.bodies_bytes + len(body) > BODIES_LIMIT_BYTES:
            await self._direct.post(event, body, headers)
        else:
            await self._process.post(self._back_end, event, body, headers)

    async def close(self) -> None:
        await self._direct.close()
        await self._process.stop()
