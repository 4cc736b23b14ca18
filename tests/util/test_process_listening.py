"""Listening on all addresses works over IPv4 and IPv6, for every way to configure it."""

import errno
import socket
from collections.abc import Callable
from contextlib import ExitStack

import pytest

from tests.support.ports import free_port
from tests.support.skips import require_ipv6
from wukong.util.process import bind_sockets

Listen = Callable[..., int]


@pytest.fixture
def listen(request: pytest.FixtureRequest) -> Listen:
    """Listens until the end of the test, and returns the port."""
    stack = ExitStack()
    request.addfinalizer(stack.close)

    def opened(host: str, port: int = 0) -> int:
        sockets = [stack.enter_context(each) for each in bind_sockets(host, port)]
        for each in sockets:
            each.listen()
        (bound,) = {each.getsockname()[1] for each in sockets}
        return int(bound)

    return opened


def reached(host: str, port: int) -> bool:
    try:
        with socket.create_connection((host, port), 5):
            return True
    except ConnectionRefusedError:
        return False


@pytest.mark.parametrize("host", ["0.0.0.0", "::", ""])
def test_wildcard_addresses_listen_in_both_families(listen: Listen, host: str) -> None:
    port = listen(host)
    assert reached("127.0.0.1", port)
    require_ipv6()
    assert reached("::1", port)


def test_a_single_address_listens_in_one_family(listen: Listen) -> None:
    require_ipv6()
    # The kernel may choose a port on which another program listens in the other family.
    assert not reached("::1", listen("127.0.0.1", free_port()))
    assert not reached("127.0.0.1", listen("::1", free_port()))


@pytest.mark.parametrize(("lacking", "host"), [(socket.AF_INET6, "127.0.0.1"), (socket.AF_INET, "::1")])
@pytest.mark.parametrize("wildcard", ["0.0.0.0", "::"])
def test_a_missing_address_family_is_skipped(
    listen: Listen, monkeypatch: pytest.MonkeyPatch, lacking: int, host: str, wildcard: str
) -> None:
    if host == "::1":
        require_ipv6()

    class Kernel(socket.socket):
        def __init__(self, family: int = -1, *rest: int, **more: int) -> None:
            if family == lacking:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *rest, **more)

    monkeypatch.setattr(socket, "socket", Kernel)
    port = listen(wildcard)
    monkeypatch.undo()
    assert reached(host, port)


@pytest.mark.parametrize("holder", ["127.0.0.1", "::1"])
def test_a_port_in_use_in_either_family_is_an_error(listen: Listen, holder: str) -> None:
    if holder == "::1":
        require_ipv6()
    port = listen(holder)
    with pytest.raises(OSError) as caught:
        listen("0.0.0.0", port)
    assert caught.value.errno == errno.EADDRINUSE


def test_an_address_of_another_machine_is_an_error() -> None:
    with pytest.raises(OSError) as caught:
        bind_sockets("192.0.2.1", 0)
    assert caught.value.errno == errno.EADDRNOTAVAIL
