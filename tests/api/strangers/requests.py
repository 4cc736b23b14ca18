"""The requests whose reads are counted: all user calls, the packets of a client, and the endpoints."""

import re
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any
from urllib.parse import urlencode

from tests.api.strangers.exempt import GROWING, NOT_GROWING
from tests.api.strangers.site import BOT, FILE, TOKEN, Circle, Site, payload
from tests.support.routes import DECLARED_OPERATIONS
from wukong.channel.schema.ids import ChannelId
from wukong.dispatch.gateway import Place

Requests = Iterator[tuple[str, Callable[[], Awaitable[Any]]]]
"""The name of each request, and the function that makes it and returns its response."""

OPERATIONS = {re.sub(":.*?}", "}", f"{each.method} {each.path}"): each for each in DECLARED_OPERATIONS}


def user_calls(site: Site, own: Circle) -> Requests:
    lunch, private = own.lunch, {"channel_id": "alice", "channel_type": 1}
    message, carols_message = ({**lunch, "message_id": each} for each in own.message_ids[5:7])
    thread = {**lunch, "thread_root_message_id": own.message_ids[0]}
    for uid, name, body in [
        ("bob", "follow", thread),
        ("bob", "threads", {**lunch, "following": True}),
        ("bob", "replies", {**lunch, "after": "0"}),
        ("bob", "history", thread),
        ("bob", "unfollow", thread),
        ("bob", "sync", {"have": ""}),
        ("bob", "sync", {"unread": "only"}),
        ("bob", "sync", lunch),
        ("bob", "conversations", {}),
        ("bob", "commands", {}),
        ("bob", "history", lunch),
        ("bob", "history", private),
        ("bob", "messages", {**lunch, "seqs": [1, 2, 3]}),
        ("bob", "pins", lunch),
        ("bob", "read", private),
        ("bob", "unread", private),
        ("bob", "set_chat", {**lunch, "pinned": True}),
        ("bob", "members", lunch),
        ("bob", "presence", {**lunch, "uids": ["alice", "carol"]}),
        ("bob", "presence", {**private, "uids": ["alice"]}),
        ("bob", "block", {"uid": "carol"}),
        ("bob", "blocked", {}),
        ("bob", "unblock", {"uid": "carol"}),
        ("bob", "search", {"text": "hello"}),
        ("bob", "search", {**lunch, "text": "hello"}),
        ("bob", "file_urls", {**lunch, "urls": [own.file_url]}),
        ("bob", "upload", {**private, "name": "menu.txt", "size": 1}),
        ("bob", "react", {**message, "emoji": "👍"}),
        ("bob", "report", {**carols_message, "why": "rude"}),
        ("alice", "edit", {**message, "payload": payload("bye"), "version": "0", "epoch": "0", "request_id": "2"}),
        ("alice", "pin", message),
        ("alice", "unpin", message),
        ("alice", "reports", lunch),
        ("alice", "dismiss", carols_message),
        ("alice", "recall", message),
        ("alice", "mute", {**lunch, "uid": "carol", "seconds": 60}),
        ("alice", "mutes", lunch),
        ("alice", "unmute", {**lunch, "uid": "carol"}),
        ("alice", "stop_answer", {"channel_id": BOT, "channel_type": 1, "message_id": own.question_id, "bot_uid": BOT}),
        ("bob", "changes", {**lunch, "cursor": own.changes_cursor, "extras": True}),
    ]:
        yield name, partial(site.call, uid, name, **body)


