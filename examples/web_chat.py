"""A web chat: this back end logs people in, reads what they missed and changes messages; web_chat.html is the page.

    python examples/web_chat.py [--port 8080] [--api http://127.0.0.1:5001] [--ws wss://im.example.com/ws]

Be alice at http://127.0.0.1:8080 and bob at http://localhost:8080. Whoever names themselves is let in: put your own
login in the place of `log_in`. Browsers never reach the HTTP API, which would let them read every chat.
"""

import argparse
import base64
import hashlib
import hmac
import json
import logging
import os
import secrets
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

from aiohttp import web
from aiohttp.typedefs import Handler

try:
    from wukong.client import AdminClient, ApiRefused, ApiUnavailable, ChannelType, DeviceFlag, DeviceLevel
except ImportError:  # the client alone is installed
    from wukong_client import AdminClient, ApiRefused, ApiUnavailable, ChannelType, DeviceFlag, DeviceLevel

# Take yours from your configuration: with a new key everybody has to log in again, and what their pages still wanted to
# send is lost.
KEY = os.environ.get("CHAT_KEY", "").encode() or secrets.token_bytes(32)
DAY_S = 86_400
SMALL_GROUP_COUNT = 100  # in larger groups, reading sends no hint: each reader would cause a request from every member
HERE = Path(__file__).parent
log = logging.getLogger(__name__)
BESIDE = HERE / "wukong-client.js"  # copy it here with this program and its page
SCRIPT = BESIDE if BESIDE.exists() else HERE.parent / "sdk/js/wukong-client.js"
LOGIN = """<!doctype html> <html lang="en"> <meta name="viewport" content="width=device-width"> <title>Chat</title>
<link rel="icon" href="data:"> <style> * { color-scheme: light dark; font: 1em/2 system-ui } </style>
<form method="post" action="login"><input name="uid" aria-label="Your name" placeholder="Your name" required>
<button>Log in</button></form>"""


def signed(text: str) -> str:
    return hmac.new(KEY, text.encode(), hashlib.sha256).hexdigest()


def who_asks(request: web.Request) -> str:
    """The uid, by the cookie of `log_in`."""
    signature, _, name = request.cookies.get("chat", "").partition(".")
    if not hmac.compare_digest(signature.encode(), signed(name).encode()):
        raise web.HTTPUnauthorized
    return unquote(name)


@web.middleware
async def say_why(request: web.Request, handler: Handler) -> web.StreamResponse:
    """The page shows it, and tries again."""
    try:
        return await handler(request)
    except ApiUnavailable as fault:
        log.warning("%s", fault)
        return web.Response(status=503, text="the server does not answer now")
    except ApiRefused as fault:
        if fault.http_status == 409 and fault.code != "limit_reached":
            return web.Response(status=409, text="it was edited elsewhere in the meantime; save again to replace that")
        return web.Response(status=400, text=fault.msg)  # as "the user is banned", whose fault.status is 19
    except (KeyError, TypeError, ValueError) as fault:
        return web.Response(status=400, text=str(fault))


