"""The snippets and settings of docs/common-tasks.md, against a real server with the configuration of building.md."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Iterator
from types import SimpleNamespace
from typing import Any

import pytest
import pytest_asyncio
import yaml
from aiohttp import web
from dotenv import dotenv_values
from playwright.async_api import Browser, expect

from tests.cli.cluster.dev_process import free_base_port
from tests.scenarios.demo_page import line
from tests.scenarios.elements_site import open_site, serving
from tests.support.binary_client import connect
from tests.support.pages import DOCS, Sandbox, blocks_of, ports_of, sandbox
from tests.support.waiting import until
from tests.support.wire import unique
from wukong.client import (
    ApiRefused,
    ApiUnavailable,
    ChannelType,
    LoginRefused,
    SendRefused,
    sign_token,
    text_payload,
    verify_webhook,
)

pytestmark = [pytest.mark.timeout(180), pytest.mark.asyncio(loop_scope="session")]
PAGE = (DOCS / "common-tasks.md").read_text()
GROUP = ChannelType.GROUP


def snippets(language: str) -> list[str]:
    return [block.text for block in blocks_of(PAGE) if block.language == language]


@pytest.fixture(scope="module")
def place(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sandbox]:
    init, serve, *_ = (block for block in blocks_of((DOCS / "building.md").read_text()) if block.is_run)
    with sandbox(tmp_path_factory.mktemp("tasks"), free_base_port(1, ports_of(PAGE))) as made:
        made.do(init)
        file = made.folder / "wk.yaml"
        config = yaml.safe_load(file.read_text())
        for text in [*snippets("yaml"), "wukong: {unreadAfter: 2s}"]:
            for section, values in yaml.safe_load(made.moved(text)).items():
                config[section] |= values
        file.write_text(yaml.safe_dump(config))
        made.do(serve)
        yield made


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def tasks(place: Sandbox) -> AsyncIterator[SimpleNamespace]:
    """The names that the page defines, and what its hook and its webhook have seen while a backend serves them."""
    secrets = {name: str(value) for name, value in dotenv_values(place.folder / "backend.env").items()}
    made = SimpleNamespace(mails=[], events=[], checks=[], secret=secrets["WK_WUKONG_TOKENSECRET"])
    made.url = place.moved("ws://127.0.0.1:5200")
    made.send_mail = lambda *mail: made.mails.append(mail)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("WK_BACKENDTOKEN", secrets["WK_BACKENDTOKEN"])
        exec(place.moved("\n".join(snippets("python"))), vars(made))

    async def handle(request: web.Request) -> web.Response:
        body = verify_webhook(secrets["WK_WUKONG_WEBHOOKSECRET"], request.headers, await request.read())
        if request.path == "/check":
            made.checks.append(body)
            return web.json_response(made.filter_contacts(body))
        made.remind(request.query["event"], body)
        made.events += [body] if request.query["event"] == "msg.unread" else []
        return web.Response()

    app = web.Application()
    app.add_routes([web.post("/check", handle), web.post("/webhook", handle)])
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", int(place.moved("port=5480").removeprefix("port="))).start()
    async with made.admin:
        yield made
    await runner.cleanup()


@pytest_asyncio.fixture(loop_scope="session")
async def deal(tasks: SimpleNamespace) -> SimpleNamespace:
    """A new group of a buyer and a seller, and the fields that name it in a user call."""
    made = SimpleNamespace(group=unique("deal"), buyer=unique("buyer"), seller=unique("seller"))
    made.chat = {"channel_id": made.group, "channel_type": GROUP}
    await tasks.admin.add_subscribers(made.group, GROUP, [made.buyer, made.seller])
    return made


def log_in(tasks: SimpleNamespace, uid: str, token: str = "") -> Any:
    return connect(tasks.url, uid, token=token or sign_token(tasks.secret, uid))


async def post(tasks: SimpleNamespace, deal: SimpleNamespace, text: str) -> dict[str, object]:
    """Send a text as the buyer, and return the fields that name it in a user call."""
    sent = await tasks.admin.send_message(deal.group, GROUP, text_payload(text), from_uid=deal.buyer)
    return {**deal.chat, "message_id": str(sent.message_id)}


async def count_history(tasks: SimpleNamespace, deal: SimpleNamespace, uid: str) -> int:
    return len((await tasks.admin.user_call(uid, "history", deal.chat))["messages"])


async def test_a_system_message_has_no_sender(tasks: SimpleNamespace, deal: SimpleNamespace) -> None:
    async with log_in(tasks, deal.buyer) as buyer:
        await tasks.announce(deal.group, "Order shipped")
        message = await anext(buyer)
    assert (message.from_uid, message.text) == ("", "Order shipped")


async def test_only_the_backend_changes_a_card_and_that_calls_its_hook(
    tasks: SimpleNamespace, deal: SimpleNamespace
) -> None:
    message_id = await tasks.send_card(deal.group, deal.buyer)
    await tasks.update_card(deal.group, deal.buyer, message_id, "1234567890 accepted")
    assert json.loads((await tasks.admin.last_message(deal.group, GROUP)).payload)["status"] == "1234567890 accepted"
    assert [each["from_backend"] for each in tasks.checks if each["channel_id"] == deal.group] == [True]
    with pytest.raises(ApiRefused) as refusal:
        await tasks.admin.user_call(deal.buyer, "recall", {**deal.chat, "message_id": str(message_id)})
    assert refusal.value.code == "message_locked"


@pytest.mark.parametrize(
    ("payload", "reason"),
    [
        (text_payload("Is 120 okay, @Ben?"), 0),
        ({"type": 2, "url": "https://files.example.com/1234567890/a.jpg"}, 0),
        (text_payload("Call (555) 010-0199"), 100),
        (text_payload("Write to ann@example.com"), 100),
        (text_payload("Call 0170/1234567"), 100),
        (b"[]", 101),
        (b"\xff", 101),
    ],
)
async def test_the_filter_rejects_contact_details_but_no_urls(
    tasks: SimpleNamespace, deal: SimpleNamespace, payload: bytes, reason: int
) -> None:
    async with log_in(tasks, deal.buyer) as buyer:
        with (
            pytest.raises(SendRefused, check=lambda error: error.reason == reason)
            if reason
            else contextlib.nullcontext()
        ):
            await buyer.send(deal.group, GROUP, payload)


async def test_nobody_sends_or_recalls_in_a_read_only_chat(tasks: SimpleNamespace, deal: SimpleNamespace) -> None:
    message = await post(tasks, deal, "I agree")
    await tasks.make_read_only(deal.group)
    assert await count_history(tasks, deal, deal.seller) == 1
    async with log_in(tasks, deal.buyer) as buyer:
        with pytest.raises(SendRefused):
            await buyer.send(deal.group, GROUP, text_payload("I don't"))
    with pytest.raises(ApiRefused):
        await tasks.admin.user_call(deal.buyer, "recall", message)


async def test_a_one_to_one_message_is_rejected(tasks: SimpleNamespace, deal: SimpleNamespace) -> None:
    async with log_in(tasks, deal.buyer) as buyer:
        with pytest.raises(SendRefused) as refusal:
            await buyer.send(deal.seller, ChannelType.PERSON, text_payload("psst"))
    assert refusal.value.reason == 23


async def test_an_agent_reads_earlier_messages_unless_they_are_hidden(
    tasks: SimpleNamespace, deal: SimpleNamespace
) -> None:
    await post(tasks, deal, "It is broken")
    await tasks.join(deal.group, "agent")
    assert await count_history(tasks, deal, "agent") == 1
    await tasks.leave(deal.group, "agent")
    with pytest.raises(ApiRefused):
        await count_history(tasks, deal, "agent")

    await tasks.admin.set_rules(deal.group, history="joined")
    await tasks.join(deal.group, "agent")
    assert [await count_history(tasks, deal, uid) for uid in ("agent", deal.seller)] == [0, 1]


async def test_only_the_first_unread_event_causes_an_email(tasks: SimpleNamespace, deal: SimpleNamespace) -> None:
    for text in ("Hello?", "Anyone?"):
        await post(tasks, deal, text)
        await until(lambda: any((each["uid"], each["text"]) == (deal.seller, text) for each in tasks.events))  # noqa: B023
    is_new_day = [each["is_first"] for each in tasks.events if each["uid"] == deal.seller][-1]
    assert [text for uid, text in tasks.mails if uid == deal.seller] == ["Hello?", "Anyone?"][: 1 + is_new_day]


async def test_an_export_has_all_pages_and_files_of_a_chat_that_the_user_has_left(
    tasks: SimpleNamespace, deal: SimpleNamespace
) -> None:
    await asyncio.gather(*(post(tasks, deal, f"number {number}") for number in range(100)))
    await tasks.admin.send_message(deal.group, GROUP, {"type": 1001}, from_uid=deal.buyer)
    await tasks.admin.send_file(deal.group, GROUP, b"paid", name="receipt.txt", from_uid=deal.buyer)
    await tasks.admin.send_message(deal.group, GROUP, text_payload("not yours"), from_uid=deal.seller)
    await tasks.admin.user_call(deal.buyer, "recall", await post(tasks, deal, "recalled"))
    await tasks.leave(deal.group, deal.buyer)
    payloads: list[bytes] = []
    while not payloads:
        with contextlib.suppress(RuntimeError, ApiUnavailable):
            payloads = [message.payload for message in await tasks.export(deal.buyer)]
    assert len(payloads) == len(set(payloads)) == 102
    [url] = [each["url"] for each in map(json.loads, payloads) if "url" in each]
    assert [piece async for piece in tasks.admin.download_file(url)] == [b"paid"]


async def test_a_deleted_account_has_no_messages_and_no_login(tasks: SimpleNamespace, deal: SimpleNamespace) -> None:
    token = sign_token(tasks.secret, deal.buyer)
    await post(tasks, deal, "My address")
    await tasks.delete_account(deal.buyer)
    assert (await tasks.admin.last_message(deal.group, GROUP)).recalled
    with pytest.raises(LoginRefused):
        async with log_in(tasks, deal.buyer, token):
            pass


async def test_a_lost_phone_is_locked_out_and_a_new_token_works(tasks: SimpleNamespace, deal: SimpleNamespace) -> None:
    token = sign_token(tasks.secret, deal.buyer)
    await tasks.lock_out(deal.buyer)
    with pytest.raises(LoginRefused):
        async with log_in(tasks, deal.buyer, token):
            pass
    async with log_in(tasks, deal.buyer) as buyer:
        await buyer.send(deal.group, GROUP, text_payload("I have a new phone"))


async def test_the_inbox_centers_a_system_message_and_offers_no_one_to_one_chat(
    starts_server: None, browser: Browser, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with serving(tmp_path_factory.mktemp("inbox"), clientChannelTypes=[2]) as server:
        async with open_site(server, browser) as site:
            await site.post("", "Order shipped")
            inbox = await site.visit(site.ann)
            await expect(line(inbox, "Order shipped")).to_contain_class("note")
            await inbox.evaluate("(inbox) => { inbox.features = 'members' }")
            await inbox.get_by_role("button", name="Members").click()
            for script, count in [("", 1), (*snippets("js"), 0)]:
                await inbox.evaluate(f"(inbox) => {{ {script} }}")
                await inbox.locator(".member", has_text="Ben").click()
                await expect(inbox.get_by_role("menuitem", name="Block Ben")).to_be_visible()
                await expect(inbox.get_by_role("menuitem", name="Send a message")).to_have_count(count)
                await inbox.page.keyboard.press("Escape")
