"""Webhooks over gRPC. The expected messages are encoded by hand."""

import asyncio
import os
import socket
import sys
from concurrent import futures
from contextlib import suppress
from typing import Any

import psutil
import pytest

from tests.support.server import free_ports
from wukong.webhook.grpc_transport import GrpcTransport, decode_status, encode_request
from wukong.webhook.transport import DeliveryFailed, Outcome


def test_a_request_is_two_fields_with_their_lengths() -> None:
    assert encode_request("msg.notify", b"[]") == b"\x0a\x0amsg.notify\x12\x02[]"
    # 300 is 0xAC 0x02 as a varint.
    assert encode_request("e", b"x" * 300) == b"\x0a\x01e\x12\xac\x02" + b"x" * 300


@pytest.mark.parametrize(
    ("answer", "status"),
    [
        (b"\x08\x01", 1),
        (b"\x08\x01\x12\x02ok", 1),
        (b"\x12\x02ok\x08\x01", 1),
        (b"", 0),
        (b"\x08\x00", 0),
        (b"\x08\x02", 2),
        (b"\x12\x05ok", 0),
        (b"\x08", 0),
        (b"\x0d\x01\x00\x00\x00", 0),
        (b"\xff" * 20, 0),
    ],
)
def test_the_first_field_of_an_answer_is_its_status(answer: bytes, status: int) -> None:
    assert decode_status(answer) == status


async def test_a_call_has_the_headers_as_metadata() -> None:
    grpc = pytest.importorskip("grpc")
    took: list[tuple[bytes, dict[str, Any]]] = []
    # The first is a success with 128 KiB of data.
    answers = [b"\x08\x01\x12\x80\x80\x08" + bytes(128 << 10), b"\x08\x00"]
    code = grpc.StatusCode.INTERNAL

    def take(request: bytes, context: Any) -> bytes:
        took.append((request, dict(context.invocation_metadata())))
        context.set_trailing_metadata([("debug", "x" * 100_000)])
        if not answers:
            context.abort(code, "a text of the back end")
        return answers.pop(0)

    backend = grpc.server(futures.ThreadPoolExecutor(1))
    methods = {"SendWebhook": grpc.unary_unary_rpc_method_handler(take)}
    backend.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("wkhook.WebhookService", methods),))
    port = backend.add_insecure_port("127.0.0.1:0")
    backend.start()
    sent = GrpcTransport(f"127.0.0.1:{port}")
    try:
        await sent.post("msg.notify", b"[]", {"X-Wukong-Id": "7"})
        assert took[0][0] == encode_request("msg.notify", b"[]")
        assert took[0][1]["x-wukong-id"] == "7"
        with pytest.raises(DeliveryFailed, match="does not have the status Success"):
            await sent.post("msg.notify", b"[]", {})
        with pytest.raises(DeliveryFailed, match=r"^gRPC INTERNAL$") as failure:
            await sent.post("msg.notify", b"[]", {})
        assert failure.value.outcome is Outcome.REFUSED, "by a handler that failed"
        assert not failure.value.is_overload
        code = grpc.StatusCode.RESOURCE_EXHAUSTED
        for size_bytes, is_overload in ((2, True), (5 << 20, False)):
            with pytest.raises(DeliveryFailed, match="RESOURCE_EXHAUSTED") as failure:
                await sent.post("msg.notify", bytes(size_bytes), {})
            assert failure.value.is_overload == is_overload, "the server itself rejects the large request"
    finally:
        await sent.close()
        backend.stop(None).wait()


async def test_a_dead_connection_is_closed_after_20_s() -> None:
    """A socket option detects it; otherwise events would wait for a quarter of an hour."""
    pytest.importorskip("grpc")
    with socket.create_server(("127.0.0.1", 0)) as backend:
        port = backend.getsockname()[1]
        sent = GrpcTransport(f"127.0.0.1:{port}")
        calling = asyncio.create_task(sent.post("msg.notify", b"[]", {}))
        there, _ = await asyncio.to_thread(backend.accept)
        limits_ms = []
        # Not by fork: a copy of a pipe would stay open, and its reader would hang.
        for number in [each.fd for each in psutil.Process().net_connections()]:
            with suppress(OSError), socket.socket(fileno=os.dup(number)) as found:
                if found.getpeername()[1:2] == (port,):
                    limits_ms.append(found.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT))
        there.close()
        with suppress(DeliveryFailed):
            await calling
        await sent.close()
    assert limits_ms == [20_000]


@pytest.mark.slow
async def test_a_crash_differs_from_an_unreachable_back_end() -> None:
    pytest.importorskip("grpc")
    program = """
import os, sys, grpc
from concurrent import futures
server = grpc.server(futures.ThreadPoolExecutor(1))
methods = {"SendWebhook": grpc.unary_unary_rpc_method_handler(lambda request, context: os._exit(2))}
server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("wkhook.WebhookService", methods),))
print(server.add_insecure_port(sys.argv[1]), flush=True)
server.start()
server.wait_for_termination()
"""
    backend = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, f"127.0.0.1:{free_ports(1)[0]}", stdout=asyncio.subprocess.PIPE
    )
    assert backend.stdout is not None
    sent = GrpcTransport(f"127.0.0.1:{int(await backend.stdout.readline())}")

    async def outcome() -> Outcome:
        with pytest.raises(DeliveryFailed, match="UNAVAILABLE") as failure:
            await sent.post("msg.notify", b"[]", {})
        return failure.value.outcome

    assert await outcome() is Outcome.CONNECTION_LOST
    await backend.wait()
    # gRPC may take a moment to notice that the connection has closed.
    while (later := await outcome()) is Outcome.CONNECTION_LOST:
        await asyncio.sleep(0)
    assert later is Outcome.UNREACHABLE
    await sent.close()


async def test_an_unreachable_back_end_is_a_failure() -> None:
    pytest.importorskip("grpc")
    (port,) = free_ports(1)
    sent = GrpcTransport(f"127.0.0.1:{port}")
    with pytest.raises(DeliveryFailed, match="UNAVAILABLE") as failure:
        await sent.post("msg.notify", b"[]", {})
    assert failure.value.outcome is Outcome.UNREACHABLE
    await sent.close()
