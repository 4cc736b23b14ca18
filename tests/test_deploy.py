"""Sample files in deploy/, checked by the programs that read them."""

import asyncio
import json
import re
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import NamedTuple

import aiohttp
import pytest
import yaml

from tests.support.binary_client import connect
from tests.support.files import reserve
from tests.support.http import Api
from tests.support.nginx import NGINX, running_nginx, unchecked_tls
from tests.support.pages import blocks_of
from tests.support.server import ROOT, ServerProcess, free_ports
from wukong.cli.config import _BackendSecrets, _Choices, _first_configuration
from wukong.cli.container.entrypoint import add_published_defaults
from wukong.client import text_payload
from wukong.config import load_config
from wukong.constants import OPEN_CHANNEL_TYPES, ChannelType
from wukong.limits import MIB

TOKEN = "an-operator-s-token"

# A program may have to be downloaded.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


@pytest.mark.parametrize("name", ["wukong", "wukong-backup"])
def test_systemd_accepts_the_unit_and_rates_it_as_sandboxed(name: str) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("no systemd-analyze: apt install systemd")
    unit, timers = ROOT / f"deploy/{name}.service", ROOT.glob(f"deploy/{name}.timer")
    for command in (["verify", unit, *timers], ["security", "--offline=yes", "--threshold=20", unit]):
        done = subprocess.run(["systemd-analyze", *command], capture_output=True, text=True, timeout=60, check=False)
        assert (done.returncode, done.stderr) == (0, ""), done.stdout


def sample_configs() -> dict[str, str]:
    """Return the YAML of all sample configurations, by their location."""
    choices = _Choices(is_public=True, is_app=False, webhook=None, domain=None, has_private_files=False)
    init = _first_configuration(choices, Path("/r"), _BackendSecrets("b" * 32, "t" * 32, "w" * 32))
    found = {"config/wk.yaml": (ROOT / "config/wk.yaml").read_text(), "wukong config init --public": init}
    for path in (ROOT / "docs").rglob("*.md"):
        for block in blocks_of(path.read_text()):
            if block.language == "yaml" and "save" in block.words:
                found[f"{path.name}:{block.line}"] = block.text
    return found


@pytest.mark.parametrize("name", sample_configs())
def test_every_sample_configuration_requires_tokens(name: str, tmp_path: Path) -> None:
    (tmp_path / "wk.yaml").write_text(sample_configs()[name])
    config, warnings = load_config(tmp_path / "wk.yaml", {"HOME": str(tmp_path)}, local_defaults=False)
    assert config.public_client_addresses()
    assert config.token_auth_on
    assert [each for each in warnings if "oken" in each] == []


def image_defaults() -> dict[str, str]:
    return dict(re.findall(r"(DEFAULT_WK_\w+)=(\S+)", (ROOT / "Dockerfile").read_text()))


def compose_environment(**variables: str) -> dict[str, str]:
    """Return node1's environment after substitution, with only the forms that Compose version 1 supports."""

    def value(found: re.Match[str]) -> str:
        assert found[1], f"docker-compose 1.29 cannot substitute ${found.string[found.start() :][:30]}"
        return variables.get(found[1]) or found[2] or ""

    text = (ROOT / "docker-compose.yml").read_text()
    environment = yaml.safe_load(text)["services"]["node1"]["environment"]
    pattern = r"\$(?:\{(\w+)(?::-([^}]*))?\})?"
    re.sub(pattern, value, re.sub("#.*", "", text))
    return {name: re.sub(pattern, value, given) for name, given in environment.items()}


@pytest.mark.parametrize(
    ("address", "is_required"),
    [("", False), ("127.0.0.1", False), ("0.0.0.0", True), ("10.0.0.5", True), ("[::]", True)],
)
def test_compose_requires_tokens_where_other_machines_reach_the_ports(
    address: str, is_required: bool, tmp_path: Path
) -> None:
    environ = image_defaults() | compose_environment(WUKONG_BIND=address) | {"DEFAULT_WK_ROOTDIR": str(tmp_path)}
    del environ["WK_CLUSTER_SECRET_FILE"]
    environ |= {"WK_CLUSTER_SECRET": "s" * 32}
    config, _ = load_config(None, add_published_defaults(environ), local_defaults=True)
    assert config.token_auth_on is is_required


