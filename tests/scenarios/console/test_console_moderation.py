"""Moderation in a real browser: a message is reported and deleted, and its sender is banned and muted."""

import asyncio
import base64
import json
import re
from collections.abc import Callable

import aiohttp
from aiohttp import web
from aiohttp.test_utils import TestServer
from playwright.async_api import Browser, expect

from tests.scenarios.console_page import TOKEN, log_in, open_page
from tests.support.binary_client import connect
from tests.support.browser import visiting
from tests.support.files import download, file_settings, send_file, upload
from tests.support.http import Api
from tests.support.server import ROOT, ServerProcess, free_ports

PICTURE = (ROOT / "docs/images/demo-light-1280.png").read_bytes()


async def test_a_moderator_deletes_a_reported_message_and_restricts_its_sender_under_their_own_name(
    own_server: Callable[..., ServerProcess], browser: Browser
) -> None:
    (port,) = free_ports(1)
    server = own_server(
        managerToken=TOKEN, manager={"on": True, "addr": f"127.0.0.1:{port}"}, auth={"moderators": ["mia:pw"]}
    )
    server.start()
    lunch = {"channel_id": "lunch", "channel_type": 2}
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(server.http_url, session)
        await api.create("lunch", ["troll", "alice"])
        await api.send("troll", "lunch", b'{"type":1,"content":"rude <b>words</b>"}')
        await api.post("/message/report", {"uid": "alice", **lunch, "message_seq": 1, "why": "rude"})
        async with visiting(browser) as visit:
            page = visit.page
            dialog = page.get_by_role("dialog")
            url = f"http://127.0.0.1:{port}/web/"
            await page.goto(f"{url}#/users?uid=alice")
            await page.get_by_role("button", name="Log in with an account").click()
            await page.get_by_label("Name").fill("mia")
            await page.get_by_label("Password").fill("pw")
            await page.keyboard.press("Enter")
            complaint = page.get_by_role("region", name="Reported messages").get_by_role("article")
            await expect(complaint).to_contain_text("rude <b>words</b>")
            await expect(complaint).to_contain_text(re.compile(r"alice[\d-]+ [\d:]+ UTC[-+\d:]*rude"))
            assert await visit.faults_of_accessibility() == []
            await complaint.get_by_role("button", name="Ban sender").click()
            await dialog.get_by_label("Duration").select_option("1 day")
            await dialog.get_by_label("Reason").fill("spam")
            await dialog.get_by_role("button", name="Ban", exact=True).click()
            banned = page.get_by_role("region", name="Banned and muted users").get_by_role("row").nth(1)
            await expect(banned).to_contain_text("spamSet by: mia")
            (ban,) = await api.get("/user/restricted")
            assert (ban["uid"], ban["kind"], ban["until"] - ban["since"]) == ("troll", "ban", 86_400)
            await complaint.get_by_role("button", name="Mute sender").click()
            await dialog.get_by_role("button", name="Mute", exact=True).click()
            muted = page.get_by_role("row").filter(has=page.get_by_role("cell", name="muted"))
            await expect(muted).to_contain_text("only in lunch")
            await expect(page.get_by_role("link")).to_have_text(["Skip to content", "Moderation"])
            await muted.get_by_role("button", name="Lift").click()
            await dialog.get_by_role("button", name="Lift").click()
            await expect(muted).to_have_count(0)
            await complaint.get_by_role("button", name="Delete").click()
            await dialog.get_by_role("button", name="Delete").click()
            await expect(page.get_by_text("No reports.")).to_be_visible()

            await page.get_by_role("button", name="Log out").click()
            await expect(page.get_by_label("Manager token")).to_be_visible()
            await log_in(visit, url)
            await open_page(visit, "Changes")
            own = page.get_by_role("row").filter(has=page.get_by_text("mia", exact=True))
            await expect(own).to_contain_text(["Message deleted", "Mute lifted", "User muted", "User banned"])
            await open_page(visit, "Moderation")
            await banned.get_by_role("link", name="troll").click()
            await page.get_by_role("button", name="Lift it for troll").click()
            await dialog.get_by_role("button", name="Lift").click()
            await expect(page.get_by_role("button", name="Lift it for troll")).to_have_count(0)
            assert await api.get("/user/restricted") == []
            assert visit.complaints == []


