"""The app of docs/nextjs.md, built and served by Next.js, and the elements' types for JSX."""

import asyncio
import json
import re
import shutil
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from playwright.async_api import Browser, Locator, expect

from scripts.lib.js_client import PACKAGE
from tests.cli.cluster.dev_process import free_base_port
from tests.scenarios.demo_page import button, line, open_chat, say
from tests.support.browser import Visit, visiting
from tests.support.node import run
from tests.support.pages import DOCS, Block, Sandbox, blocks_of, ports_of, sandbox
from tests.support.waiting import until
from wukong.webhook.signature import signed_headers

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
FILES = Path(__file__).with_name("nextjs")
PAGE, _DEPLOYMENT = (DOCS / "nextjs.md").read_text().split("\n## Run a Next.js backend\n")
[INSTALL, BUILD_AND_START] = [block for block in blocks_of(PAGE) if block.language == "sh" and not block.words]
[HOOKS] = [block for block in blocks_of((PACKAGE / "README.md").read_text()) if "Chat.tsx" in block.words]
HOOKS_PAGE = """'use client'
import { WukongClient } from 'wukong-im-client'
import { Chat } from './Chat'
const client = new WukongClient({ url: 'wss://im.example.com', uid: 'alice', token: 'any' })
export default () => <Chat client={client} to="bob" />
"""
APP_URL = "http://127.0.0.1:5480"
MODEL_ADDRESS = "127.0.0.1:5481"
MODEL_KEY = "the-key-of-the-model"
PICTURE = DOCS / "images/demo-light-1280.png"
LONG_ANSWER_TOKENS = 2000


@pytest.fixture(scope="module")
def app(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sandbox]:
    """The running server and app. The packages come from a lock file, and a stand-in takes the model's place."""
    with sandbox(tmp_path_factory.mktemp("next"), free_base_port(1, ports_of(PAGE + MODEL_ADDRESS))) as place:
        for block in blocks_of(PAGE):
            place.do(block)
        project = place.folder / "chat"
        for name in ("package.json", "package-lock.json"):
            shutil.copy(FILES / name, project)
        run(project, "npm", "ci", "--ignore-scripts", "--no-fund", npm_config_offline="false")
        run(project, "npm", "install", "--ignore-scripts", "--install-links", str(PACKAGE))
        with (project / ".env.local").open("a") as file:
            file.write(place.moved(f"OPENAI_BASE_URL=http://{MODEL_ADDRESS}/v1\nOPENAI_API_KEY={MODEL_KEY}\nMODEL=m\n"))
        (project / "app/hooks").mkdir()
        (project / "app/hooks/Chat.tsx").write_text(HOOKS.text)
        (project / "app/hooks/page.tsx").write_text(HOOKS_PAGE)

        # Variables of the environment would override those of the file.
        prepare = "unset OPENAI_BASE_URL OPENAI_API_KEY MODEL; export NEXT_TELEMETRY_DISABLED=1"
        build, start = BUILD_AND_START.text.splitlines()
        run(project, "bash", "-c", f"{prepare}; {build}")
        command = f"{prepare}; cd chat; {start.replace('npx ', 'exec node_modules/.bin/')}"
        place.do(Block("sh", ("serve", "beside"), command, BUILD_AND_START.line, ("Ready in",)))
        yield place
    # Its packages take 400 MB.
    shutil.rmtree(project)


class Model:
    """A stand-in for a model with OpenAI's API. The question decides how it answers."""

    def __init__(self) -> None:
        self.prompts: list[list[dict[str, str]]] = []
        self.open_requests = 0
        self.written_tokens = 0

    async def answer(self, request: web.Request) -> web.StreamResponse:
        assert request.headers["Authorization"] == f"Bearer {MODEL_KEY}"
        self.prompts.append((await request.json())["messages"])
        self.open_requests += 1
        try:
            return await self._respond(request, self.prompts[-1][-1]["content"])
        finally:
            self.open_requests -= 1

    async def _respond(self, request: web.Request, question: str) -> web.StreamResponse:
        if question == "Too long?":
            return web.json_response({"error": {"message": "the context is full"}}, status=400)
        if question == "Loading?":
            await asyncio.Event().wait()
        if question == "Busy?" and self.prompts.count(self.prompts[-1]) == 1:
            return web.Response(status=503)
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)

        async def write(**choice: Any) -> None:
            chunk = {"object": "chat.completion.chunk", "choices": [{"delta": {}, **choice}]}
            await response.write(f"data: {json.dumps(chunk)}\n\n".encode())

        for token in ["word "] * LONG_ANSWER_TOKENS if question == "A story?" else ["At ", "**Luigi's**", " 好"]:
            await write(delta={"content": token})
            self.written_tokens += 1
            await asyncio.sleep(0.05)
        if question == "Broken?":
            await response.write(b'data: {"error": {"message": "out of memory"}}\n\n')
        else:
            await write(finish_reason="length" if question == "Cut off?" else "stop")
            await response.write(b"data: [DONE]\n\n")
        return response