def application(admin: AdminClient, ws: str) -> web.Application:
    async def pass_on(path: str, body: dict[str, Any]) -> web.Response:
        return web.Response(body=await admin.call("POST", path, body=body), content_type="application/json")

    async def own_chat(request: web.Request) -> tuple[dict[str, Any], dict[str, Any]]:
        """The chat as the HTTP API names it, and the request's body. The server answers for every chat: this back end
        has to see whose it is."""
        uid, asked = who_asks(request), await request.json()
        name, kind = str(asked["channel_id"]), int(asked["channel_type"])
        # `alice@bob` names the chat of these two, whoever asks.
        may_read = "@" not in name if kind == ChannelType.PERSON else uid in await admin.subscribers(name, kind)
        if not may_read:
            raise web.HTTPForbidden(text="you are not in this chat")
        return {"login_uid": uid, "channel_id": name, "channel_type": kind}, asked

    async def own_place(request: web.Request) -> tuple[tuple[str, str, int], dict[str, Any]]:
        """`own_chat`, with the chat as the first arguments of `AdminClient`'s methods."""
        chat, asked = await own_chat(request)
        return (chat["login_uid"], chat["channel_id"], chat["channel_type"]), asked

    async def page(request: web.Request) -> web.StreamResponse:
        try:
            who_asks(request)
        except web.HTTPUnauthorized:
            return web.Response(text=LOGIN, content_type="text/html")
        return web.FileResponse(HERE / "web_chat.html")

    async def client(request: web.Request) -> web.StreamResponse:
        return web.FileResponse(SCRIPT)

    async def log_in(request: web.Request) -> web.Response:
        name = quote(str((await request.post())["uid"]))
        answer = web.Response(status=303, headers={"Location": "."})
        answer.set_cookie("chat", f"{signed(name)}.{name}", httponly=True, samesite="Strict")
        return answer

    async def session(request: web.Request) -> web.Response:
        """Asked before each connect. All tabs have the same token for a day, so none shuts out another."""
        uid = who_asks(request)
        token = signed(f"{uid} {time.time() // DAY_S}")
        await admin.set_token(uid, token, device_flag=DeviceFlag.WEB, device_level=DeviceLevel.SHARED)
        address = await admin.route()  # GET /route
        return web.json_response({"uid": uid, "token": token, "url": ws or address.wss_addr or address.ws_addr})

    async def chats(request: web.Request) -> web.Response:
        """With unread counts and the newest 50 messages of each."""
        return await pass_on("/conversation/sync", {"uid": who_asks(request), "msg_count": 50})

    async def older(request: web.Request) -> web.Response:
        """The 50 messages before the first one that the page has."""
        chat, asked = await own_chat(request)
        start = max(int(asked["first"]) - 1, 1)  # 0 would be the newest ones
        return await pass_on("/channel/messagesync", {**chat, "start_message_seq": start, "limit": 50})

    async def changes(request: web.Request) -> web.Response:
        """The messages that were edited, recalled or erased after the page's cursor."""
        chat, asked = await own_chat(request)
        return await pass_on("/channel/messageupdates", {**chat, "update_cursor": asked.get("cursor", "")})

    async def change(request: web.Request) -> web.Response:
        """Edits a message, or recalls it if there are no `words`. The server does not check who wrote it."""
        chat, asked = await own_chat(request)
        async with admin.open("POST", "/messages", body={**chat, "message_seqs": [int(asked["seq"])]}) as answer:
            if not answer.ok:
                raise web.HTTPServiceUnavailable(text="the message cannot be read now")
            found, epoch = (await answer.json())["messages"], answer.headers.get("X-WK-Content-Epoch")
        if not found or found[0]["from_uid"] != chat["login_uid"]:
            raise web.HTTPForbidden(text="you have no such message")
        message = {**chat, "message_id": found[0]["message_idstr"]}
        if "words" not in asked:
            return await pass_on("/message/revoke", message)
        content = {"type": 1, "content": str(asked["words"])} | {key: asked[key] for key in asked.keys() & {"mention"}}
        payload = base64.b64encode(json.dumps(content).encode()).decode()
        edit = {"expected_version": asked["version"], "expected_content_epoch": epoch, "payload": payload}
        return await pass_on("/message/update", {**message, **edit, "request_id": secrets.token_hex()})

    async def marks(request: web.Request) -> web.Response:
        """The pins of a chat, and the reactions and read counts of its newest `count` messages, up to 1,000."""
        place, asked = await own_place(request)
        found = await admin.sync_messages(*place, limit=min(max(int(asked["count"]), 1), 1_000), extras=True)
        by_seq = {
            each.message_seq: {"reactions": [[one.uid, one.emoji] for one in each.reactions], "read": each.read_count}
            for each in found.messages
        }
        pinned = [pin.message for pin in await admin.pins(*place)]  # POST /message/pinned
        pins = [{"seq": each.message_seq, "from": each.from_uid, "words": each.text} for each in pinned]
        return web.json_response({"marks": by_seq, "pins": pins})

    async def mark(request: web.Request) -> web.Response:
        """Sets the user's reaction to a message if there is an `emoji`, or else pins or unpins it. Every member may."""
        place, asked = await own_place(request)
        found = await admin.messages(*place, message_seqs=[int(asked["seq"])])
        if not found:
            raise web.HTTPNotFound(text="there is no such message")
        if "emoji" in asked:
            await admin.react(*place, found[0].message_id, str(asked["emoji"]))  # POST /message/react
        else:
            await (admin.pin_message if asked["pin"] else admin.unpin_message)(*place, found[0].message_id)
        return web.json_response({})

    async def read(request: web.Request) -> web.Response:
        (uid, name, kind), _ = await own_place(request)
        is_small = kind == ChannelType.PERSON or len(await admin.subscribers(name, kind)) <= SMALL_GROUP_COUNT
        await admin.clear_unread(uid, name, kind, notify=is_small)  # POST /conversations/clearUnread
        return web.json_response({})

    async def unread(request: web.Request) -> web.Response:
        place, _ = await own_place(request)
        await admin.mark_unread(*place)  # POST /conversations/markUnread
        return web.json_response({})

    made = web.Application(middlewares=[say_why])
    made.add_routes([web.get("/", page), web.post("/login", log_in)])
    handlers = (session, chats, older, changes, change, marks, mark, read, unread)
    made.add_routes(web.post(f"/{each.__name__}", each) for each in handlers)
    made.router.add_get("/wukong-client.js", client)
    return made


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--api", default=os.environ.get("WUKONG_API", "http://127.0.0.1:5001"))
    parser.add_argument("--token", default=os.environ.get("WUKONG_TOKEN"), help="the server's managerToken")
    parser.add_argument("--ws", default="", help="what browsers connect to, if the server does not know it")
    parser.add_argument("--port", type=int, default=8080)
    arguments = parser.parse_args()
    web.run_app(
        application(AdminClient(arguments.api, arguments.token), arguments.ws), host="127.0.0.1", port=arguments.port
    )
