"""The costs of <wukong-inbox>: by the number of loaded messages, and by the length of Markdown. It needs Chromium.

    python -m benchmarks.elements

The figures are CPU time of the page's main thread: the client, the element, styles, layout and painting.

For a keystroke, a new message and a piece of a stream, two pages with few and many messages take turns. The target is a
ratio of at most 2. Markdown is timed from the click on "Show all". The target is a time per KB that does not grow.
"""

import argparse
import asyncio
import itertools
import statistics
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

from playwright.async_api import Browser, Page, async_playwright

from tests.scenarios.elements_site import Site, open_site, serving
from tests.support.browser import CHROMIUM_OPTIONS, chromium_path
from tests.support.server import ServerProcess

FEW_COUNT = 50
STEPS_COUNT = 10
NEXT_FRAME = "new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)))"
LOAD_ALL = "async () => { while (inbox.chat.hasOlder) await inbox.chat.loadOlder(); return inbox.chat.messages.length }"

STREAM = {"client_msg_no": "answer"}
SIZES_KB = (75, 150, 300, 600)
# Each is repeated up to the size.
MARKDOWN = {
    "ordinary": "## Title\n\nSome **bold** words, `code` and [a link](https://example.com).\n\n- one\n- two\n\n",
    "unclosed": "**a [b](c _d ~~e <f ",
    "nested": "> - " * 50 + "*a **b " * 50 + "c" + " b** a*" * 50 + "\n",
}

_event_ids = itertools.count()


async def open_page(site: Site, count: int) -> Page:
    """Return a page that has loaded this many messages."""
    for start in range(0, count, FEW_COUNT):
        numbers = range(start, min(start + FEW_COUNT, count))
        await asyncio.gather(*(site.post(site.ben if each % 3 else site.ann, f"message {each}") for each in numbers))
    await site.admin.clear_unread(site.ann, site.team, 2)
    inbox = await site.visit(site.ann)
    await inbox.page.wait_for_function("() => inbox.chat?.isLoaded")
    assert await inbox.page.evaluate(LOAD_ALL) == count
    await inbox.get_by_role("textbox").focus()
    await inbox.page.evaluate("inbox.markdown = 'bots'")
    return inbox.page


async def press_key(_site: Site, page: Page) -> None:
    await page.keyboard.press("a")


async def receive_message(site: Site, page: Page) -> None:
    await page.evaluate("""() => {
        const count = inbox.chat.messages.length;
        window.read = new Promise((resolve) => {
            const stop = inbox.chat.subscribe((all) => all.length > count && !inbox.chat.unread && resolve(stop()));
        });
    }""")
    await site.post(site.ben, "a new message")
    await page.evaluate("read")


async def begin_stream(site: Site, page: Page) -> None:
    await site.call("/message/send", **STREAM, from_uid=site.ben, is_stream=1, payload="eyJ0eXBlIjoxfQ==")
    await page.locator(".streaming").wait_for(state="attached")


async def receive_piece(site: Site, page: Page) -> None:
    await page.evaluate("""() => {
        const { text } = inbox.chat.messages.at(-1);
        window.grown = new Promise((resolve) => {
            const stop = inbox.chat.subscribe((all) => all.at(-1).text !== text && resolve(stop()));
        });
    }""")
    event = {"event_id": str(next(_event_ids)), "event_type": "stream.delta"}
    await site.call(
        "/message/event", **STREAM, **event, from_uid=site.ben, payload={"kind": "text", "delta": "**a** b "}
    )
    await page.evaluate("grown")


async def show_all(_site: Site, page: Page) -> None:
    # The time of a command is not counted, so the click gets a task of its own.
    click = "inbox.shadowRoot.querySelector('.words .pager').click()"
    await page.evaluate(f"new Promise((resolve) => setTimeout(() => resolve({click})))")


async def measure_ms(
    site: Site, page: Page, step: Callable[[Site, Page], Awaitable[None]], steps_count: int = STEPS_COUNT
) -> float:
    session = await page.context.new_cdp_session(page)
    await session.send("Performance.enable", {"timeDomain": "threadTicks"})
    for _ in range(steps_count):
        await step(site, page)
        await page.evaluate(NEXT_FRAME)
    metrics = {each["name"]: each["value"] for each in (await session.send("Performance.getMetrics"))["metrics"]}
    await session.detach()
    # The commands of this script are no work of the page.
    return float(metrics["TaskDuration"] - metrics["DevToolsCommandDuration"]) * 1000 / steps_count


async def compare_counts(server: ServerProcess, browser: Browser, many_count: int, rounds_count: int) -> None:
    async with open_site(server, browser) as few, open_site(server, browser) as many:
        pages = {few: await open_page(few, FEW_COUNT), many: await open_page(many, many_count)}
        for name, step in (
            ("keystroke", press_key),
            ("new message", receive_message),
            ("piece of a stream", receive_piece),
        ):
            if step is receive_piece:
                await asyncio.gather(*itertools.starmap(begin_stream, pages.items()))
            rounds = [[await measure_ms(site, page, step) for site, page in pages.items()] for _ in range(rounds_count)]
            few_ms, many_ms = map(statistics.median, zip(*rounds, strict=True))
            print(
                f"{name}: {few_ms:.1f} ms with {FEW_COUNT}, {many_ms:.1f} ms with {many_count}: {many_ms / few_ms:.2f}x"
            )


async def compare_lengths(server: ServerProcess, browser: Browser) -> None:
    async with open_site(server, browser) as site:
        page = (await site.visit(site.ann)).page
        await page.evaluate("inbox.markdown = 'all'")
        for (name, piece), size_kb in itertools.product(MARKDOWN.items(), SIZES_KB):
            await site.post(site.ann, piece * (size_kb * 1000 // len(piece)))
            await page.locator(".words .pager").wait_for(state="attached")
            await page.evaluate(NEXT_FRAME)
            spent_ms = await measure_ms(site, page, show_all, steps_count=1)
            print(f"{name} Markdown of {size_kb} KB: {spent_ms:.0f} ms, {spent_ms / size_kb:.2f} ms per KB")
            # The next measurement must not include this text.
            await page.evaluate("inbox.chat.recall(inbox.chat.messages.at(-1))")
            await page.locator(".markdown").wait_for(state="detached")


async def measure(server: ServerProcess, many_count: int, rounds_count: int) -> None:
    # Unlike the tests, users have the optimizing compilers.
    options = [each for each in CHROMIUM_OPTIONS if not each.startswith("--js-flags")]
    async with (
        async_playwright() as playwright,
        await playwright.chromium.launch(executable_path=chromium_path(), args=options) as browser,
    ):
        await compare_counts(server, browser, many_count, rounds_count)
        await compare_lengths(server, browser)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", type=int, default=5_000, help="that the second page loads")
    parser.add_argument("--rounds", type=int, default=5, help=f"each adds {STEPS_COUNT} messages to both pages")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, serving(Path(folder)) as server:
        asyncio.run(measure(server, options.messages, options.rounds))


if __name__ == "__main__":
    main()
