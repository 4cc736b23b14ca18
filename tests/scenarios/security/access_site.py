"""A site with production settings, and a person who tries every way of getting its content."""

import asyncio
import signal
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import aiohttp
from yarl import URL

from tests.scenarios.conftest import Clients
from tests.support.files import download, send_file
from tests.support.http import Api
from tests.support.server import ServerProcess
from tests.support.waiting import until
from tests.support.webhooks import WebhookReceiver
from tests.support.wire import GROUP, PERSON, CallFailed, Client, Kind, LoginRefused, fence, unique
from wukong.client import sign_token

MANAGER_TOKEN, BACKEND_TOKEN = "the token of the operators", "the token of the backend"
BOSS = "boss"
WEB = 1
_FILE = b"the salaries"
_RELOADED = "configuration reloaded: "
_CELLS = {(True, True): "Yes", (False, False): "No", (False, True): "Other chats", (True, False): "Only the group"}
"""The manual's words, by whether the person gets the content of the group and of another chat."""


@dataclass
class Site:
    nodes: Sequence[ServerProcess]
    fronts: Sequence[ServerProcess]
    webhook: WebhookReceiver

    async def reload(self, *, token_secret: str, account: str) -> None:
        for node in self.nodes:
            node.settings["wukong"]["tokenSecret"] = token_secret
            node.settings["auth"] = {"users": [f"{account}:[*:r]"]}
            await _reload(node)


async def _reload(node: ServerProcess) -> None:
    node.write_config()
    count = node.log_path.read_text().count(_RELOADED)
    node.signal(signal.SIGHUP)
    await until(lambda: node.log_path.read_text().count(_RELOADED) > count)


def _join(cells: Iterable[str]) -> str:
    """One word of the table if all nodes agree."""
    return " or ".join(sorted(set(cells)))


