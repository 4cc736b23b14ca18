"""What visitors of a site with deploy/nginx.conf can see of the console, and which addresses the node records."""

import http.client
import json
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from tests.support.nginx import running_nginx, unchecked_tls
from tests.support.server import ServerProcess, free_ports
from tests.support.waiting import TIMEOUT_S
from wukong.console.manager import PUBLIC_PATHS

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
TOKEN, VISITOR = "a-manager-s-token", "127.0.0.9"


def visit(port: int, path: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes]:
    """Send a request from the visitor's address, with exactly this spelling of the path."""
    connection = http.client.HTTPSConnection(
        "127.0.0.1", port, timeout=TIMEOUT_S, source_address=(VISITOR, 0), context=unchecked_tls()
    )
    with closing(connection):
        connection.request("GET" if body is None else "POST", path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()


@pytest.fixture
def port(starts_server: None, own_server: Callable[..., ServerProcess], tmp_path: Path) -> Iterator[int]:
    https, tcp, manager = free_ports(3)
    console = {"on": True, "addr": f"127.0.0.1:{manager}"}
    own_server(managerToken=TOKEN, tokenAuthOn=False, manager=console, wukong={"trustedProxies": ["127.0.0.1"]}).start()
    with running_nginx(tmp_path, https, tcp, {5300: manager}):
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            with suppress(ConnectionError):
                visit(https, "/console/healthz")
                break
            time.sleep(0.05)
        yield https


def test_only_logins_and_probes_without_details_are_public(port: int) -> None:
    public = {"/manager/login": 404, "/web": 308, "/web/": 200, "/healthz": 200, "/readyz": 200}
    assert {path: visit(port, f"/console{path}")[0] for path in public} == public
    for path in set(PUBLIC_PATHS) - set(public):
        encoded = f"/%{ord(path[1]):x}{path[2:]}"
        for spelling in (path, encoded, f"/{path}", f"{path}?a", f"{path}#a", f"/file/..{path}", f"/web%2f..{path}"):
            assert visit(port, f"/console{spelling}")[0] == 403, spelling
        suffixes = ("/", ";a", "%3f", "%23", "%20", "%0a", "%09", "/.")
        for spelling in (path.upper(), encoded.replace("%", "%25"), f"/web/%252e%252e{path}"):
            assert visit(port, f"/console{spelling}")[0] in (401, 404), spelling
        for suffix in suffixes:
            assert visit(port, f"/console{path}{suffix}")[0] in (301, 401, 403), suffix


def test_a_change_is_recorded_with_the_visitors_real_address(port: int) -> None:
    forged = {"X-Forwarded-For": "203.0.113.7, 127.0.0.1", "X-Real-IP": "127.0.0.1"}
    assert visit(port, "/console/user/ban", b'{"uid": "troll"}', **forged)[0] == 401
    assert visit(port, "/console/user/ban", b'{"uid": "troll"}', token=TOKEN, **forged)[0] == 200
    changes = json.loads(visit(port, "/console/manager/changes", token=TOKEN)[1])["changes"]
    assert [each["address"] for each in changes] == [VISITOR]
