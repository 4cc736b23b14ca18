"""Runs a program that scripts/test-generated-clients has built against a new cluster of three nodes."""

import asyncio
import contextlib
import hmac
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import aiohttp
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.http import Api
from tests.support.ports import free_port
from tests.support.server import ROOT
from tests.support.waiting import until
from tests.support.wire import Client, Kind

BACKEND_TOKEN = "backend-token-0123456789-0123456789"
TOKEN_SECRET = "token-secret-0123456789-0123456789"
WEBHOOK_SECRET = "webhook-secret-0123456789-0123456789"
SETTINGS = {
    "managerToken": "manager-token-0123456789-0123456789",
    "backendToken": BACKEND_TOKEN,
    "tokenAuthOn": True,
    "wukong": {"tokenSecret": TOKEN_SECRET, "webhookSecret": WEBHOOK_SECRET},
}
ENVIRONMENT = os.environ | {
    "WK_BACKENDTOKEN": BACKEND_TOKEN,
    "WK_WUKONG_TOKENSECRET": TOKEN_SECRET,
    "WK_WUKONG_WEBHOOKSECRET": WEBHOOK_SECRET,
}
COMMANDS = {"go": ["./backend"], "java": ["java", "-cp", "target/classes:target/dependency/*", "example.Main"]}
MESSAGES_PER_STEP = 20


class Backend:
    """The input and output of a running example."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self.process = process
        self.texts: list[str] = []
        self._output = output

    def type_messages(self, count: int) -> None:
        assert self.process.stdin
        for _ in range(count):
            self.texts.append(f'"午饭" 🍜 {len(self.texts)}')
            self.process.stdin.write(f"{self.texts[-1]}\n".encode())

    def find(self, pattern: str) -> list[str]:
        return re.findall(pattern, self._output.read_text("utf-8"))

    async def wait_for(self, pattern: str, count: int = 1) -> list[str]:
        """Wait until the output has a number of matches, and return them."""
        await until(lambda: self.process.poll() is not None or len(self.find(pattern)) >= count)
        assert len(self.find(pattern)) >= count, f"the backend has ended without printing {pattern!r}"
        return self.find(pattern)

    async def wait_until_sent(self) -> list[int]:
        """Return the ids of all messages that were typed."""
        return [int(each) for each in await self.wait_for(r"sent message (\d+)\n", len(self.texts))]


@contextlib.contextmanager
def running_backend(language: str, urls: list[str], webhook_port: int, output: Path) -> Iterator[Backend]:
    with output.open("wb") as file:
        process = subprocess.Popen(
            COMMANDS[language],
            cwd=ROOT / f"examples/{language}-backend",
            env=ENVIRONMENT | {"WUKONG_API": ",".join(urls), "WEBHOOK_PORT": str(webhook_port)},
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=file,
            stderr=file,
        )
    try:
        yield Backend(process, output)
    except Exception as error:
        error.add_note(f"The backend's output:\n{output.read_text('utf-8')}")
        raise
    finally:
        process.kill()
        process.communicate()


@contextlib.asynccontextmanager
async def lossy_proxy(api: Api) -> AsyncIterator[str]:
    """Yield the URL of a proxy that returns 504 for each message after the node has stored it.

    A node rarely freezes at exactly that moment, so without the proxy, unsafe retries would usually pass.
    """

    async def forward(request: web.BaseRequest) -> web.Response:
        response = await api.post(request.path, raw=await request.read())
        return web.Response(status=504) if request.path == "/message/send" else web.json_response(response)

    async with RawTestServer(forward) as server:
        yield f"http://127.0.0.1:{server.port}"


async def check_delivery(backend: Backend, cluster: ClusterProcesses, api: Api) -> None:
    """The backend starts at the lossy proxy, moves to node 1, and has to leave that node when it freezes."""
    [token] = await backend.wait_for(r"login token for bob: (\S+)\n")
    [group] = await backend.wait_for(r"for the group (\S+)\n")
    bob = await Client("bob", Kind.TCP, token=token).open("127.0.0.1", cluster[3].tcp_port)
    for fail_node in (cluster[1].pause, cluster[1].kill):
        backend.type_messages(MESSAGES_PER_STEP)
        await backend.wait_for("sent message", len(backend.texts) - MESSAGES_PER_STEP // 2)
        fail_node()
        backend.type_messages(MESSAGES_PER_STEP)
        ids = await backend.wait_until_sent()
    assert backend.find(f"{cluster[1].http_url}/? failed"), "the backend has not used the frozen node"

    assert [each["message_id"] for each in await api.history("bob", group)] == ids, "other messages were stored"
    await bob.until_received(len(ids))
    assert [json.loads(each.payload)["content"] for each in bob.received] == backend.texts, bob.received
    assert not bob.faults, bob.faults
    await bob.close()
    for message_id in ids:
        await backend.wait_for(f"webhook: message {message_id} from alice")
    print(f"{len(ids)} messages arrived once and in order, although a node was frozen and then killed")

    await api.post("/channel/info", {"channel_id": group, "channel_type": 2, "ban": 1})
    backend.type_messages(1)
    await backend.wait_for("rejected with reason 19")


async def check_signatures(session: aiohttp.ClientSession, webhook_port: int) -> None:
    async def post(*, secret: str = WEBHOOK_SECRET, age_s: int = 0, request_id: str = "1", body: str = "[]") -> int:
        timestamp = str(int(time.time()) - age_s)
        digest = hmac.digest(secret.encode(), f"{timestamp}.{request_id}.[]".encode(), "sha256").hex()
        headers = {"X-Wukong-Timestamp": timestamp, "X-Wukong-Id": request_id, "X-Wukong-Signature": f"v1={digest}"}
        async with session.post(
            f"{webhook_url(webhook_port)}?event=msg.notify", data=body, headers=headers
        ) as response:
            return response.status

    assert await post() == 200
    assert await post(secret=TOKEN_SECRET) == 401
    assert await post(age_s=3600) == 401
    assert await post(age_s=-3600) == 401
    assert await post(request_id="1.2") == 401
    assert await post(body="[ ]") == 401
    print("the webhook accepts only valid, recent signatures")


async def check_example(language: str, cluster: ClusterProcesses, webhook_port: int) -> None:
    async with aiohttp.ClientSession(headers={"token": BACKEND_TOKEN}) as session:
        api = Api(cluster[3].http_url, session)
        async with lossy_proxy(api) as proxy_url:
            urls = [proxy_url, *(node.http_url for node in cluster)]
            with running_backend(language, urls, webhook_port, cluster.directory / "backend.log") as backend:
                await backend.wait_for("type messages")
                await check_signatures(session, webhook_port)
                await check_delivery(backend, cluster, api)


def webhook_url(port: int) -> str:
    return f"http://127.0.0.1:{port}/webhook"


def main(language: str, folder: Path) -> None:
    port = free_port()
    settings = SETTINGS | {"webhook": {"httpAddr": webhook_url(port)}}
    with running_cluster(folder / "nodes" / language, 3, settings, proxied=False) as cluster:
        if language == "typescript":
            urls = [node.http_url for node in cluster]
            subprocess.run(["node", folder / "calls.js", *urls], env=ENVIRONMENT, check=True, timeout=120)
            print("the reference's examples match the types, and calls to all nodes work")
        else:
            asyncio.run(check_example(language, cluster, port))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