@pytest_asyncio.fixture(loop_scope="session")
async def model(app: Sandbox) -> AsyncIterator[Model]:
    model, application = Model(), web.Application()
    application.router.add_post("/v1/chat/completions", model.answer)
    runner = web.AppRunner(application, handler_cancellation=True, shutdown_timeout=1)
    await runner.setup()
    host, port = app.moved(MODEL_ADDRESS).split(":")
    await web.TCPSite(runner, host, int(port)).start()
    yield model
    await runner.cleanup()


async def log_in(app: Sandbox, visit: Visit, name: str) -> Locator:
    await visit.page.goto(app.moved(APP_URL))
    await visit.page.get_by_role("button", name=name).click()
    inbox = visit.page.locator("wukong-inbox")
    await expect(inbox.locator(".composer textarea")).to_be_visible()
    return inbox


async def create_group(inbox: Locator, name: str) -> None:
    await inbox.page.get_by_label("Name of the group").fill(name)
    await inbox.page.get_by_role("button", name="Create group").click()
    await open_chat(inbox, name)


async def read_html(app: Sandbox, path: str, uid: str) -> str:
    """Return a page as Next.js has rendered it for a user, without its scripts."""
    async with aiohttp.request("GET", app.moved(APP_URL + path), headers={"Cookie": f"me={uid}"}) as response:
        return re.sub(r"<script.*?</script>", "", await response.text(), flags=re.DOTALL)


async def test_two_users_chat_with_names_a_group_a_picture_and_a_webhook(app: Sandbox, browser: Browser) -> None:
    async with visiting(browser) as alice, visiting(browser) as bob:
        sender, reader = await log_in(app, alice, "Alice Adams"), await log_in(app, bob, "Bob Brown")
        await say(sender, "<b>好</b>")
        await say(reader, "noon")
        await expect(line(reader, "<b>好</b>")).to_be_visible()
        await expect(line(sender, "noon")).to_be_visible()
        await until(lambda: 'alice wrote "<b>好</b>"' in app.logs())

        await create_group(sender, "Lunch club")
        await sender.locator("input[type=file]").set_input_files(PICTURE)
        await say(sender, "The menu")
        await until(lambda: 'alice wrote "The menu"' in app.logs())
        html = await read_html(app, "/", "bob")
        # Chats whose last messages have the same second come in any order.
        chats = r"<p>Lunch club: 3 unread</p>", r"<p>Alice Adams: \d unread</p>"
        assert any(re.search(f"<wukong-inbox[^>]*>{''.join(each)}</wukong-", html) for each in (chats, chats[::-1]))

        # This page is hydrated, and the one after a login is not.
        await bob.page.reload()
        await open_chat(reader, "Lunch club")
        await expect(bob.page.get_by_text("Lunch club: 3 unread")).to_be_hidden()
        # Only wukong-media.js makes a cover, which has this width.
        await expect(reader.locator(".message img")).to_have_js_property("naturalWidth", 560)
        await expect(reader.get_by_role("log")).to_contain_text("Alice Adams")
        assert alice.complaints == bob.complaints == []


async def test_the_bot_knows_the_chat_and_reports_each_end(app: Sandbox, browser: Browser, model: Model) -> None:
    words = "At Luigi's 好"
    answers = {"Where?": words, "Cut off?": words, "Broken?": words, "Busy?": words, "Too long?": "Sorry, I cannot"}
    async with visiting(browser) as alice:
        inbox = await log_in(app, alice, "Alice Adams")
        await create_group(inbox, "Questions")
        await say(inbox, "😀" * 1500)
        for question, answer in answers.items():
            await say(inbox, question)
            await expect(line(inbox, question)).to_be_visible()
            message = inbox.locator(".message").last
            await expect(message).to_contain_text(answer)
            await expect(button(inbox, "Stop")).to_be_hidden()
            if question in ("Cut off?", "Broken?"):
                await expect(message).to_contain_text("incomplete")
            else:
                await expect(message).not_to_contain_text("incomplete")
        assert alice.complaints == []
    asked = [prompt[-1]["content"] for prompt in model.prompts]
    assert asked == ["Where?", "Cut off?", "Broken?", "Busy?", "Busy?", "Too long?"]
    assert [(each["role"], each["content"]) for each in model.prompts[1]] == [
        *(("user", text) for text in ("Welcome!", "😀" * 1000, "Where?")),
        ("assistant", "At **Luigi's** 好"),
        ("user", "Cut off?"),
    ]


