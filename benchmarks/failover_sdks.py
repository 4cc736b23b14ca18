"""The part of failover.py that measures the pauses at the public SDKs. It needs Node.js and Chromium."""

import asyncio
import itertools
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

from playwright.async_api import Page

from tests.support.browser import browsing
from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.server import ROOT
from wukong.client import AdminClient, ApiUnavailable, Client, connect, sign_token, text_payload
from wukong.constants import GROUP

SECRET, TOKEN = uuid4().hex, uuid4().hex
SETTINGS = {"tokenAuthOn": True, "managerToken": TOKEN, "wukong": {"userCalls": ["read"], "tokenSecret": SECRET}}
INTERVAL_S = 0.2
LOGIN_INTERVAL_S = 1.25
"""Twelve logins spread evenly over the browser's ping interval."""
STEADY_S = 3.0
GIVE_UP_S = 60.0
LOGIN_ATTEMPTS_COUNT = 100
RECEIVE_IN_BROWSER = """async ([url, uid, token, channel]) => {
  const { WukongClient, GROUP } = await import("/client.js");
  const client = new WukongClient({ url, uid, token });
  const seen = new Set();
  client.start();
  await new Promise((resolve) => client.chat(channel, GROUP).subscribe((messages) => {
    for (const { text } of messages.filter((each) => !seen.has(each.text))) {
      seen.add(text);
      record(uid, text).then(resolve);
    }
  }));
}"""

AddMember = Callable[[str], Awaitable[bool]]


class Round:
    """One failure of a node, with clients that have default options and the addresses of all nodes."""

    def __init__(self, cluster: ClusterProcesses, victim: NodeProcess) -> None:
        self.nodes = [victim, *(node for node in cluster if node is not victim)]
        # The failure also costs the group its leader.
        slots, names = cluster.led_by(victim.node_id), (uuid4().hex[:8] for _ in itertools.count())
        self.channel = next(name for name in names if cluster.slot(name) in slots)
        self.is_over = False
        # For each role and uid: when each message or request succeeded.
        self.successes: defaultdict[tuple[str, str], dict[str, float]] = defaultdict(dict)
        # For each role: when its failed requests began.
        self.failures: defaultdict[str, list[float]] = defaultdict(list)

    def record(self, role: str, uid: str, text: str) -> None:
        self.successes[role, uid].setdefault(text, time.monotonic())

    @asynccontextmanager
    async def connect_to(self, node: NodeProcess, uid: str) -> AsyncIterator[Client]:
        """A client shuffles its addresses, so log in until it picks this node."""
        addresses = [f"127.0.0.1:{each.tcp_port}" for each in self.nodes]
        for _ in range(LOGIN_ATTEMPTS_COUNT):
            async with connect(addresses, uid, token=sign_token(SECRET, uid), calls=True) as client:
                if client.address == f"127.0.0.1:{node.tcp_port}":
                    yield client
                    return
        raise RuntimeError(f"node {node.node_id} accepts no clients")

    async def receive(self, client: Client) -> None:
        async for message in client:
            self.record("python_receiver", client.uid, message.text)

    async def send(self, role: str, client: Client) -> None:
        while not self.is_over:
            text = uuid4().hex
            await client.send(self.channel, GROUP, text_payload(text), timeout=GIVE_UP_S)
            self.record(role, client.uid, text)
            await asyncio.sleep(INTERVAL_S)

    async def add_members(self, role: str, add: AddMember) -> None:
        async def add_one(uid: str) -> None:
            began = time.monotonic()
            if await add(uid):
                self.record(role, "", uid)
            else:
                self.failures[role].append(began)

        async with asyncio.TaskGroup() as requests:
            while not self.is_over:
                requests.create_task(add_one(uuid4().hex))
                await asyncio.sleep(INTERVAL_S)

    def have_all_succeeded(self, since: float) -> bool:
        return all(max(times.values()) > since for times in self.successes.values())

    def count_missed(self) -> int:
        sent = {text for (role, _), texts in self.successes.items() if "sender" in role for text in texts}
        return sum(len(sent - texts.keys()) for (role, _), texts in self.successes.items() if "receiver" in role)

    def summarize(self, failed_at: float, ended_at: float) -> dict[str, Any]:
        pauses = defaultdict(list)
        for (role, _), successes in sorted(self.successes.items()):
            times = [failed_at, *(each for each in successes.values() if failed_at < each < ended_at), ended_at]
            pauses[role].append(round(max(later - earlier for earlier, later in itertools.pairwise(times)), 1))
        return {
            "longest_pause_s": {role: sorted({min(values), max(values)}) for role, values in pauses.items()},
            "failed_requests": {
                role: {"count": len(times), "last_began_s": round(max(times) - failed_at, 1)}
                for role, times in self.failures.items()
            },
            "missed": self.count_missed(),
        }


