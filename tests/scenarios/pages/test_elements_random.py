"""Random days in <wukong-inbox>, with recalls, blocks, failed sends, reloads, streams, photos and costly payloads.

After each round the page shows what a new device shows, and no message is read that was never on its screen.
Each photo arrives once, and its recall ends both of its URLs. Even seeds have private files.
SEEDS=1-20 runs further seeds.
"""

import asyncio
import base64
import contextlib
import functools
import itertools
import json
import random
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from playwright.async_api import Browser, Locator, expect

from tests.scenarios.demo_page import chat, say
from tests.scenarios.elements_site import Site, open_site, serving, wait_for_frames
from tests.support.browser import AWAY, DESKTOP, TIMEOUT_S
from tests.support.files import download, file_settings
from tests.support.photos import LATITUDE, save_photos
from tests.support.seeds import seeds
from tests.support.server import ServerProcess

pytestmark = pytest.mark.timeout(900)
WITNESS = Path(__file__).parent.parent / "js/elements-witness.js"
ROUNDS_COUNT, STEPS_COUNT = 3, 14
INTERRUPTIONS = ("none", "preparation", "upload")
"""For the photo of each round: the step during which the page reloads."""
HEIGHT_LIMIT_PX = 10 * DESKTOP[1]


@pytest.fixture(scope="module")
def nodes(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], ServerProcess]]:
    """Returns the server with a mode of `files.access`, which starts at its first use."""

    @functools.cache
    def start(access: str) -> ServerProcess:
        folder = tmp_path_factory.mktemp(access)
        return stack.enter_context(serving(folder, files=file_settings(dir=str(folder / "files"), access=access)))

    with contextlib.ExitStack() as stack:
        yield start


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def photo(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> bytes:
    (path,) = await save_photos(browser, tmp_path_factory.mktemp("photo"), size=(1680, 1260))
    return path.read_bytes()


@dataclass
class Posted:
    """A message of another member."""

    label: str
    uid: str
    id: str
    seq: int
    is_removed: bool = False
    is_stream: bool = False
    was_hidden: bool = False
    """Ann had blocked its sender, so she may have read past it."""


@dataclass
class Group:
    id: str
    name: str
    posted: list[Posted] = field(default_factory=list)
    skipped_seq: int = 0
    """Ann has skipped the messages up to here on purpose, by sending or by going to the end."""
    failed_after_seq: int = -1
    """The last message before the last one of Ann that has failed."""
    photo_names: list[str] = field(default_factory=list)
    """Of the photos that Ann has sent and not recalled, in their order."""

    @property
    def fields(self) -> dict[str, object]:
        return {"channel_id": self.id, "channel_type": 2}

    @property
    def last_seq(self) -> int:
        return max(self.skipped_seq, self.posted[-1].seq)


class World:
    """Ann's page, and three groups in which Ben and Cora write."""

    inbox: Locator

    def __init__(self, site: Site, seed: int) -> None:
        self.site, self.admin, self.rng = site, site.admin, random.Random(seed)
        self.groups = [Group(site.team.replace("team", name), name.title()) for name in ("team", "club", "family")]
        self.open: Group | None = None
        self.busiest = self.groups[0]
        self.labels = (f"m{number}." for number in itertools.count())
        self.shown: set[str] = set()
        self.seen: set[str] = set()
        """The labels that were on the screen while Ann was present."""
        self.streams: list[dict[str, object]] = []
        self.is_offline = self.is_cora_blocked = False

    async def begin(self) -> None:
        site = self.site
        for group in self.groups:
            await self.admin.create_channel(group.id, subscribers=[site.ann, site.ben, site.cora])
            await self.post(group, site.ben)
        self.inbox = await site.visit(site.ann, opens_team=False, forgiven=[AWAY, "status of 404.*/wkfile"])
        self.page = self.inbox.page
        await self.page.expose_function("noteShown", self.note_shown)
        await self.page.add_init_script(path=WITNESS)
        await self.reload()

    def note_shown(self, labels: list[str], is_present: bool) -> None:
        self.shown.update(labels)
        self.seen.update(labels if is_present else ())

    async def post(self, group: Group, uid: str, tail: str = "", **fields: object) -> Posted:
        label = next(self.labels)
        payload = json.dumps({"type": 1, "content": label + tail, **fields}).encode()
        sent = await self.admin.send_message(group.id, 2, payload, from_uid=uid)
        group.posted.append(Posted(label, uid, str(sent.message_id), sent.message_seq))
        return group.posted[-1]

    async def change(self, group: Group, message: Posted, call: str, **fields: object) -> None:
        await self.admin.user_call(message.uid, call, {**group.fields, "message_id": message.id, **fields})

    def pick_group(self) -> Group:
        """Prefer the group of the last step, so that steps meet."""
        self.busiest = self.rng.choice((self.busiest, self.busiest, *self.groups))
        return self.busiest

    def pick_member(self) -> str:
        return self.rng.choice((self.site.ben, self.site.cora))

    def pick_messages(self, group: Group, count: int) -> list[Posted]:
        recent = [each for each in group.posted[-30:] if not each.is_removed and not each.is_stream]
        return self.rng.sample(recent, min(count, len(recent)))

    async def find_read_seq(self, group: Group) -> int:
        return int((await self.admin.user_call(self.site.ann, "sync", group.fields))["chats"][0]["read_seq"])

    # -- steps of the others --

    async def write(self) -> None:
        group = self.pick_group()
        for _ in range(self.rng.choice((1, 2, 5, 25, 25, 60))):
            await self.post(group, self.pick_member(), "\nmore" * self.rng.choice((0, 0, 0, 3)))

    async def recall(self) -> None:
        group = self.pick_group()
        for message in self.pick_messages(group, self.rng.choice((1, 4, 10))):
            message.is_removed = True
            if self.rng.random() < 0.8:
                await self.change(group, message, "recall")
            else:
                await self.admin.erase_message(group.id, message.seq)

    async def respond(self) -> None:
        group = self.pick_group()
        for message in self.pick_messages(group, 2):
            await self.change(group, message, "react", emoji="👍")
            await self.post(group, self.pick_member(), reply={"message_id": message.id, "message_seq": message.seq})

    async def stream(self) -> None:
        """Begin a stream, and continue all that are open."""
        group, label = self.pick_group(), next(self.labels)
        stream = {**group.fields, "from_uid": self.site.ben, "client_msg_no": label}
        payload = base64.b64encode(json.dumps({"type": 1, "content": label}).encode()).decode()
        answer = await self.admin.call("POST", "/message/send", body={**stream, "is_stream": 1, "payload": payload})
        seq = json.loads(answer)["data"]["message_seq"]
        group.posted.append(Posted(label, self.site.ben, "", seq, is_stream=True))
        self.streams.append(stream)
        for each in self.streams:
            delta = f"{each['client_msg_no']} and so on\n" * self.rng.choice((1, 12))
            await self.send_event(each, "stream.delta", {"kind": "text", "delta": delta})

    async def send_event(self, stream: dict[str, object], kind: str, payload: object) -> None:
        event = {"event_id": next(self.labels), "event_type": kind, "payload": payload}
        await self.admin.call("POST", "/message/event", body=stream | event)

    async def send_costly(self) -> None:
        group, rng = self.pick_group(), self.rng
        strangers = [f"nobody{rng.getrandbits(32)}" for _ in range(2_000)]
        tail, fields = rng.choice(
            (
                ("\n" * 9_000 + "end", {}),
                ("w" * 300_000, {}),
                (" https://example.com/a" * 2_000, {}),
                ("e" + "\u0301" * 5_000, {}),
                (" @" + " @".join(strangers[:50]), {"mention": {"uids": strangers}}),
            )
        )
        message = await self.post(group, self.site.cora, tail, **fields)
        if rng.random() < 0.3:
            await self.change(group, message, "pin")

    # -- steps of Ann --

    async def come_back(self) -> None:
        await self.page.evaluate("setAbsence('')")

    async def hide_tab(self) -> None:
        await self.page.evaluate("setAbsence('hidden')")

    async def leave_window(self) -> None:
        await self.page.evaluate("setAbsence('unfocused')")

    async def open_chat(self) -> None:
        await self.come_back()
        self.open = self.pick_group()
        await chat(self.inbox, self.open.name).dispatch_event("click")
        if not self.is_offline and self.rng.random() < 0.8:
            await self.page.wait_for_function("() => inbox.chat.isLoaded")

    async def scroll(self) -> None:
        """Scroll by less than a screen at a time, so that no message is skipped."""
        await self.come_back()
        screens = self.rng.choice((-0.8, 0.8, 0.8))
        for _ in range(self.rng.randint(1, 4) if self.open else 0):
            await wait_for_frames(self.inbox)
            await self.inbox.get_by_role("log").evaluate("(log, n) => log.scrollBy(0, n * log.clientHeight)", screens)

    async def skip(self, group: Group) -> None:
        """Check the marks so far, because Ann is about to read all messages on purpose."""
        await self.come_back()
        assert not (fault := await self.find_unseen(group)), fault
        group.skipped_seq = group.last_seq

    async def go_to_end(self) -> None:
        if self.open:
            await self.skip(self.open)
            await self.inbox.get_by_role("log").press("End")

    async def send(self) -> None:
        if self.open:
            await self.skip(self.open)
            await say(self.inbox, next(self.labels))

    async def send_photo(self, photo: bytes, interruption: str) -> None:
        """Send a photo, and reload while it is prepared, or when only one of its two files is uploaded."""
        if self.is_offline and interruption == "upload":
            await self.toggle_network()
        if not self.open:
            await self.open_chat()
        assert self.open
        await self.skip(self.open)
        name = f"{next(self.labels)}jpg"
        self.open.photo_names.append(name)
        if interruption != "none":
            await self.page.evaluate(
                "(held) => holdPhoto(...held)", [interruption, self.rng.choice((name, "cover.jpg"))]
            )
        await self.inbox.locator("input[type=file]").set_input_files({"name": name, "mimeType": "", "buffer": photo})
        await self.inbox.locator(".composer textarea").press("Enter")
        await self.page.wait_for_function(
            "(name) => inbox.chat.messages.some((each) => each.content.name === name)", arg=name
        )
        if interruption == "none":
            # A reload before the storage has the file would fail the message.
            await self.page.evaluate("(name) => waitForStorage(name)", name)
        else:
            await self.page.evaluate("async (name) => { await isHeld; await waitForStorage(name) }", name)
            await self.reload()

    async def fail_to_send(self) -> None:
        """Send until slow mode refuses a message, which then stays in the chat."""
        if not self.open or self.is_offline:
            return
        is_sending = "client.chats.some((chat) => chat.messages.some((each) => each.isSending))"
        await self.wait_for_photos(self.open)
        await self.page.wait_for_function(f"() => client.state === 'connected' && !{is_sending}")
        await self.admin.set_slow_mode(self.open.id, 2, seconds=600)
        for _ in range(2):
            await self.send()
            await wait_for_frames(self.inbox)
            await self.page.wait_for_function(f"() => !{is_sending}")
        await self.admin.set_slow_mode(self.open.id, 2, seconds=0)
        self.open.failed_after_seq = await self.admin.max_message_seq(self.open.id, 2)

    async def toggle_block(self) -> None:
        """Block or unblock Cora, on this page or on another device."""
        if self.is_offline:
            return
        name = "unblock" if self.is_cora_blocked else "block"
        if self.rng.random() < 0.5:
            await self.page.wait_for_function("() => client.state === 'connected'")
            await self.page.evaluate(f"(uid) => client.{name}(uid)", self.site.cora)
        else:
            await self.admin.user_call(self.site.ann, name, {"uid": self.site.cora}, grants=["block"])
        await self.page.wait_for_function("(count) => client.blocked.length === count", arg=int(name == "block"))
        self.note_hidden()
        self.is_cora_blocked = not self.is_cora_blocked

    def note_hidden(self) -> None:
        for group in self.groups if self.is_cora_blocked else []:
            for message in group.posted:
                message.was_hidden |= message.uid == self.site.cora

    async def toggle_network(self) -> None:
        self.is_offline = not self.is_offline
        if self.is_offline:
            await self.page.context.route("**/token/*", lambda route: route.abort())
            await self.page.evaluate("client.reconnect()")
        else:
            await self.page.context.unroute("**/token/*")
            await self.page.evaluate("client.resume()")

    async def reload(self) -> None:
        self.open = None
        await self.page.reload()
        if self.is_offline and self.rng.random() < 0.5:
            await self.toggle_network()
        await expect(self.inbox.locator(".row")).to_have_count(len(self.groups))

    # -- checks --

    async def check(self) -> None:
        if self.is_offline:
            await self.toggle_network()
        for group in self.groups:
            await self.check_photos(group)
        while self.streams:
            await self.send_event(self.streams.pop(), self.rng.choice(("stream.close", "stream.cancel")), {})
        await self.page.evaluate("startNewDevice()")
        deadline = time.monotonic() + TIMEOUT_S
        while (fault := self.compare(await self.page.evaluate("describeDevices()"))) and time.monotonic() < deadline:
            await asyncio.sleep(0.1)
        await self.page.evaluate("stopNewDevice()")
        faults = [fault, *[await self.find_unseen(group) for group in self.groups]]
        assert not any(faults), "\n".join(filter(None, faults))

    async def wait_for_photos(self, group: Group) -> list[dict[str, Any]]:
        """Return the contents of Ann's photos with their message ids, once the server has each of them once."""
        deadline, ann = time.monotonic() + TIMEOUT_S, self.site.ann
        while True:
            seqs = set(range(1, await self.admin.max_message_seq(group.id, 2) + 1)) - {
                each.seq for each in group.posted
            }
            rows = (
                (await self.admin.user_call(ann, "messages", {**group.fields, "seqs": sorted(seqs)}))["messages"]
                if seqs
                else []
            )
            contents = [
                {"id": row["message_idstr"], **json.loads(base64.b64decode(row["payload"]))}
                for row in rows
                if not row.get("revoke")
            ]
            photos = [each for each in contents if "url" in each]
            if len(photos) >= len(group.photo_names) or time.monotonic() > deadline:
                assert [each["name"] for each in photos] == group.photo_names
                return photos
            await asyncio.sleep(0.1)

    async def check_photos(self, group: Group) -> None:
        """Download both files of each photo as Ben, and recall some of the photos."""
        for photo in await self.wait_for_photos(group):
            body = {**group.fields, "urls": [photo["url"], photo["cover"]]}
            urls = (await self.admin.user_call(self.site.ben, "file_urls", body))["urls"]
            for data in [await download(url) for url in urls]:
                assert isinstance(data, bytes) and data.startswith(b"\xff\xd8") and LATITUDE not in data
            if self.rng.random() < 0.6:
                await self.admin.user_call(self.site.ann, "recall", {**group.fields, "message_id": photo["id"]})
                group.photo_names.remove(photo["name"])
                assert [await download(url) for url in urls] == [404, 404]

    def compare(self, devices: list[dict[str, Any]]) -> str:
        """Return how the page differs from the new device."""
        page, new = devices
        if page["waitsFor"] or new["waitsFor"]:
            return f"the page waits for {page['waitsFor']}, and the new device for {new['waitsFor']}"
        # Only this page has the failed message, which is the chat's last until another one shows.
        failed = tuple(each.name for each in self.groups if new["lastSeqs"].get(each.id, 0) <= each.failed_after_seq)
        lists = [[row for row in each["chats"] if not row.startswith(failed)] for each in devices]
        if lists[0] != lists[1] or not new["chats"]:
            return f"the list is {lists[0]}, and on a new device {lists[1]}"
        rows, all_rows = ("\0".join(["", *each["messages"], ""]) for each in devices)
        has_rows = all_rows.endswith(rows) if page["isAtEnd"] else rows in all_rows
        if not has_rows or bool(page["messages"]) != bool(new["messages"]) or page["pins"] != new["pins"]:
            return f"the chat is {page}, and on a new device {new}"
        return f"a message is {new['tallestPx']} px high" if new["tallestPx"] > HEIGHT_LIMIT_PX else ""

    async def find_unseen(self, group: Group) -> str:
        """Name the messages that are read, but were neither on the screen, nor skipped, removed or hidden."""
        read_seq = await self.find_read_seq(group)
        self.note_hidden()
        await wait_for_frames(self.inbox)
        # Sending moves the read position, also past the messages that came while the own one waited.
        posted_seqs = {each.seq for each in group.posted}
        own_seq = max(set(range(read_seq + 1)) - posted_seqs)
        group.skipped_seq = max(group.skipped_seq, own_seq)
        read = [each for each in group.posted if group.skipped_seq < each.seq <= read_seq]
        unseen = [each for each in read if not (each.label in self.seen or each.is_removed or each.was_hidden)]
        reasons = {each.seq: "Ann was away" if each.label in self.shown else "never on the screen" for each in unseen}
        return f"{group.name} is read up to {read_seq}, but {reasons}" if unseen else ""


COMMON_STEPS = (*[World.write, World.open_chat] * 3, World.scroll, World.recall)
OTHER_STEPS = (
    *(World.respond, World.stream, World.send_costly, World.hide_tab, World.leave_window),
    *(World.go_to_end, World.send, World.fail_to_send, World.toggle_block, World.toggle_network, World.reload),
)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(1, 7)))
async def test_a_page_shows_what_a_new_device_shows_and_reads_only_what_was_on_its_screen(
    nodes: Callable[[str], ServerProcess], browser: Browser, photo: bytes, seed: int
) -> None:
    node = await asyncio.to_thread(nodes, "link" if seed % 2 else "members")
    async with open_site(node, browser) as site:
        world = World(site, seed)
        await world.begin()
        # A seed leaves out some kinds of steps, so that the others meet more often.
        kinds = [*COMMON_STEPS, *world.rng.sample(OTHER_STEPS, 7)]
        for interruption in world.rng.sample(INTERRUPTIONS, ROUNDS_COUNT):
            photo_at = world.rng.randrange(STEPS_COUNT)
            for index, step in enumerate(world.rng.choices(kinds, k=STEPS_COUNT)):
                if index == photo_at:
                    print(f"seed {seed}: send_photo, reload during {interruption}")
                    await world.send_photo(photo, interruption)
                print(f"seed {seed}: {step.__name__}")
                await step(world)
                await wait_for_frames(world.inbox)
            print(f"seed {seed}: check")
            await world.check()
