"""The server: the product's gateway, sessions, API and node, with a store in memory and without Raft or sockets."""

import asyncio
import random
import time
import traceback
from collections.abc import Mapping
from functools import partial

import msgspec

from tests.scenarios.js_client.replay import scheduler
from tests.scenarios.js_client.replay.connections import Connection, HttpConnection, WebSocketConnection
from tests.simulation.loop import ProcessLoop
from tests.support.memory_store import MemoryStore
from tests.support.stack import InProcessLog
from wukong.api.access.auth import OperatorTokens
from wukong.api.data.worker_rpc import WorkerRpc
from wukong.api.http.server import ApiServer
from wukong.api.options import Addresses, ApiOptions
from wukong.api.server import build_app
from wukong.app.replica import Replica
from wukong.channel.commands import PutSettings, RaiseContentEpoch, SetInstallationId
from wukong.channel.messages import changes
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.row_keys import RESTORED_MARK
from wukong.config import Config
from wukong.gateway.endpoint import Endpoint
from wukong.pre_send_hooks.hook import PreSendHook
from wukong.pre_send_hooks.messages import HookResult
from wukong.pre_send_hooks.pipeline import PreSendHooks
from wukong.util.clock import SystemClock

TOKEN = "a-backend-s-token"
OPERATOR = 0
"""The number of the connection over which the script asks the operator, and learns of the server's own faults."""

dice = random.Random()


class _Hook:
    """Does what `startHook` does in js/random/timed.mjs."""

    async def call(self, request):
        await asyncio.sleep(dice.uniform(0.001, 0.01))
        payload = bytes(request.payload)
        if b'"rude' in payload:
            return HookResult(None, 100)
        return HookResult(payload.replace(b"card 1234", b"card ****"))


class _SlowLog(InProcessLog):
    """Commits after a random time, in place of Raft and its disk."""

    def wake(self):
        if not self._is_scheduled:
            self._is_scheduled = True
            delay_s = dice.choice([0.0005, 0.001, 0.002, 0.002, 0.005, 0.02])
            asyncio.get_running_loop().call_later(delay_s, self._step)


class Server:
    """One start of the server. output: gets the events for the script, each with the number of its connection."""

    def __init__(self, config: Config, rows: Mapping[bytes, bytes], start_number: int, output: list[list]):
        self.loop = ProcessLoop(scheduler, "server", self._report_fault, start_s=time.monotonic())
        self.is_up = False
        self._store = MemoryStore(rows)
        self._output = output
        self._connections: dict[int, Connection] = {}
        self.loop.create_task(self._start(config, start_number))

    async def _start(self, config: Config, start_number: int):
        clock = SystemClock()
        hooks = PreSendHooks(clock)
        hooks.add(PreSendHook("hook", _Hook(), clock, timeout_ms=10_000, refuses_on_failure=True))
        self._replica = replica = Replica(
            config,
            clock=clock,
            origin=config.cluster.node_id,
            slot_count=config.wukong.slot_count,
            pre_send_hooks=hooks,
            logins=None,
            rpc=WorkerRpc(),
            store=self._store,
            cluster_clock=clock,
            forward=lambda *_: False,
            start_number=start_number,
        )
        hooks.node = node = replica.node
        _SlowLog(node.node_id).attach(node)
        replica.gateway.start(replica.sessions)
        await node.go_live()
        settings = msgspec.structs.replace(replica.sessions.own_settings, format=NEWEST_FORMAT)
        if node.states[0].settings != settings:
            reply = await node.execute(0, PutSettings(msgspec.msgpack.encode(settings), initial=False))
            await node.wait_until_copied(0, reply.version)
        if changes.is_content_epoch_due(node.states[0]):
            await node.execute(0, RaiseContentEpoch(changes.content_epoch(node.states[0])))
        await node.execute(0, SetInstallationId(dice.randbytes(16).hex()))
        options = ApiOptions(operators=OperatorTokens(TOKEN, "own"), addresses=Addresses(ws="ws://server"))
        self._api = ApiServer(build_app(replica.build_use_cases(None), options))
        await self._api.start_without_listener()
        self.is_up = True
        self._emit(OPERATOR, "done")

    def _report_fault(self, text: str, error: BaseException | None):
        self._emit(OPERATOR, "fault", "".join([text, "\n", *(traceback.format_exception(error) if error else [])]))

    def _emit(self, number: int, kind: str, data: object = None):
        self._output.append([number, kind, data])
        if kind == "close":
            self._connections.pop(number, None)

    def handle(self, number: int, kind: str, data):
        """Take an event of one of the script's connections."""
        emit = partial(self._emit, number)
        connection = self._connections.get(number)
        if not self.is_up:
            emit("close")
        elif kind == "open":
            endpoint = Endpoint(self._replica.gateway.local.runner.gateway, True)
            self._connections[number] = WebSocketConnection(endpoint, emit)
        elif kind == "request":
            self._connections[number] = connection = HttpConnection(self._api._runner.make_connection(b""), emit)
            connection.request(*data)
        elif connection and kind == "message":
            connection.receive(data)
        elif connection:
            connection.close(ConnectionResetError())

    def copy_rows(self, *, is_backup: bool = False) -> dict[bytes, bytes]:
        node = self._replica.node
        node.flush()
        mark = {node.generations.prefix(0) + RESTORED_MARK: b""} if is_backup else {}
        return self._store._values | mark

    def kill(self):
        self.loop.close_tasks()
        for number in list(self._connections):
            self._emit(number, "close")


class Site:
    """The server across its restarts. It has the methods of Operator in test_js_random.py."""

    def __init__(self, config: Config):
        self.output: list[list] = []
        self._config = config
        self._starts_count = 1
        self._copy: dict[bytes, bytes] = {}
        self.server = Server(config, {}, self._starts_count, self.output)

    def handle(self, number: int, kind: str, data=None):
        if number == OPERATOR:
            getattr(self, kind)()
        else:
            self.server.loop.call_soon(self.server.handle, number, kind, data)

    def back_up(self):
        self._copy = self.server.copy_rows(is_backup=True)
        self.output.append([OPERATOR, "done"])

    def restore(self):
        self._restart(self._copy)

    def take_snapshot(self):
        self._copy = self.server.copy_rows()
        self._restart(self._copy)

    def roll_back(self):
        self._restart(self._copy)

    def install(self):
        self._restart({})

    def _restart(self, rows: Mapping[bytes, bytes]):
        self.server.kill()
        self._starts_count += 1
        self.server = Server(self._config, rows, self._starts_count, self.output)
