"""The JSON-RPC method `call`, with which a client reads and changes its user's chats (docs/calls.md).

The body stays encoded on its way to the API, and so does the result on its way back.
"""

from typing import Final

import msgspec
from msgspec import Raw

from wukong.limits import CALL_RETRY_AFTER_MS
from wukong.protocol.json_fields import Fields, JsonRpcError

ID_LIMIT_BYTES: Final = 64
NAME_LIMIT_CHARACTERS: Final = 64


class ClientCall(msgspec.Struct, frozen=True, gc=False):
    """A client's call. body: JSON. problem: why the request is invalid, if it is."""

    request_id: str
    name: str = ""
    body: bytes = b""
    problem: str = ""


class CallError(msgspec.Struct, frozen=True, gc=False):
    """Why a call has no result. status: as in HTTP. code: a name for programs."""

    status: int
    code: str
    text: str
    retry_after_ms: int = CALL_RETRY_AFTER_MS
    """Sent only with 429 and 503."""
    is_incomplete: bool = False
    """A search has failed because its index still lacks messages."""
    reason: int = 0
    """The reason code with which a pre-send hook has rejected an edit or a reaction."""


def read_call(request_id: str, params: Raw | None) -> ClientCall:
    """Decode a request with the method `call`. An invalid one has a `problem`, so that it is answered like a call."""
    if not 0 < len(request_id.encode()) <= ID_LIMIT_BYTES:
        return ClientCall(request_id, problem=f"id must be 1 to {ID_LIMIT_BYTES} bytes long")
    try:
        fields = Fields(params or b"{}", "params")
        name = fields.text("name")
    except JsonRpcError as error:
        return ClientCall(request_id, problem=error.text)
    if not 0 < len(name) <= NAME_LIMIT_CHARACTERS:
        return ClientCall(request_id, problem="params: name must be the name of a call, such as sync")
    return ClientCall(request_id, name, bytes(fields.raw("body") or b"{}"))


def encode_call_result(request_id: str, result: bytes) -> bytes:
    """Encode the response to a call. result: JSON."""
    return msgspec.json.encode({"jsonrpc": "2.0", "id": request_id, "result": Raw(result)})


def encode_call_error(request_id: str, error: CallError) -> bytes:
    data: dict[str, object] = {"code": error.code}
    if error.status in (429, 503):
        data["retry_after_ms"] = error.retry_after_ms
    if error.is_incomplete:
        data["incomplete"] = True
    if error.reason:
        data["reason"] = error.reason
    fields = {"code": error.status, "message": error.text, "data": data}
    return msgspec.json.encode({"jsonrpc": "2.0", "id": request_id, "error": fields})