async def test_stop_ends_the_model_before_its_first_word_and_after(
    app: Sandbox, browser: Browser, model: Model
) -> None:
    async with visiting(browser) as alice:
        inbox = await log_in(app, alice, "Alice Adams")
        await create_group(inbox, "Stories")
        logged_errors = app.logs().count("Error")
        for question in ("Loading?", "A story?"):
            await say(inbox, question)
            await until(lambda: model.open_requests == 1)
            if question == "A story?":
                await expect(line(inbox, "word word")).to_be_visible()
            # The route's timer sends a comment after 15 seconds, and the headers must not wait for that.
            await button(inbox, "Stop").click(timeout=14_000)
            await expect(button(inbox, "Stop")).to_be_hidden()
            await until(lambda: model.open_requests == 0)
        assert len(model.prompts) == 2
        assert 2 <= model.written_tokens < LONG_ANSWER_TOKENS / 4
        assert app.logs().count("Error") <= logged_errors
        assert alice.complaints == []


async def test_strangers_and_unsigned_requests_are_refused(app: Sandbox, model: Model) -> None:
    body = b'{"from_uid": "alice", "to_uid": "helper", "channel_type": 1, "payload": ""}'
    forged = signed_headers("another server's secret", int(time.time()), "abc", body)
    async with aiohttp.ClientSession(app.moved(APP_URL), headers={"Cookie": "me=helper"}) as session:
        for headers in ({}, forged):
            for path in ("/webhook?event=msg.notify", "/answer", "/token", "/profiles"):
                async with session.post(path, data=body, headers=headers) as response:
                    assert response.status == 401
    assert "wukong-inbox" not in await read_html(app, "/", "mallory")
    assert model.prompts == []


async def test_no_secret_reaches_a_browser(app: Sandbox) -> None:
    secrets = [*re.findall(r"^\w+=(.+)", (app.folder / "backend.env").read_text(), re.MULTILINE), MODEL_KEY]
    scripts = "".join(file.read_text() for file in (app.folder / "chat/.next/static").rglob("*.js"))
    async with aiohttp.request("GET", app.moved(APP_URL), headers={"Cookie": "me=alice"}) as response:
        served = scripts + await response.text()
    assert len(secrets) == 4 and "wukong-inbox" in scripts
    assert [secret for secret in secrets if secret in served] == []


async def test_the_readmes_example_of_the_hooks_renders_on_the_server(app: Sandbox) -> None:
    assert "<input" in await read_html(app, "/hooks", "alice")


def test_the_page_installs_the_locked_packages() -> None:
    [names] = re.findall(r"^npm install (\w.*)", INSTALL.text, re.MULTILINE)
    assert {*names.split(), "types-react-18"} == set(json.loads((FILES / "package.json").read_text())["dependencies"])


def test_the_app_compiles_in_strict_mode(app: Sandbox) -> None:
    run(app.folder / "chat", "node_modules/.bin/tsc", "--noEmit", "--strict", "--incremental", "false")


@pytest.mark.parametrize(
    ("file", "types"),
    [("react-19.tsx", "@types/react"), ("react-18.tsx", "types-react-18"), ("own-types.tsx", "@types/react")],
)
def test_right_uses_of_the_elements_in_jsx_compile_and_wrong_ones_do_not(
    app: Sandbox, tmp_path: Path, file: str, types: str
) -> None:
    installed = app.folder / "chat/node_modules"
    shutil.copytree(FILES, tmp_path, dirs_exist_ok=True)
    for source, target in ((types, "@types/react"), ("csstype",) * 2, ("@types/prop-types",) * 2):
        shutil.copytree(installed / source, tmp_path / "node_modules" / target)
    shutil.copytree(installed / "wukong-im-client", tmp_path / "node_modules/wukong-im-client")
    options = ("--noEmit", "--strict", "--exactOptionalPropertyTypes", "--jsx", "react-jsx", "--module", "preserve")
    run(tmp_path, str(installed / ".bin/tsc"), *options, file)
