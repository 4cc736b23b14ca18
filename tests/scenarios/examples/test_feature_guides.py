"""The guide halves of the feature pages, as a reader follows them with the app of building.md."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Locator, expect

from tests.cli.cluster.dev_process import free_base_port
from tests.scenarios.demo_page import choose, line, open_chat, say
from tests.support.binary_client import connect
from tests.support.browser import visiting
from tests.support.files import download
from tests.support.pages import DOCS, Block, Sandbox, blocks_of, ports_of, sandbox
from wukong.client import AdminClient, ChannelType, text_payload

# The browser runs in the session's event loop, and `admin` must be closed in the loop that has used it.
pytestmark = [pytest.mark.timeout(300), pytest.mark.asyncio(loop_scope="session")]
BUILDING = (DOCS / "building.md").read_text()
GROUP = ChannelType.GROUP


def guide_blocks(name: str, language: str) -> list[Block]:
    """Return the blocks above a page's reference, except those that start a server."""
    guide = (DOCS / name).read_text().partition("\n## Reference\n")[0]
    return [block for block in blocks_of(guide) if block.language == language and "serve" not in block.words]


def functions_of(name: str) -> dict[str, Any]:
    defined: dict[str, Any] = {}
    for block in guide_blocks(name, "python"):
        exec(block.text, defined)
    return defined


async def run_commands(app: Sandbox, name: str) -> None:
    """Run only `wukong` commands, because the sandbox can't redirect others, such as `ssh`."""
    blocks = [block for block in guide_blocks(name, "sh") if block.text.startswith(("wukong ", ".venv/bin/wukong "))]
    assert blocks
    for block in blocks:
        await asyncio.to_thread(app.do, block._replace(words=("run",)))


def secret_of(app: Sandbox, variable: str) -> str:
    return dict(each.split("=", 1) for each in (app.folder / "backend.env").read_text().split())[variable]


@contextlib.asynccontextmanager
async def page_of(app: Sandbox, browser: Browser, uid: str, *changes: tuple[str, str]) -> AsyncIterator[Locator]:
    """Open the app's page after replacing parts of it, and yield its element."""
    page = (app.folder / "static/index.html").read_text()
    for old, new in changes:
        assert old in page
        page = page.replace(old, new)
    (app.folder / "static/changed.html").write_text(page)
    async with visiting(browser) as visit:
        await visit.page.goto(app.moved(f"http://127.0.0.1:5480/changed.html?uid={uid}&to=helper"))
        yield visit.page.locator("wukong-inbox, wukong-chat")


def script_of(name: str) -> tuple[str, str]:
    [block] = guide_blocks(name, "js")
    return "</script>", f"{block.text}</script>"


@pytest.fixture(scope="module")
def app(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sandbox]:
    """The running server and back end of building.md, with the channel type that live.md adds."""
    with sandbox(tmp_path_factory.mktemp("app"), free_base_port(1, ports_of(BUILDING))) as place:
        for block in blocks_of(BUILDING):
            if block.words == ("serve",):
                config = place.folder / "wk.yaml"
                config.write_text(config.read_text().replace("clientChannelTypes: [", "clientChannelTypes: [9, "))
            place.do(block)
        yield place


@pytest_asyncio.fixture(loop_scope="session")
async def admin(app: Sandbox) -> AsyncIterator[AdminClient]:
    async with AdminClient(app.moved("http://127.0.0.1:5001"), secret_of(app, "WK_BACKENDTOKEN")) as client:
        yield client


@pytest.mark.parametrize("name", ["search.md", "editing.md", "console.md"])
async def test_the_commands_of_a_guide_need_no_token(app: Sandbox, name: str) -> None:
    await run_commands(app, name)


async def test_the_back_end_sends_a_file(admin: AdminClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "menu.pdf").write_text("soup")
    await functions_of("files.md")["send_menu"](admin)
    message = await admin.last_message("lunch", GROUP)
    assert message is not None
    assert b"/menu.pdf" in message.payload


async def test_the_back_end_sends_a_video_with_its_cover(
    admin: AdminClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("tour.mp4", "tour.jpg"):
        (tmp_path / name).write_text(name)
    await functions_of("media.md")["send_tour"](admin)
    message = await admin.last_message("lunch", GROUP)
    assert message is not None
    content = json.loads(message.payload)
    body = {"channel_id": "lunch", "channel_type": GROUP, "urls": [content["url"], content["cover"]]}
    urls = (await admin.user_call("bob", "file_urls", body))["urls"]
    assert [await download(url) for url in urls] == [b"tour.mp4", b"tour.jpg"]


async def test_a_browser_with_level_0_logs_in_and_is_shown_as_online(app: Sandbox, admin: AdminClient) -> None:
    functions = functions_of("devices.md")
    assert not await functions["is_online"](admin, "carol")
    token = functions["browser_token"](secret_of(app, "WK_WUKONG_TOKENSECRET"), "carol")
    async with connect(app.moved("127.0.0.1:5100"), "carol", token=token):
        assert await functions["is_online"](admin, "carol")


async def test_bob_gets_a_pinned_mention_and_other_emoji(app: Sandbox, admin: AdminClient, browser: Browser) -> None:
    await functions_of("reactions.md")["remind_bob"](admin)
    [pin] = await admin.pins("bob", "lunch", GROUP)
    [lunch] = (each for each in await admin.conversations("bob") if each.channel_id == "lunch")
    assert lunch.mention_seq == pin.message.message_seq
    async with page_of(app, browser, "bob", script_of("reactions.md")) as inbox:
        await open_chat(inbox, "Lunch club")
        await choose(line(inbox, "book a table"), "👀")
        await expect(inbox.locator(".reactions")).to_contain_text("👀")


async def test_only_the_moderator_writes_announcements_and_she_can_mute(
    app: Sandbox, admin: AdminClient, browser: Browser
) -> None:
    await run_commands(app, "moderation.md")
    await admin.send_message("news", GROUP, text_payload("Cheap watches"), from_uid="bob")
    async with page_of(app, browser, "bob") as bob, page_of(app, browser, "alice", script_of("moderation.md")) as alice:
        await open_chat(bob, "Company news")
        await expect(bob).to_contain_text("You cannot write in this chat")
        await open_chat(alice, "Company news")
        await say(alice, "No spam, please")
        await expect(line(bob, "No spam, please")).to_be_visible()
        await choose(line(alice, "Cheap watches"), "Mute for an hour")
        await expect(bob).to_contain_text("You are muted until")


async def test_a_viewer_writes_in_the_live_room(app: Sandbox, admin: AdminClient, browser: Browser) -> None:
    functions = functions_of("live.md")
    await functions["prepare_room"](admin, "alice")
    await run_commands(app, "live.md")
    token = await functions["viewer_token"](admin, secret_of(app, "WK_WUKONG_TOKENSECRET"), "bob")
    [element] = guide_blocks("live.md", "html")
    changes = (
        ('<wukong-inbox features="search members online voice" markdown="bots"></wukong-inbox>', element.text),
        ("querySelector('wukong-inbox'), { client, channel: to }", "querySelector('wukong-chat'), { client }"),
        ("return response.text()", f"return '{token}'"),
    )
    async with page_of(app, browser, "bob", *changes) as room:
        await say(room, "First!")
        await expect(room.locator(".message.sent")).to_contain_text("First!")
