"""examples/support.py against a real node that runs with the configuration which the example writes."""

import asyncio
import contextlib
import json
import sqlite3
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import TestServer
from playwright.async_api import Browser, Page, expect

from tests.scenarios.demo_page import choose, line
from tests.scenarios.example_page import say, use_released_client
from tests.support.binary_client import connect
from tests.support.browser import PHONE, visiting
from tests.support.server import ROOT, ServerProcess, free_ports
from wukong.client import AdminClient, ChannelType, Client, SendRefused, text_payload

pytestmark = pytest.mark.timeout(120)
VISITORS = ChannelType.VISITORS
AGENT_ROUTES = ("session", "state", "conversations", "history", "changes", "read", "take", "close")
QUEUED = "You are in the queue now, and a person will read this chat."


class Desk:
    """The example and its server."""

    def __init__(self, directory: Path) -> None:
        self.data = directory / "desk"
        self.server = ServerProcess(directory / "server")
        self.port, self.server.http_port, self.server.tcp_port, self.server.ws_port = free_ports(4)
        self.url = f"http://127.0.0.1:{self.port}"
        self.program: subprocess.Popen[bytes] | None = None

    def restart(self, *options: str) -> None:
        self.kill()
        where = ["--api", self.server.http_url, "--port", str(self.port), "--data", str(self.data)]
        command = [sys.executable, "-u", "examples/support.py", *where, "--ws", self.server.ws_url, *options]
        self.program = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE)
        assert any(b"CTRL+C" in each for each in self.program.stdout or ())
        self.secrets = json.loads((self.data / "secrets.json").read_text())

    def kill(self) -> None:
        if self.program is not None:
            with self.program:
                self.program.kill()

    def execute(self, query: str, *rows: tuple[object, ...]) -> None:
        with contextlib.closing(sqlite3.connect(self.data / "desk.db")) as database, database:
            database.executemany(query, rows or [()])


@pytest.fixture(scope="module")
def running_desk(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Desk]:
    desk = Desk(tmp_path_factory.mktemp("support"))
    with contextlib.ExitStack() as stack:
        stack.callback(desk.kill)
        stack.callback(desk.server.kill)
        desk.restart()
        written = yaml.safe_load((desk.data / "wk.yaml").read_text())
        assert (f"http://{written['httpAddr']}", written["wsAddr"]) == (desk.server.http_url, desk.server.ws_url)
        desk.server.settings = {key: written[key] for key in written.keys() - {"httpAddr", "addr", "wsAddr"}}
        desk.server.run_with(desk.server.write_config())
        desk.server.wait_ready()
        yield desk
        assert desk.server.complaints() == []


@pytest.fixture
def desk(running_desk: Desk) -> Desk:
    running_desk.execute("DELETE FROM chats")
    return running_desk


def test_the_desk_overwrites_no_file_in_a_directory_that_is_not_its_own(tmp_path: Path) -> None:
    (tmp_path / "wk.yaml").write_text("mine")
    ended = subprocess.run(
        [sys.executable, "examples/support.py", "--data", str(tmp_path)], cwd=ROOT, capture_output=True, check=False
    )
    assert b"is not empty" in ended.stderr
    assert [each.read_text() for each in tmp_path.iterdir()] == ["mine"]


async def log_in(page: Page, desk: Desk, name: str) -> None:
    await page.goto(f"{desk.url}/agent")
    await page.get_by_label("Name").fill(name)
    await page.get_by_label("Password").fill(desk.secrets["agents"][name])
    await page.keyboard.press("Enter")