async def add_in_python(admin: AdminClient, uid: str) -> bool:
    try:
        await admin.add_subscribers(f"of-{uid}", GROUP, [uid])
    except ApiUnavailable:
        return False
    return True


@asynccontextmanager
async def javascript_backend(urls: str) -> AsyncIterator[AddMember]:
    script, pipe = Path(__file__).with_suffix(".mjs"), asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec("node", script, urls, TOKEN, stdin=pipe, stdout=pipe)
    requests, lines = process.stdin, process.stdout
    assert requests and lines
    outcomes: dict[str, asyncio.Future[bool]] = {}

    async def read_outcomes() -> None:
        async for line in lines:
            uid, outcome = line.decode().split()
            outcomes.pop(uid).set_result(outcome == "ok")

    async def add(uid: str) -> bool:
        outcomes[uid] = asyncio.Future()
        requests.write(f"{uid}\n".encode())
        return await asyncio.wait_for(outcomes[uid], GIVE_UP_S)

    reading = asyncio.create_task(read_outcomes())
    try:
        # The start of Node.js must not count as a pause.
        await add("first")
        yield add
    finally:
        reading.cancel()
        requests.close()
        await process.wait()


@asynccontextmanager
async def browser_page(run: Round) -> AsyncIterator[Page]:
    async with browsing() as browser:
        page = await browser.new_page(bypass_csp=True)
        await page.route("**/client.js", lambda route: route.fulfill(path=ROOT / "sdk/js/wukong-client.js"))
        await page.expose_function("record", lambda uid, text: run.record("browser_receiver", uid, text))
        await page.goto(f"{run.nodes[1].http_url}/healthz")
        yield page


async def wait_until(condition: Callable[[], bool]) -> None:
    """Give up silently, because the figures then show what is missing."""
    for _ in range(round(GIVE_UP_S / INTERVAL_S)):
        if condition():
            return
        await asyncio.sleep(INTERVAL_S)


async def measure_pauses(cluster: ClusterProcesses, receivers_count: int, *, frozen: bool) -> dict[str, Any]:
    """Kill or freeze the node that leads most slots, and bring it back after all of its clients have recovered."""
    victim = cluster[await asyncio.to_thread(cluster.busiest_leader)]
    run = Round(cluster, victim)
    urls = ",".join(node.http_url for node in run.nodes)
    senders = {"python_sender": victim, "python_sender_on_another_node": run.nodes[1]}
    receivers = [(f"{run.channel}-python{n}", f"{run.channel}-browser{n}") for n in range(receivers_count)]
    async with asyncio.TaskGroup() as tasks, AsyncExitStack() as stack:
        enter = stack.enter_async_context
        admin, page = await enter(AdminClient(urls, TOKEN)), await enter(browser_page(run))
        await admin.create_channel(run.channel, subscribers=[*senders, *itertools.chain(*receivers)])
        await admin.send_message(run.channel, GROUP, text_payload("welcome"))
        for python_uid, browser_uid in receivers:
            interval = tasks.create_task(asyncio.sleep(LOGIN_INTERVAL_S))
            tasks.create_task(run.receive(await enter(run.connect_to(victim, python_uid))))
            run.record("python_receiver", python_uid, "logged in")
            arguments = [[node.ws_url for node in run.nodes], browser_uid, sign_token(SECRET, browser_uid), run.channel]
            await asyncio.wait_for(page.evaluate(RECEIVE_IN_BROWSER, arguments), GIVE_UP_S)
            await interval
        work = [run.send(role, await enter(run.connect_to(node, role))) for role, node in senders.items()]
        work.append(run.add_members("python_backend", partial(add_in_python, admin)))
        work.append(run.add_members("javascript_backend", await enter(javascript_backend(urls))))
        writers = [tasks.create_task(each) for each in work]
        await asyncio.sleep(STEADY_S)
        failed_at = time.monotonic()
        await asyncio.to_thread(victim.pause if frozen else victim.kill)
        await wait_until(lambda: run.have_all_succeeded(since=failed_at + STEADY_S))
        run.is_over, ended_at = True, time.monotonic()
        await asyncio.wait(writers)
        await wait_until(lambda: not run.count_missed())
    await asyncio.to_thread(victim.resume if frozen else victim.start)
    return {"sdks": "freeze" if frozen else "kill", **run.summarize(failed_at, ended_at)}
