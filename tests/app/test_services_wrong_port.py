"""Clients that connect to the wrong port get a hint with the default ports."""

import asyncio
import logging
from pathlib import Path

import pytest

from tests.support.binary_client import connect
from wukong.app.server import Server
from wukong.client import AdminClient, ApiError, ConnectFailed
from wukong.config import load_config
from wukong.protocol.codec import encode
from wukong.protocol.packets import Connect
from wukong.protocol.wrong_port import DEFAULT_PORTS

LOGIN = encode(Connect(4, "alice", device_id="phone"), 4)
UPGRADE = (
    b"Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: "
    + b"A" * 22
    + b"==\r\n\r\n"
)
REQUESTS = {
    "an HTTP request": b"GET /route HTTP/1.1\r\nHost: im\r\n\r\n",
    "an HTTP request with a body": b"POST /message/send HTTP/1.1\r\nHost: im\r\nContent-Length: 2\r\n\r\n{}",
    "a WebSocket": b"GET / HTTP/1.1\r\nHost: im\r\n" + UPGRADE,
    "a login over TCP": LOGIN,
    "JSON-RPC over TCP": b'{"jsonrpc": "2.0", "id": "1", "method": "connect", "params": {"uid": "alice"}}',
    "TLS": bytes.fromhex("16030100a5010000a10303") + bytes(160),
}
HTTP = {"an HTTP request", "an HTTP request with a body"}
VALID_REQUESTS = {"api": HTTP, "manager": HTTP, "tcp": {"a login over TCP", "JSON-RPC over TCP"}, "ws": {"a WebSocket"}}


async def send_request(port: int, request: bytes) -> str:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(request)
        return (await reader.read(4_096)).decode()
    except ConnectionResetError:
        return ""
    finally:
        writer.close()


@pytest.mark.slow
async def test_clients_at_a_wrong_port_get_a_hint(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = tmp_path / "wk.yaml"
    file.write_text(
        f"rootDir: {tmp_path}\nhttpAddr: 127.0.0.1:0\naddr: tcp://127.0.0.1:0\nwsAddr: ws://127.0.0.1:0\n"
        "manager: {addr: 127.0.0.1:0}\ndemo: {on: false}\nwukong: {slotCount: 1}\n"
        "cluster: {addr: tcp://127.0.0.1:0, secret: 0123456789abcdef}\n"
    )
    config, _ = load_config(file, {}, local_defaults=False)
    server = Server(config)
    services = await server.start()
    assert server.core is not None
    nodes = int(server.core.network.peer_directory.own_info.addr.rpartition(":")[2])
    ports = {
        "api": services.http_port,
        "manager": services.manager_port,
        "tcp": services.tcp_port,
        "ws": services.ws_port,
        "nodes": nodes,
    }
    without_hint = []
    try:
        for name, port in ports.items():
            for kind, request in REQUESTS.items():
                if kind in VALID_REQUESTS.get(name, ()):
                    continue
                caplog.clear()
                with caplog.at_level(logging.DEBUG, "wukong"):
                    response = await send_request(port, request)
                # Clients that do not speak HTTP cannot read a response, so the hint is in the log. The port for nodes
                # logs unknown peers only once in a while.
                is_logged = DEFAULT_PORTS in caplog.text or (name == "nodes" and kind != "an HTTP request")
                if DEFAULT_PORTS not in response and (b"HTTP/1" in request or not is_logged):
                    without_hint.append((name, kind, response, caplog.text))
        assert without_hint == []

        for name in ("api", "manager", "ws", "nodes"):
            with pytest.raises(ConnectFailed, match=DEFAULT_PORTS):
                await connect(f"127.0.0.1:{ports[name]}", "alice").open()
        for name in ("api", "manager", "tcp", "nodes"):
            with pytest.raises(ConnectFailed, match=DEFAULT_PORTS):
                await connect(f"ws://127.0.0.1:{ports[name]}", "alice").open()
        for name in ("tcp", "ws", "nodes"):
            async with AdminClient(f"http://127.0.0.1:{ports[name]}") as admin:
                with pytest.raises(ApiError, match=DEFAULT_PORTS):
                    await admin.route()
    finally:
        await server.stop()


def test_the_hint_names_the_default_ports() -> None:
    config, _ = load_config(None, {}, local_defaults=False)
    for address in (config.tcp_addr, config.ws_addr, config.cluster.addr, config.http_addr):
        assert str(address.port) in DEFAULT_PORTS
