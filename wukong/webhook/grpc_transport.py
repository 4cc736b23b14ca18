"""Webhook requests over gRPC (`wkhook.WebhookService.SendWebhook`).

grpcio is optional: `pip install -e '.[grpc]'`.
"""

import asyncio
from collections.abc import Mapping

from wukong.limits import MIB
from wukong.util.protobuf import ProtobufMessage, decode, encode
from wukong.webhook.tolerant_http import HEADERS_LIMIT_BYTES
from wukong.webhook.transport import DeliveryFailed, Outcome

METHOD = "/wkhook.WebhookService/SendWebhook"
CALL_TIMEOUT_S = 10.0
# The default of gRPC, and so of WuKongIM.
RESPONSE_LIMIT_BYTES = _REQUEST_LIMIT_BYTES = 4 * MIB
_SUCCESS = 1
# Any other code comes from the back end itself, for example from a handler that failed.
_OUTCOMES = {
    "UNAVAILABLE": Outcome.CONNECTION_LOST,
    "DEADLINE_EXCEEDED": Outcome.UNANSWERED,
    "CANCELLED": Outcome.UNANSWERED,
    "error": Outcome.UNANSWERED,
}
_OPTIONS = (
    ("grpc.max_receive_message_length", RESPONSE_LIMIT_BYTES),
    # By default, a successful call with more than 8 KiB of metadata may fail.
    ("grpc.max_metadata_size", HEADERS_LIMIT_BYTES),
    # The sender has its own backoff. By default gRPC would wait for up to two minutes more.
    ("grpc.max_reconnect_backoff_ms", 5_000),
    ("grpc.enable_http_proxy", 0),
    # A ping without an answer for 20 s ends the connection. Without pings, it takes the system a quarter of an hour to
    # notice that a machine is gone. Servers refuse pings more often than every 5 minutes.
    ("grpc.keepalive_time_ms", 360_000),
    ("grpc.keepalive_timeout_ms", 20_000),
)


class GrpcTransport:
    """Sends requests over one plaintext gRPC channel to `host:port`. Headers become metadata, in lower case."""

    def __init__(self, address: str) -> None:
        from grpc import ChannelConnectivity, RpcError, aio

        self.name = f"grpc://{address}"
        self._error = RpcError
        self._states = ChannelConnectivity
        self._channel = aio.insecure_channel(address, options=_OPTIONS)
        self._call = self._channel.unary_unary(METHOD)

    async def post(self, event: str, body: bytes, headers: Mapping[str, str]) -> None:
        """Send a webhook event over gRPC once; returns when the back end has accepted it. Raises DeliveryFailed."""
        if not await self._connect():
            raise DeliveryFailed("cannot connect to the backend (gRPC UNAVAILABLE)", Outcome.UNREACHABLE)
        metadata = tuple((name.lower(), value) for name, value in headers.items())
        request = encode_request(event, body)
        try:
            answer = await self._call(request, timeout=CALL_TIMEOUT_S, metadata=metadata)
        except self._error as error:
            code = getattr(error, "code", lambda: None)()
            name = getattr(code, "name", "error")
            # The equivalent of status 429, except that servers also answer it to a request that is too large.
            is_overload = name == "RESOURCE_EXHAUSTED" and len(request) <= _REQUEST_LIMIT_BYTES
            outcome = _OUTCOMES.get(name, Outcome.REFUSED)
            raise DeliveryFailed(f"gRPC {name}", outcome, is_overload=is_overload) from error
        if decode_status(answer) != _SUCCESS:
            raise DeliveryFailed("the backend's gRPC response does not have the status Success", Outcome.REFUSED)

    async def _connect(self) -> bool:
        """Connect if necessary. Returns False if the back end is unreachable."""
        # A failed call would not tell whether the back end was unreachable or crashed on the request.
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                while (state := self._channel.get_state(try_to_connect=True)) is not self._states.READY:
                    if state is self._states.TRANSIENT_FAILURE:
                        return False
                    await self._channel.wait_for_state_change(state)
        except TimeoutError:
            return False
        return True

    async def close(self) -> None:
        await self._channel.close(grace=None)


class _Request(ProtobufMessage):
    event: str = ""
    data: bytes = b""


class _Answer(ProtobufMessage):
    status: int = 0
    """1 success, 0 error"""
    data: bytes = b""


def encode_request(event: str, data: bytes) -> bytes:
    return encode(_Request(event, data))


def decode_status(answer: bytes) -> int:
    """Read the status from a back end's gRPC answer: 1 for success; 0 for an error or an invalid answer."""
    try:
        return decode(answer, _Answer).status
    except ValueError:
        return 0
