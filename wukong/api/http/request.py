"""Helpers for request handlers: queries, bodies, common checks and redirects."""

import asyncio
from collections.abc import Awaitable, Callable
from urllib.parse import unquote_to_bytes

from aiohttp import web

from wukong.api.http.encoding import describe_invalid_utf_8
from wukong.errors import RequestRefused
from wukong.limits import MAX_JSON_DEPTH
from wukong.util.json_depth import is_deeper_than

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

GET = "GET"
HEAD = "HEAD"
POST = "POST"

BAD_FORMAT = "数据格式有误！"
BAD_CHANNEL_ID = "频道ID不合法！"
NO_THREAD_ID = (
    "Type 13 needs the `thread_channel_id` of a reply. To reply, send the chat with `thread_root_message_id`."
)
CHANNEL_ID_MISSING = "channel_id不能为空！"
CHANNEL_TYPE_ZERO = "频道类型不能为0！"

# A slow client must not occupy a request slot forever.
BODY_TIMEOUT_S = 30.0


def build_route(method: str, path: str, handler: Handler, *, has_head: bool = False) -> web.RouteDef:
    """Build the aiohttp route of a handler. A GET also serves HEAD, unless has_head gives HEAD its own route."""
    return web.get(path, handler, allow_head=not has_head) if method == GET else web.route(method, path, handler)


async def redirect_for_slash(request: web.Request) -> str | None:
    """After a 404, find the redirect target with the trailing slash added or removed; None without such a route.

    The target is relative, because a proxy may serve the API below a path of its own.
    """
    path = request.rel_url.raw_path
    other = path[:-1] if path.endswith("/") else f"{path}/"
    if not other.strip("/") or other.startswith("//"):
        return None  # a location that starts with // would lead to another host
    address = request.rel_url.with_path(other, encoded=True, keep_query=True)
    route_match = await request.app.router.resolve(request.clone(rel_url=address))
    if route_match.http_exception is not None:
        return None
    target = f"../{other.rpartition('/')[2]}" if path.endswith("/") else f"./{path.rpartition('/')[2]}/"
    query = request.rel_url.raw_query_string
    return f"{target}?{query}" if query else target


def require(value: str, text: str) -> None:
    """Refuse the request with the error `text` if a required field is empty or blank. Raises RequestRefused."""
    refuse_if(not value.strip(), text)


def refuse_if(condition: bool, text: str, hint: str = "") -> None:
    """Raise RequestRefused with the error `text` if the condition holds.

    Hints for missing fields are added automatically.
    """
    if condition:
        raise RequestRefused(text, hint=hint)


def refuse_empty_filter(name: str, value: object, everything: str) -> None:
    """Raise RequestRefused for a filter that is given but empty, so that an unset variable doesn't select all."""
    refuse_if(value == "", f"{name} is empty; specify a value, or omit it to select {everything}")


def refuse_deep_json(name: str, text: bytes) -> None:
    """Raise RequestRefused for JSON that is nested too deeply to be embedded in responses."""
    if is_deeper_than(text, MAX_JSON_DEPTH):
        raise RequestRefused(f"{name} is nested too deeply; the limit is {MAX_JSON_DEPTH} levels")


def query_int(request: web.Request, name: str, default: int = 0) -> int:
    """Read an integer parameter from the request's query: 0 if it is invalid, the default if it is absent."""
    text = request.query.get(name)
    if not text:
        return default
    try:
        return int(text) if len(text) < 20 and text.isascii() and "_" not in text else 0
    except ValueError:
        return 0


def page_size(requested: int, default: int, maximum: int) -> int:
    """The number of items to return for a request's `limit`: the default unless it is positive, at most the maximum."""
    return min(requested, maximum) if requested > 0 else default


def check_url_encoding(request: web.Request) -> None:
    """Raise RequestRefused if the path or query is not in UTF-8: aiohttp would replace the bytes."""
    if "%" in request.raw_path and (problem := describe_invalid_utf_8(unquote_to_bytes(request.raw_path))):
        raise RequestRefused(f"the request's URL is invalid: {problem}")


async def read_raw_body(request: web.Request, limit_bytes: int = 0) -> bytes:
    """Read a request's whole body as bytes, within a time and size limit. limit_bytes: 0 for the port's limit.

    Raises RequestRefused if the body is over the limit or does not arrive within BODY_TIMEOUT_S.
    """
    if request.content.is_eof() and not limit_bytes:
        return await request.read()  # most bodies arrive with their head, and need no timer
    try:
        async with asyncio.timeout(BODY_TIMEOUT_S):
            return await (_read_limited_body(request, limit_bytes) if limit_bytes else request.read())
    except TimeoutError:
        raise RequestRefused(f"the body did not arrive within {BODY_TIMEOUT_S:.0f} s", status=408) from None


async def _read_limited_body(request: web.Request, limit_bytes: int) -> bytes:
    if not request.can_read_body:
        return await request.read()
    body = b""
    while len(body) <= limit_bytes >= (request.content_length or 0):
        more = await request.content.read(limit_bytes + 1)
        if not more:
            return body
        body += more
    raise RequestRefused(f"the body is over the limit of {limit_bytes} bytes", status=413)
