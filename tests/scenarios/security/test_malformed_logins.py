"""Invalid headers and queries on the way to a login cause no internal error."""

from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection

from tests.support.server import ServerProcess, free_ports
from tests.support.waiting import TIMEOUT_S


def test_malformed_headers_and_queries_cause_no_internal_error(
    starts_server: None, own_server: Callable[..., ServerProcess]
) -> None:
    manager, demo = free_ports(2)
    server = own_server(
        manager={"on": True, "addr": f"127.0.0.1:{manager}"}, demo={"on": True, "addr": f"127.0.0.1:{demo}"}
    )
    server.start()
    usual = {"X-Wukong-Console": "1", "X-Wukong-Demo": "1", "token": (server.data_dir / "operator.token").read_text()}
    for port, method, path, headers, status in (
        (manager, "POST", "/web/login", {"Origin": "\xff"}, 403),
        (manager, "POST", "/web/login", {"Origin": "http://a", "Host": "\xff"}, 403),
        (server.http_port, "POST", "/manager/link", {"Host": "127.0.0.1:x"}, 200),
        (server.http_port, "POST", "/manager/link", {"Host": "\xff"}, 200),
        (demo, "POST", "/chatdemo/session", {"Origin": "\xff"}, 403),
        (demo, "POST", "/chatdemo/session", {"Host": "127.0.0.1:x"}, 200),
        (demo, "GET", "/?name=%0a", {}, 302),
    ):
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, '{"uid": "demo-ann"}', usual | headers)
            assert connection.getresponse().status == status, (path, headers)
    assert server.complaints() == []
