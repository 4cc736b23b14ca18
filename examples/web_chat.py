"""A web chat: this back end logs people in, reads what they missed and changes messages; web_chat.html is the page.

    python examples/web_chat.py [--port 8080] [--api http://127.0.0.1:5001] [--ws wss://im.example.com/ws]

Be alice at http://127.0.0.1:8080 and bob at http://localhost:8080. Whoever names themselves is let in: put your own
login in the place of `log_in`. Browsers never reach the HTTP API, which would let them read every chat.
It serves the calls of the JavaScript client below /chat, as `createHandler` of sdk/js does in a Node back end.
"""

import argparse
import hashlib
import hmac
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
PAGE_LIMIT_COUNT = 100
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
        raise web.HTTPUnauthorized(text="log in first")
    return unquote(name)


@web.middleware
async def say_why(request: web.Request, handler: Handler) -> web.StreamResponse:
    """The page shows it, and tries again."""
    try:
        return await handler(request)
    except web.HTTPClientError as fault:
        status, text = fault.status, fault.text
    except ApiUnavailable as fault:
        log.warning("%s", fault)
        status, text = 503, "the server does not answer now"
    except ApiRefused as fault:
        if fault.http_status == 409 and fault.code != "limit_reached":
            status, text = 409, "it was edited elsewhere in the meantime; save again to replace that"
        else:
            status, text = 400, fault.msg  # as "the user is banned", whose fault.status is 19
    except (KeyError, TypeError, ValueError) as fault:
        status, text = 400, str(fault)
    return web.json_response({"msg": text}, status=status)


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
        if not may_read or name.endswith("____cmd"):  # the suffix names the commands of another channel
            raise web.HTTPForbidden(text="you are not in this chat")
        return {"login_uid": uid, "channel_id": name, "channel_type": kind}, asked

    async def own_message(request: web.Request, *, as_author: bool = False) -> tuple[dict[str, Any], dict[str, Any]]:
        """`own_chat` with a message of it. The server does not check who wrote a message."""
        chat, asked = await own_chat(request)
        number = int(asked["message_id"])
        found = await admin.messages(*chat.values(), message_ids=[number])
        if not found:
            raise web.HTTPNotFound(text="there is no such message")
        if as_author and found[0].from_uid != chat["login_uid"]:
            raise web.HTTPForbidden(text="only its author may change a message")
        return {**chat, "message_id": str(number)}, asked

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

    async def conversations(request: web.Request) -> web.Response:
        """With unread counts and the newest message of each."""
        uid, since_ns = who_asks(request), int((await request.json())["since"]) * 10**9
        return await pass_on("/conversation/sync", {"uid": uid, "msg_count": 1, "begun_since": since_ns})

    async def history(request: web.Request) -> web.Response:
        """Messages above or below a seq, or else the newest ones; with their reactions and read counts."""
        chat, asked = await own_chat(request)
        start = int(asked["above"]) + 1 if "above" in asked else max(int(asked.get("below", 0)) - 1, 0)
        limit = min(max(int(asked["limit"]), 1), PAGE_LIMIT_COUNT)
        query = {"start_message_seq": start, "pull_mode": int("above" in asked), "limit": limit, "extras": 1}
        found = await admin.ask(dict[str, Any], "POST", "/channel/messagesync", body={**chat, **query})
        return web.json_response({**found, "epoch": str(admin.content_epoch or 0)})

    async def changes(request: web.Request) -> web.Response:
        """The messages that were edited, recalled or erased after the page's cursor."""
        chat, asked = await own_chat(request)
        return await pass_on("/channel/messageupdates", {**chat, "update_cursor": asked.get("cursor", "")})

    async def pins(request: web.Request) -> web.Response:
        chat, _ = await own_chat(request)
        found = await admin.ask(list[dict[str, Any]], "POST", "/message/pinned", body=chat)
        return web.json_response({"messages": [each["message"] for each in found]})

    async def edit(request: web.Request) -> web.Response:
        message, asked = await own_message(request, as_author=True)
        expected = {"expected_version": asked["version"], "expected_content_epoch": asked["epoch"]}
        change = {"payload": asked["payload"], "request_id": asked["request_id"]}
        return await pass_on("/message/update", {**message, **expected, **change})

    async def recall(request: web.Request) -> web.Response:
        message, _ = await own_message(request, as_author=True)
        return await pass_on("/message/revoke", message)

    async def react(request: web.Request) -> web.Response:
        message, asked = await own_message(request)
        return await pass_on("/message/react", {**message, "emoji": asked["emoji"]})

    async def pin(request: web.Request) -> web.Response:
        """Every member may pin and unpin."""
        message, _ = await own_message(request)
        return await pass_on("/message/pin", message)

    async def unpin(request: web.Request) -> web.Response:
        message, _ = await own_message(request)
        return await pass_on("/message/unpin", message)

    async def read(request: web.Request) -> web.Response:
        uid, name, kind = (await own_chat(request))[0].values()
        is_small = kind == ChannelType.PERSON or len(await admin.subscribers(name, kind)) <= SMALL_GROUP_COUNT
        await admin.clear_unread(uid, name, kind, notify=is_small)  # POST /conversations/clearUnread
        return web.json_response({})

    async def unread(request: web.Request) -> web.Response:
        chat, _ = await own_chat(request)
        await admin.mark_unread(*chat.values())  # POST /conversations/markUnread
        return web.json_response({})

    made = web.Application(middlewares=[say_why])
    made.add_routes([web.get("/", page), web.post("/login", log_in)])
    handlers = (session, conversations, history, changes, pins, edit, recall, react, pin, unpin, read, unread)
    made.add_routes(web.post(f"/chat/{each.__name__}", each) for each in handlers)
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
