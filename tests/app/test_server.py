"""Server: order of start and stop, reloads, and errors during both."""

import asyncio
import errno
import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import ClientSession, web

from tests.bots.environment import SECRET, FakeProgram, text
from tests.support.ports import free_port
from tests.support.skips import require_ipv6
from tests.support.waiting import until
from tests.support.wire import Client, Kind, LoginRefused
from wukong.api.http.server import ApiServer
from wukong.app.server import Server
from wukong.app.workers import Workers
from wukong.client import AdminClient, verify_webhook
from wukong.config import Config, load_config
from wukong.errors import Unavailable
from wukong.store.datadir import DataDir


def config_of(directory: Path, **environment: str) -> Config:
    anywhere = "127.0.0.1:0"
    keys = {
        "WK_DATADIR": str(directory),
        "WK_HTTPADDR": anywhere,
        "WK_ADDR": f"tcp://{anywhere}",
        "WK_WSADDR": f"ws://{anywhere}",
        "WK_MANAGER_ADDR": anywhere,
        "WK_DEMO_ON": "true",
        "WK_DEMO_ADDR": anywhere,
        "WK_WUKONG_FILES_ADDR": anywhere,
        "WK_WUKONG_SLOTCOUNT": "1",
    }
    config, _ = load_config(None, keys | environment, local_defaults=True)
    return config


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    server = Server(config_of(tmp_path))
    await server.start()
    yield server
    await server.stop()
    assert not server.is_stuck


@pytest.mark.parametrize(
    ("fault", "is_traced"), [(RuntimeError("broken on purpose"), True), (OSError("broken on purpose: full"), False)]
)
async def test_a_failed_start_raises_its_reason_even_if_the_cleanup_fails(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, fault: Exception, is_traced: bool
) -> None:
    server = Server(Config())

    async def start() -> None:
        def broken() -> None:
            raise fault

        server._parts.callback(broken)
        raise Unavailable("the reason")

    monkeypatch.setattr(server, "_start", start)
    with pytest.raises(Unavailable, match="the reason"):
        await server.start()
    assert "broken on purpose" in caplog.text
    assert ("Traceback" in caplog.text) == is_traced


@pytest.mark.slow
async def test_the_http_api_opens_after_all_other_ports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(config_of(tmp_path))
    opened: list[int] = []
    start = ApiServer.start

    async def recorded(self: ApiServer, host: str, port: int) -> int:
        opened.append(await start(self, host, port))
        return opened[-1]

    monkeypatch.setattr(ApiServer, "start", recorded)
    try:
        services = await server.start()
        assert opened == [services.manager_port, services.demo_port, services.http_port]
    finally:
        await server.stop()


@pytest.mark.slow
async def test_the_status_has_an_error_while_a_node_waits_for_its_workers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = Server(config_of(tmp_path))
    problems: list[dict[str, Any]] = []
    start = Workers.start

    async def read_status_and_start(self: Workers) -> None:
        assert server.services is not None
        problems.extend(json.loads(await server.services.status())["troubles"])
        await start(self)

    monkeypatch.setattr(Workers, "start", read_status_and_start)
    try:
        await server.start()
        assert [each["values"]["why"] for each in problems if each["name"] == "not_serving"] == ["the node is starting"]
        assert server.describe_state() == "serving clients"
    finally:
        await server.stop()


async def test_a_full_disk_during_a_log_format_upgrade_stops_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(DataDir, "set_log_format", full)
    server = Server(config_of(tmp_path))
    await server.start()
    try:
        assert "is full" in str(await asyncio.wait_for(asyncio.shield(server.fatal), 60))
    finally:
        await server.stop()


async def test_the_warning_about_an_open_api_ends_with_a_reload_that_adds_the_token(
    tmp_path: Path, monkeypatch
) -> None:
    server = Server(config := config_of(tmp_path))
    try:
        await server.start()
        monkeypatch.setattr(type(config.http_addr), "is_loopback", False)
        assert "managerToken is not set" in str(server.core.controller.problems())
        await server.reload(replace(config, manager_token="new"))
        assert "managerToken is not set" not in str(server.core.controller.problems())
    finally:
        await server.stop()


async def test_a_trial_in_a_container_does_not_warn_about_tokens(tmp_path, monkeypatch):
    server = Server(config := replace(config_of(tmp_path), is_published_on_loopback=True))
    try:
        await server.start()
        monkeypatch.setattr(type(config.http_addr), "is_loopback", False)
        monkeypatch.setattr(Config, "is_site", False)
        problems = str(server.core.controller.problems())
        assert "managerToken is not set" not in problems
    finally:
        await server.stop()


