"""Client addresses from trusted proxies."""

import asyncio
from ipaddress import ip_network

import pytest

from tests.gateway.conftest import Environment, MakeEnvironment
from wukong.gateway.trusted_proxies import Peer, TrustedProxies

PROXIES = TrustedProxies([ip_network("10.0.0.0/8"), ip_network("2001:db8::/32")])
PROXY: Peer = ("10.0.0.1", 5555)


@pytest.mark.parametrize(
    ("peer", "headers", "client"),
    [
        (PROXY, {}, PROXY),
        (PROXY, {"x-forwarded-for": "203.0.113.7"}, ("203.0.113.7", 0)),
        (PROXY, {"x-forwarded-for": "203.0.113.7", "x-real-port": "4444"}, ("203.0.113.7", 4444)),
        (PROXY, {"x-forwarded-for": "203.0.113.7", "x-real-port": "70000"}, ("203.0.113.7", 0)),
        (PROXY, {"x-forwarded-for": "203.0.113.7", "x-real-port": "x"}, ("203.0.113.7", 0)),
        (PROXY, {"x-real-ip": "203.0.113.8"}, ("203.0.113.8", 0)),
        (PROXY, {"x-forwarded-for": "203.0.113.7", "x-real-ip": "203.0.113.8"}, ("203.0.113.7", 0)),
        # Forged addresses precede those added by the proxies.
        (PROXY, {"x-forwarded-for": "1.1.1.1, 203.0.113.7, 10.2.2.2"}, ("203.0.113.7", 0)),
        (PROXY, {"x-forwarded-for": "10.9.9.9, 10.2.2.2"}, ("10.9.9.9", 0)),
        (PROXY, {"x-forwarded-for": "unknown"}, PROXY),
        (PROXY, {"x-forwarded-for": "garbage, 10.2.2.2"}, ("10.2.2.2", 0)),
        (PROXY, {"x-real-ip": "garbage"}, PROXY),
        (PROXY, {"x-forwarded-for": "203.0.113.7:4444, 10.2.2.2:80"}, ("203.0.113.7", 0)),
        (PROXY, {"x-forwarded-for": "[2001:470::1]:4444"}, ("2001:470::1", 0)),
        (("::ffff:10.0.0.1", 1), {"x-forwarded-for": "2001:470::1"}, ("2001:470::1", 0)),
        (("2001:db8::5", 1), {"x-forwarded-for": "203.0.113.7"}, ("203.0.113.7", 0)),
        (("192.0.2.1", 1), {"x-forwarded-for": "203.0.113.7", "x-real-ip": "203.0.113.8"}, ("192.0.2.1", 1)),
    ],
)
def test_headers_are_accepted_from_trusted_proxies_only(peer: Peer, headers: dict[str, str], client: Peer) -> None:
    assert PROXIES.client_address(peer, headers) == client


def test_without_a_list_no_proxy_is_trusted() -> None:
    assert not TrustedProxies().trusts("127.0.0.1")
    assert TrustedProxies().client_address(PROXY, {"x-forwarded-for": "203.0.113.7"}) == PROXY


def test_an_invalid_address_is_not_trusted() -> None:
    assert not PROXIES.trusts("")
    assert not PROXIES.trusts("/run/socket")


# -- on both transports --


PROXY_V1 = b"PROXY TCP4 203.0.113.9 10.0.0.1 4444 5100\r\n"
PROXY_V2 = bytes.fromhex("0d0a0d0a000d0a515549540a 2111000c cb007109 0a000001 115c13ec")
PROXY_V2_LOCAL = b"\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00"


@pytest.mark.parametrize(
    ("header", "peer"), [(PROXY_V1, ("203.0.113.9", 4444)), (PROXY_V2, ("203.0.113.9", 4444)), (PROXY_V2_LOCAL, None)]
)
@pytest.mark.parametrize("as_json", [False, True])
async def test_the_clients_address_comes_from_a_trusted_proxy(
    make_env: MakeEnvironment, header: bytes, peer: tuple[str, int] | None, as_json: bool
) -> None:
    env = await make_env(trusted=["127.0.0.0/8"])
    client = await env.open(before=header)
    if as_json:
        client.send_json({"method": "connect", "id": "c", "params": {"uid": "eve", "deviceFlag": 0}})
        await client.json()
    else:
        await client.login("eve")
    login = env.sessions.logins[1]
    if peer is None:
        assert login.peer[0] == "127.0.0.1"
    else:
        assert login.peer == peer
        info = await env.session_info(1)
        assert (info.ip, info.port) == peer


@pytest.mark.parametrize(
    ("trusted", "header", "cut"),
    [([], PROXY_V1, 3), ([], PROXY_V2, 0), (["10.0.0.0/8"], PROXY_V2, 14), ([], PROXY_V2_LOCAL, 3)],
)
async def test_headers_of_an_unlisted_load_balancer_are_ignored_and_logged(
    make_env: MakeEnvironment, trusted: list[str], header: bytes, cut: int, caplog: pytest.LogCaptureFixture
) -> None:
    env = await make_env(trusted=trusted)
    for uid in ("eve", "adam"):
        client = await env.open(before=header, cut=cut)
        await client.login(uid)
    assert [login.peer[0] for login in env.sessions.logins.values()] == ["127.0.0.1", "127.0.0.1"]
    lines = [record.getMessage() for record in caplog.records if "wukong.trustedProxies" in record.getMessage()]
    # Ignoring a header without an address is not logged.
    assert len(lines) == (header != PROXY_V2_LOCAL)
    assert all("127.0.0.1" in line and "203.0.113.9" not in line for line in lines)


@pytest.mark.parametrize(
    ("trusted", "header"), [([], b"PROXY nonsense\r\n"), (["127.0.0.1"], PROXY_V2[:12] + b"\x99" + bytes(9))]
)
async def test_an_invalid_proxy_header_is_logged(
    make_env: MakeEnvironment, trusted: list[str], header: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    env = await make_env(trusted=trusted)
    for _ in range(2):
        reader, _ = await env.open_socket(header)
        await asyncio.wait_for(reader.read(), 60)
    (line,) = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert "127.0.0.1" in line
    assert "PROXY header" in line


@pytest.mark.parametrize("cut", [0, len(PROXY_V1), len(PROXY_V1) + 1])
async def test_a_second_proxy_header_closes_the_connection(make_env: MakeEnvironment, cut: int) -> None:
    env = await make_env(trusted=["127.0.0.1"])
    data = PROXY_V1 + PROXY_V2
    reader, writer = await env.open_socket(data[:cut])
    await asyncio.sleep(0.02)
    writer.write(data[cut:])
    await asyncio.wait_for(reader.read(), 60)
    assert env.gateway.counters.protocol_errors == 1


@pytest.mark.parametrize("kind", ["tcp"])
async def test_blank_lines_before_json_are_not_taken_for_a_proxy_header(env: Environment) -> None:
    client = await env.open(before=b"\r\n\r\n", cut=3)
    client.send_json({"method": "connect", "id": "c", "params": {"uid": "eve", "deviceFlag": 0}})
    assert (await client.json())["id"] == "c"
