"""Certificate renewal under traffic. Like certbot and Kubernetes, the test changes the target of a symlink."""

import asyncio
import ssl
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.binary_client import connect
from tests.support.certificates import write_certificate
from tests.support.server import ServerProcess, changed, free_ports
from tests.support.waiting import until

OFTEN = changed("wukong.app.certificate._CHECK_INTERVAL_S", 0.05)


def renew(directory: Path, number: int) -> Path:
    """Returns the folder of the new pair."""
    folder = directory / f"..{number}"
    folder.mkdir()
    write_certificate(folder)
    return folder


def point(link: Path, to: Path) -> None:
    other = link.with_name("..new")
    other.symlink_to(to)
    other.rename(link)


async def served(port: int) -> bytes:
    """Return the certificate that a new connection receives."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.close()
    return bytes(shown)


def reports_failed_reload(server: ServerProcess) -> bool:
    with server.open("/cluster/status", 5) as answer:
        return b"could not reload" in answer.read()


async def until_served(port: int, folder: Path) -> None:
    wanted = ssl.PEM_cert_to_DER_cert((folder / "cert.pem").read_text())
    async with asyncio.timeout(30):
        while await served(port) != wanted:
            await asyncio.sleep(0.02)


@pytest.mark.parametrize("workers", [0, 2])
async def test_a_renewed_certificate_is_served_at_once_and_no_client_is_disconnected(
    tmp_path: Path, workers: int, own_server: Callable[..., ServerProcess]
) -> None:
    (port,) = free_ports(1)
    live, first = tmp_path / "live", renew(tmp_path, 0)
    live.symlink_to(first)
    server = own_server(
        wssAddr=f"wss://127.0.0.1:{port}",
        wssConfig={"certFile": str(live / "cert.pem"), "keyFile": str(live / "key.pem")},
        wukong={"workers": workers},
    )
    server.before = OFTEN
    await asyncio.to_thread(server.start)
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    states: list[str] = []
    async with connect(
        f"wss://127.0.0.1:{port}", "alice", tls=trusting, on_state=lambda change: states.append(change.state.name)
    ) as alice:
        before, over = list(states), asyncio.Event()

        sent = 0

        async def talk() -> int:
            nonlocal sent
            while not over.is_set():
                await alice.send("bob", 1, f"{sent}")
                sent += 1
                await asyncio.sleep(0.02)
            return sent

        talking = asyncio.create_task(talk())
        for number in range(1, 4):
            folder = renew(tmp_path, number)
            # Only the certificate is new, so the server keeps the old pair until the key is replaced too.
            key = (folder / "key.pem").read_bytes()
            (folder / "key.pem").write_bytes((first / "key.pem").read_bytes())
            shown = await served(port)
            point(live, folder)
            await until(lambda: reports_failed_reload(server))
            assert await served(port) == shown
            (folder / "key.pem").write_bytes(key)
            await until_served(port, folder)
            await until(lambda: not reports_failed_reload(server))
            while sent < 4 * number and not talking.done():
                await asyncio.sleep(0.02)
        over.set()
        assert await talking > 10
        assert states == before, "the connection stays open"
    with server.open("/metrics", 5) as answer:
        lines = answer.read().decode().splitlines()
    ends_s = next(float(line.split()[-1]) for line in lines if line.startswith("wukong_certificate_expiry_timestamp_"))
    assert 28 < (ends_s - time.time()) / 86_400 < 30
