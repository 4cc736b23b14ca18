"""The age and state of a request's socket."""

import asyncio
import socket
import sys
import time
from types import SimpleNamespace

import pytest

from wukong.api.http.callers import read_socket
from wukong.limits import KIB, MIB

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells")


@pytest.mark.parametrize(("body_bytes", "is_old"), [(KIB, False), (MIB, True)])
async def test_the_socket_tells_the_age_and_a_close_that_the_event_loop_has_not_noticed(body_bytes, is_old):
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        time.sleep(0.3)  # noqa: ASYNC251  # the age of the connection
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(asyncio.Protocol, listener.accept()[0])
        request = SimpleNamespace(transport=transport, content=SimpleNamespace(total_bytes=body_bytes))
        sent_at = time.monotonic()
        client.sendall(b"the end of the body")
        time.sleep(0.1)  # noqa: ASYNC251  # a busy event loop
        assert read_socket(request).is_open
        client.shutdown(socket.SHUT_WR)
        while (state := read_socket(request)).is_open:
            assert time.monotonic() < sent_at + 10
        assert state.age_s > 0.08
        assert (state.age_s > time.monotonic() - sent_at + 0.1) == is_old
        transport.close()
        assert read_socket(request) is None
