"""The addresses that /route returns with `wukong.apiVersion: 3`."""

from pathlib import Path
from typing import Any

import pytest

from tests.api.calls import Api, FakeNodes
from tests.support.stack import NODE_ID, Stack
from wukong.api.options import Addresses, ApiOptions, node_addresses
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.config.load import load_config

pytestmark = pytest.mark.slow

# A node on 0.0.0.0 with only external.wssAddr configured.
OWN = Addresses(
    "10.0.0.9:5100",
    "ws://10.0.0.9:5200",
    "wss://im.example.com/ws",
    tcp_listener="10.0.0.9:5101",
    guessed=frozenset({"tcp", "ws", "tcp_listener"}),
)
DETECTED = [OWN.tcp, OWN.ws, OWN.wss]
OTHER_NODE = NODE_ID + 1


async def serve(own: Addresses = OWN, **parts: Any) -> Api:
    stack = await Stack().start(Settings(format=NEWEST_FORMAT, api_version=3))
    return Api(stack, ApiOptions(addresses=own), **parts)


async def addresses(api: Api, query: str = "", **headers: str) -> list[str]:
    """The result of /route, which must be that of /route/batch too."""
    answer = await api.call("GET", f"/route{query}", headers=headers)
    assert (await api.call("POST", f"/route/batch{query}", ["a"], headers=headers)).body == [
        answer.body | {"uids": ["a"]}
    ]
    return list(answer.body.values())


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("chat.example.com:5001", ["chat.example.com:5100", "ws://chat.example.com:5200", OWN.wss]),
        ("[2001:db8::1]:5001", ["[2001:db8::1]:5100", "ws://[2001:db8::1]:5200", OWN.wss]),
        ("0.0.0.0:5001", DETECTED),
        ("a b/c", DETECTED),
    ],
)
async def test_the_host_of_the_request_replaces_only_guessed_hosts(host: str, expected: list[str]) -> None:
    async with await serve(remote_address="203.0.113.5") as api:
        assert await addresses(api, Host=host) == expected
        assert await addresses(api, **{"Host": host, "X-Wukong-Api-Version": "2"}) == DETECTED
        assert (await api.call("GET", "/route")).headers["cache-control"] == "no-store"


async def test_a_backend_on_the_same_machine_gets_addresses_that_other_machines_can_use() -> None:
    async with await serve() as api:
        assert await addresses(api) == DETECTED


@pytest.mark.parametrize(("configured", "expected"), [("", "10.0.0.9:5101"), ("inside:1", "inside:1")])
async def test_the_intranet_address_is_the_tcp_listener_unless_one_is_configured(
    configured: str, expected: str
) -> None:
    async with await serve(OWN._replace(intranet_tcp=configured)) as api:
        assert await addresses(api, "?intranet=1") == await addresses(api, "?intranet=2") == [expected, "", ""]


@pytest.mark.parametrize("name", ["node_id", "nodeId", "nodeID"])
async def test_a_request_can_name_the_node(name: str) -> None:
    async with await serve(nodes=FakeNodes({OTHER_NODE: b'["other:1","",""]'})) as api:
        assert await addresses(api, f"?{name}={OTHER_NODE}") == ["other:1", "", ""]
        assert await addresses(api, f"?{name}={NODE_ID}") == DETECTED
        assert await addresses(api, f"?{name}={NODE_ID}&intranet=1") == [OWN.tcp_listener, "", ""]
        for wrong in ("0", "x", "", "77"):
            await api.refused(f"/route?{name}={wrong}", method="GET")


@pytest.mark.parametrize(
    ("settings", "guessed", "listener"),
    [
        ("addr: tcp://0.0.0.0:1", {"tcp", "ws", "tcp_listener"}, "10.0.0.9:7"),
        ("addr: tcp://0.0.0.0:1\nexternal: {ip: 203.0.113.1}", {"tcp_listener"}, "203.0.113.1:7"),
        ("addr: tcp://0.0.0.0:1\nexternal: {wsAddr: 'wss://example.com/ws'}", {"tcp", "tcp_listener"}, "10.0.0.9:7"),
        ("addr: tcp://10.1.1.1:1\nexternal: {ip: 203.0.113.1}", set(), "10.1.1.1:7"),
    ],
)
def test_only_the_hosts_of_unconfigured_wildcards_are_guessed(
    tmp_path: Path, settings: str, guessed: set[str], listener: str
) -> None:
    (path := tmp_path / "wk.yaml").write_text(f"wsAddr: ws://0.0.0.0:2\n{settings}")
    config, _ = load_config(path, {}, local_defaults=False, detect_ip=lambda: "10.0.0.9")
    own = node_addresses(config, 7, 8, None)
    assert (own.guessed, own.tcp_listener) == (guessed, listener)