async def test_a_customer_asks_the_bot_waits_talks_to_an_agent_and_rates_the_chat(desk: Desk, browser: Browser) -> None:
    async with visiting(browser, size=PHONE) as customer, visiting(browser, theme="dark", forgiven=["401"]) as eve:
        status, texts = customer.page.get_by_role("status"), customer.page.get_by_role("log").locator(".words")
        await customer.page.goto(desk.url)
        await expect(status).to_contain_text("no AI model")
        await say(customer.page, "<b>When</b> do you ship?")
        said = ["<b>When</b> do you ship?", "Orders ship within two working days. You get a tracking link by email."]
        await expect(texts).to_have_text(said)
        await say(customer.page, "My lamp is broken")
        said += ["My lamp is broken", f"My FAQ has no answer to that. {QUEUED}"]
        await expect(texts).to_have_text(said)

        await customer.page.goto("about:blank")
        await asyncio.to_thread(desk.restart)
        await customer.page.goto(desk.url)
        await expect(status).to_have_text("You are number 1 in the queue")
        await expect(texts).to_have_text(said)

        await log_in(eve.page, desk, "eve")
        await eve.page.get_by_role("button", name="<b>When</b> do you ship?").click()
        await expect(status).to_have_text("You are talking to eve")
        said += ["eve joined the chat."]
        await expect(eve.page.get_by_role("log").locator(".words")).to_have_text(said)
        await choose(line(eve.page.locator("#chat"), "My lamp"), "Reply")
        await say(eve.page, "We will send a new one.")
        await expect(customer.page.locator(".quote")).to_contain_text("My lamp is broken")
        await expect(texts.last).to_have_text("We will send a new one.")
        await expect(eve.page.locator(".outcome")).to_have_text("Read")
        await expect(eve.page.locator("#account")).to_contain_text("0 in the queue")
        await say(customer.page, "Thanks! When does it ship?")
        said += ["We will send a new one.", "Thanks! When does it ship?"]
        await expect(eve.page.get_by_role("log").locator(".words")).to_have_text(said)
        await expect(eve.page.locator(".outcome")).to_have_text("Read")
        assert await eve.faults_of_accessibility() == []

        eve.forgive("403")  # a read that the end of the chat overtakes
        await eve.page.get_by_role("button", name="End chat").click()
        await customer.page.get_by_role("button", name="4 of 5 stars").click()
        await expect(eve.page.locator("#ratings")).to_have_text("eve★ 4.0 (1)")
        await expect(eve.page.get_by_text("No chats yet")).to_be_visible()
        await expect(texts).to_have_text([*said, "The chat has ended."])
        assert await customer.faults_of_accessibility() == []
        assert not await customer.is_wider_than_the_screen()

        await say(customer.page, "hello")
        await expect(texts.last).to_contain_text("Ask me about shipping")
        await customer.page.get_by_role("button", name="Talk to a person").click()
        await eve.page.get_by_role("button", name="hello").click()
        await say(eve.page, "Welcome back")
        await expect(texts.last).to_have_text("Welcome back")
        await expect(eve.page.locator("#ratings")).to_have_text("eve★ 4.0 (1)")
        assert customer.complaints == eve.complaints == []


async def test_the_bot_hands_over_in_the_language_of_the_question(desk: Desk, browser: Browser) -> None:
    async with visiting(browser) as customer:
        await customer.page.goto(desk.url)
        await say(customer.page, "转人工")
        await expect(customer.page.get_by_role("log")).to_contain_text("好的。已为你排队")


async def test_a_customer_asks_in_chinese_and_the_released_client_reads_that_chat(desk: Desk, browser: Browser) -> None:
    read_chat = """async () => {
        const { WukongClient } = await import("./wukong-client.js");
        const client = new WukongClient({ backend: "/customer" });
        client.start();
        await new Promise((resolve) => client.on("hints", resolve));
        return new Promise((resolve) => client.chat(client.uid, 10).subscribe((all) => all[1] && resolve(all[0].text)));
    }"""
    async with visiting(browser, locale="zh-CN") as visit:
        await visit.page.goto(desk.url)
        await visit.page.get_by_placeholder("输入消息").fill("什么时候发货？")
        await visit.page.keyboard.press("Enter")
        await expect(visit.page.get_by_role("log")).to_contain_text("两个工作日")
        await visit.page.get_by_role("button", name="转人工").click()
        await expect(visit.page.get_by_text("已为你排队")).to_be_visible()
        await use_released_client(visit.page)
        await visit.page.goto(f"{desk.url}/support.js")
        assert await visit.page.evaluate(read_chat) == "什么时候发货？"


class Caller:
    """A customer or an agent without a browser."""

    client: Client
    uid: str

    def __init__(self, http: aiohttp.ClientSession, role: str) -> None:
        self.http, self.role = http, role

    async def post(self, route: str, **body: object) -> Any:
        """The response's JSON, or its status if that is not 200."""
        async with self.http.post(route if route[0] == "/" else f"/{self.role}/{route}", json=body) as response:
            return await response.json() if response.ok else response.status

    async def send(self, channel: str, payload: bytes, channel_type: int = VISITORS) -> int:
        try:
            await self.client.send(channel, channel_type, payload)
        except SendRefused as refusal:
            return refusal.reason
        return 1


@contextlib.asynccontextmanager
async def calling(desk: Desk, agent: str = "") -> AsyncIterator[Caller]:
    async with aiohttp.ClientSession(desk.url, cookie_jar=aiohttp.CookieJar(unsafe=True)) as http:
        caller = Caller(http, "agent" if agent else "customer")
        if agent:
            await caller.post("login", name=agent, password=desk.secrets["agents"][agent])
        session = await caller.post("session")
        caller.uid = session["uid"]
        async with connect(session["url"], caller.uid, token=session["token"]) as caller.client:
            yield caller