class Person:
    """A member of a group who also has a console account."""

    def __init__(self, site: Site, api: Api, clients: Clients, browser: aiohttp.ClientSession) -> None:
        self.site, self.api, self._clients, self._browser = site, api, clients, browser
        self.uid, self.group = unique("alice"), unique("team")
        self.secret = unique("a secret with which the backend signs")
        self.account = f"{self.uid}:the-old-password"
        self._chats = [(self.group, GROUP), (BOSS, PERSON)]
        # At level 0, msg.offline lists connected users too.
        self._signed_token = sign_token(self.secret, self.uid, device_level=0)
        self._logins: list[Client] = []
        self._links: list[str] = []
        self._consoles: list[tuple[str, dict[str, str]]] = []

    async def get_access(self) -> None:
        await self.site.reload(token_secret=self.secret, account=self.account)
        await self.api.post("/user/token", {"uid": self.uid, "token": "stored", "device_flag": WEB})
        for group in (self.group, unique("other")):
            await self.api.create(group, [BOSS, self.uid])
            url, _ = await send_file(self.api, BOSS, group, _FILE)
            body = {"channel_id": group, "channel_type": GROUP, "urls": [url]}
            answer = await self.api.post("/user/call", {"uid": self.uid, "call": "file_urls", "body": body})
            self._links += answer["urls"]
        self._open = await self._log_in("stored") + await self._log_in(self._signed_token)
        credentials = dict(zip(("username", "password"), self.account.split(":"), strict=True))
        for node in self.site.nodes:
            url = f"http://{node.settings['manager']['addr']}"
            async with self._browser.post(f"{url}/web/login", json=credentials) as answer:
                self._consoles.append((url, {"Cookie": answer.headers["Set-Cookie"].partition(";")[0]}))
            async with self._browser.post(f"{url}/manager/login", json=credentials) as answer:
                self._consoles.append((url, {"Authorization": f"Bearer {(await answer.json())['token']}"}))

    def expect_revocation(self) -> None:
        """Unlike the other actions, a revocation closes connections without a DISCONNECT."""
        for client in self._logins:
            client.leaving = True

    async def remaining_access(self) -> dict[str, str]:
        """Send new messages, and try each way on every node and front. Returns a row of the manual's table."""
        sessions = {
            "Open connection": self._open,
            "Stored token": await self._log_in("stored"),
            "Signed token": await self._log_in(self._signed_token),
        }
        numbers = [unique("news"), unique("news")]
        await self.api.send(BOSS, self.group, b"news", client_msg_no=numbers[0])
        await self.api.send(BOSS, self.uid, b"news", kind=PERSON, client_msg_no=numbers[1])
        row = {way: [await self._try_session(each, numbers) for each in made] for way, made in sessions.items()}
        row["Forwarded calls"] = [await self._try_calls(self._forward, numbers) for _ in self.site.nodes]
        row["File links"] = [await self._try_links(node) for node in self.site.nodes]
        row["`msg.offline`"] = [await self._try_notifications(numbers)]
        row["Console"] = [await self._try_console(*login) for login in self._consoles]
        return {way: _join(cells) for way, cells in row.items()}

    async def _log_in(self, token: str) -> list[Client | None]:
        async def connect(server: ServerProcess) -> Client | None:
            try:
                return await self._clients.connect(self.uid, Kind.JSON, to=server, token=token, device_flag=WEB)
            except LoginRefused:
                return None

        clients = await asyncio.gather(*map(connect, [*self.site.nodes, *self.site.fronts]))
        self._logins += filter(None, clients)
        return clients

    async def _try_session(self, client: Client | None, numbers: list[str]) -> str:
        if client is None:
            return "No"

        def has_ended() -> bool:
            return bool(client.kicked) or not client.is_open

        waits = [asyncio.create_task(each) for each in (fence(self.api, [client]), client.until(has_ended))]
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        for wait in waits:
            wait.cancel()
        fence_error, _ = await asyncio.gather(*waits, return_exceptions=True)
        assert has_ended() or fence_error is None
        received = {message.client_msg_no for message in client.received}
        pushes = _CELLS[numbers[0] in received, numbers[1] in received]
        calls = "No" if has_ended() else await self._try_calls(client.call, numbers)
        return "Without calls" if (pushes, calls) == ("Yes", "No") else _join([pushes, calls])

    async def _forward(self, name: str, **body: Any) -> Any:
        answer = await self.api.call("POST", "/user/call", {"uid": self.uid, "call": name, "body": body})
        if answer.status != 200:
            raise CallFailed({"code": answer.status, "message": answer.text})
        return answer.body

    async def _try_calls(self, call: Callable[..., Awaitable[Any]], numbers: list[str]) -> str:
        text = ""
        for channel_id, channel_type in self._chats:
            try:
                text += str(await call("history", channel_id=channel_id, channel_type=channel_type))
            except CallFailed as failed:
                if failed.status != 403:
                    raise
        return _CELLS[numbers[0] in text, numbers[1] in text]

    async def _try_links(self, node: ServerProcess) -> str:
        host = node.settings["wukong"]["files"]["url"]
        results = [await download(host + URL(link).raw_path_qs) for link in self._links]
        assert set(results) <= {_FILE, 403}
        return _CELLS[results[0] == _FILE, results[1] == _FILE]

    async def _try_notifications(self, numbers: list[str]) -> str:
        def events(uid: str) -> set[str]:
            return {each["client_msg_no"] for each in self.site.webhook.items("msg.offline") if uid in each["to_uids"]}

        # The leaders have applied both messages when they report later ones. Then wait for the earlier events.
        later = [unique("later"), unique("later")]
        await self.api.send("colleague", self.group, b"later", client_msg_no=later[0])
        await self.api.send(self.uid, BOSS, b"later", kind=PERSON, client_msg_no=later[1])
        await until(lambda: events(BOSS) >= set(later))
        await until(lambda: not any(node.metrics()["wukong_webhook_backlog_records"] for node in self.site.nodes))
        notified = events(self.uid)
        return _CELLS[numbers[0] in notified, numbers[1] in notified]

    async def _try_console(self, url: str, headers: dict[str, str]) -> str:
        async with self._browser.get(f"{url}/connz", headers=headers) as answer:
            return {200: "Yes", 401: "No"}[answer.status]
