"""The plugin host: two programs of one plugin, and plugins that were started by hand."""

import asyncio
import socket
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, call

from wukong.plugins import framing, schema
from wukong.plugins.connections import PluginConnection
from wukong.plugins.host import PluginHost
from wukong.util import protobuf
from wukong.util.tasks import cancel_and_wait


async def test_a_plugin_that_disconnects_while_an_older_one_stops_does_not_count_as_running(tmp_path: Path) -> None:
    owner = Mock()
    host = PluginHost(tmp_path, owner)
    connection = PluginConnection(host)
    ours, theirs = socket.socketpair()
    transport, _ = await asyncio.get_running_loop().create_unix_connection(lambda: connection, sock=ours)
    connection._handle_frame(framing.Frame(framing.CONNECT, 1, "words"))
    older = SimpleNamespace(is_replaced=False)
    newer = SimpleNamespace(is_older=lambda other: False, path=Path("words.wkp"), file_version=(1,))

    async def retire(program: object, problem: str) -> None:
        transport.abort()

    host._programs = SimpleNamespace(  # type: ignore[assignment]
        find_by_pid=lambda pid: newer,
        programs_of=lambda no: [older],
        retire=retire,
        record_connected=lambda program, connection: None,
    )
    info = schema.PluginInfo("words", "words.wkp", ["Route"], "1", 1)
    host.handle_request(connection, framing.Frame(framing.REQUEST, 2, schema.START, body=protobuf.encode(info)))
    await asyncio.gather(*host._tasks)
    theirs.close()
    assert (host._plugins, [name for name, _, _ in owner.mock_calls]) == ({}, ["on_identified"])


async def test_a_plugin_that_was_started_by_hand_stays_when_the_last_program_is_deleted() -> None:
    program = Path.cwd() / "words.wkp"
    program.touch(mode=0o600)
    owner = Mock()
    # The absolute path of the working directory may be too long for a socket.
    host = PluginHost(Path(), owner)
    running = asyncio.ensure_future(host.run(""))
    async with asyncio.timeout(10):
        while not owner.on_program_problem.called:
            await asyncio.sleep(0.01)
        _, writer = await asyncio.open_unix_connection("wukong.sock")
        info = protobuf.encode(schema.PluginInfo("words", "words", ["Route"], "1", 1))
        writer.write(framing.encode(framing.Frame(framing.CONNECT, 1, "words")))
        writer.write(framing.encode(framing.Frame(framing.REQUEST, 2, schema.START, body=info)))
        while not owner.on_connected.called:
            await asyncio.sleep(0.01)
        program.unlink()
        while owner.on_program_problem.call_args != call("words.wkp", ""):
            await asyncio.sleep(0.01)
        assert not owner.on_disconnected.called
        writer.close()
        while not owner.on_disconnected.called:
            await asyncio.sleep(0.01)
        await cancel_and_wait([running])
