"""Operator authentication: only a secret grants access, never the caller's address.

The tests run a real server without managerToken behind the usual kinds of proxy.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

import aiohttp
import pytest
from typer.testing import CliRunner

from tests.support.ports import free_port
from tests.support.server import ServerProcess, free_ports
from wukong.cli.main import app

GROUP = {"channel_id": "lunch", "channel_type": 2}
FOR_OPERATORS = [
    ("POST", "/cluster/member/add", {"node": 7, "addr": f"127.0.0.1:{free_port()}"}),
    ("POST", "/cluster/member/remove", {"node": 1001}),
    ("POST", "/cluster/member/replace", {"node": 1001, "by": 7, "addr": f"127.0.0.1:{free_port()}"}),
    ("POST", "/cluster/transfer", {"node": 1001, "slot": -1}),
    ("POST", "/cluster/upgrade", {}),
    ("POST", "/cluster/settings/adopt", {}),
    ("POST", "/retention/set", {**GROUP, "count": 1}),
    ("POST", "/retention/clear", GROUP),
    ("POST", "/retention/default/set", {"channel_type": 2, "count": 1}),
    ("POST", "/retention/default/clear", {"channel_type": 2}),
    ("POST", "/retention/run", {}),
    ("POST", "/retention/confirm_clock", {"now_ms": 0}),
    ("POST", "/erase", {"uid": "alice"}),
    ("POST", "/backup/begin", {}),
    ("POST", "/backup/rows", {"id": "x", "slot": 0, "after": ""}),
    ("POST", "/backup/entries", {"id": "x", "slot": 0, "after": 0}),
    ("POST", "/backup/data/begin", {}),
    ("POST", "/backup/data/file", {"id": "x", "name": "store/CURRENT"}),
    ("POST", "/backup/end", {"id": "x"}),
    ("POST", "/backup/copied", {"at_ms": 0}),
    ("POST", "/import/channel", GROUP),
    ("POST", "/import/messages", {**GROUP, "messages": []}),
    ("POST", "/import/chats", {"uid": "alice", "chats": []}),
    ("POST", "/import/compare", GROUP),
    ("POST", "/manager/link", {}),
    ("GET", "/message/explain?channel_id=lunch&message_seq=1", None),
]
"""Every route that changes, copies or shows more than the back end API of WuKongIM does."""


class Relay:
    """A TCP relay, like HAProxy in TCP mode, kubectl port-forward or ssh -L.

    seen: the bytes that callers sent. host: replaces their Host header, as nginx does with a plain proxy_pass.
    """

    def __init__(self, port: int, host: str = "") -> None:
        self.seen = bytearray()
        self._target = port
        self._host = host.encode()
        self._tasks: list[asyncio.Task[None]] = []
        self._writers: list[asyncio.StreamWriter] = []

    async def start(self) -> str:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        return f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    async def stop(self) -> None:
        """Stop once all callers have disconnected."""
        self._server.close()
        await self._server.wait_closed()
        for writer in self._writers:
            writer.close()
        await asyncio.gather(*self._tasks, *(each.wait_closed() for each in self._writers), return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        onward, back = await asyncio.open_connection("127.0.0.1", self._target)
        for source, target, is_caller in ((reader, back, True), (onward, writer, False)):
            self._writers.append(target)
            self._tasks.append(asyncio.get_running_loop().create_task(self._pass(source, target, is_caller)))

    async def _pass(self, source: asyncio.StreamReader, target: asyncio.StreamWriter, is_caller: bool) -> None:
        while data := await source.read(65_536):
            if is_caller:
                self.seen += data
                if self._host:
                    data = re.sub(rb"(?m)^Host: [^\r]*", b"Host: " + self._host, data)
            target.write(data)
        target.close()


class Ports(NamedTuple):
    server: ServerProcess
    api: int
    manager: int


@pytest.fixture
def ports(starts_server: None, own_server: Callable[..., ServerProcess]) -> Ports:
    (manager,) = free_ports(1)
    server = own_server(manager={"on": True, "addr": f"127.0.0.1:{manager}"}, mode="debug")
    server.start()
    return Ports(server, server.http_port, manager)


@asynccontextmanager
async def behind(port: int, proxy: str) -> AsyncIterator[tuple[Relay, str, aiohttp.ClientSession]]:
    relay = Relay(port, {"tcp": "", "nginx": f"127.0.0.1:{port}", "upstream": "wukongimanager"}[proxy])
    url = await relay.start()
    try:
        async with aiohttp.ClientSession() as session:
            yield relay, url, session
    finally:
        await relay.stop()


async def wukong(*arguments: str) -> tuple[int, str]:
    """Run a command and return its exit status and all output."""
    done = await asyncio.to_thread(CliRunner().invoke, app, arguments)
    return done.exit_code, done.output


async def status_of(request) -> int:
    """Return the status and close the response. An open one would fail a later test when it is garbage collected."""
    async with request as answer:
        return answer.status


@pytest.mark.parametrize("proxy", ["tcp", "nginx", "upstream"])
async def test_a_caller_behind_a_proxy_is_not_an_operator(ports: Ports, proxy: str) -> None:
    async with behind(ports.api, proxy) as (_, url, http):
        # The routes for back ends still work.
        body = {**GROUP, "subscribers": ["alice", "bob"]}
        assert await status_of(http.post(f"{url}/channel", json=body)) == 200
        for method, path, wanted in FOR_OPERATORS:
            for headers in ({}, {"token": ""}, {"token": "guess"}, {"X-Forwarded-For": "127.0.0.1"}):
                async with http.request(method, url + path, json=wanted, headers=headers) as answer:
                    assert (answer.status, (await answer.json())["status"]) == (403, 403), path
        assert (await (await http.get(f"{url}/retention")).json())["policies"] == []
    async with behind(ports.manager, proxy) as (_, url, http):
        ours = {"X-Wukong-Console": "1"}
        assert await status_of(http.get(f"{url}/web/")) == 200
        guest = {"username": "guest", "password": "guest"}
        for login in ({}, {"token": ""}, {"code": ""}, guest):
            assert await status_of(http.post(f"{url}/web/login", json=login, headers=ours)) == 401
        login = await (await http.post(f"{url}/manager/login", json=guest)).json()
        headers = {"Authorization": f"Bearer {login.get('token', '')}", **ours}
        for path in ("/connz", "/cluster/messages", "/cluster/status", "/web/events", "/web/history", "/history"):
            assert await status_of(http.get(url + path, headers=headers)) == 401, path
        for path in ("/cluster/transfer", "/channel", "/conn/kick"):
            assert await status_of(http.post(url + path, json=body, headers=headers)) == 401, path


async def test_the_local_command_line_authenticates_and_never_sends_its_secret_elsewhere(
    ports: Ports, tmp_path: Path
) -> None:
    secret = (ports.server.data_dir / "operator.token").read_text()
    commands: list[tuple[str, ...]] = [
        ("cluster", "transfer", "1001"),
        ("retention", "run"),
        ("erase", "alice", "--yes"),
        ("backup", str(tmp_path / "backups")),
        ("console",),
    ]
    for command in commands:
        status, printed = await wukong(*command, "--api", ports.server.http_url)
        assert status == 0, printed
        assert secret not in printed
    async with behind(ports.api, "tcp") as (relay, url, _):
        for command in commands:
            status, printed = await wukong(*command, "--api", url)
            assert status == 1, printed
            assert "run this command where the server itself runs" in printed and "--token" in printed
        assert b"POST /cluster/transfer" in relay.seen
        assert secret.encode() not in relay.seen
        # A caller that has the secret may send it directly.
        status, printed = await wukong("retention", "run", "--api", url, "--token", secret)
        assert status == 0, printed


async def test_the_local_secret_works_beside_a_manager_token_and_after_a_restart(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server(managerToken="a-manager-s-token")
    await asyncio.to_thread(server.start)
    secret = (server.data_dir / "operator.token").read_text()
    for _ in range(2):
        for command in (("cluster", "status"), ("channel", "create", "tea", "alice"), ("top", "--once")):
            status, printed = await wukong(*command, "--api", server.http_url)
            assert status == 0, printed
        assert (server.data_dir / "operator.token").read_text() == secret
        assert await asyncio.to_thread(server.stop) == 0
        await asyncio.to_thread(server.start)
    log = "".join(path.read_text() for path in server.directory.glob("server-*.log"))
    assert secret not in log
    assert "a-manager-s-token" not in log