async def test_reloaded_tokens_are_valid_immediately(tmp_path: Path) -> None:
    def config_with_tokens(*tokens: str) -> Config:
        return replace(config_of(tmp_path), manager_token=tokens[0], old_manager_token=tokens[1:])

    server = Server(config_with_tokens("old"))
    try:
        services = await server.start()
        async with ClientSession() as session:

            async def answers(token: str) -> tuple[int, int, bool]:
                """Status codes of both HTTP ports, and whether the manager's account can log in as a client."""
                found = []
                for port in (services.http_port, services.manager_port):
                    url = f"http://127.0.0.1:{port}/connz"
                    async with session.get(url, headers={"token": token}) as answer:
                        found.append(answer.status)
                client = Client("____manager", Kind.TCP, token=token)
                try:
                    await client.open("127.0.0.1", services.tcp_port)
                except LoginRefused:
                    return found[0], found[1], False
                finally:
                    await client.close()
                return found[0], found[1], True

            good, bad = (200, 200, True), (401, 401, False)
            assert (await answers("old"), await answers("new")) == (good, bad)
            assert await server.reload(config_with_tokens("new", "old")) == [
                "managerToken: new value applied",
                "oldManagerToken: new value applied",
            ]
            assert (await answers("old"), await answers("new")) == (good, good)
            await server.reload(config_with_tokens("new"))
            assert (await answers("old"), await answers("new")) == (bad, good)
    finally:
        await server.stop()