@pytest.mark.parametrize(
    ("variables", "url"),
    [
        ({}, "http://127.0.0.1:5400"),
        ({"WUKONG_BIND": "127.0.0.2", "WUKONG_HOST": "127.0.0.2"}, "http://127.0.0.1:5400"),
        ({"WUKONG_BIND": "0.0.0.0"}, ""),
        ({"WUKONG_HOST": "im.example"}, ""),
        ({"WUKONG_FILES_URL": "https://im.example"}, "https://im.example"),
        ({"WUKONG_BIND": "0.0.0.0", "WUKONG_FILES_URL": "https://im.example"}, "https://im.example"),
    ],
)
def test_compose_has_files_only_on_loopback_or_on_request(variables: dict[str, str], url: str) -> None:
    environ = compose_environment(**variables) | {"WK_CLUSTER_SECRET": "s" * 32}
    del environ["WK_CLUSTER_SECRET_FILE"]
    assert load_config(None, add_published_defaults(environ), local_defaults=True)[0].wukong.files.url == url


def test_the_demo_starts_without_warnings_only_while_it_is_published_on_loopback() -> None:
    service = yaml.safe_load((ROOT / "deploy/demo.yml").read_text())["services"]["wukong"]
    environ = image_defaults() | service["environment"]
    assert {port.split(":")[0] for port in service["ports"]} == {environ["WUKONG_PUBLISHED_ON"]}
    assert load_config(None, environ, local_defaults=True)[1] == []
    for change in ({"WUKONG_PUBLISHED_ON": "0.0.0.0"}, {"WUKONG_PUBLISHED_ON": ""}):
        config, warnings = load_config(None, environ | change, local_defaults=True)
        assert config.is_local_only and "managerToken" in {each.partition(":")[0] for each in warnings}


def test_the_samples_allow_the_channel_types_of_a_first_configuration() -> None:
    wanted = [str(int(each)) for each in ChannelType if each not in (*OPEN_CHANNEL_TYPES, ChannelType.THREAD)]
    for name in ("deploy/demo.yml", "deploy/kubernetes.yaml"):
        (listed,) = re.findall(r"WK_WUKONG_CLIENTCHANNELTYPES\D+([\d ]+)", (ROOT / name).read_text())
        assert listed.split() == wanted


@pytest.mark.parametrize(("listed", "allowed"), [("", None), ("1 2", (1, 2))])
def test_compose_limits_the_channel_types_only_on_request(listed: str, allowed: tuple[int, ...] | None) -> None:
    environ = compose_environment(WUKONG_CLIENT_CHANNEL_TYPES=listed) | {"WK_CLUSTER_SECRET": "s" * 32}
    del environ["WK_CLUSTER_SECRET_FILE"]
    assert load_config(None, environ, local_defaults=True)[0].wukong.client_channel_types == allowed


def test_a_release_is_drafted_after_its_checks_and_pushes_nothing_before_it_is_published() -> None:
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]
    assert jobs["check"]["uses"].endswith("check.yml") and {"check", "packages"} <= set(jobs["release"]["needs"])
    assert jobs["checked"]["if"] == "github.event_name == 'release'"
    writers = {name: job["needs"] for name, job in jobs.items() if "write" in job.get("permissions", {}).values()}
    assert writers == {"release": jobs["release"]["needs"], "npm": "checked", "image": "checked"}


def test_the_release_publishes_to_npm_without_a_stored_token() -> None:
    text = (ROOT / ".github/workflows/release.yml").read_text()
    jobs = yaml.safe_load(text)["jobs"]
    assert "secrets." not in text
    assert [name for name, job in jobs.items() if job.get("permissions", {}).get("id-token") == "write"] == ["npm"]
    assert jobs["npm"]["steps"][0]["with"]["node-version"] >= 24, "older ones come with an npm that needs a token"
    assert text.index("repository.url=") < text.index("npm pack")


class Proxied(NamedTuple):
    """Ports of nginx."""

    https: int
    tcp: int


def own_settings(https: int, tcp: int, files: int) -> dict[str, object]:
    """Return the node's settings from the header of nginx.conf, without the listen addresses of clients and the API."""
    lines = re.findall(r"^#   (\w+: .*)$", NGINX, re.MULTILINE)
    text = "\n".join(lines).replace("im.example.com:5100", f"127.0.0.1:{tcp}").replace(":5400", f":{files}")
    settings: dict[str, object] = yaml.safe_load(text.replace("im.example.com", f"127.0.0.1:{https}"))
    return {key: value for key, value in settings.items() if key not in ("httpAddr", "addr", "wsAddr")}


