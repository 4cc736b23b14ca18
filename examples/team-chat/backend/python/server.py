"""The back end in Python: it logs users in, signs tokens and uploads, and manages members. Messages never pass it."""

import json
import logging
import os
import secrets
from pathlib import Path
from typing import Any
from urllib.parse import quote

import files
from aiohttp import web
from aiohttp.typedefs import Handler
from readers import authenticate, read_name, read_text, sign_cookie

try:
    from wukong.client import AdminClient, ApiError, ApiRefused, ChannelType, sign_token
except ImportError:  # the client alone is installed
    from wukong_client import AdminClient, ApiError, ApiRefused, ChannelType, sign_token

env = os.environ.get
PORT = int(env("PORT") or 8080)
# Only a server without a configuration file accepts tokens with a random secret.
TOKEN_SECRET = env("WUKONG_SECRET") or secrets.token_hex(32)
TEAM = json.loads((Path(__file__).parent.parent / "team.json").read_bytes())
POLICY = "script-src 'self'; object-src 'none'; base-uri 'none'; frame-ancestors 'none'"

wukong = AdminClient(env("WUKONG_API") or "http://127.0.0.1:5001", env("WUKONG_TOKEN"), api_version=2)
routes = web.RouteTableDef()
log = logging.getLogger(__name__)


async def set_up_channel(channel: dict[str, Any]) -> None:
    """Create a channel of team.json, unless it has members."""
    channel_id = channel["id"]
    page = await wukong.subscribers_page(channel_id, limit=1)
    if page.subscribers or page.next:
        return
    await wukong.set_rules(channel_id, **channel["rules"])
    await wukong.set_data(channel_id, ChannelType.GROUP, channel["data"])
    await wukong.create_channel(channel_id, subscribers=TEAM["colleagues"])
    for index, message in enumerate(channel["welcome"]):
        # With this number, two logins at once send the message once.
        number, content = f"welcome-{channel_id}-{index}", {"type": 1, "content": message["text"]}
        await wukong.send_message(
            channel_id, ChannelType.GROUP, content, from_uid=message["from"], client_msg_no=number
        )


async def read_own_channel(request: web.Request) -> str:
    """Return the channel that the request names. Wukong refuses the call unless the user is a member."""
    uid, channel = authenticate(request), await read_text(request, "channel")
    await wukong.user_call(uid, "members", {"channel_id": channel, "channel_type": ChannelType.GROUP}, dry_run=True)
    return channel


@routes.post("/api/login")
async def log_in(request: web.Request) -> web.Response:
    """This accepts any name without a password. Put your own login here."""
    uid = await read_name(request)
    for channel in TEAM["channels"]:
        await set_up_channel(channel)
        await wukong.add_subscribers(channel["id"], ChannelType.GROUP, [uid])
        if uid == TEAM["moderator"]:
            await wukong.add_moderators(channel["id"], ChannelType.GROUP, [uid])
    response = web.json_response({})
    response.set_cookie("team-chat", f"{sign_cookie(quote(uid))}.{quote(uid)}", httponly=True, samesite="Lax")
    return response


@routes.post("/api/logout")
async def log_out(request: web.Request) -> web.Response:
    response = web.json_response({})
    response.del_cookie("team-chat")
    return response


@routes.post("/api/session")
async def read_session(request: web.Request) -> web.Response:
    uid, url = authenticate(request), env("WUKONG_WS") or "ws://127.0.0.1:5200"
    return web.json_response({"uid": uid, "url": url, "token": sign_token(TOKEN_SECRET, uid)})


@routes.post("/api/channels")
async def create_channel(request: web.Request) -> web.Response:
    uid, name = authenticate(request), await read_name(request)
    # With the random part, a user cannot enter an existing channel by creating one of the same name.
    channel = f"{name}.{secrets.token_hex(8)}"
    await wukong.set_rules(channel, reports="moderators")
    await wukong.set_data(channel, ChannelType.GROUP, {"name": name})
    await wukong.create_channel(channel, subscribers=[uid])
    await wukong.add_moderators(channel, ChannelType.GROUP, [uid])
    return web.json_response({"channel": channel})


@routes.post("/api/members/add")
async def add_member(request: web.Request) -> web.Response:
    await wukong.add_subscribers(await read_own_channel(request), ChannelType.GROUP, [await read_name(request)])
    return web.json_response({})


@routes.post("/api/members/remove")
async def remove_member(request: web.Request) -> web.Response:
    channel, member = await read_own_channel(request), await read_text(request, "uid")
    uid = authenticate(request)
    if member != uid:
        moderators = await wukong.moderators(channel)
        if uid not in moderators or member in moderators:
            raise web.HTTPForbidden(text="Only moderators remove members, and not other moderators.")
    await wukong.remove_subscribers(channel, ChannelType.GROUP, [member])
    return web.json_response({})


@routes.get("/")
async def show_page(request: web.Request) -> web.FileResponse:
    headers = {"Content-Security-Policy": POLICY, "X-Content-Type-Options": "nosniff", "Cache-Control": "no-cache"}
    return web.FileResponse("dist/index.html", headers=headers)


def refuse(status: int, text: str | None) -> web.Response:
    return web.json_response({"error": text}, status=status)


@web.middleware
async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Refuse requests from other sites, and turn errors into the JSON that the page reads."""
    # Forms of other sites cannot send this type, and their scripts need permission by CORS.
    if request.method == "POST" and request.content_type != "application/json":
        return refuse(415, "Send Content-Type: application/json.")
    try:
        return await handler(request)
    except web.HTTPClientError as error:
        return refuse(error.status, error.text)
    except ApiError as error:
        if isinstance(error, ApiRefused) and error.http_status == 403 and error.code:
            return refuse(403, "Only members of the channel can do that.")
        if isinstance(error, ApiRefused) and error.http_status == 400:
            return refuse(400, "The request is not valid.")
        log.warning("%s", error)  # the text may name internal addresses, so only the log gets it
        return refuse(503, "The chat server is not available. Try again.")
    except (ValueError, RecursionError):
        return refuse(400, "The request is not valid.")


if __name__ == "__main__":
    app = web.Application(middlewares=[guard])
    app.add_routes([*routes, *files.routes, web.static("/", "dist")])
    web.run_app(app, host="127.0.0.1", port=PORT)