class Recorder:
    """Records calls of methods. With held=True, a call waits for `gate`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.calls: list[str] = []
        self.gate = asyncio.Event()
        self._monkeypatch = monkeypatch

    def note(self, part: Any, method: str, name: str, *, held: bool = False) -> None:
        real = getattr(part, method)

        def recorded(*args: Any) -> Any:
            self.calls.append(name)
            return wait(*args) if held else real(*args)

        async def wait(*args: Any) -> None:
            await self.gate.wait()
            self.calls.append(f"{name}: done")
            await real(*args)

        self._monkeypatch.setattr(part, method, recorded)


@pytest.mark.slow
async def test_a_stop_transfers_slots_then_closes_clients_and_requests_then_log_links_and_store(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    core = server.core
    assert core is not None
    recorder = Recorder(monkeypatch)
    recorder.note(core.gateway, "close_listeners", "no new clients")
    recorder.note(core.controller, "transfer_all_slots", "leaderships")
    recorder.note(core.gateway, "stop", "clients", held=True)
    recorder.note(ApiServer, "stop", "requests", held=True)
    recorder.note(core.runtime, "stop", "log")
    # A single node has no links of its own.
    core.network.links = SimpleNamespace(stop=partial(asyncio.sleep, 0))
    recorder.note(core.network.links, "stop", "links")
    recorder.note(core.store, "close", "store")
    await server.stop(timeout_s=1.0)
    assert server.is_stuck
    assert recorder.calls == ["no new clients", "leaderships", "clients", "requests", "requests", "requests"]
    recorder.gate.set()
    await server.stop(timeout_s=10)
    # The second stop of the links is for a start that fails before it opens the store.
    assert recorder.calls[6:] == ["clients: done", *["requests: done"] * 3, "log", "links", "store", "links"]


@pytest.mark.slow
async def test_a_stop_continues_after_errors(
    server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def broken(*_: object) -> None:
        raise RuntimeError("broken on purpose")

    core = server.core
    assert core is not None
    recorder = Recorder(monkeypatch)
    monkeypatch.setattr(core.controller, "transfer_all_slots", broken)
    monkeypatch.setattr(core.gateway, "stop", broken)
    recorder.note(core.store, "close", "store")
    await server.stop(timeout_s=10)
    assert recorder.calls == ["store"]
    assert caplog.text.count("RuntimeError: broken on purpose") == 2


@pytest.mark.slow
async def test_a_hanging_log_leaves_the_store_open_and_the_server_stuck(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    core = server.core
    assert core is not None
    recorder, never = Recorder(monkeypatch), asyncio.Event()
    stop = core.runtime.stop

    async def hang(timeout_s: float) -> bool:
        await never.wait()
        return await stop(timeout_s)

    monkeypatch.setattr(core.runtime, "stop", hang)
    recorder.note(core.store, "close", "store")
    await server.stop(timeout_s=2.5)
    assert server.is_stuck
    assert recorder.calls == []
    never.set()
    await server.stop(timeout_s=10)
    assert recorder.calls == ["store"]


async def test_sessions_end_before_their_sockets_are_closed(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    core = server.core
    assert core is not None
    recorder = Recorder(monkeypatch)
    recorder.note(core.dispatcher, "end_all", "sessions")
    recorder.note(core.gateway, "disconnect_all", "sockets")
    core.disconnect_clients("a test")
    assert recorder.calls == ["sessions", "sockets"]


@pytest.mark.slow
@pytest.mark.parametrize("host", ["0.0.0.0", "[::]"])
async def test_ports_on_all_addresses_accept_ipv4_and_ipv6(tmp_path: Path, host: str) -> None:
    require_ipv6()
    file = tmp_path / "wk.yaml"
    file.write_text(
        f"rootDir: {tmp_path}\nmode: release\nmanagerToken: a-token\nexternal: {{ip: im.example}}\ntokenAuthOn: false\n"
        f"httpAddr: '{host}:0'\naddr: 'tcp://{host}:0'\nwsAddr: 'ws://{host}:0'\n"
        f"manager: {{addr: '{host}:0'}}\ndemo: {{addr: '{host}:0', on: true}}\n"
        f"cluster: {{addr: 'tcp://{host}:0', secret: 0123456789abcdef}}\nwukong: {{slotCount: 1}}\n"
    )
    config, _ = load_config(file, {}, local_defaults=False)
    server = Server(config)
    services = await server.start()
    try:
        assert server.core is not None
        cluster_port = int(server.core.network.peer_directory.own_info.addr.rpartition(":")[2])
        ports = (
            services.tcp_port,
            services.ws_port,
            services.http_port,
            services.manager_port,
            services.demo_port,
            cluster_port,
        )
        for port in ports:
            for address in ("127.0.0.1", "::1"):
                _, writer = await asyncio.open_connection(address, port)
                writer.close()
    finally:
        await server.stop()


@pytest.mark.slow
async def test_a_proxy_in_the_environment_gets_one_line_without_its_password(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, unused_address: str
) -> None:
    for name in ("HTTP_PROXY", "https_proxy"):
        monkeypatch.setenv(name, f"http://user:hidden@{unused_address}")
    server = Server(config_of(tmp_path, WK_WEBHOOK_HTTPADDR=f"http://{unused_address}"))
    await server.start()
    await server.stop()
    [line] = [line for line in caplog.messages if "HTTP_PROXY" in line]
    assert "https_proxy" in line and "hidden" not in line


async def test_a_second_server_without_a_configuration_starts_without_files(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    address = f"127.0.0.1:{free_port()}"
    async with AsyncExitStack() as running:
        for name in ("first", "second"):
            server = Server(config_of(tmp_path / name, WK_WUKONG_FILES_ADDR=address))
            await server.start()
            running.push_async_callback(server.stop)
        await until((tmp_path / "first-files/owner").exists)
    assert sum(message.startswith("file uploads and downloads are disabled") for message in caplog.messages) == 1
    assert not (tmp_path / "second-files").exists()


@pytest.mark.slow
async def test_a_question_that_waits_during_a_start_is_signed_and_its_answer_is_checked(tmp_path: Path) -> None:
    is_restarted = asyncio.Event()

    async def answer_after_the_restart(request: web.Request, question: dict[str, Any]) -> dict[str, Any]:
        await is_restarted.wait()
        return text("answer")

    async def allow(request: web.Request, message: dict[str, Any]) -> dict[str, Any]:
        return {}

    bot, hook = FakeProgram(answer_after_the_restart), FakeProgram(allow)
    async with bot.server, hook.server:
        hooks = json.dumps([{"url": hook.url, "from": "all"}])
        config = config_of(tmp_path, WK_WUKONG_WEBHOOKSECRET=SECRET, WK_WUKONG_BEFORESEND=hooks, WK_MANAGERTOKEN=SECRET)
        async with AsyncExitStack() as stack:
            stack.push_async_callback((server := Server(config)).stop)
            async with AdminClient(f"http://127.0.0.1:{(await server.start()).http_port}", SECRET) as admin:
                await admin.set_bot("helper", bot.url)
                await admin.send_message("helper", 1, b"?", from_uid="alice")
            await bot.asked(1)
            await server.stop()

            is_restarted.set()
            stack.push_async_callback((server := Server(config)).stop)
            # A slow disk delays the start, and gives the bots time to run too early.
            with pytest.MonkeyPatch.context() as patched:
                patched.setattr("wukong.app.services.signing_keys", lambda *_: time.sleep(0.3) or [b"key"])
                await server.start()
            await bot.asked(2)
            assert verify_webhook(SECRET, bot.headers, bot.raw)["from_uid"] == "alice"
            await hook.asked(2)
            assert [message["from_uid"] for message in hook.questions] == ["alice", "helper"]
