"""The HTTP client of the tests, and the calls of a back end to real servers.

Every method but `call` raises ApiError unless the response is a success, and aiohttp's errors if there is no response.
The outcome of a change is then unknown.
"""

import asyncio
import base64
import contextlib
import itertools
import json
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Iterable, Sequence
from io import BytesIO
from typing import Any, NamedTuple
from urllib.parse import urlencode

import aiohttp

from tests.support.routes import DECLARED_OPERATIONS
from wukong.cli.common.local_server import find_local_token

GROUP = 2
OPERATOR_PATHS = {each.path for each in DECLARED_OPERATIONS if each.for_operators}

TIMEOUT_S = 60.0
_CONNECTIONS = 64
HISTORY_PAGE = 10_000
MEMBERS_PAGE = 1_000


class ApiError(AssertionError):
    """An unexpected error response."""

    def __init__(self, path: str, status: int, body: str) -> None:
        super().__init__(f"{path}: HTTP {status} {body[:500]}")
        self.status = status
        self.body = body


async def local_token_headers(url: str, path: str) -> dict[str, str]:
    """Return the headers that authenticate a local operator, as the command line sends them."""
    is_needed = path.partition("?")[0] in OPERATOR_PATHS
    token = (await asyncio.to_thread(find_local_token, url)).token if is_needed else ""
    return {"token": token} if token else {}


NO_ANSWER = (aiohttp.ClientError, TimeoutError, ConnectionError)
"""Errors after which the outcome of a call is unknown."""


class ApiResponse(NamedTuple):
    """A response of the API."""

    status: int
    body: Any
    """Decoded JSON, or the text of another content type."""
    content_type: str
    headers: dict[str, str]
    text: str

    @property
    def v2_body(self) -> Any:
        """The body without fields that WuKongIM does not send."""
        return {name: value for name, value in self.body.items() if name not in ("hint", "error")}

    @property
    def allows_other_origins(self) -> bool:
        return any(name.startswith("access-control-") for name in self.headers)


class HttpClient(ABC):
    """Sends JSON and decodes responses. A subclass chooses the server and the token."""

    @abstractmethod
    async def request(self, method: str, path: str, data: Any, headers: dict[str, str]) -> aiohttp.ClientResponse: ...

    async def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        raw: bytes | None = None,
        headers: dict[str, str] | None = None,
    ) -> ApiResponse:
        data = raw if raw is not None else None if body is None else json.dumps(body).encode()
        # aiohttp's client warns about large bodies that are not files.
        sent = BytesIO(data) if data is not None and len(data) > 1 << 20 else data
        async with await self.request(method, path, sent, headers or {}) as response:
            text = (await response.read()).decode()
        content_type = response.headers.get("Content-Type", "")
        is_json = method != "HEAD" and content_type.startswith("application/json")
        found = {name.lower(): value for name, value in response.headers.items()}
        return ApiResponse(response.status, json.loads(text) if is_json else text, content_type, found, text)

    async def post(self, path: str, body: Any = None, *, raw: bytes | None = None) -> Any:
        """Send a POST and return the body of its successful response."""
        return self._successful_body(path, await self.call("POST", path, body, raw=raw))

    async def get(self, path: str, **query: str | int) -> Any:
        """Send a GET and return the body of its successful response."""
        return self._successful_body(path, await self.call("GET", f"{path}?{urlencode(query)}" if query else path))

    def _successful_body(self, path: str, answer: ApiResponse) -> Any:
        if not self._is_success(answer):
            raise ApiError(path, answer.status, answer.text)
        return answer.body

    def _is_success(self, answer: ApiResponse) -> bool:
        return answer.status == 200


