"""Runs a `Story` on a real node, and looks for its markers in all reading routes and in all that the node sends."""

import asyncio
import json
import re
import socket
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import msgspec

from tests.scenarios.deletion.markers import BOT, COMMON_WORD, Chat, Sent, Story, markers_in
from tests.support.cluster import ClusterProcesses
from tests.support.http import Api, open_api
from tests.support.routes import DECLARED_OPERATIONS
from tests.support.server import also_in_workers, changed, free_ports
from tests.support.webhooks import WebhookReceiver, webhook_receiver
from tests.support.wire import Client, Kind, fence
from wukong.api.http.route import Ok, Operation, SoftStatus
from wukong.limits import KIB

TOKEN = "an-operator-s-token"
STEPS_COUNT = 110

NOT_READ = {
    "the manual's exceptions": ("/backup/",),
    "changes": (
        *("/manager/login", "/manager/link", "/cluster/transfer", "/import/messages", "/import/tokens", "/restore/"),
        *("/retention/run", "/erase", "/webhook/refused/", "/message/send", "/message/event$", "/message/update"),
        *(
            "/backlog/discard",
            "/retention/confirm_clock",
            "/message/revoke",
            "/user/forget",
            "/user/erase",
            "POST /.*/send_ban",
            "/web/log",
            "/cluster/.*/(migrate|election|start|stop)",
        ),
    ),
    "no message's text, and tests/simulation/files judges them": ("/file/",),
    "the demo's port": ("/chatdemo",),
    "static files": ("/docs", "/$", "/web/?$", "/web/static/"),
    "answered by plugins": ("/plugins/{plugin}",),
    "always refused": ("/tag$",),
    "endless, with metrics": ("/web/events",),
}
"""Patterns for the beginnings of the paths that are not called. Any other route with data has to answer with 200."""

_QUICK_RETRIES = "".join(
    changed(f"wukong.{module}.{name}", 0.1)
    for module in ("webhook.dispatcher", "bots.service")
    for name in ("RETRY_FIRST_S", "RETRY_LIMIT_S")
)
# Only for a gateway in the node's own process, so that other runs test frames that were not swept.
_QUICK_SWEEPS = changed("wukong.gateway.changed_content.SWEEP_INTERVAL_S", 0.1)
_OF_OPERATORS = re.compile("/cluster/|/plugins/wk.plugin.search/search")
_OF_A_MESSAGE = {"message_id", "message_seq", "client_msg_no"}


class Sightings:
    """The markers that were seen, by place: a route, a connection, a webhook event or the bot."""

    def __init__(self, story: Story) -> None:
        self.story = story
        self.seen: defaultdict[str, set[str]] = defaultdict(set)
        self.faults: defaultdict[str, set[str]] = defaultdict(set)

    def add(self, place: str, data: bytes, uid: str = "", chat: Chat | None = None) -> None:
        kept = {"msg.change": self.story.in_change_events, "/message/reports": self.story.in_reports}.get(place, ())
        for marker in markers_in(data):
            self.seen[place].add(marker)
            if marker in self.story.deleted and marker not in kept:
                self.faults[place].add(f"{marker} after {self.story.deleted[marker]}")
            elif uid and self.story.is_hidden(marker, uid, chat):
                self.faults[place].add(f"{marker} for {uid}")

    def report(self) -> str:
        """A line for each place with faults; empty if there are none."""
        return "\n".join(f"{place}: {sorted(faults)[:5]}" for place, faults in self.faults.items())

    def kinds(self, place: str) -> set[str]:
        """The kinds of markers that were seen in a place, such as `edit`."""
        return {marker[2:].rstrip("z0123456789") for marker in self.seen[place]}


def reading_routes() -> list[Operation]:
    """The routes that return more than a status, whatever they declare about themselves."""
    skipped = re.compile("(GET |POST )?(" + "|".join(path for paths in NOT_READ.values() for path in paths) + ")")
    return list(
        {
            (each.method, each.path): each
            for each in DECLARED_OPERATIONS
            if each.method in ("GET", "POST")
            and not all(answer in (Ok, SoftStatus) for answer in each.answers)
            and not skipped.match(f"{each.method} {each.path}")
        }.values()
    )


def _fields_of(route: Operation) -> set[str]:
    kind = route.query or route.body
    is_struct = isinstance(kind, type) and issubclass(kind, msgspec.Struct)
    return {each.encode_name for each in msgspec.structs.fields(kind)} if is_struct else set()