@pytest.fixture
def proxied(starts_server: None, tmp_path: Path) -> Iterator[Proxied]:
    """A node behind nginx, with ports and files of this test."""
    https, tcp, manager, files = free_ports(4)
    settings = own_settings(https, tcp, files)
    settings["manager"] = {**settings["manager"], "on": True, "addr": f"127.0.0.1:{manager}"}  # type: ignore[dict-item]
    node = ServerProcess(tmp_path / "node", {**settings, "managerToken": TOKEN})
    node.start()
    upstreams = {5001: node.http_port, 5200: node.ws_port, 5300: manager, 5400: files, 15100: node.tcp_port}
    try:
        with running_nginx(tmp_path, https, tcp, upstreams):
            yield Proxied(https, tcp)
    finally:
        node.kill()
    assert node.complaints() == []


async def until_served(session: aiohttp.ClientSession, url: str) -> None:
    while True:
        try:
            async with session.get(url) as answer:
                assert answer.status == 200
                return
        except aiohttp.ClientConnectionError:
            await asyncio.sleep(0.05)


async def test_the_nginx_sample_proxies_clients_back_ends_and_operators(proxied: Proxied) -> None:
    site = f"https://127.0.0.1:{proxied.https}"
    tls = unchecked_tls()
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls), headers={"token": TOKEN}) as session:
        await until_served(session, f"{site}/wukong/health")
        for uid in ("alice", "bob"):
            body = {"uid": uid, "token": f"of-{uid}", "device_flag": 0, "device_level": 0}
            async with session.post(f"{site}/wukong/user/token", json=body) as answer:
                assert answer.status == 200
        async with session.get(f"{site}/wukong/route") as answer:
            route = await answer.json()
        assert route["ws_addr"] == f"wss://127.0.0.1:{proxied.https}/ws"
        async with (
            connect(route["ws_addr"], "alice", token="of-alice", tls=tls) as alice,
            connect(route["tcp_addr"], "bob", token="of-bob") as bob,
        ):
            await alice.send("bob", 1, text_payload("noon?"))
            assert (await anext(bob)).text == "noon?"
        async with session.get(f"{site}/console/web/") as answer:
            assert (answer.status, "<title>" in await answer.text()) == (200, True)
        ours = {"X-Wukong-Console": "1", "Origin": site}
        async with session.post(f"{site}/console/web/login", json={"token": TOKEN}, headers=ours) as answer:
            assert (answer.status, (await answer.json())["role"]) == (200, "admin")


async def test_the_nginx_sample_streams_the_largest_file_and_logs_no_address(proxied: Proxied, tmp_path: Path) -> None:
    site, data = f"https://127.0.0.1:{proxied.https}", bytes(25 * MIB)
    connector = aiohttp.TCPConnector(ssl=unchecked_tls())
    async with aiohttp.ClientSession(connector=connector, headers={"token": TOKEN}) as session:
        await until_served(session, f"{site}/wukong/health")
        api = Api(f"{site}/wukong", session)
        await api.create("lunch", ["alice", "bob"])
        target = await reserve(api, "alice", "lunch", len(data))

        async def pausing_halfway() -> AsyncIterator[bytes]:
            yield data[:MIB]
            # If nginx buffered the body, the node would never get this far.
            async with asyncio.timeout(60):
                while not (await api.get("/file/status"))["totals"]["receiving"]["files"]:
                    await asyncio.sleep(0.05)
            yield data[MIB:]

        length = {"Content-Length": str(len(data))}
        async with session.put(target["uploadUrl"], data=pausing_halfway(), headers=length) as answer:
            assert answer.status == 200
        await api.send("alice", "lunch", json.dumps({"type": 2, "url": target["url"]}).encode())
        await api.post("/message/report", {"uid": "bob", "channel_id": "lunch", "message_seq": 1})
        by_routes = [
            f"{site}/{path}?file={target['url']}" for path in ("wukong/file/download", "console/file/reported")
        ]
        for url in (target["url"], *by_routes):
            async with session.get(url) as answer:
                assert (answer.status, await answer.read() == data) == (200, True)
        async with session.put(target["uploadUrl"], headers={"Content-Length": str(27 * MIB)}) as answer:
            assert (answer.status, "nginx" in await answer.text()) == (413, True)
    logs = (tmp_path / "access.log").read_text() + (tmp_path / "error.log").read_text()
    assert "/wukong/message/send" in logs
    assert re.findall("wukong-files|wkfile", logs) == []
