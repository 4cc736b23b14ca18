"""examples/django: its own tests, its snippets in the manual, and its pages in a browser."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from dotenv import dotenv_values
from playwright.async_api import Page, expect

from tests.scenarios.demo_page import button, chat, say
from tests.support.browser import PHONE, browsing, visiting
from tests.support.pages import DOCS, ROOT, blocks_of
from tests.support.ports import reserve_ports
from tests.support.waiting import until
from wukong.client import AdminClient, ChannelType, text_payload

EXAMPLE = ROOT / "examples/django"
RECORD_NOTICES = """
  window.notices = []
  window.Notification = class extends Notification {
    constructor(...values) { super(...values); notices.push(this) }
    close() { super.close(); this.isClosed = true }
  }
"""
FIND_NOTICE = "(text) => notices.find((each) => each.body.endsWith(text))"
# `release()` answers the held request and its successor without names, and waits until the page has used the answers.
HOLD_NEXT_REQUEST = """() => {
  const original = fetch, answer = async () => ({ ok: true, json: async () => ({}) })
  window.fetch = () => new Promise((resolve) => {
    window.fetch = original
    window.release = async () => {
      window.fetch = answer
      resolve(answer())
      await new Promise((done) => setTimeout(done))
      window.fetch = original
    }
  })
}"""
LIST_SAVED_KEYS = "import('/static/wukong/indexeddb.js').then((db) => db.createIndexedDbStorage().getAllKeys())"


def run_tests(tmp_path: Path, project: Path) -> None:
    options = ["-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path / 'run'}"]
    command = [sys.executable, "-m", "pytest", *options, project]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("name", ["back-button.js", "notices.js"])
def test_the_page_about_the_elements_has_the_snippet_of_the_example(name: str) -> None:
    blocks = [block.text for block in blocks_of((DOCS / "elements.md").read_text())]
    assert (EXAMPLE / "projects/static" / name).read_text() in blocks


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_tests_of_the_example_pass(tmp_path: Path) -> None:
    run_tests(tmp_path, EXAMPLE)


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_example_works_with_a_custom_user_model(tmp_path: Path) -> None:
    project = shutil.copytree(EXAMPLE, tmp_path / "project", ignore=shutil.ignore_patterns("data", "test_*"))
    shutil.copytree(Path(__file__).parent / "django_accounts", project / "accounts")
    (project / "accounts/checks.py").rename(project / "tests/test_accounts.py")
    with (project / "settings.py").open("a") as settings:
        settings.write('INSTALLED_APPS += ["accounts"]\nAUTH_USER_MODEL = "accounts.Account"\n')
    run_tests(tmp_path, project)


@pytest.fixture
def port(starts_server: None, tmp_path: Path) -> Iterator[int]:
    """Run the program that examples/django/start runs after its installation."""
    port = reserve_ports(range(4))
    command = [sys.executable, EXAMPLE / "demo.py", "--port", str(port)]
    environment = {**os.environ, "DJANGO_DATA_DIR": str(tmp_path), "PYTHONUNBUFFERED": "1"}
    with (tmp_path / "output").open("w") as output, subprocess.Popen(command, env=environment, stdout=output) as demo:
        yield port
        demo.terminate()
    assert demo.returncode == 0


async def log_in(page: Page, password: str) -> None:
    await page.get_by_label("Username").fill("alice")
    await page.get_by_label("Password").fill(password)
    await page.get_by_role("button", name="Log in").click()
    await expect(page).to_have_title(re.compile("Projects"))


async def expect_notices(page: Page, *expected: tuple[str, str]) -> None:
    await page.wait_for_function("(count) => notices.length >= count", arg=len(expected))
    assert await page.evaluate("notices.map((each) => [each.title, each.body])") == list(map(list, expected))


@pytest.mark.long
@pytest.mark.timeout(300)
async def test_the_pages_have_a_badge_notices_a_back_button_and_a_logout(port: int, tmp_path: Path) -> None:
    await until(lambda: "Quit the server" in (tmp_path / "output").read_text())
    secrets = dotenv_values(tmp_path / "backend.env")
    async with (
        AdminClient(f"http://127.0.0.1:{port + 1}", secrets["WK_BACKENDTOKEN"]) as admin,
        browsing(has_notifications=True) as browser,
        visiting(browser, size=PHONE) as visit,
    ):
        page, site = visit.page, f"http://127.0.0.1:{port}"
        inbox, badge, field = page.locator("wukong-inbox"), page.locator("#unread"), page.locator("textarea")

        async def send_as_bob(group: str, text: str) -> int:
            sent = await admin.send_message(group, ChannelType.GROUP, text_payload(text), from_uid="user-2")
            return sent.message_id

        await page.context.grant_permissions(["notifications"])
        await page.context.add_init_script(RECORD_NOTICES)
        await send_as_bob("project-1", "earlier")
        await page.goto(site)
        await log_in(page, str(secrets["DEMO_PASSWORD"]))

        # A page without the inbox counts and announces messages, and a click on the notice opens the chat.
        await expect(badge).to_have_text("1")
        await send_as_bob("project-1", "<b>noon?</b>")
        await expect(badge).to_have_text("2")
        await expect_notices(page, ("Website relaunch", "Bob Brown: <b>noon?</b>"))
        assert await page.evaluate("notices[0].renotify")
        assert await visit.faults_of_accessibility() == []
        await page.evaluate("notices[0].dispatchEvent(new Event('click'))")
        await expect(page.get_by_role("log")).to_contain_text("<b>noon?</b>")
        await page.wait_for_function("document.querySelector('wukong-inbox').client.state === 'connected'")
        await expect(badge).to_be_hidden()

        # The hook's rejection has the app's own text.
        await say(inbox, "password: hunter2")
        await expect(inbox.get_by_role("alert")).to_contain_text("Don't post passwords in the chat.")
        await button(inbox, "Discard").click()

        # Only the other chats have notices, which close when the user reads them.
        await send_as_bob("project-1", "or later?")
        await send_as_bob("project-2", "the build is ready")
        await expect_notices(page, ("Mobile app", "Bob Brown: the build is ready"))
        await inbox.locator(".back").click()
        await chat(inbox, "Mobile app").click()
        await page.wait_for_function("notices[0].isClosed")

        # Back closes the chat, and the inbox's own arrow leaves no entry in the history.
        await page.go_back()
        await expect(field).to_have_count(0)
        await page.go_forward()
        await page.reload()
        await expect(page.get_by_role("log")).to_contain_text("the build is ready")
        await inbox.locator(".back").click()
        await expect(page).to_have_url(f"{site}/chat/")
        await page.go_back()
        await expect(page).to_have_title("Projects")

        # A notice closes when its message changes, although the chat stays unread.
        await send_as_bob("project-2", "unread")
        await expect(badge).to_have_text("1")
        edit = partial(admin.edit_message, payload=text_payload("new"))
        for text, change in [("recalled", admin.recall_message), ("edited", edit)]:
            message_id = await send_as_bob("project-2", text)
            await page.wait_for_function(FIND_NOTICE, arg=text)
            await change("user-2", "project-2", ChannelType.GROUP, message_id)
            await page.wait_for_function(f"(text) => ({FIND_NOTICE})(text).isClosed", arg=text)

        # A message whose names arrive late doesn't replace the notice of a newer one.
        await page.evaluate(HOLD_NEXT_REQUEST)
        await send_as_bob("project-2", "older")
        await page.wait_for_function("'release' in window")
        await send_as_bob("project-2", "newer")
        await page.wait_for_function(FIND_NOTICE, arg="newer")
        await page.evaluate("release()")
        assert await page.evaluate("notices.at(-1).body") == "Bob Brown: newer"

        assert any("user-1" in key for key in await page.evaluate(LIST_SAVED_KEYS))
        await page.get_by_role("button", name="Log out").click()
        await expect(page).to_have_url(re.compile("/login/"))
        await page.wait_for_function("localStorage.getItem('chat-uid') === ''")
        assert [key for key in await page.evaluate(LIST_SAVED_KEYS) if "user-1" in key] == []
        assert visit.complaints == []


@pytest.mark.long
@pytest.mark.timeout(300)
async def test_a_tab_keeps_working_after_a_login_in_another_tab(port: int, tmp_path: Path) -> None:
    await until(lambda: "Quit the server" in (tmp_path / "output").read_text())
    password = str(dotenv_values(tmp_path / "backend.env")["DEMO_PASSWORD"])
    async with browsing() as browser, visiting(browser) as visit:
        page, other, site = visit.page, await visit.page.context.new_page(), f"http://127.0.0.1:{port}"
        for each in (page, other):
            await each.goto(site)
        for each in (other, page):
            await log_in(each, password)

        # Another login replaces the cookie, while the page has the token that Django has rendered.
        await page.goto(f"{site}/chat/")
        await page.wait_for_function("document.querySelector('wukong-inbox').client?.state === 'connected'")
        await page.context.add_cookies([{"name": "csrftoken", "value": "a" * 32, "url": site}])
        async with page.expect_response("**/chat/token") as token:
            await page.evaluate("document.querySelector('wukong-inbox').client.reconnect()")
        assert (await token.value).status == 200
        await page.get_by_role("button", name="Log out").click()
        await expect(page).to_have_title("Log in")
