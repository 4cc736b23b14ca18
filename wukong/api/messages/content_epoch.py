"""The header with the content epoch, which SDKs of WuKongIM v3 need in responses with messages."""

from typing import Final

from aiohttp import web

from wukong.api.data.slots import Slots
from wukong.api.http.route import operation_at_path
from wukong.channel.messages.changes import content_epoch

EPOCH_HEADER: Final = "X-WK-Content-Epoch"


async def add_epoch_header(slots: Slots, request: web.Request, response: web.StreamResponse) -> None:
    """Add the content epoch to responses with messages, as aiohttp's signal `on_response_prepare`.

    Refusals need it too, and pages of other origins must be allowed to read it if the route is open to them.
    """
    if (operation := operation_at_path(request)).has_epoch:
        response.headers[EPOCH_HEADER] = str(content_epoch(slots.local_slot_state(0)))
        if operation.has_cors:
            response.headers["Access-Control-Expose-Headers"] = EPOCH_HEADER
