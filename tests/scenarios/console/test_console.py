"""The console in a real browser, against three real nodes: what operators do, and what they see when a node dies."""

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest
from playwright.async_api import Browser, expect

from tests.scenarios.console_page import READONLY, TOKEN, log_in, open_page, tab_to
from tests.support.binary_client import connect
from tests.support.browser import DESKTOP, PHONE, visiting
from tests.support.cluster import ClusterProcesses
from tests.support.http import Api
from tests.support.server import ServerProcess, free_ports

SECRET = "sixteen-bytes-of-secret"
PROXIED = "https://console.example.com/two/"
"""The address at which operators reach the console of node 2."""
PAGES = (
    *("overview", "cluster", "channels", "users", "messages", "moderation", "explain", "webhooks", "connections"),
    *("retention", "changes", "configuration"),
)

pytestmark = pytest.mark.timeout(240)


class Nodes:
    """Three nodes with the manager's port."""

    def __init__(self, directory: Path) -> None:
        self._ports = dict(zip((1, 2, 3), free_ports(3), strict=True))
        self.cluster = ClusterProcesses(
            directory,
            3,
            {"managerToken": TOKEN},
            own_settings={
                node: {"manager": {"on": True, "addr": f"127.0.0.1:{port}", "readonlyToken": READONLY}}
                for node, port in self._ports.items()
            }
            | {2: {"manager": {"on": True, "addr": f"127.0.0.1:{self._ports[2]}", "url": PROXIED}}},
            secret=SECRET,
            proxied=False,
        )

    def url(self, node: int) -> str:
        return f"http://127.0.0.1:{self._ports[node]}/web/"


