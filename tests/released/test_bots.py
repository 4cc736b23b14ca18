"""The example bot of the last release, with that release's SDK, answers through today's server."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.bots.streams import RECORDED, RECORDINGS
from tests.support.ports import free_port
from tests.support.released import COMMITS, NEWEST, released_program, text_of
from tests.support.server import ServerProcess
from wukong.client import AdminClient, Message, text_payload

TOKEN = "an-operator-s-token"
SECRET = "a-secret-that-signs-the-questions"
STATUSES = {"chat-complete.sse": "closed", "chat-token-limit.sse": "error"}


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    process = ServerProcess(
        tmp_path_factory.mktemp("server"), {"managerToken": TOKEN, "wukong": {"webhookSecret": SECRET}}
    )
    process.start()
    yield process
    assert process.stop() == 0, process.log_tail()


async def ask(admin: AdminClient, uid: str, text: str) -> Message:
    sent = await admin.send_message(uid, 1, text_payload(text), from_uid="ann")
    async with asyncio.timeout(60):
        while True:
            last = (await admin.sync_messages("ann", uid, 1)).messages[-1]
            if last.message_seq > sent.message_seq and last.stream_status in ("closed", "error"):
                return last
            await asyncio.sleep(0.05)


async def test_a_released_ai_bot_gets_each_question_once(node: ServerProcess) -> None:
    asked: list[str] = []

    async def complete(request: web.Request) -> web.Response:
        asked.append((await request.json())["messages"][-1]["content"])
        return web.Response(body=(RECORDINGS / asked[-1]).read_bytes(), content_type="text/event-stream")

    app, port, uid = web.Application(), free_port(), "bot"
    app.router.add_post("/v1/chat/completions", complete)
    source, folder = text_of(COMMITS[NEWEST], "examples/ai_bot.py"), released_program(NEWEST)
    async with TestServer(app) as model, AdminClient(node.http_url, TOKEN) as admin:
        options = ["--model", "m", "--url", str(model.make_url("/v1")), "--port", str(port), "--api", node.http_url]
        variables = {"WUKONG_TOKEN": TOKEN, "WK_WUKONG_WEBHOOKSECRET": SECRET}
        program = await asyncio.create_subprocess_exec(
            sys.executable, "-c", source, *options, cwd=folder, env=variables, stdout=subprocess.PIPE
        )
        try:
            assert program.stdout is not None and (await program.stdout.readline()).startswith(b"ready")
            await admin.set_bot(uid, f"http://127.0.0.1:{port}/answer")
            for name, status in STATUSES.items():
                answer = await ask(admin, uid, name)
                assert (answer.text, answer.stream_status) == (RECORDED[name].text, status)
        finally:
            program.terminate()
            await program.wait()
    assert asked == list(STATUSES)
