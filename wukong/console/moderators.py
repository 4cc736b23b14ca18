"""Access rules for moderators: accounts of `auth.moderators`, which may use only the console's page Moderation.

A moderator has only a console session, never a JWT, so no other port accepts them.
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec
from aiohttp import web

from wukong.api.http.body import BodyError, read_strict_body
from wukong.api.http.request import Handler, read_raw_body
from wukong.api.http.route import requested_operation
from wukong.api.users.moderation import BY_MODERATOR, ERASE_PATH, BanBody, LiftBody
from wukong.api.users.reports import MessageBody, Reports
from wukong.errors import RequestRefused

MODERATION_ONLY: Final = "moderators can only use the Moderation page"
NOT_REPORTED: Final = "this message has no open report, so a moderator cannot delete it"
OTHER_NAME: Final = "`by` must be the name of the moderator who is logged in"


def moderator_middleware(moderator_of: Callable[[web.Request], str], reports: Reports) -> Any:
    """Create the middleware that checks a moderator's bodies: they use their own name and erase only reported messages.

    moderator_of: the name of the moderator who sent a request, or "".
    """

    @web.middleware
    async def check_body(request: web.Request, handler: Handler) -> web.StreamResponse:
        if name := moderator_of(request):
            request[BY_MODERATOR] = True
            body = await _decode_body(request)
            # A ban or mute stores the name, so it must have one.
            if isinstance(body, LiftBody) and body.by != name and (body.by or isinstance(body, BanBody)):
                raise RequestRefused(OTHER_NAME, status=403)
            is_erase = isinstance(body, MessageBody) and request.path == ERASE_PATH
            if is_erase and not await reports.is_reported(body):
                raise RequestRefused(NOT_REPORTED, status=403)
        return await handler(request)

    return check_body


async def _decode_body(request: web.Request) -> Any:
    """Decode a request's body as its handler will; None if the route takes none. Raises RequestRefused."""
    operation = requested_operation(request)
    if operation.body is None:
        return None
    try:
        return read_strict_body(await read_raw_body(request), operation.body)
    except (BodyError, msgspec.MsgspecError) as error:
        raise RequestRefused(str(error)) from None