@pytest.fixture(scope="module")
def nodes(starts_cluster: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    made = Nodes(tmp_path_factory.mktemp("console"))
    try:
        made.cluster.start()
        yield made
    finally:
        made.cluster.close()


@pytest.fixture(scope="module")
def alone(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A node without a manager's token."""
    settings = {"manager": {"on": True, "addr": f"127.0.0.1:{free_ports(1)[0]}"}}
    server = ServerProcess(tmp_path_factory.mktemp("alone"), settings)
    server.start()
    yield server
    server.kill()


async def test_an_operator_creates_a_channel_adds_a_member_and_sees_the_recipients_of_its_messages(
    nodes: Nodes, browser: Browser
) -> None:
    async with visiting(browser) as visit:
        page = visit.page
        await log_in(visit, nodes.url(1))
        await open_page(visit, "Channels")
        await page.get_by_role("button", name="Create a channel").click()
        dialog = page.get_by_role("dialog")
        await dialog.get_by_label("Channel id").fill("lunch")
        await dialog.get_by_label("Members").fill("alice, bob")
        await dialog.get_by_role("button", name="Create").click()
        members = page.get_by_role("region", name="Members")
        await expect(members.get_by_role("row")).to_have_count(3)

        async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
            api = Api(nodes.cluster[2].http_url, session)
            await api.send("alice", "lunch", b'{"type":1,"content":"noon?"}')
            await page.get_by_role("button", name="Add members").click()
            await dialog.get_by_label("Uids").fill("carol")
            await dialog.get_by_role("button", name="Add").click()
            added = members.get_by_role("row").filter(has_text="carol")
            # The new member is a recipient of all later messages and of no earlier one.
            await expect(added.get_by_role("cell").nth(2)).to_have_text("2")
            assert sorted(await api.members("lunch")) == ["alice", "bob", "carol"]
            await page.get_by_role("button", name="Send a notice").click()
            await dialog.get_by_label("Text").fill("at the usual place")
            await dialog.get_by_role("button", name="Send").click()
            await expect(dialog).to_have_count(0)

        await open_page(visit, "Channels")
        await page.get_by_role("link", name="lunch").click()
        newest = page.get_by_role("region", name="Messages").get_by_role("row").nth(1)
        await expect(newest).to_contain_text("at the usual place")
        await newest.get_by_role("link", name="Explain").click()
        users = page.get_by_role("region", name="Users")
        carol = users.get_by_role("row").filter(has_text="carol")
        await expect(carol).to_contain_text("Not delivered yet: was not connected; comes with the next sync")
        await expect(carol).to_contain_text("the next sync returns it, starting at seq 2")

        await page.go_back()
        await page.get_by_role("button", name="Remove bob").click()
        await dialog.get_by_role("button", name="Remove").click()
        await expect(members.get_by_role("row").filter(has_text="bob")).to_have_count(0)
        assert visit.complaints == []
        assert await visit.faults_of_accessibility() == []


async def test_charts_show_all_nodes_a_single_value_as_a_dot_and_the_value_under_the_pointer(
    nodes: Nodes, browser: Browser
) -> None:
    node = nodes.cluster[2]
    async with visiting(browser) as visit:
        page = visit.page
        await log_in(visit, nodes.url(1))
        await expect(page.get_by_role("button", name="All nodes")).to_have_attribute("aria-pressed", "true")
        figure = page.get_by_role("figure")
        sessions = figure.filter(has_text="Sessions").locator("figcaption")
        times = figure.get_by_text(re.compile(r"^\d\d:\d\d:\d\d UTC\S*$"))
        await expect(sessions).to_have_text(re.compile("0$"))
        async with connect(f"127.0.0.1:{node.tcp_port}", "gina") as gina:
            await gina.send("hugo", 1, b"once")
            await expect(sessions).to_have_text(re.compile("1$"))
            points = figure.filter(has_text="Time to store a message").locator(".point")
            await expect(points).to_have_count(2)
            # The left edge shows the oldest value, from before she connected.
            await figure.get_by_role("img").first.hover(position={"x": 46, "y": 50})
            await expect(times).to_have_count(12)
            await expect(sessions).to_have_text(re.compile("0$"))
            await page.mouse.move(0, 0)
            await expect(times).to_have_count(0)
            await expect(sessions).to_have_text(re.compile("1$"))
            # Neither user is connected to the console's node.
            async with connect(f"127.0.0.1:{nodes.cluster[3].tcp_port}", "ida"):
                await expect(page.locator(".headline .value").first).to_have_text("2")
                await open_page(visit, "Connections")
                connected = page.get_by_role("region", name="Sessions").get_by_role("link")
                await expect(connected).to_have_text(["ida", "gina"])
        assert visit.complaints == []


async def test_explain_shows_the_outcome_first_and_collapses_sessions_of_other_times(
    nodes: Nodes, browser: Browser
) -> None:
    node = nodes.cluster[1]
    address = f"127.0.0.1:{node.tcp_port}"
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(node.http_url, session)
        await api.create("supper", ["dora", "emil"])
        async with connect(address, "dora"):
            pass
        async with connect(address, "dora") as dora:
            await api.send("emil", "supper", b"at eight?")
            assert (await anext(dora)).message_seq == 1
        await api.add("supper", ["frida"])
    async with visiting(browser) as visit:
        page = visit.page
        await log_in(visit, nodes.url(1))
        await open_page(visit, "Explain")
        await expect(page.get_by_text("If you don't know the message's number")).to_be_visible()
        await page.get_by_label("Channel id").fill("supper")
        await page.get_by_label("seq").fill("1")
        await page.get_by_role("button", name="Explain").click()
        found = page.get_by_role("region", name="Users").get_by_role("row")
        for uid, verdict in (
            ("dora", r"^Delivered [\d-]{10} [\d:]{8} UTC\S* to App$"),
            ("emil", "^Sent it$"),
            ("frida", "^Most likely not delivered: added after the message$"),
        ):
            row = found.filter(has_text=uid)
            await expect(row.get_by_role("cell").nth(1)).to_have_text(re.compile(verdict))
        await expect(found.filter(has_text="dora").get_by_text("not pushed here")).to_be_hidden()
        await page.get_by_text("Sessions at other times").click()
        await expect(found.filter(has_text="dora").get_by_text("not pushed here")).to_be_visible()
        assert visit.complaints == []


async def test_messages_are_found_by_sender_and_their_outcomes_by_user_and_time(nodes: Nodes, browser: Browser) -> None:
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(nodes.cluster[1].http_url, session)
        await api.create("午餐", ["irma", "jack"])
        await api.create("tea", ["jack"])
        for channel in ("午餐", "tea", "午餐"):
            await api.send("jack", channel, f"in {channel}".encode())
    async with visiting(browser) as visit:
        page = visit.page
        await log_in(visit, nodes.url(2))
        await open_page(visit, "Messages")
        await page.get_by_text("Filter by sender").click()
        await page.get_by_label("From (uid)").fill("jack")
        await page.get_by_role("button", name="Find").click()
        rows = page.get_by_role("region", name="Messages").get_by_role("row")
        await expect(rows).to_have_text([re.compile(each) for each in ("Time", "in 午餐", "in tea", "in 午餐")])
        await expect(page.get_by_text("Search complete; 3 messages checked")).to_be_visible()

        await open_page(visit, "Explain")
        await page.get_by_label("User (uid)").fill("irma")
        now = "new Date(Date.now() - new Date().getTimezoneOffset() * 60000).toISOString().slice(0, 16)"
        await page.get_by_label("Latest time").fill(await page.evaluate(now))
        await page.get_by_role("button", name="Find").click()
        await expect(rows).to_have_text(
            [re.compile(each) for each in ("Result", *["Not delivered yet: was not connected"] * 2)]
        )
        assert visit.complaints == []


async def test_deleting_messages_shows_their_count_first_and_records_the_operator(
    nodes: Nodes, browser: Browser
) -> None:
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(nodes.cluster[1].http_url, session)
        await api.create("journal", ["kate"])
        for _ in range(5):
            await api.send("kate", "journal", b"today")
    async with visiting(browser) as visit:
        page = visit.page
        await log_in(visit, nodes.url(3))
        await open_page(visit, "Retention")
        await page.get_by_label("Channel id").fill("journal")
        await page.get_by_role("button", name="Find").click()
        card = page.locator("section").filter(has=page.get_by_role("heading", name="journal"))
        await card.get_by_role("button", name="Change").click()
        dialog = page.get_by_role("dialog")
        await dialog.get_by_label("Messages per channel").fill("2")
        await dialog.get_by_role("button", name="Preview deletion").click()
        await expect(dialog).to_contain_text("Delete 3 messages?")
        await expect(dialog).to_contain_text("journal. Kept: the newest 2. Of 5 messages, 3 are permanently deleted")
        assert await visit.faults_of_accessibility() == []
        await dialog.get_by_role("button", name="Delete and save").click()
        own = page.get_by_role("region", name="Channels with their own limits")
        await expect(own.get_by_role("row").filter(has_text="journal")).to_contain_text("the newest 2")

        await open_page(visit, "Changes")
        newest = page.get_by_role("region", name="Changes").get_by_role("row").nth(1)
        await expect(newest).to_contain_text("managerToken")
        await expect(newest).to_contain_text("journal · Group · days 0 · count 2")
        await open_page(visit, "Configuration")
        keys = page.get_by_role("region", name="Effective configuration")
        await expect(keys.get_by_role("row").filter(has_text="managerToken")).to_contain_text("***")
        assert visit.complaints == []


async def test_other_consoles_report_a_dead_node_and_its_own_turns_grey_and_links_to_them(
    nodes: Nodes, browser: Browser
) -> None:
    async with (
        # Its metrics are requested until the failure is detected.
        visiting(browser, forgiven=[r"history\?node_id=3"]) as visit,
        visiting(browser, forgiven=["Failed to load resource"]) as left,
    ):
        page, own = visit.page, left.page
        await log_in(visit, nodes.url(1))
        await log_in(left, nodes.url(3))
        for each in (page, own):
            await expect(each.get_by_text("All is well")).to_be_visible()
        row = page.get_by_role("region", name="Nodes").get_by_role("row").nth(3)
        await expect(row).to_contain_text(re.compile(r"^\s*3\s*serving"))
        await asyncio.to_thread(nodes.cluster[3].kill)
        lost = own.get_by_role("alert")
        await expect(lost).to_contain_text("No connection to node 3 since")
        for node, url in {1: nodes.url(1), 2: f"{PROXIED}web/"}.items():
            link = lost.get_by_role("link", name=f"Node {node}")
            assert await link.evaluate("link => link.href") == f"{url}#/"
        await expect(own.get_by_text("All is well")).to_have_count(0)
        gone = re.compile(r"missing peer: node 3 \(.*\) is not responding.*start the node; if its machine")
        await expect(page.get_by_text(gone)).to_be_visible()
        await expect(page.get_by_text("2/3")).to_be_visible()
        # The other two nodes continue, and every slot gets a leader again.
        await expect(page.get_by_text("6/6")).to_be_visible()
        await expect(page.get_by_text("if one more node fails")).to_be_visible()
        # The charts keep the dead node's earlier metrics. Its current lag is unknown.
        await page.get_by_role("button", name="Node 3").click()
        await expect(page.locator(".charts").get_by_role("figure")).to_have_count(12)
        await expect(row.get_by_role("cell").nth(3)).to_have_text("–")
        await open_page(visit, "Nodes and slots")
        await expect(page.get_by_role("region", name="Slots").locator(".badge.bad")).to_have_text(
            [re.compile("^3")] * 6
        )
        await open_page(visit, "Overview")
        await asyncio.to_thread(nodes.cluster[3].start)
        await expect(page.get_by_text("All is well")).to_be_visible()
        assert visit.complaints == []


async def test_a_link_uses_the_public_address_of_the_console(nodes: Nodes) -> None:
    url = f"{nodes.cluster[2].http_url}/manager/link"
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session, session.post(url) as answer:
        assert (await answer.json())["url"].startswith(f"{PROXIED}web/#login=")


async def test_every_page_is_accessible_on_every_screen(nodes: Nodes, browser: Browser) -> None:
    """axe-core finds nothing serious; nothing is wider than the screen; in both themes and languages."""
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(nodes.cluster[1].http_url, session)
        await api.create("tea", [f"user-{number}" for number in range(5)])
        await api.send("user-1", "tea", b"a message without a blank " + b"x" * 300)
    filled = ("channels?id=tea&type=2", "users?uid=user-1", "explain?id=tea&type=2&seq=1")
    for size, theme, locale in ((DESKTOP, "light", "en-GB"), (PHONE, "dark", "zh-CN")):
        async with visiting(browser, size=size, theme=theme, locale=locale) as visit:  # type: ignore[arg-type]
            await visit.page.goto(nodes.url(1))
            token = visit.page.locator("input[name=token]")
            await token.wait_for()
            assert await visit.faults_of_accessibility() == []
            await token.fill(TOKEN)
            await token.press("Enter")
            await visit.page.locator(".stats").wait_for()
            for number, page in enumerate((*PAGES, *filled)):
                await visit.page.evaluate("place => { location.hash = '#/' + place }", page)
                await expect(visit.page.locator("[aria-busy]")).to_have_count(0)
                # The scan is slow, so each page is scanned in only one of the two.
                if number % 2 == (theme == "dark"):
                    assert await visit.faults_of_accessibility() == [], (page, size, theme)
                assert not await visit.is_wider_than_the_screen(), (page, size, theme)
            assert visit.complaints == []


async def test_long_ids_push_no_column_out_of_sight_on_any_screen(nodes: Nodes, browser: Browser) -> None:
    uid, channel = "u" * 97, "c" * 97
    others = [f"user_3f2b8c1e-7a44-4b9d-9a77-0c1d2e3f4a5{last}" for last in "bc"]
    node = nodes.cluster[1]
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        api = Api(node.http_url, session)
        await api.create(channel, [uid, *others])
        for sender in (uid, *others):
            await api.send(sender, channel, b"noon?")
    places = ("cluster", "channels", f"channels?id={channel}&type=2", f"users?uid={uid}", "connections")
    async with connect(f"127.0.0.1:{node.tcp_port}", uid), visiting(browser) as visit:
        page = visit.page
        await log_in(visit, nodes.url(1))
        for width in (1440, 1024, 390):
            await page.set_viewport_size({"width": width, "height": 900})
            for place in (*places, f"explain?id={channel}&type=2&seq=1"):
                await page.evaluate("place => { location.hash = '#/' + place }", place)
                await expect(page.locator("[aria-busy]")).to_have_count(0)
                await expect(page.get_by_role("table").first).to_be_visible()
                cut = "tables => tables.filter(each => each.scrollWidth > each.clientWidth).map(each => each.ariaLabel)"
                assert await page.locator(".scroll").evaluate_all(cut) == [], (width, place)
                if width > 1000:
                    await expect(page.locator("table.stack")).to_have_count(0)
        assert await page.get_by_role("link", name=uid).first.get_attribute("title") == uid


async def test_a_read_only_operator_sees_no_controls_that_change_anything(nodes: Nodes, browser: Browser) -> None:
    async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
        await Api(nodes.cluster[1].http_url, session).create("dinner", ["alice"])
    async with visiting(browser) as visit:
        await log_in(visit, nodes.url(1), READONLY)
        changes = visit.page.get_by_role("button", name="Create a channel", exact=False).or_(
            visit.page.locator("button.danger")
        )
        for page in (*PAGES, "channels?id=dinner&type=2", "users?uid=alice"):
            await visit.page.evaluate("place => { location.hash = '#/' + place }", page)
            await expect(visit.page.locator("[aria-busy]")).to_have_count(0)
            await expect(changes).to_have_count(0)
        assert visit.complaints == []


async def test_the_keyboard_alone_is_enough_also_to_log_in_with_the_node_s_own_token(
    alone: ServerProcess, browser: Browser
) -> None:
    async with visiting(browser) as visit:
        page = visit.page
        await page.goto(f"http://{alone.settings['manager']['addr']}/web/")
        await expect(page.get_by_label("Operator token")).to_be_focused()
        await page.keyboard.type((alone.data_dir / "operator.token").read_text())
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("heading", level=1)).to_have_text("Overview")
        await tab_to(visit, "Channels")
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("heading", level=1)).to_have_text("Channels")
        await tab_to(visit, "Create a channel")
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("dialog")).to_be_visible()
        await page.keyboard.press("Escape")
        await expect(page.get_by_role("dialog")).to_have_count(0)
        assert visit.complaints == []


async def test_the_startup_link_opens_the_console_once_and_leaves_no_code_in_the_address(
    alone: ServerProcess, browser: Browser
) -> None:
    url = f"http://{alone.settings['manager']['addr']}/web/"
    async with visiting(browser) as visit:
        await visit.page.goto(url)
        await expect(visit.page.get_by_text("wukong console", exact=True)).to_be_visible()
        assert await visit.faults_of_accessibility() == []
        (link,) = re.findall(r"http://\S+/web/#login=\S+", alone.log_path.read_text())
        await visit.page.goto(link)
        await expect(visit.page.get_by_role("heading", level=1)).to_have_text("Overview")
        await expect(visit.page.get_by_text("Admin", exact=False)).to_be_visible()
        assert visit.page.url == f"{url}#/"
        await open_page(visit, "Nodes and slots")
        assert visit.complaints == []
    async with visiting(browser) as other:
        await other.page.goto(link)
        await expect(other.page.get_by_role("alert")).to_contain_text("this link was already used")
