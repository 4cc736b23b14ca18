"""The Node program of docs/bots.md, with the package `ai`, between a node and a real model's recorded responses."""

import asyncio
import os
import shutil
import subprocess
from collections import Counter
from pathlib import Path

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer

from tests.bots.environment import CHAT, SECRET, bot_environment
from tests.bots.streams import HI, LIMIT, RECORDED, RECORDINGS, REPORTED
from tests.support.node import run
from tests.support.pages import DOCS, ROOT, blocks_of
from tests.support.ports import free_port
from tests.support.waiting import until
from wukong.channel.commands import CHECK_USER, StopAnswer
from wukong.channel.messages.bot_answers import encode_text

# The text and the error that each response leads to.
EXPECTED = {
    "chat-complete.sse": (RECORDED["chat-complete.sse"].text, ""),
    "chat-reasoning-tags.sse": ("Four.", ""),
    "chat-token-limit.sse": ("Once upon a time,", LIMIT),
    "chat-reasoning-uses-up-the-tokens.sse": ("[…]", LIMIT),
    "chat-killed.sse": ("Once upon a time", REPORTED),
    "chat-context-too-long.json": ("Sorry, I cannot answer that.", ""),
}


def install(folder: Path, port: int) -> None:
    shutil.copytree(Path(__file__).with_name("node_bot"), folder, dirs_exist_ok=True)
    run(folder, "npm", "ci", "--ignore-scripts", "--no-fund", npm_config_offline="false")
    (folder / "node_modules/wukong-im-client").symlink_to(ROOT / "sdk/js")
    [block] = [block for block in blocks_of((DOCS / "bots.md").read_text()) if block.language == "js"]
    (folder / "bot.mjs").write_text(block.text.replace("listen(5482", f"listen({port}"))


@pytest.mark.slow
@pytest.mark.timeout(300)
async def test_the_program_reports_each_end_and_stops_its_model(tmp_path: Path) -> None:
    requests: Counter[str] = Counter()
    is_stopped = asyncio.Event()

    async def complete(request: web.Request) -> web.StreamResponse:
        name = (await request.json())["messages"][-1]["content"]
        requests[name] += 1
        if name.endswith(".json"):
            return web.Response(status=400, body=(RECORDINGS / name).read_bytes(), content_type="application/json")
        if name in EXPECTED:
            return web.Response(body=(RECORDINGS / name).read_bytes(), content_type="text/event-stream")
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        await response.write(HI.encode())
        try:
            return await asyncio.Future[web.StreamResponse]()
        finally:
            is_stopped.set()

    app, port = web.Application(), free_port()
    app.router.add_post("/v1/chat/completions", complete)
    await asyncio.to_thread(install, tmp_path, port)
    async with TestServer(app) as model, bot_environment() as env, ClientSession() as session:
        variables = {"MODEL": "m", "OPENAI_BASE_URL": str(model.make_url("/v1")), "WK_WUKONG_WEBHOOKSECRET": SECRET}
        program = await asyncio.create_subprocess_exec(
            "node", "bot.mjs", cwd=tmp_path, env={"PATH": os.environ["PATH"], **variables}, stdout=subprocess.PIPE
        )
        try:
            assert program.stdout is not None and await program.stdout.readline() == b"ready\n"
            url = f"http://127.0.0.1:{port}/answer"
            async with session.post(url, json={}) as unsigned:
                assert unsigned.status == 401
            await env.bind("helper", url)
            for name, (text, error) in EXPECTED.items():
                env.effects.clear()
                await env.client_sends(CHAT, "alice", encode_text(name))
                await env.until_finished()
                assert env.texts(CHAT)[-1] == f"helper: {text}"
                assert env.events[-2].payload == (f'{{"error":"{error}"}}'.encode() if error else b""), name

            env.effects.clear()
            question = await env.client_sends(CHAT, "alice", encode_text("endless"))
            await env.until_streaming()
            await env.execute(CHAT.id, StopAnswer(CHAT, "helper", question.message_id, "alice", CHECK_USER))
            await until(is_stopped.is_set)
            assert requests == dict.fromkeys([*EXPECTED, "endless"], 1)
        finally:
            program.terminate()
            await program.wait()
