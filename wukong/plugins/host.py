"""Runs the plugins' programs and handles calls between the node and its plugins."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path
from typing import Any, Final, Protocol

from msgspec.structs import asdict, replace

from wukong.errors import WukongError
from wukong.plugins import framing, schema
from wukong.plugins.connections import FROZEN_S, PluginConnection, listen
from wukong.plugins.framing import Frame, PluginCallFailed
from wukong.plugins.programs import SEARCH_PLUGIN, STOP_TIMEOUT_S, PluginPrograms, Program, ProgramOwner
from wukong.plugins.schema import PluginInfo, ProgramInfo
from wukong.util import protobuf
from wukong.util.protobuf import ProtobufMessage
from wukong.util.tasks import TaskSet

log = logging.getLogger(__name__)

CALLS_LIMIT_COUNT: Final = 10_000
"""Calls by plugins in progress; further ones fail."""

CallHandler = Callable[[str, Any], Awaitable[ProtobufMessage]]
"""Answers a plugin's call, given its name and the decoded request. Raises WukongError, PluginCallFailed."""


class PluginOwner(ProgramOwner, Protocol):
    """Answers the calls of plugins, and is told when they connect and leave."""

    call_handlers: dict[str, CallHandler]
    is_required: Callable[[str], bool]

    def on_identified(self, info: ProgramInfo) -> None:
        """A program has described itself. `on_connected` follows, unless a newer one provides the same plugin."""

    def on_connected(self, info: ProgramInfo) -> None: ...

    def on_disconnected(self, name: str) -> None: ...