def _values(route: Operation, chat: Chat, uid: str, message: Sent | None) -> dict[str, Any]:
    """Values for all fields by which a route may name a chat, a user or a message, or ask for more content."""
    names = _fields_of(route)
    channel = chat.seen_by(uid) if "login_uid" in names or ("from_uid" in names and route.body) else chat.stored
    wide = {"limit": 100, "msg_count": 100, "extras": 1, "include_private": 1, "event_summary_mode": "full"}
    listed = [chat.seen_by(uid) | {"limit": 100}]
    values = channel | wide | {"uid": uid, "login_uid": uid, "items": listed, "channels": listed, "id": 1}
    values |= {"node_id": 1, "root_message_ids": [str(chat.root_id or 1)], "include_last_reply": 1}
    if "root_message_ids" in names:
        values |= chat.home.seen_by(uid)
    if route.path != "/message/search":
        values["text"] = uid
    values["message_seqs"] = list(range(1, 100))
    values["messages"] = [chat.stored | {"message_seq": seq} for seq in range(1, 100)]
    if route.body and "from_uid" in names and message is not None:
        values["from_uid"] = uid
    if route.method == "POST":
        values["payload"] = {"content": COMMON_WORD}
    if message is not None:
        is_text = isinstance(route.example, dict) and isinstance(route.example.get("message_id"), str)
        values["client_msg_no"] = message.request["client_msg_no"]
        if "client_msg_no" not in names:
            values |= {"message_seq": message.seq, "message_id": message.id if is_text else int(message.id)}
    return values


def _user_calls(chat: Chat, uid: str) -> Iterator[tuple[str, Any, str, Chat | None]]:
    """The requests for the calls of a user that return messages, as `_requests` yields them."""
    for name in ("sync", "conversations", "commands", "search"):
        yield "/user/call", {"uid": uid, "call": name, "body": {"text": COMMON_WORD}}, uid, None
    # The cursors start at the beginning of the feeds, without and with reactions.
    cursors = [("changes", {"cursor": "0"}), ("changes", {"cursor": "0.0.0", "extras": 1})]
    for name, fields in [("history", {"limit": 100}), ("pins", {}), *cursors]:
        yield "/user/call", {"uid": uid, "call": name, "body": chat.in_call_of(uid) | fields}, uid, chat
    for name, fields in [("threads", {}), ("replies", {"after": "0"})] if chat.root_id else ():
        yield "/user/call", {"uid": uid, "call": name, "body": chat.home.seen_by(uid) | fields}, uid, chat


def _requests(route: Operation, story: Story) -> Iterator[tuple[str, Any, str, Chat | None]]:
    """Path and body of the requests for a route, with the user and the chat that each names."""
    names = _fields_of(route) or ({"channel_id", "channel_type"} if route.method == "GET" else set())
    for chat in story.chats + story.threads:
        messages = [each for each in story.messages if each.chat == chat and not each.is_command]
        for uid in [chat.users[0], *(each for each in story.readers if each in chat.users or chat.group_id)]:
            if route.path == "/user/call":
                yield from _user_calls(chat, uid)
                continue
            for message in [None, *(messages if names & _OF_A_MESSAGE else ())]:
                values = _values(route, chat, uid, message)
                path = route.path.format_map(values) if ":" not in route.path else route.path
                fields = {name: value for name, value in values.items() if name in names}
                is_users = (
                    bool(names & {"uid", "login_uid"}) and not route.for_operators and not _OF_OPERATORS.match(path)
                )
                named = (uid if is_users else "", chat if names & {"channel_id", "items", "channels"} else None)
                if route.method == "GET":
                    yield f"{path}?{urlencode(fields)}", None, *named
                else:
                    yield path, fields if names and not isinstance(route.example, list) else route.example, *named


async def _read_routes(ports: list[Api], sightings: Sightings) -> None:
    for route in reading_routes():
        requests = {json.dumps(each[:2]): each for each in _requests(route, sightings.story)}
        refusals, is_answered = set(), False
        for port in ports:
            for path, body, uid, chat in requests.values():
                answer = await port.call(route.method, path, body)
                sightings.add(route.path, answer.text.encode(), uid, chat)
                is_answered |= answer.status == 200
                refusals.add(f"{answer.status} {answer.text[:100]}")
                if answer.text == "404 page not found":
                    break  # the other port serves it
        if not is_answered:
            sightings.faults[route.path].add(f"never answered: extend `_values` or NOT_READ; {sorted(refusals)[:2]}")


async def _search_each(api: Api, sightings: Sightings) -> None:
    story = sightings.story
    for marker in {*story.deleted, *(marker for each in story.messages for marker in each.markers)}:
        if (await api.get("/message/search", text=marker))["messages"]:
            sightings.add("search", marker.encode())