async def test_chats_are_private_one_agent_gets_a_customer_and_limits_hold(desk: Desk) -> None:
    hello = text_payload("hello")
    async with calling(desk) as ann, calling(desk) as bob, calling(desk, "eve") as eve, calling(desk, "frank") as frank:
        for payload in (text_payload("x" * 2_001), text_payload(" "), b'{"type": 2}', b"\xff"):
            assert await ann.send(ann.uid, payload) == 101
        assert await ann.send(ann.uid, b'{"type": 1, "content": "hello \\ud83d, when do you ship?"}') == 1
        assert await bob.send(ann.uid, hello) == await eve.send(ann.uid, hello) == 100
        assert await bob.send(bob.uid, hello, ChannelType.CUSTOMER_SERVICE) == 100
        chat = {"channel_id": ann.uid, "channel_type": VISITORS}
        assert await bob.post("history", **chat) == await eve.post("history", **chat) == 403
        question = (await ann.post("history", **chat))["messages"][0]
        assert await ann.post("recall", **chat, message_id=question["message_id"]) == 403, "the desk grants only reads"
        for route in ("/check", "/answer", *(f"/agent/{each}" for each in AGENT_ROUTES)):
            assert await bob.post(route, channel_id=ann.uid) == 401
        assert await bob.post("/agent/login", name="eve", password="") == 403
        forged = {"X-Wukong-Timestamp": str(int(time.time())), "X-Wukong-Signature": "v1=00"}
        for route, headers in (("/check", forged), ("/agent/state", {"Cookie": "agent=00.9999999999.eve"})):
            async with bob.http.post(route, json={}, headers=headers) as response:
                assert response.status == 401

        desk.execute("INSERT INTO chats (customer, state) VALUES (?, 'waiting')", *((str(n),) for n in range(100)))
        assert await ann.post("enqueue") == 409
        desk.execute("DELETE FROM chats WHERE state = 'waiting'")
        assert await ann.post("enqueue") == {}
        taken = await asyncio.gather(eve.post("take", channel_id=ann.uid), frank.post("take", channel_id=ann.uid))
        assert taken in ([{}, 409], [409, {}])
        winner, loser = (eve, frank) if taken[0] == {} else (frank, eve)
        for route in ("history", "changes", "read", "close"):
            assert await loser.post(route, **chat) == 403
        assert await loser.post("conversations") == []
        async with AdminClient(desk.server.http_url, desk.secrets["managerToken"]) as admin:
            assert set(await admin.subscribers(ann.uid, VISITORS)) - {ann.uid} == {"support-bot", winner.uid}
            assert await ann.post("rate", stars=5) == 400
            assert await winner.post("close", channel_id=ann.uid) == {}
            assert winner.uid not in await admin.subscribers(ann.uid, VISITORS)
        assert [await ann.post("rate", stars=stars) for stars in (6, "5", 5, 1)] == [400, 400, {}, 400]

        desk.execute("INSERT INTO chats (opened) VALUES (?)", *[(time.time(),)] * 1_000)
        assert await bob.send(bob.uid, hello) == 102


async def test_a_removed_agent_gets_no_further_message_and_their_customer_returns_to_the_queue(desk: Desk) -> None:
    admin = AdminClient(desk.server.http_url, desk.secrets["managerToken"])
    async with admin, calling(desk) as bob, calling(desk, "eve") as eve:
        desk.execute("INSERT INTO chats (customer, state, agent) VALUES (?, 'agent', 'removed')", (bob.uid,))
        await admin.add_subscribers(bob.uid, VISITORS, ["support-bot", "agent-removed"])
        await asyncio.to_thread(desk.restart)
        assert await bob.send(bob.uid, text_payload("my card number")) == 1
        assert "agent-removed" not in await admin.subscribers(bob.uid, VISITORS)
        assert await eve.post("take", channel_id=bob.uid) == {}


async def test_a_customer_who_writes_after_the_end_of_a_chat_can_still_rate_it(desk: Desk, browser: Browser) -> None:
    async with visiting(browser) as customer, calling(desk, "eve") as eve:
        page, status = customer.page, customer.page.get_by_role("status")
        await page.goto(desk.url)
        await say(page, "I need a person")
        await expect(status).to_have_text("You are number 1 in the queue")
        uid = (await eve.post("state"))["queue"][0]["customer"]
        assert await eve.post("take", channel_id=uid) == await eve.post("close", channel_id=uid) == {}
        await say(page, "Thanks, bye!")
        await expect(page.locator(".own.sent .words").last).to_have_text("Thanks, bye!")
        await say(page, "That was quick")
        await expect(status).to_have_text("You are number 1 in the queue")
        assert [each["topic"] for each in (await eve.post("state"))["queue"]] == ["That was quick"]
        await expect(page.get_by_text("How did eve do?")).to_be_visible()
        await page.get_by_role("button", name="End chat").click()
        await expect(status).to_have_text("Write to open the chat again")
        await page.get_by_role("button", name="5 of 5 stars").click()
        await expect(page.get_by_text("How did eve do?")).to_be_hidden()
        assert (await eve.post("state"))["ratings"] == [{"agent": "eve", "stars": 5, "count": 1}]


