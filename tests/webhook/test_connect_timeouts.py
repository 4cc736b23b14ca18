"""A backend that cannot be connected to in time has not seen the request, so the failure says nothing about it."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.pre_send_hooks.fake_hooks import make_request
from tests.support.clock import FakeClock
from wukong.bots.program_client import ProgramClient, Unreachable
from wukong.config import load_config
from wukong.pre_send_hooks.hook import FAILED
from wukong.pre_send_hooks.pipeline import PreSendHooks
from wukong.webhook.grpc_transport import GrpcTransport
from wukong.webhook.pre_send_hooks import ConfiguredHooks
from wukong.webhook.transport import DeliveryFailed, HttpTransport, Outcome

pytestmark = pytest.mark.usefixtures("idle_time")


@pytest.fixture(params=["http", "https"])
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    """A listener that never completes the TCP handshake, or with https the handshake that follows it."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener, ExitStack() as stack:
        if request.param == "http":
            # A full backlog drops packets.
            stack.enter_context(socket.create_connection(listener.getsockname()))
        yield f"{request.param}://127.0.0.1:{listener.getsockname()[1]}"


async def assert_unreachable(transport: HttpTransport | GrpcTransport) -> None:
    with pytest.raises(DeliveryFailed) as failure:
        await transport.post("msg.notify", b"[]", {})
    await transport.close()
    assert failure.value.outcome is Outcome.UNREACHABLE


@pytest.mark.parametrize("limit", ["CONNECT_TIMEOUT_S", "TOTAL_TIMEOUT_S"])
async def test_an_http_webhook_is_unreachable(url: str, limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"wukong.webhook.transport.{limit}", 0.02)
    await assert_unreachable(HttpTransport(url, connections=1))


@pytest.mark.slow
async def test_a_grpc_webhook_is_unreachable(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("grpc")
    monkeypatch.setattr("wukong.webhook.grpc_transport.CALL_TIMEOUT_S", 0.1)
    await assert_unreachable(GrpcTransport(url.partition("//")[2]))


async def test_a_bot_is_unreachable(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.bots.program_client.CONNECT_TIMEOUT_S", 0.02)
    client = ProgramClient(1_000)
    with pytest.raises(Unreachable, match="timed out while connecting"):
        async with client.request(url, b"{}", {}):
            pass
    await client.close()


@pytest.mark.slow
async def test_a_pre_send_hook_does_not_blame_the_message(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wukong.pre_send_hooks.hook.FAULTS_LIMIT_COUNT", 1)
    monkeypatch.setattr("wukong.webhook.transport.CONNECT_TIMEOUT_S", 0.001)
    file = tmp_path / "wk.yaml"
    file.write_text(f"wukong: {{beforeSend: [{{url: '{url}', onFailure: refuse}}]}}")
    configured = ConfiguredHooks(PreSendHooks(FakeClock()), FakeClock())
    configured.apply_config(load_config(file, {"WK_DATADIR": str(tmp_path)}, local_defaults=True)[0])
    ((hook, _),) = configured._by_url.values()
    started_at = asyncio.get_running_loop().time()
    outcome = await hook.call(make_request())
    took_s = asyncio.get_running_loop().time() - started_at
    await configured.stop()
    assert (outcome.outcome, hook.last_error) == (FAILED, "timed out while connecting; the timeout is 1000 ms")
    assert took_s > 0.8, "the shorter limit of webhooks must not apply"