def client_packets(site: Site, own: Circle) -> Requests:
    """The gateway handles PING and the RECVACK of an ordinary message without the store."""
    stack = site.stack

    async def send(channel_id: str, channel_type: int) -> None:
        assert (await stack.send(session(), channel_id, channel_type)).reason_code == 1

    async def acknowledge() -> None:
        stack.sessions.handle_command_ack(session(), Place(ChannelId(2, "lunch"), 1))

    async def log_out() -> None:
        stack.sessions.logout(session(), "closed")

    async def upload() -> None:
        target = await site.call("bob", "upload", **own.lunch, name="menu.txt", size=len(FILE))
        await site.transfer("PUT", target["uploadUrl"], FILE)

    def session() -> int:
        return stack.registry.sessions_of("bob")[0].number

    yield "CONNECT", partial(stack.log_in, "bob", TOKEN)
    yield "SEND to a group", partial(send, "lunch", 2)
    yield "SEND to a user", partial(send, "alice", 1)
    yield "SEND to a new chat", partial(send, "carol", 1)
    yield "SEND to a bot", partial(send, BOT, 1)
    yield "SEND to a live room", partial(send, "show", 9)
    yield "RECVACK of a command message", acknowledge
    yield "logout", log_out
    yield "upload of a file", upload
    yield "download of a file", partial(site.transfer, "GET", own.file_url)


def endpoints(site: Site, own: Circle) -> Requests:
    """Each endpoint that is not exempt gets its documented example, with the fields of `_changed_fields`."""

    async def request(method: str, path: str, fields: Any) -> Any:
        query, body = (f"?{urlencode(fields)}", None) if method == "GET" else ("", fields)
        response = await site.api.call(method, path.format(**own.lunch) + query, body)
        assert response.status == 200, response.text
        return response.body

    changed = _changed_fields(own)
    # Reads come first, because the examples of changes remove some of the data.
    for name, each in sorted(OPERATIONS.items(), key=lambda item: item[1].method != "GET"):
        if name in changed or name not in GROWING | NOT_GROWING:
            fields = each.example if isinstance(each.example, list) else (each.example or {}) | changed.get(name, {})
            yield name, partial(request, each.method, each.path, fields)


def _changed_fields(own: Circle) -> dict[str, dict[str, Any]]:
    """Fields with which an example finds data. They also limit a growing endpoint to one user or chat."""
    lunch, file = own.lunch, {"file": own.file_url}
    first, message = {**lunch, "message_seq": 1}, {"message_id": own.message_ids[3]}
    search = {"uid": "alice", "payload": {"content": "hello"}}
    return {
        "GET /cluster/channels": lunch,
        "GET /cluster/conversations": {"uid": "bob"},
        "GET /cluster/devices": {"uid": "bob"},
        "GET /cluster/messages": lunch,
        "GET /cluster/users": {"uid": "bob"},
        "GET /file/download": file,
        "GET /file/export": file,
        "GET /file/reported": file,
        "GET /message/explain": lunch,
        "GET /message/reported": lunch,
        "GET /message/reports": lunch,
        "GET /message/search": lunch,
        "GET /retention": lunch,
        "GET /retention/kept": lunch,
        "GET /user/devices": {"uid": "bob"},
        "GET /user/restricted": lunch,
        "POST /channel/messageupdates": {"update_cursor": own.updates_cursor},
        "POST /channel/thread/summaries": {"root_message_ids": own.message_ids[:1]},
        "POST /file/delete": file,
        "POST /import/commands": lunch,
        "POST /import/tokens": {"tokens": [{"uid": "dave", "token_hash": "00" * 32}]},
        "POST /message/erase": {"message_seq": 7},
        "POST /message/pin": message,
        "POST /message/react": message,
        "POST /message/readers": message,
        "POST /message/revoke": {"message_id": own.message_ids[4]},
        "POST /message/send": {"client_msg_no": "hello-2"},
        "POST /message/unpin": message,
        "POST /message/update": message,
        "POST /plugin/bind": {"uid": "guide"},
        "POST /plugin/unbind": {"uid": "guide"},
        "POST /plugins/wk.plugin.search/search": search | lunch,
        "POST /plugins/wk.plugin.search/usersearch": search,
        "POST /retention/run": own.old_lunch,
        "POST /user/revoke_tokens": {"uid": "carol"},
        "POST /user/update_plugin_no": {"uid": "guide"},
        "POST /web/message/details": first,
        "POST /web/message/pin": first,
        "POST /web/message/summaries": {"messages": [first]},
        "POST /web/message/unpin": first,
        "POST /web/message/unreact": {**first, "uid": "bob"},
    }
