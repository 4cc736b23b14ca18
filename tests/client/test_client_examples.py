"""Runs the programs in examples/ against a real server, with only the client package installed (sdk/).

The tests of docs/ run some of them with the server's package.
"""

import argparse
import asyncio
import base64
import io
import json
import os
import re
import runpy
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestClient, TestServer

from tests.support.binary_client import connect
from tests.support.server import ROOT, ServerProcess, free_ports
from wukong.client import AdminClient, Client, SendRefused, text_payload, thread_channel
from wukong.config import config_keys
from wukong.limits import MAX_EDIT_BYTES
from wukong.webhook.signature import signed_headers

pytestmark = pytest.mark.slow


TIMEOUT_S = 60
SECRET = "the-secret-of-signatures-in-these-tests"
# Settings of a server that other machines can reach.
SETTINGS: dict[str, Any] = {
    "managerToken": "an-operator-s-token",
    "backendToken": "a-back-end-s-token",
    "tokenAuthOn": True,
    "wukong": {"userCalls": ["read"], "webhookSecret": SECRET},
}


@pytest.fixture(scope="module")
def node(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    process = ServerProcess(tmp_path_factory.mktemp("server"), SETTINGS)
    process.start()
    yield process
    assert process.stop() == 0, process.log_tail()
    assert process.complaints() == []


# None in sys.modules makes an import fail.
WITHOUT_THE_SERVERS_PACKAGE = (
    "import runpy, sys; sys.modules['wukong'] = None; del sys.argv[0]; runpy.run_path(sys.argv[0], run_name='__main__')"
)


@pytest.fixture(autouse=True, scope="module")
def client_alone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("installed")
    runpy.run_path(f"{ROOT}/sdk/source.py")["make"](folder / "wukong_client")
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
        yield folder


def test_the_package_renames_its_modules_but_no_configuration_key(client_alone: Path) -> None:
    text = "".join(file.read_text() for file in client_alone.rglob("*.py"))
    keys = {key.path.split(".")[1] for key in config_keys() if key.path.startswith("wukong.")}
    assert not keys.intersection(re.findall(r"\bwukong_client\.(\w+)", text))
    assert {"webhookSecret"} <= set(re.findall(r"\bwukong\.(\w+)", text)) <= keys


def program(name: str, *options: str) -> list[str]:
    return [sys.executable, "-u", "-c", WITHOUT_THE_SERVERS_PACKAGE, f"examples/{name}.py", *options]


@asynccontextmanager
async def running(name: str, *options: str) -> AsyncIterator[asyncio.StreamReader]:
    """Run an example in the background. Yields its output."""
    process = await asyncio.create_subprocess_exec(*program(name, *options), cwd=ROOT, stdout=subprocess.PIPE)
    try:
        assert process.stdout is not None
        yield process.stdout
    finally:
        process.terminate()
        await process.communicate()


@asynccontextmanager
async def serving(directory: Path, settings: dict[str, Any]) -> AsyncIterator[str]:
    """Run a server. Yields its address for clients."""
    server = ServerProcess(directory, settings)
    try:
        await asyncio.to_thread(server.start)
        yield f"127.0.0.1:{server.tcp_port}"
    finally:
        await asyncio.to_thread(server.stop)


def addresses(node: ServerProcess) -> list[str]:
    return [*("--api", node.http_url), *("--tcp", f"127.0.0.1:{node.tcp_port}"), *("--token", SETTINGS["backendToken"])]


@pytest.mark.parametrize(
    ("name", "output"),
    [
        (
            "quickstart",
            ["alice: stored as message 1 of the group", "bob:   alice writes: noon?", "alice: bob writes: yes"],
        ),
        (
            "group_chat",
            [
                "bob reads: alice: Sunday?",
                "bob reads: alice: welcome, Carol",
                "carol reads: alice: welcome, Carol",
                "bob is no member any more",
            ],
        ),
    ],
)
def test_examples_print_the_expected_output(node: ServerProcess, name: str, output: list[str]) -> None:
    command = program(name, *addresses(node))
    finished = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert finished.returncode == 0, finished.stderr
    assert finished.stdout.splitlines() == output


@pytest.mark.parametrize("payload", [b"\xff", b"no JSON", b"5", b'{"content":{}}', b"[" * 100_000])
def test_the_check_example_survives_any_payload(payload: bytes) -> None:
    check = runpy.run_path(f"{ROOT}/examples/check.py")
    assert check["Rules"](["darn"], []).judge(base64.b64encode(payload).decode()) == {}


@pytest.mark.parametrize(
    ("content", "is_refused"),
    [
        ({"url": "https://files.example.com/a.PNG?w=1", "width": 640, "height": 480}, False),
        ({"url": "https://files.example.com/a.exe"}, True),
        ({"url": "http://files.example.com/a.png"}, True),
        ({"url": "https://elsewhere.example.com/a.png"}, True),
        ({"url": "https://files.example.com/a.png", "size": 11 << 20}, True),
        ({"url": "https://files.example.com/a.png", "width": "wide"}, True),
        ({"url": "https://[/a.png"}, True),
        ({}, True),
        ({"url": "https://elsewhere.example.com\\@files.example.com/a.png"}, True),
        ({"url": "https://files.example.com/a.png", "cover": "https://files.example.com/cover.jpg"}, False),
        ({"url": "https://files.example.com/a.png", "cover": "https://elsewhere.example.com/cover.jpg"}, True),
        ({"url": "https://files.example.com/a.png", "cover": "https://files.example.com/cover.exe"}, True),
        ({"url": "https://files.example.com/a.png", "cover": 7}, True),
        ({"type": 3, "url": "https://elsewhere.example.com/a.gif"}, True),
        ({"type": 8, "url": "https://elsewhere.example.com/a.mp4", "cover": "https://files.example.com/c.jpg"}, False),
        ({"type": 8, "url": "https://files.example.com/a.mp4", "cover": "https://elsewhere.example.com/c.jpg"}, True),
        ({"type": 1, "reply": {"payload": {"type": 5, "cover": "https://elsewhere.example.com/c.jpg"}}}, True),
    ],
)
def test_picture_check_by_address_and_size(content: dict[str, object], is_refused: bool) -> None:
    rules = runpy.run_path(f"{ROOT}/examples/check.py")["Rules"]([], ["files.example.com"])
    payload = base64.b64encode(json.dumps({"type": 2, **content}).encode()).decode()
    assert rules.judge(payload) == ({"reason": 11} if is_refused else {})


@pytest.mark.parametrize(
    ("payload", "stored"),
    [
        (b"darn", b"****"),
        (b"Heck, darnit", b"****, ******"),
        (rb'"\u0064arn"', b'"****"'),
        (b'{"content":"darn"}', b'{"content":"****"}'),
        (b'\xef\xbb\xbf{"type":7,"content":"\\u0064arn \xff"}', '{"type":7,"content":"**** \ufffd"}'.encode()),
        ('{"content":"darn 你好\\ud83d"}'.encode(), '{"content":"**** 你好\\ud83d"}'.encode()),
        (
            b'{"type":2,"url":"https://h/darn.png","content":"darn"}',
            b'{"type":2,"url":"https://h/darn.png","content":"****"}',
        ),
        (
            b'{"content":"hi","reply":{"from_name":"darn","payload":{"reply":{"payload":"\\u0068eck"}}}}',
            b'{"content":"hi","reply":{"from_name":"****","payload":{"reply":{"payload":"****"}}}}',
        ),
        (
            b'{"type":8,"url":"darn you","name":"darn.pdf","captions":["heck"],"mention":{"uids":["darnell"]}}',
            b'{"type":8,"url":"**** you","name":"****.pdf","captions":["****"],"mention":{"uids":["darnell"]}}',
        ),
        (b'{"darn":["heck"]}', b'{"****":["****"]}'),
        ("da\u200brn".encode(), b"*****"),
        (b'{"content":"darn","content":"hi"}', None),
        (rb'{"content":"\u0064arn"} and more', None),
        ('{"content":"darn"}'.encode("utf-16"), None),
        (b'{"content":"hi","reply":{"payload":{"type":2,"url":"http://h/a.exe"}}}', None),
        (b"darn\xff", None),
        (b'{"darn":NaN}', None),
        (b'{"content":"darn","n":1e999}', None),
        pytest.param(rb'{"content":"\u0064arn","n":%s}' % (b"1" * 5_000), None, id="long number"),
        pytest.param(rb'{"content":"\u0064arn","n":%s}' % (b"[" * 200_000 + b"]" * 200_000), None, id="deep"),
    ],
)
def test_word_filter_stars_or_refuses_every_payload_that_apps_show_as_text(
    payload: bytes, stored: bytes | None
) -> None:
    check = runpy.run_path(f"{ROOT}/examples/check.py")
    result = check["Rules"](check["listed"]("darn, heck ,,darnit"), []).judge(base64.b64encode(payload).decode())
    assert result == ({"payload": base64.b64encode(stored).decode()} if stored else {"reason": 11})


@pytest.mark.parametrize(
    "content",
    [
        {"type": 2, "url": "https://h/a69/a.jpg", "cover": "https://h/b69/cover.jpg"},
        {"type": 8, "url": "/a69/a.mp4", "cover": "/b69/cover.jpg", "media_type": "video/h269"},
        {"type": 4, "url": "/a69/a.amr", "waveform": "AB69/w=="},
        {"content": "@Ann", "mention": {"uids": ["user-69"], "ranges": [{"uid": "user-69", "offset": 0, "length": 4}]}},
        {"content": "yes", "reply": {"message_id": "1690", "root_mid": "1690", "from_uid": "user-69"}},
    ],
)
def test_word_filter_leaves_urls_and_ids_alone(content: dict[str, object]) -> None:
    rules = runpy.run_path(f"{ROOT}/examples/check.py")["Rules"](["69"], [])
    assert rules.judge(base64.b64encode(json.dumps(content).encode()).decode()) == {}


@pytest.mark.parametrize("separator", [", ", "\n", "\r\n", "\r", ",\r\n\r\n", ";", "\t", "、"])
def test_word_filter_reads_lists_as_people_save_them(tmp_path: Path, separator: str) -> None:
    read_list, file = runpy.run_path(f"{ROOT}/examples/check.py")["read_list"], tmp_path / "words"
    text, words = separator.join(["darn", '"oh heck"', "笨蛋", ""]), ["darn", "oh heck", "笨蛋"]
    assert read_list(f"\ufeff{text}" * 1_000) == words * 1_000
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        file.write_bytes(text.encode(encoding))
        assert read_list(str(file)) == words
    file.write_bytes(text.encode("gbk"))
    for argument, error in ((str(file), "save it as UTF-8"), (f"{file}.txt", "cannot read")):
        with pytest.raises(argparse.ArgumentTypeError, match=error):
            read_list(argument)


async def test_word_filter_checks_the_largest_edit() -> None:
    check = runpy.run_path(f"{ROOT}/examples/check.py")
    async with TestClient(TestServer(check["application"](check["Rules"](["darn"], [])))) as hook:
        payload = base64.b64encode(b'"darn"'.ljust(MAX_EDIT_BYTES)).decode()
        response = await hook.post("/", data=io.BytesIO(json.dumps({"payload": payload}).encode()))
        assert base64.b64decode((await response.json())["payload"]) == b'"****"'


async def test_word_filter_changes_messages_before_they_are_stored(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    settings = {"wukong": {"beforeSend": [{"url": f"http://127.0.0.1:{port}/", "onFailure": "refuse"}]}}
    async with running("check", "--words", "darn", "--port", str(port)) as output:
        await output.readline()
        async with serving(tmp_path, settings) as at, connect(at, "alice") as alice, connect(at, "bob") as bob:
            await alice.send("bob", 1, text_payload("Darn it"))
            assert json.loads((await anext(bob)).payload) == {"type": 1, "content": "**** it"}
            with pytest.raises(SendRefused):
                await alice.send("bob", 1, {"type": 2, "url": "https://files.example.com/a.exe"})


class Bot:
    """The echo bot as a process that can be restarted. It stores its positions in a file."""

    def __init__(self, node: ServerProcess, uid: str, token: str, positions: Path) -> None:
        options = ["--uid", uid, "--positions", str(positions), "--tcp", f"127.0.0.1:{node.tcp_port}"]
        options.append(f"--user-token={token}")
        self.process = subprocess.Popen(program("echo_bot", *options), cwd=ROOT, stdout=subprocess.PIPE, text=True)
        assert self.process.stdout is not None
        while "synced" not in self.process.stdout.readline():
            assert self.process.poll() is None, "the bot has ended"

    def end(self, number: signal.Signals) -> int:
        self.process.send_signal(number)
        self.process.communicate(timeout=TIMEOUT_S)
        return self.process.returncode


async def send_texts(client: Client, bot_uid: str, *texts: str) -> None:
    for text in texts:
        await client.send(bot_uid, 1, text_payload(text))


async def answers(client: Client, count: int) -> list[str]:
    async with asyncio.timeout(TIMEOUT_S):
        return [(await anext(client)).text for _ in range(count)]


async def test_bot_answers_once_across_restarts_and_crashes(node: ServerProcess, tmp_path: Path) -> None:
    uid, positions = f"echo-{uuid4().hex[:8]}", tmp_path / "positions.json"
    async with AdminClient(node.http_url, SETTINGS["backendToken"]) as admin:
        token, bot_token = await admin.new_token("ann"), await admin.new_token(uid)
    async with connect(f"127.0.0.1:{node.tcp_port}", "ann", token=token) as ann:
        bot = await asyncio.to_thread(Bot, node, uid, bot_token, positions)
        await send_texts(ann, uid, "one", "two")
        assert await answers(ann, 2) == ["you said: one", "you said: two"]
        assert bot.end(signal.SIGTERM) == 0
        # Sent while the bot was not running.
        await send_texts(ann, uid, "three", "four")
        bot = await asyncio.to_thread(Bot, node, uid, bot_token, positions)
        assert await answers(ann, 2) == ["you said: three", "you said: four"]
        bot.end(signal.SIGKILL)
        await send_texts(ann, uid, "five")
        bot = await asyncio.to_thread(Bot, node, uid, bot_token, positions)
        assert await answers(ann, 1) == ["you said: five"]
        await send_texts(ann, uid, "six")
        await ann.send(uid, 1, {"type": 2, "url": "https://files.example.com/secret"})
        assert await answers(ann, 2) == ["you said: six", "you sent something without text"]
        assert bot.end(signal.SIGTERM) == 0


def test_quickstart_installs_the_tested_javascript_sdk() -> None:
    tested = json.loads((ROOT / "tests/compat/js/package.json").read_text())["dependencies"]["wukongimjssdk-1.3"]
    installed = re.findall(r"npm install (\S+?)`", (ROOT / "docs/quickstart.md").read_text())
    assert [f"npm:{name}" for name in installed] == [tested]


@asynccontextmanager
async def ai_bot(
    node: ServerProcess, complete: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> AsyncIterator[AdminClient]:
    """Start a model with OpenAI's interface, and the example bot that lets it answer for `helper`."""
    app = web.Application()
    app.router.add_post("/v1/chat/completions", complete)
    (port,) = free_ports(1)
    async with TestServer(app) as model, AdminClient(node.http_url, SETTINGS["backendToken"]) as admin:
        options = ["--model", "tiny", "--url", str(model.make_url("/v1/")), "--key", "k", "--port", str(port)]
        options += ["--secret", SECRET]
        async with running("ai_bot", *options, "--api", node.http_url, "--token", SETTINGS["backendToken"]) as output:
            assert await output.readline() == f"ready: http://127.0.0.1:{port}/answer\n".encode()
            await admin.set_bot("helper", f"http://127.0.0.1:{port}/answer")
            yield admin


async def stream_words(request: web.Request, *words: str) -> web.StreamResponse:
    """Stream a response in the format of OpenAI's API."""
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)
    for word in words:
        chunk = {"object": "chat.completion.chunk", "choices": [{"index": 0, "delta": {"content": word}}]}
        await response.write(f"data: {json.dumps(chunk)}\n\n".encode())
    await response.write(b"data: [DONE]\n\n")
    return response


async def test_ai_bot_streams_answers_and_remembers_the_conversation(node: ServerProcess) -> None:
    requests: list[Any] = []

    async def complete(request: web.Request) -> web.StreamResponse:
        requests.append((await request.json(), request.headers.get("Authorization")))
        return await stream_words(request, "answer ", str(len(requests)))

    async with ai_bot(node, complete) as admin:
        await admin.create_channel("models", subscribers=["ann", "helper"])
        for number in (1, 2):
            for channel in (("helper", 1), ("models", 2)):
                await admin.send_message(*channel, text_payload(f"question {number}"), from_uid="ann")
                await until_written(admin, channel, 2 * number)
        for channel in (("helper", 1), ("models", 2)):
            thread = thread_channel(*channel, (await admin.sync_messages("ann", *channel)).messages[1].message_id)
            for number in (1, 2):
                await admin.send_message(*thread, text_payload(f"reply {number}"), from_uid="ann")
                await until_written(admin, thread, 2 * number)
    assert {key for _, key in requests} == {"Bearer k"}
    direct, group = ([each["content"] for each in body["messages"][1:]] for body, _ in requests[2:4])
    assert direct == ["question 1", "answer 1", "question 2"]
    assert group == ["ann: question 1", "answer 2", "ann: question 2"]
    direct, group = ([each["content"] for each in body["messages"][1:]] for body, _ in requests[5::2])
    assert direct == ["[in reply to helper: answer 1]\nreply 1", "answer 5", "reply 2"]
    assert group == ["ann: [in reply to helper: answer 2]\nann: reply 1", "answer 7", "ann: reply 2"]


async def test_ai_bot_alternates_roles_and_survives_refusals(node: ServerProcess) -> None:
    """Models with Mistral's template require alternating roles."""
    has_asked_twice = asyncio.Event()
    refused: list[str] = []

    async def complete(request: web.Request) -> web.StreamResponse:
        await has_asked_twice.wait()
        _, *messages = (await request.json())["messages"]
        last = messages[-1]["content"]
        if last == "busy" and refused.count(last) < 2:
            refused.append(last)
            return web.Response(status=429)
        if last == "forbidden" or [each["role"] for each in messages[::2]] != ["user"] * (len(messages) // 2 + 1):
            refused.append(last)
            return web.Response(status=400)
        return await stream_words(request, "answer to ", last)

    async def ask(*questions: str) -> None:
        for question in questions:
            await admin.send_message("helper", 1, text_payload(question), from_uid="bea")

    async def answers(count: int) -> list[str]:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                page = await admin.sync_messages("bea", "helper", 1)
                found = [each.text for each in page.messages if each.from_uid == "helper"]
                # The answer is streamed in two pieces.
                if len(found) == count and found[-1] not in ("", "answer to "):
                    return found
                await asyncio.sleep(0.05)

    async with ai_bot(node, complete) as admin:
        await ask("hello", "are you there?")
        has_asked_twice.set()
        assert await answers(2) == ["answer to hello", "answer to hello\nare you there?"]
        await ask("forbidden")
        assert (await answers(3))[-1] == "Sorry, I cannot answer that."
        await ask("busy")
        assert (await answers(4))[-1] == "answer to busy"
    assert refused == ["forbidden", "busy", "busy"]


async def test_ai_bot_gives_its_model_no_urls_no_recalled_messages_and_no_long_history(node: ServerProcess) -> None:
    prompts: list[list[str]] = []

    async def complete(request: web.Request) -> web.StreamResponse:
        prompts.append([each["content"] for each in (await request.json())["messages"][1:]])
        return await stream_words(request, "answer ")

    picture = {"type": 2, "name": "cat.png", "url": "https://files.example.com/secret"}
    async with ai_bot(node, complete) as admin:
        await admin.create_channel("private", subscribers=["ann", "helper"])
        for number, payload in enumerate([*[text_payload("long " * 9_000)] * 5, text_payload("oops"), picture], 1):
            sent = await admin.send_message("private", 2, payload, from_uid="ann")
            await until_written(admin, ("private", 2), 2 * number)
            if payload == text_payload("oops"):
                await admin.recall_message("ann", "private", 2, sent.message_id)
    assert max(len("".join(each)) for each in prompts) < 8_100
    assert prompts[-1][-2:] == ["answer \nanswer ", "ann: [a file: cat.png]"]


async def test_ai_bot_hides_a_forgotten_users_questions_from_the_next_holder_of_the_uid(node: ServerProcess) -> None:
    prompts: list[list[str]] = []

    async def complete(request: web.Request) -> web.StreamResponse:
        prompts.append([each["content"] for each in (await request.json())["messages"][1:]])
        return await stream_words(request, "answer ")

    async with ai_bot(node, complete) as admin:
        for text in ("my diagnosis", "what did I say?"):
            await admin.forget_user("ann")
            await admin.send_message("helper", 1, text_payload(text), from_uid="ann")
            await until_written(admin, ("helper", 1), 2)
    assert prompts == [["my diagnosis"], ["what did I say?"]]


async def test_ai_bot_refuses_a_question_without_a_signature(node: ServerProcess) -> None:
    async def complete(request: web.Request) -> web.StreamResponse:
        raise AssertionError("the model is asked")

    async with ai_bot(node, complete) as admin, ClientSession() as session:
        url = next(each.url for each in await admin.bots() if each.uid == "helper")
        async with session.post(url, json={"from_uid": "ann", "to_uid": "helper"}) as response:
            assert response.status == 401


async def test_ai_bot_sends_its_headers_before_the_model_and_stops_it(
    node: ServerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    is_asked, is_stopped = asyncio.Event(), asyncio.Event()

    async def complete(request: web.Request) -> web.StreamResponse:
        is_asked.set()
        try:
            return await asyncio.Future[web.StreamResponse]()
        finally:
            is_stopped.set()

    fields = {"from_uid": "cy", "to_uid": "helper", "channel_type": 1, "message_seq": 0, "payload": "aGk="}
    body = json.dumps(fields).encode()
    async with asyncio.timeout(TIMEOUT_S), ai_bot(node, complete) as admin, ClientSession() as session:
        url = next(each.url for each in await admin.bots() if each.uid == "helper")
        async with session.post(url, data=body, headers=signed_headers(SECRET, int(time.time()), "1", body)):
            await is_asked.wait()
        await is_stopped.wait()
    assert "Traceback" not in capfd.readouterr().err


async def until_written(admin: AdminClient, channel: tuple[str, int], count: int) -> None:
    """Wait until the last of `count` messages is complete."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            page = await admin.sync_messages("ann", *channel)
            if len(page.messages) == count and page.messages[-1].text.startswith("answer "):
                return
            await asyncio.sleep(0.05)
