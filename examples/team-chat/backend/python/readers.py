"""Readers of a request's user and fields. They raise an HTTP error whose text is meant for the user."""

import hmac
import os
import re
import secrets
from urllib.parse import unquote

from aiohttp import web

COOKIE_SECRET = os.environ.get("COOKIE_SECRET") or secrets.token_hex(32)
NAME = re.compile(r"[^\W_](?:[^\W_]|-){0,31}")


def sign_cookie(text: str) -> str:
    return hmac.new(COOKIE_SECRET.encode(), text.encode(), "sha256").hexdigest()


def authenticate(request: web.Request) -> str:
    signature, _, name = request.cookies.get("team-chat", "").partition(".")
    if not hmac.compare_digest(signature.encode(), sign_cookie(name).encode()):
        raise web.HTTPUnauthorized(text="Log in first.")
    return unquote(name)


async def read_field(request: web.Request, field: str) -> object:
    body = await request.json()
    return body.get(field) if isinstance(body, dict) else None


async def read_text(request: web.Request, field: str) -> str:
    text = await read_field(request, field)
    if not isinstance(text, str) or len(text) > 255:
        raise web.HTTPBadRequest(text=f"Send {field} as a text of up to 255 characters.")
    return text


async def read_name(request: web.Request) -> str:
    name = (await read_text(request, "name")).strip().lower()
    if not NAME.fullmatch(name):
        raise web.HTTPBadRequest(text="Use up to 32 letters, digits and hyphens, without spaces.")
    return name