class Api(HttpClient):
    """A back end's calls. fence_slots: the number of independently ordered slots that `wire.fence` has to pass through;
    1 on a single node."""

    def __init__(self, url: str, session: aiohttp.ClientSession, *, fence_slots: int = 1) -> None:
        self.url = url
        self.fence_slots = fence_slots
        self._session = session

    def base_url(self) -> str:
        """Return the URL of the server for the next call."""
        return self.url

    async def request(self, method: str, path: str, data: Any, headers: dict[str, str]) -> aiohttp.ClientResponse:
        url = self.base_url()
        headers = {"Content-Type": "application/json"} | await local_token_headers(url, path) | headers
        return await self._session.request(method, url + path, data=data, headers=headers)

    def _is_success(self, answer: ApiResponse) -> bool:
        is_refused = isinstance(answer.body, dict) and answer.body.get("status", 200) != 200
        return answer.status == 200 and "json" in answer.content_type and not is_refused

    # -- channels

    async def create(
        self, channel_id: str, uids: Iterable[str] = (), *, kind: int = GROUP, reset: bool = False, **flags: int
    ) -> None:
        await self.post(
            "/channel",
            {"channel_id": channel_id, "channel_type": kind, "subscribers": list(uids), "reset": int(reset), **flags},
        )

    async def add(self, channel_id: str, uids: Iterable[str], *, kind: int = GROUP, reset: bool = False) -> None:
        await self.post(
            "/channel/subscriber_add",
            {"channel_id": channel_id, "channel_type": kind, "subscribers": list(uids), "reset": int(reset)},
        )

    async def remove(self, channel_id: str, uids: Iterable[str], *, kind: int = GROUP) -> None:
        body = {"channel_id": channel_id, "channel_type": kind, "subscribers": list(uids)}
        await self.post("/channel/subscriber_remove", body)

    async def remove_all(self, channel_id: str, *, kind: int = GROUP) -> None:
        await self.post("/channel/subscriber_remove_all", {"channel_id": channel_id, "channel_type": kind})

    async def change_list(self, name: str, channel_id: str, uids: Iterable[str] = (), *, kind: int = GROUP) -> None:
        """name: the route after /channel/, such as blacklist_add."""
        body = {"channel_id": channel_id, "channel_type": kind, "uids": list(uids)}
        await self.post(f"/channel/{name}", body)

    async def members(self, channel_id: str, *, kind: int = GROUP) -> list[str]:
        """Fetch all members, page by page."""
        found: list[str] = []
        cursor = ""
        while True:
            page = await self.get(
                "/channel/subscribers", channel_id=channel_id, channel_type=kind, cursor=cursor, limit=MEMBERS_PAGE
            )
            found += page["subscribers"]
            cursor = page["next"]
            if not cursor:
                return found

    # -- messages

    async def send(
        self,
        from_uid: str,
        channel_id: str,
        payload: bytes,
        *,
        kind: int = GROUP,
        sync_once: bool = False,
        no_persist: bool = False,
        client_msg_no: str = "",
    ) -> dict[str, Any]:
        """Send a message, and return the response's `data`."""
        body = {
            "header": {"sync_once": int(sync_once), "no_persist": int(no_persist), "red_dot": 1},
            "from_uid": from_uid,
            "channel_id": channel_id,
            "channel_type": kind,
            "payload": base64.b64encode(payload).decode(),
            **({"client_msg_no": client_msg_no} if client_msg_no else {}),
        }
        answer = await self.post("/message/send", body)
        data: dict[str, Any] = answer["data"]
        return data

    async def send_each(self, from_uid: str, uids: Sequence[str], payload: bytes, *, no_persist: bool = True) -> None:
        """Send a message to each user. By default it is pushed but not stored."""
        answer = await self.post(
            "/message/sendbatch",
            {
                "header": {"no_persist": int(no_persist)},
                "from_uid": from_uid,
                "subscribers": list(uids),
                "payload": base64.b64encode(payload).decode(),
            },
        )
        assert answer["fail_uids"] == []

    async def history(self, uid: str, channel_id: str, *, kind: int = GROUP, first: int = 1) -> list[dict[str, Any]]:
        """Every stored message from seq `first` on, ascending, over as many pages as it takes."""
        found: list[dict[str, Any]] = []
        while True:
            page = await self.post(
                "/channel/messagesync",
                {
                    "login_uid": uid,
                    "channel_id": channel_id,
                    "channel_type": kind,
                    "start_message_seq": first,
                    "pull_mode": 1,
                    "limit": HISTORY_PAGE,
                },
            )
            found += page["messages"]
            if not page["more"] or not page["messages"]:
                return found
            first = page["messages"][-1]["message_seq"] + 1

    async def conversations(
        self, uid: str, *, msg_count: int = 100, only_unread: bool = False, last_msg_seqs: str = ""
    ) -> dict[str, dict[str, Any]]:
        """Conversations by channel id. Their versions are blank, because a cluster raises them late."""
        body = {"uid": uid, "msg_count": msg_count, "only_unread": int(only_unread), "last_msg_seqs": last_msg_seqs}
        answer = await self.post("/conversation/sync", body)
        return {each["channel_id"]: each | {"version": None} for each in answer or []}

    async def commands(self, uid: str, *, limit: int = 1_000) -> list[dict[str, Any]]:
        """Offline commands, not acknowledged yet."""
        found: list[dict[str, Any]] = await self.post("/message/sync", {"uid": uid, "limit": limit})
        return found

    async def acknowledge_commands(self, uid: str, last_seq: int) -> None:
        await self.post("/message/syncack", {"uid": uid, "last_message_seq": last_seq})

    # -- users

    async def online(self, uids: Sequence[str]) -> list[dict[str, Any]]:
        """One entry per live connection."""
        found: list[dict[str, Any]] | None = await self.post("/user/onlinestatus", list(uids))
        return found or []


class SpreadApi(Api):
    """Sends calls to the nodes in round-robin order. url: the first node's, which identifies the cluster."""

    def __init__(self, urls: Sequence[str], session: aiohttp.ClientSession, *, fence_slots: int) -> None:
        super().__init__(urls[0], session, fence_slots=fence_slots)
        self._urls = itertools.cycle(urls)

    def base_url(self) -> str:
        return next(self._urls)


def payload_of(message: dict[str, Any]) -> bytes:
    return base64.b64decode(message["payload"])


@contextlib.asynccontextmanager
async def open_api(*urls: str, fence_slots: int = 1) -> AsyncIterator[Api]:
    """Open a client for one server or several. See Api for fence_slots."""
    connector = aiohttp.TCPConnector(limit=_CONNECTIONS)
    timeout = aiohttp.ClientTimeout(total=TIMEOUT_S)
    async with aiohttp.ClientSession(connector=connector, timeout=timeout) as session:
        if len(urls) == 1:
            yield Api(urls[0], session, fence_slots=fence_slots)
        else:
            yield SpreadApi(urls, session, fence_slots=fence_slots)