class PluginHost:
    """Runs the programs in the plugins' directory and connects them with the node."""

    def __init__(self, directory: Path, owner: PluginOwner, *, as_v3: bool = False) -> None:
        self._directory = directory
        self._owner = owner
        # Plugins that have started, by name.
        self._plugins: dict[str, PluginConnection] = {}
        self._programs = PluginPrograms(directory, owner, self._request_stop, as_v3=as_v3)
        self._tasks = TaskSet()
        self._stopping: asyncio.Task[None] | None = None

    async def run(self, socket_path: str) -> None:
        """Run the programs until cancelled. Raises OSError, Unavailable if plugins cannot connect."""
        server, path = await listen(self._directory, socket_path, lambda: PluginConnection(self))
        log.info("plugins connect to %s", path)
        try:
            await self._programs.run(path)
        finally:
            server.close()
            path.unlink(missing_ok=True)
            if not path.is_relative_to(self._directory) and not socket_path:
                path.parent.rmdir()
            self._stopping = asyncio.ensure_future(self._programs.stop_all())

    async def wait_stopped(self, timeout_s: float) -> None:
        """At shutdown, after `run`, wait for the plugins' processes to end. Slower ones die with this process."""
        if self._stopping is not None:
            await asyncio.wait([self._stopping], timeout=timeout_s)

    # -- calls by plugins

    def handle_request(self, connection: PluginConnection, frame: Frame) -> None:
        """Answer a plugin's request, in a task of its own if it is valid."""
        call = schema.FROM_PLUGIN.get(frame.path)
        if call is None:
            # WuKongIM does not answer, and the plugin waits for 5 s.
            connection.respond(
                frame.number, framing.UNKNOWN, f"{frame.path}: this server does not support this plugin call".encode()
            )
            return
        try:
            request: Any = protobuf.decode(frame.body, call.request)
        except ValueError as error:
            connection.respond(frame.number, framing.FAILED, f"{frame.path}: {error}".encode())
            return
        if len(self._tasks) >= CALLS_LIMIT_COUNT:
            connection.respond(frame.number, framing.FAILED, b"too many calls at once")
        elif frame.path == schema.START:
            self._tasks.start(self._start_plugin(connection, frame, request))
        else:
            self._tasks.start(self._answer(connection, frame, request))

    async def _start_plugin(self, connection: PluginConnection, frame: Frame, request: PluginInfo) -> None:
        """Handle a plugin's start request: register its connection and answer.

        Of several programs with the same plugin name, the newest file wins."""
        info = ProgramInfo(**asdict(request), file_version=None)
        if not info.no or info.no != connection.plugin:
            connection.respond(frame.number, framing.FAILED, b"no plugin connected under this name")
            return
        program = self._programs.find_by_pid(connection.pid)
        if program is not None:
            self._programs.record_connected(program, connection)
            # The node finds the file by this name later, and a wrapper script or a link would report another.
            info = replace(info, name=program.path.name, file_version=program.file_version)
        self._owner.on_identified(info)
        if info.no == SEARCH_PLUGIN:
            connection.respond(frame.number, framing.FAILED, b"the server answers the search endpoints itself")
            # A wrapper script may run other plugins too.
            if program is not None and program.process and program.process.pid == connection.pid:
                await self._programs.retire(program)
            return
        for other in self._programs.programs_of(info.no):
            if program is not None and other is not program and not other.is_replaced:
                older, newer = (program, other) if program.is_older(other) else (other, program)
                await self._programs.retire(
                    older, "a newer executable provides the same plugin; delete this older file"
                )
                if newer is other:
                    return
        # If the connection ended meanwhile, `handle_disconnect` did not know the plugin yet and reported nothing.
        if connection.is_closed or self._stopping is not None:
            return
        self._plugins[info.no] = connection
        self._owner.on_connected(info)
        await self._answer(connection, frame, info)
        if program is None or program.is_ready:
            self._owner.on_ready(info.no)  # it was started by hand, or only its connection was lost
        elif program.process and program.process.pid != connection.pid and not self._owner.is_required(info.no):
            self._programs.mark_ready(program, program.process)  # a wrapper script may redirect the ready line

    async def _answer(self, connection: PluginConnection, frame: Frame, request: Any) -> None:
        status, body = framing.FAILED, b"internal error"
        try:
            body = protobuf.encode(await self._owner.call_handlers[frame.path](connection.plugin, request))
            status = framing.OK
        except (WukongError, PluginCallFailed) as refusal:
            body = str(refusal).encode()
        except Exception:
            log.exception("a call of the plugin %s failed: %s", connection.plugin, frame.path)
        connection.respond(frame.number, status, body)

    def handle_disconnect(self, connection: PluginConnection) -> None:
        if self._plugins.get(connection.plugin) is connection:
            del self._plugins[connection.plugin]
            self._owner.on_disconnected(connection.plugin)

    def handle_freeze(self, connection: PluginConnection) -> None:
        """Kill a plugin that has answered no pre-send check for 10 s after one timed out; the supervisor restarts it.

        A plugin that was started by hand is only disconnected."""
        program = self._programs.find_by_pid(connection.pid)
        if program is None:  # started by hand
            connection.close()
        elif program.is_ready:  # during its setup, a plugin may not answer yet
            log.warning("killing the plugin %s: it has not answered for %g s", connection.plugin, FROZEN_S)
            program.kill()

    # -- calls to plugins

    async def call[T: ProtobufMessage](
        self, plugin: str, path: str, request: ProtobufMessage | bytes, answer: type[T], timeout_s: float
    ) -> T:
        """Call a method of a plugin on this node and return its answer. Raises PluginCallFailed."""
        connection = self._plugins.get(plugin)
        if connection is None:
            raise PluginCallFailed("the plugin is not connected", framing.UNKNOWN)
        try:
            body = request if isinstance(request, bytes) else protobuf.encode(request)
            return protobuf.decode(await connection.request(path, body, timeout_s), answer)
        except ValueError as error:
            raise PluginCallFailed(str(error)) from None

    def call_receive(self, plugin: str, packet: schema.RecvPacket) -> None:
        """Send a plugin a message for a bot; does nothing if the plugin is not connected."""
        if (connection := self._plugins.get(plugin)) is not None:
            connection.call_receive(protobuf.encode(packet))

    async def remove(self, plugin: str, files: Collection[str]) -> None:
        """Delete a plugin's program file and stop it, when an operator uninstalls it. Raises PluginCallFailed."""
        try:
            await self._programs.remove(plugin, files)
        except OSError as error:
            raise PluginCallFailed(str(error)) from None

    async def _request_stop(self, program: Program) -> bool:
        connection = self._plugins.get(program.plugin)
        if connection is None or self._programs.find_by_pid(connection.pid) not in (None, program):
            return False
        try:
            await connection.request(schema.STOP, b"", STOP_TIMEOUT_S)
        except PluginCallFailed:
            return False
        return True
