"""Bots on three nodes: each question is answered once and in order, whichever process is killed."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.support.cluster import running_cluster
from tests.support.server import free_ports
from wukong.client import AdminClient, ApiError, text_payload

CHATS, QUESTIONS = 12, 6
WITHIN_S = 90
TOKEN = "a-back-end-s-token"


async def answer(request: web.Request) -> web.StreamResponse:
    """Stream the answer of `helper` word by word, and send that of `parrot` at once."""
    question = await request.json()
    words = f"answer to {question['client_msg_no']}"
    if question["to_uid"] == "parrot":
        return web.json_response({"payload": {"type": 1, "content": words}})
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)
    for word in words.split(" "):
        await response.write(f"data:  {word}\n\n".encode())
        await asyncio.sleep(0.05)
    return response


class Program(TestServer):
    async def _make_runner(self, **options: Any) -> web.BaseRunner:
        # Answers in progress end with the program.
        return await super()._make_runner(shutdown_timeout=0.1, **options)


def program(port: int) -> Program:
    app = web.Application()
    app.router.add_post("/answer", answer)
    return Program(app, port=port)


async def ask(admin: AdminClient, uid: str, bot: str) -> None:
    """Send questions in order without waiting for answers. Retry a request while its outcome is unknown."""
    for number in range(QUESTIONS):
        while True:
            try:
                name = f"{uid}-{number}"
                await admin.send_message(bot, 1, text_payload("?"), from_uid=uid, client_msg_no=name)
                break
            except ApiError:
                await asyncio.sleep(0.1)
        await asyncio.sleep(0.3)


async def answers(admin: AdminClient, uid: str, bot: str) -> list[str]:
    page = await admin.sync_messages(uid, bot, 1, limit=100)
    return [message.text.strip() for message in page.messages if message.from_uid == bot]


@pytest.mark.cluster
async def test_every_question_is_answered_once_whichever_process_is_killed(tmp_path: Path) -> None:
    people = [(f"user{number}", ("helper", "parrot")[number % 2]) for number in range(CHATS)]
    (port,) = free_ports(1)
    with running_cluster(tmp_path, settings={"managerToken": TOKEN}, proxied=False) as cluster:
        urls = [node.http_url for node in cluster]
        async with AdminClient(urls, TOKEN) as admin:
            running = program(port)
            await running.start_server()
            for bot in ("helper", "parrot"):
                await admin.set_bot(bot, f"http://127.0.0.1:{port}/answer")
            asking = asyncio.gather(*(ask(admin, uid, bot) for uid, bot in people))
            await asyncio.sleep(0.5)
            killed = cluster[cluster.busiest_leader()]
            await asyncio.to_thread(killed.kill)
            await asyncio.sleep(0.5)
            await running.close()
            await asking
            async with program(port):
                expected = {uid: [f"answer to {uid}-{number}" for number in range(QUESTIONS)] for uid, _ in people}
                found: dict[str, list[str]] = {}
                try:
                    async with asyncio.timeout(WITHIN_S):
                        while {uid: len(some) for uid, some in found.items()} != dict.fromkeys(expected, QUESTIONS):
                            await asyncio.sleep(0.2)
                            found = {uid: await answers(admin, uid, bot) for uid, bot in people}
                except TimeoutError:
                    raise AssertionError(f"not every question is answered once: {found}") from None
                # An answer that was interrupted keeps its partial text.
                pairs = [pair for uid, _ in people for pair in zip(found[uid], expected[uid], strict=True)]
                assert [pair for pair in pairs if not pair[1].startswith(pair[0])] == []
