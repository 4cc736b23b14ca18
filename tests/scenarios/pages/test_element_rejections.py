"""Rejections of messages, edits and reactions by a real pre-send hook, as the elements and the SDKs report them."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from playwright.async_api import Browser, expect

from tests.scenarios.backups import started
from tests.scenarios.demo_page import button, choose, line, operator, say
from tests.scenarios.elements_site import SECRET, open_site
from tests.support.browser import PHONE
from tests.support.hook_endpoint import HookRequest, HookResponse, hook_endpoint
from tests.support.server import ServerProcess
from wukong.client import ApiRefused, ChannelType, connect, sign_token, text_payload
from wukong.constants import ALL_GRANTS

pytestmark = [pytest.mark.timeout(180), pytest.mark.usefixtures("starts_server")]
EXPLANATION = "Don't share phone numbers."


async def reject_numbers(request: HookRequest) -> HookResponse:
    return HookResponse({"reason": 100} if b"555-" in request.payload else {})


@contextlib.asynccontextmanager
async def serving_with_hook(folder: Path) -> AsyncIterator[ServerProcess]:
    async with hook_endpoint() as hook:
        hook.answer = reject_numbers
        hooks = [{"url": hook.url, "timeout": "30s", "onFailure": "refuse"}]
        wukong = {"slotCount": 2, "tokenSecret": SECRET, "userCalls": list(ALL_GRANTS), "beforeSend": hooks}
        server = ServerProcess(folder, {"tokenAuthOn": True, "wukong": wukong})
        with contextlib.ExitStack() as stack:
            await asyncio.to_thread(stack.enter_context, started(server))
            yield server


async def test_a_user_sees_the_hooks_reason_and_corrects_the_text(browser: Browser, tmp_path: Path) -> None:
    async with serving_with_hook(tmp_path) as server, open_site(server, browser) as site:
        await site.post(site.ben, "How do I reach you?")
        ann = await site.visit(site.ann, size=PHONE)
        field = ann.get_by_role("textbox")
        await choose(line(ann, "How do I reach you?"), "Reply")
        await say(ann, "Call 555-0100")
        await expect(button(ann, "Edit")).to_be_visible()
        await ann.page.reload()
        await expect(button(ann, "Edit")).to_be_visible()
        await ann.evaluate("(inbox, text) => { inbox.texts = { 'error.100': text } }", EXPLANATION)
        await expect(ann.get_by_role("alert")).to_contain_text(EXPLANATION)
        await site.check_accessibility()

        await button(ann, "Edit").click()
        await expect(field).to_have_value("Call 555-0100")
        await expect(field).to_be_focused()
        await say(ann, "Write here")
        await expect(ann.locator(".words")).to_have_text(["How do I reach you?", "Write here"])
        await expect(line(ann, "Write here").locator(".quote")).to_contain_text("How do I reach you?")

        await choose(line(ann, "Write here"), "Edit")
        await say(ann, "Or call 555-0100")
        await expect(ann.get_by_role("alert")).to_have_text(EXPLANATION)
        await expect(field).to_have_value("Or call 555-0100")
        await button(ann, "Close").click()

        await ann.evaluate("(inbox) => { inbox.reactions = ['555-0100'] }")
        await choose(line(ann, "Write here"))
        await ann.get_by_role("menu").get_by_text("555-0100").click()
        await expect(ann.get_by_role("alert")).to_have_text(EXPLANATION)


async def test_the_python_sdk_reports_the_reason_of_a_rejected_edit_or_reaction(tmp_path: Path) -> None:
    async with (
        serving_with_hook(tmp_path) as server,
        operator(server) as admin,
        connect(server.ws_url, "ann", token=sign_token(SECRET, "ann"), calls=True) as ann,
    ):
        sent = await ann.send("ben", ChannelType.PERSON, text_payload("hello"))
        reaction = {"channel_id": "ben", "channel_type": 1, "message_id": str(sent.message_id), "emoji": "555-0100"}
        for change in (
            lambda: ann.call("react", reaction),
            lambda: admin.user_call("ann", "react", reaction),
            lambda: admin.edit_message("ann", "ben", ChannelType.PERSON, sent.message_id, text_payload("555-0100")),
        ):
            with pytest.raises(ApiRefused) as refusal:
                await change()
            assert (refusal.value.http_status, refusal.value.code, refusal.value.reason) == (
                403,
                "message_refused",
                100,
            )