class _Operator(Api):
    """Sends the operator's token, and after `log_in` the console's cookie."""

    cookie = ""

    async def log_in(self) -> None:
        self.cookie = (await self.call("POST", "/web/login", {"token": TOKEN})).headers["set-cookie"].split(";")[0]

    async def request(self, method: str, path: str, data: Any, headers: dict[str, str]) -> Any:
        own = {"token": TOKEN, "Cookie": self.cookie, "X-Wukong-Console": "1", "Content-Type": "application/json"}
        return await self._session.request(method, self.url + path, data=data, headers=own | headers)


async def _stall(api: Api, client: Client) -> None:
    """Fill the socket of a client that does not read, so that all later frames wait in its send queue."""
    await fence(api, [client])  # the first frames after a login wait too, though the socket has room
    client.stop_reading()
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)
    while (await api.get("/connz", uid=client.uid))["connections"][0]["pending_bytes"] < 1_000 * KIB:
        await api.send_each("filler", [client.uid], b"." * 500 * KIB)


async def _read_connections(api: Api, forgetful: Client, stalled: Client, sightings: Sightings) -> None:
    await fence(api, [forgetful])
    forgetful.received.clear()
    forgetful.events.clear()
    last = sightings.story.messages[-1]
    await forgetful.until(lambda: sum(each.message_id == int(last.id) for each in forgetful.received) > 1)
    stalled.resume_reading()
    await fence(api, [stalled])
    for client in (forgetful, stalled):
        for data in [each.payload for each in client.received] + [each.data for each in client.events]:
            sightings.add(client.uid, data)
    for group in sightings.story.groups:
        count = sum(each.chat == group and not each.is_command for each in sightings.story.messages)
        assert {each.message_seq for each in stalled.of(group.group_id)} == set(range(1, count + 1)), "a gap"


async def _read_requests(api: Api, back_end: WebhookReceiver, bot: WebhookReceiver, sightings: Sightings) -> None:
    back_end.answer = bot.answer = lambda request: 200
    idle = ("wukong_webhook_backlog_records 0.0", "wukong_bot_waiting 0.0")
    while not all(map((await api.call("GET", "/metrics")).text.__contains__, idle)):
        await asyncio.sleep(0.05)
    for request in back_end.requests + bot.requests:
        sightings.add(request.event or BOT, request.body)


async def search_markers(
    directory: Path, story_type: type[Story], seed: int, *, workers: int = 0, fronts: int = 0, bug: str = ""
) -> Sightings:
    """Tell a story while the back end, the bot and a client are away, then collect all that the node gives out."""
    (manager_port,) = free_ports(1)
    with webhook_receiver() as back_end, webhook_receiver() as bot:
        back_end.answer = bot.answer = lambda request: 503
        settings = {
            "managerToken": TOKEN,
            "webhook": {"httpAddr": back_end.address, "focusEvents": ["msg.notify", "msg.offline", "msg.change"]},
            "messageRetry": {"interval": "1s", "scanInterval": "200ms", "maxCount": 1_000},
            "wukong": {"workers": workers},
        }
        manager = {1: {"manager": {"on": True, "addr": f"127.0.0.1:{manager_port}"}}}
        cluster = ClusterProcesses(
            directory,
            1,
            settings,
            own_settings=manager,
            secret="a-secret-for-this-test-only",
            fronts=fronts,
            proxied=False,
        )
        node, gateway = cluster.all[0], cluster.all[-1]
        node.before = also_in_workers(_QUICK_RETRIES) + _QUICK_SWEEPS + bug
        forgetful, stalled = Client("forgetful", Kind.JSON, acknowledge=False), Client("stalled", Kind.TCP)
        try:
            for process in cluster.all:
                await asyncio.to_thread(process.start)
            async with open_api(node.http_url) as plain:
                api, console = (
                    _Operator(url, plain._session) for url in (plain.url, f"http://127.0.0.1:{manager_port}")
                )
                await console.log_in()
                await api.post("/bot", {"uid": BOT, "url": bot.address})
                await api.call("GET", "/message/search?text=start")
                await forgetful.open("127.0.0.1", gateway.ws_port)
                await _stall(api, await stalled.open("127.0.0.1", gateway.tcp_port))
                sightings = Sightings(story_type(api, seed))
                await sightings.story.run(STEPS_COUNT)
                await _read_connections(api, forgetful, stalled, sightings)
                await _read_requests(api, back_end, bot, sightings)
                await _search_each(api, sightings)
                await _read_routes([api, console], sightings)
            assert [each for process in cluster.all for each in process.complaints()] == []
            return sightings
        finally:
            forgetful.abort()
            stalled.abort()
            cluster.close()