async def test_a_moderator_sees_all_that_recipients_saw_and_loads_an_address_only_on_request(
    own_server: Callable[..., ServerProcess], browser: Browser
) -> None:
    (port,) = free_ports(1)
    server = own_server(
        managerToken=TOKEN, manager={"on": True, "addr": f"127.0.0.1:{port}"}, auth={"moderators": ["mia:pw"]}
    )
    server.start()
    referrers: list[str | None] = []

    async def serve_picture(request: web.Request) -> web.Response:
        referrers.append(request.headers.get("Referer"))
        return web.Response(text="a picture")

    files = web.Application()
    files.router.add_get("/cat.png", serve_picture)
    async with TestServer(files) as site, aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api, lunch = Api(server.http_url, session), {"channel_id": "lunch", "channel_type": 2}
        inner = {"from_uid": "bob", "payload": {"type": 8, "name": "inner.pdf", "url": "javascript:alert(1)"}}
        quote = {"from_uid": "alice", "payload": {"content": "<img src=x>quoted", "reply": inner}}
        picture = {"type": 2, "url": str(site.make_url("/cat.png")), "name": "cat.png", "caption": "captioned"}
        payloads = [
            b"too early",
            b'{"content":"first of equal keys","content":"\\u0065scaped \xff"}',
            b"\x08\xff\x12binary words",
            json.dumps({"type": 8, "name": "own.txt", "url": f"http://127.0.0.1:{port}/web/session"}).encode(),
            json.dumps({**picture, "content": "\n" * 500 + "threat", "reply": quote}).encode(),
            b'{"type":77,"title":"\\u0074itled"}',
            b"a" * 400 + b" the end",
            json.dumps({"type": 8, "name": "relative.txt", "url": "/web/session"}).encode(),
            b"too late",
        ]
        await api.create("lunch", ["troll", "alice"])
        for payload in payloads:
            await api.send("troll", "lunch", payload)
        await api.post("/message/report", {"uid": "alice", **lunch, "message_seq": 5})
        (message,) = (await api.post("/messages", {**lunch, "message_seqs": [5]}))["messages"]
        await api.post("/message/revoke", {**lunch, "login_uid": "troll", "message_id": message["message_idstr"]})
        async with visiting(browser, size=(390, 844)) as visit:
            page = visit.page
            await page.goto(f"http://127.0.0.1:{port}/web/")
            await page.get_by_role("button", name="Log in with an account").click()
            await page.get_by_label("Name").fill("mia")
            await page.get_by_label("Password").fill("pw")
            await page.keyboard.press("Enter")
            report = page.get_by_role("article")
            await report.get_by_role("button", name="Show full text").click()
            for text in ("first of equal keys", "escaped", "binary words", "own.txt", "titled", "the end"):
                await expect(report).to_contain_text(text)
            reported = report.locator(".bubble.reported")
            for text in ("threat", "cat.png", "captioned", "<img src=x>quoted", "inner.pdf", "javascript:alert(1)"):
                await expect(reported).to_contain_text(text)
            await expect(report).not_to_contain_text(re.compile("too early|too late"))
            await expect(report.locator("a, img")).to_have_count(0)
            assert not await visit.is_wider_than_the_screen()
            assert await visit.faults_of_accessibility() == []
            assert referrers == []

            async with page.context.expect_page() as opening:
                await report.get_by_role("button", name="Open on").click()
            opened = await opening.value
            await expect(opened.get_by_text("a picture")).to_be_visible()
            assert (referrers, await opened.evaluate("() => window.opener")) == ([None], None)
            assert visit.complaints == []


async def test_a_moderator_sees_a_reported_picture_on_request_also_after_its_recall_or_an_edit(
    own_server: Callable[..., ServerProcess], browser: Browser
) -> None:
    (port,) = free_ports(1)
    manager = {"on": True, "addr": f"127.0.0.1:{port}"}
    server = own_server(
        managerToken=TOKEN, manager=manager, auth={"moderators": ["mia:pw"]}, wukong={"files": file_settings()}
    )
    server.start()
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session, visiting(browser, size=(390, 844)) as visit:
        api, page = Api(server.http_url, session), visit.page
        for name in ("recalled", "edited", "linked", "document"):
            await api.create(name, ["troll", "alice"])
        recalled, first = await send_file(api, "troll", "recalled", PICTURE)
        edited, second = await send_file(api, "troll", "edited", PICTURE)
        unreported, _ = await send_file(api, "alice", "recalled", PICTURE)
        async with connect(f"127.0.0.1:{server.tcp_port}", "troll") as troll:
            await troll.send("linked", 2, {"type": 2, "url": unreported})
        document = await upload(api, "troll", "document", b"<script>alert(1)</script>", "page.html")
        await api.send("troll", "document", json.dumps({"type": 8, "url": document}).encode())
        for name in ("recalled", "edited", "linked", "document"):
            await api.post("/message/report", {"uid": "alice", "channel_id": name, "message_seq": 1})
        epoch = (await api.get("/file/status"))["epoch"]
        change = {"payload": base64.b64encode(b"harmless").decode(), "version": "0", "epoch": epoch, "request_id": "1"}
        for call, name, sent in (("recall", "recalled", first), ("edit", "edited", second)):
            body = {"channel_id": name, "channel_type": 2, "message_id": sent["message_idstr"], **change}
            await api.post("/user/call", {"uid": "troll", "call": call, "body": body})
        await api.post("/file/access", {"access": "members"})
        assert [await download(each) for each in (recalled, edited, unreported)] == [404, 404, 403]

        requests: list[str] = []
        page.on("request", lambda request: requests.append(request.url))
        await page.goto(f"http://127.0.0.1:{port}/web/")
        await page.get_by_role("button", name="Log in with an account").click()
        await page.get_by_label("Name").fill("mia")
        await page.get_by_label("Password").fill("pw")
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("link", name="Download")).to_have_count(5)
        await expect(page.get_by_role("button", name="Show picture")).to_have_count(4)
        await expect(page.get_by_role("button", name="Open on")).to_have_count(0)
        assert [url for url in requests if "wkfile" in url] == []
        for name in ("recalled", "edited"):
            report = page.get_by_role("article", name=f"Message 1 in {name}")
            await report.locator(".reported").get_by_role("button", name="Show picture").click()
            await expect(report.get_by_alt_text("The reported picture")).to_have_js_property("naturalWidth", 1280)
        neighbour = page.get_by_role("article", name="Message 1 in recalled").get_by_role("listitem").nth(1)
        await neighbour.get_by_role("button", name="Show picture").click()
        await expect(neighbour.locator("img")).to_have_js_property("naturalWidth", 1280)
        assert not await visit.is_wider_than_the_screen()
        assert await visit.faults_of_accessibility() == []
        await report.get_by_role("button", name="Hide picture").click()
        await expect(report.locator("img")).to_have_count(0)
        async with page.expect_download() as saving:
            await page.get_by_role("article", name="Message 1 in document").get_by_role("link", name="Download").click()
        saved = await (await saving.value).path()
        assert saved.read_bytes() == b"<script>alert(1)</script>"
        assert visit.complaints == []
        linked = page.get_by_role("article", name="Message 1 in linked")
        await linked.get_by_role("button", name="Show picture").click()
        await expect(linked.get_by_alt_text("The reported picture")).to_have_js_property("naturalWidth", 1280)
        await api.post("/file/delete", {"file": unreported})
        await page.reload()
        await linked.get_by_role("button", name="Show picture").click()
        await expect(page.get_by_text("The picture can't be shown")).to_be_visible()
        assert [url for url in requests if not url.startswith(f"http://127.0.0.1:{port}/")] == []