async def test_a_refused_message_stays_until_it_is_sent_again_or_discarded(desk: Desk, browser: Browser) -> None:
    async with visiting(browser) as customer:
        page, log = customer.page, customer.page.get_by_role("log")
        desk.execute("INSERT INTO chats (opened) VALUES (?)", *[(time.time(),)] * 1_000)
        await page.goto(desk.url)
        for words in ("hello", "anyone?"):
            await say(page, words)
        await expect(log.get_by_text("Not sent: We are too busy")).to_have_count(2)
        assert await customer.faults_of_accessibility() == []
        desk.execute("DELETE FROM chats")
        await log.get_by_role("button", name="Discard").last.click()
        await expect(log.locator(".words")).to_have_text(["hello"])
        await log.get_by_role("button", name="Retry").click()
        await expect(log.locator(".words")).to_have_text(
            ["hello", "Hello! Ask me about shipping, returns or opening hours."]
        )
        assert customer.complaints == []


async def test_a_model_answers_word_by_word_and_its_failures_lead_to_the_queue(desk: Desk, browser: Browser) -> None:
    first_word_is_shown = asyncio.Event()

    async def complete(request: web.Request) -> web.StreamResponse:
        question = (await request.json())["messages"][-1]["content"].split()[-1]
        response = web.StreamResponse(status=500 if question == "status" else 200)
        await response.prepare(request)
        if question != "empty":
            await response.write(b'data: {"choices": [{"delta": {"content": "Good"}}]}\n\n')
        await first_word_is_shown.wait()
        rest = {"fine": 'data: {"choices": [{"delta": {"content": " day"}}]}\n\n', "error": 'data: {"error": {}}\n\n'}
        # Cloudflare's Workers AI omits the quotes of numbers, and llama.cpp 6441 has a field for errors.
        rest["number"] = 'data: {"choices": [{"delta": {"content": 0}}]}\n\n'
        rest["field"] = 'error: {"code": 400}\n\n'
        rest["limit"] = 'data: {"choices": [{"delta": {}, "finish_reason": "length"}]}\n\n'
        await response.write(b"" if question == "cut" else f"{rest.get(question, '')}data: [DONE]\n\n".encode())
        return response

    model = web.Application()
    model.router.add_post("/v1/chat/completions", complete)
    async with TestServer(model) as server, visiting(browser) as visit:
        await asyncio.to_thread(desk.restart, "--model", "small", "--url", str(server.make_url("/v1")), "--key", "")
        page, answer = visit.page, visit.page.get_by_role("log").locator(".words").last
        await page.goto(desk.url)
        await say(page, "fine")
        await expect(answer).to_have_text("Good")
        first_word_is_shown.set()
        await expect(answer).to_have_text("Good day")
        await say(page, "number")
        await expect(answer).to_have_text("Good0")
        cut_off = [(each, "Good ") for each in ("error", "field", "cut", "limit")]
        for failure, begun in (("status", ""), ("empty", ""), *cut_off):
            await say(page, failure)
            await expect(answer).to_have_text(f"{begun}Sorry, I cannot answer right now. {QUEUED}")
            await expect(page.get_by_role("status")).to_have_text("You are number 1 in the queue")
            await page.get_by_role("button", name="End chat").click()
            await expect(answer).to_have_text("The chat has ended.")

        for question in ("fine", "cut"):  # the bot stops when the chat ends in the middle of its answer
            first_word_is_shown.clear()
            await say(page, question)
            await expect(answer).to_have_text("Good")
            await page.get_by_role("button", name="End chat").click()
            await expect(answer).to_have_text("The chat has ended.")
            first_word_is_shown.set()
            await say(page, "agent")  # the bot answers the questions of a chat in order
            await expect(answer).to_have_text(f"Of course. {QUEUED}")
            await expect(page.get_by_role("log").locator(".words").nth(-4)).to_have_text("Good")
            await page.get_by_role("button", name="End chat").click()
            await expect(answer).to_have_text("The chat has ended.")
    await asyncio.to_thread(desk.restart)