async def test_a_visitor_whose_uid_has_control_characters_is_banned_and_muted_by_that_exact_uid(
    own_server: Callable[..., ServerProcess], browser: Browser
) -> None:
    (port,) = free_ports(1)
    server = own_server(managerToken=TOKEN, manager={"on": True, "addr": f"127.0.0.1:{port}"})
    server.start()
    uid = "tr\noll\t"
    async with connect(f"127.0.0.1:{server.tcp_port}", uid) as visitor:
        await visitor.send(uid, 10, b"rude")
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session, visiting(browser) as visit:
        api, dialog = Api(server.http_url, session), visit.page.get_by_role("dialog")
        await api.post("/message/report", {"uid": "alice", "channel_id": uid, "channel_type": 10, "message_seq": 1})
        await log_in(visit, f"http://127.0.0.1:{port}/web/")
        await visit.page.get_by_role("link", name="Moderation", exact=True).click()
        for action in ("Ban", "Mute"):
            await visit.page.get_by_role("button", name=f"{action} sender").click()
            await dialog.get_by_role("button", name=action, exact=True).click()
            await expect(dialog).to_have_count(0)
        found = {(row["kind"], row["uid"], row.get("channel_id", "")) for row in await api.get("/user/restricted")}
        assert found == {("ban", uid, ""), ("mute", uid, uid)}


async def test_a_raid_on_one_channel_buries_neither_other_reports_nor_an_earlier_mute(
    own_server: Callable[..., ServerProcess], browser: Browser
) -> None:
    (port,) = free_ports(1)
    server = own_server(managerToken=TOKEN, manager={"on": True, "addr": f"127.0.0.1:{port}"})
    server.start()
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session, visiting(browser) as visit:
        api, page = Api(server.http_url, session), visit.page
        for name, count in (("raid", 12), ("quiet", 1)):
            await api.post("/channel", {"channel_id": name, "channel_type": 2, "subscribers": ["troll"]})
            await asyncio.gather(*(api.send("troll", name, b"spam") for _ in range(count)))
            reports = [{"uid": "ann", "channel_id": name, "message_seq": seq} for seq in range(1, count + 1)]
            await asyncio.gather(*(api.post("/message/report", report) for report in reports))
        # In batches, because 200 round trips in a row use up the test's time on a busy machine.
        for uids in (["zoe"], *(range(first, first + 25) for first in range(0, 200, 25))):
            await asyncio.gather(*(api.post("/user/mute", {"uid": str(uid), "channel_id": "raid"}) for uid in uids))
        await log_in(visit, f"http://127.0.0.1:{port}/web/")
        await page.get_by_role("link", name="Moderation", exact=True).click()
        await expect(page.get_by_role("article", name="Message 1 in quiet")).to_be_visible()
        await page.get_by_label("Find a uid").fill("zo")
        await expect(page.get_by_role("button", name="Lift it for zoe")).to_be_visible()
        with_context = page.locator("article:has(.conversation li + li)")
        for raid_count, button, count in (
            (5, "All 12 in this channel", 10),
            (10, "More", 2),
            (2, "Show all channels", 6),
        ):
            # The messages around a report load later. They move the buttons, and a click would then be lost.
            await expect(with_context).to_have_count(raid_count)
            await page.get_by_role("button", name=button, exact=True).first.click()
            await expect(page.get_by_role("article")).to_have_count(count)
        assert visit.complaints == []
