"""What a day of a grown chat site costs: CPU time for each operation, and for each daily user.

    python -m benchmarks.day                           this checkout
    python -m benchmarks.day --against 4b38d538        in turns with another commit
    python -m benchmarks.day --calls --nodes 3         apps use the calls of docs/calls.md, on three nodes
    python -m benchmarks.day --scale 0.1 --only day    a quick look
    python -m benchmarks.day --scale 0.1 --endurance 20     look for leaks for 20 minutes

The site has 20,000 users, of whom 5 % are connected, 30,000 chats of two, 668 groups of 20 to 10,000 members, and
300,000 messages. Tokens are checked, and a back end gets all webhooks. Filling a server takes several minutes. `DAY`
in day_mix.py lists what one daily user causes, and the case `day` runs that mix.

Each row has the median CPU time of all processes, and that of the busiest main thread, which limits a cluster. What the
idle server needs is subtracted. The last rows are calculated from the case `day`.

With --calls, this checkout's apps start, read and mark chats with calls over their connection. The other commit's apps
keep using the routes, and both send messages with WKProto.

With --endurance, it repeats the case `day` together with churn on nodes with small caches, and reports each process's
memory, descriptors and threads instead of CPU time. TMPDIR must be on a disk. See benchmarks/README.md.
"""

import argparse
import asyncio
import itertools
import json
import math
import os
import random
import resource
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, closing
from functools import partial
from typing import Any, NamedTuple

import uvloop

from benchmarks.cpu_time import CpuMeter
from benchmarks.day_endurance import Endurance, small_nodes
from benchmarks.day_mix import DAY, OUTDATED_CHATS_COUNT, PHONE, WEB, Site, draw_operations, outdated_sync_fields
from benchmarks.day_site import CallClient, Clients, Job, PushBackEnd, run_jobs
from benchmarks.figures import format_figures, format_names, medians, ratios
from benchmarks.large_site.timings import in_background
from benchmarks.servers import Nodes, compared_servers, serving
from wukong.cli.common.raw_connection import RawConnection
from wukong.constants import GROUP, PERSON

DAILY_USERS_COUNT = 100
"""Of a run of the case `day`."""
PEAK_HOUR_SHARE = 0.1
USABLE_CORE_SHARE = 0.7
READERS_COUNT = 50
PING_INTERVAL_S = 60.0


class Cost(NamedTuple):
    """CPU time for one operation, in microseconds: of all processes, and of the busiest main thread."""

    all_us: float
    main_us: float


class Apps:
    """What users do in apps whose back end calls the routes."""

    def __init__(self, site: Site, clients: Clients) -> None:
        self._site = site
        self.clients = clients
        self._rng = random.Random(3)
        self._stored: dict[str, dict[str, Any]] = {}

    async def open(self) -> list[CallClient]:
        """Make the connections that stay open."""
        return []

    async def remember(self, uid: str) -> None:
        """Note what an app has stored, so that its next start finds a few chats changed."""
        chats = json.loads(await self.clients.post("/conversation/sync", uid=uid, msg_count=1))
        self._site.check_chats(uid, chats)
        self._stored[uid] = outdated_sync_fields(chats)

    async def start(self, uid: str) -> None:
        with closing(await self.clients.connect(uid)):
            await self.clients.post("/conversation/sync", uid=uid, msg_count=10, **self._stored[uid])
            await self.clients.post("/message/sync", uid=uid, limit=200)

    async def first_sync(self, uid: str) -> None:
        await self.clients.post("/conversation/sync", uid=uid, msg_count=10)

    def _draw_chat(self, uid: str) -> dict[str, Any]:
        channel_type, ids = self._rng.choice(((PERSON, self._site.peers), (GROUP, self._site.groups_of)))
        return {"channel_id": self._rng.choice(ids[uid]), "channel_type": channel_type}

    async def history(self) -> None:
        uid = self._rng.choice(self._site.apps[50])
        await self.clients.post("/channel/messagesync", login_uid=uid, limit=30, **self._draw_chat(uid))

    async def clear_unread(self) -> None:
        uid = self._rng.choice(self._site.apps[50])
        await self.clients.post("/conversations/clearUnread", uid=uid, **self._draw_chat(uid))


class CallingApps(Apps):
    """The same in apps that make calls. Some users stay connected with a second device, on which they read."""

    _readers: Iterator[tuple[str, CallClient]]

    async def open(self) -> list[CallClient]:
        readers = {}
        for uid in self._site.apps[50][:READERS_COUNT]:
            await self.clients.set_token(uid, WEB)
            readers[uid] = await self._log_in(uid, WEB)
        self._readers = itertools.cycle(readers.items())
        return list(readers.values())

    async def _log_in(self, uid: str, device_flag: int = PHONE) -> CallClient:
        return await CallClient.log_in(next(self.clients.ports), uid, device_flag)

    async def _list_chats(self, uid: str) -> list[str]:
        tags: list[str] = []
        with closing(await self._log_in(uid)) as client:
            while True:
                answer = await client.call("sync", have="".join(tags))
                tags = [tag for tag in tags if tag not in answer["gone"]] + [chat["tag"] for chat in answer["chats"]]
                if not answer["more"]:
                    return tags

    async def remember(self, uid: str) -> None:
        self._site.check_chats(uid, tags := await self._list_chats(uid))
        self._stored[uid] = {"have": "".join(tags[OUTDATED_CHATS_COUNT:])}

    async def start(self, uid: str) -> None:
        with closing(await self._log_in(uid)) as client:
            await client.call("sync", **self._stored[uid])
            await client.call("commands")

    async def first_sync(self, uid: str) -> None:
        await self._list_chats(uid)

    async def history(self) -> None:
        uid, client = next(self._readers)
        await client.call("history", limit=30, counts=0, **self._draw_chat(uid))

    async def clear_unread(self) -> None:
        uid, client = next(self._readers)
        await client.call("read", **self._draw_chat(uid))


class Day:
    """Runs the cases on one filled server or cluster."""

    def __init__(self, site: Site, clients: Clients, apps: Apps) -> None:
        self._site = site
        self._clients = clients
        self._apps = apps
        self._connections: dict[str, RawConnection] = {}
        self._readers: list[CallClient] = []
        self._operations: dict[str, Job] = {}
        self._idle_rates: list[float] = []

    async def prepare(self) -> None:
        """Fill the server, and connect the users who are online."""
        site, clients = self._site, self._clients
        await clients.fill(site)
        for uid in site.online:
            self._connections[uid] = await clients.connect(uid)
        self._readers = await self._apps.open()
        clubs = list(itertools.islice(clients.new_ids, 50))
        await run_jobs(partial(clients.post, "/channel", channel_id=club, channel_type=GROUP) for club in clubs)
        self._operations = self._list_operations(itertools.cycle(clubs))

    async def measure_idle(self) -> None:
        """Measure what `measure` subtracts."""
        meter, started = CpuMeter(self._clients.nodes), time.monotonic()
        await asyncio.sleep(1 + 4 * self._site.scale)
        self._idle_rates = [spent_s / (time.monotonic() - started) for spent_s in self._spent_s(meter)]

    def _list_operations(self, clubs: Iterator[str]) -> dict[str, Job]:
        site, clients, connections = self._site, self._clients, self._connections
        pairs, offline, pinging = map(itertools.cycle, (range(200), site.offline, connections.values()))
        groups = {size: itertools.cycle(ids) for size, ids in site.groups.items()}
        # A user's second login would close the first, so each app is used by one operation at a time.
        idle_apps: dict[int, asyncio.Queue[str]] = {chats: asyncio.Queue() for chats in site.apps}
        for chats, uids in site.apps.items():
            for uid in uids:
                idle_apps[chats].put_nowait(uid)

        async def use_app(chats: int, *, is_new: bool) -> None:
            uid = await idle_apps[chats].get()
            try:
                await (self._apps.first_sync if is_new else self._apps.start)(uid)
            finally:
                idle_apps[chats].put_nowait(uid)

        async def send_to_peer(peers: list[str], *, by_http: bool = False) -> None:
            uid = site.online[number := next(pairs)]
            sender = uid if by_http else connections[uid]
            await clients.send(sender, peers[-1 - number], PERSON, is_pushed=peers is site.offline)

        async def send_to_group(size: int) -> None:
            group = next(groups[size])
            await clients.send(connections[site.members[group][0]], group, GROUP, is_pushed=True)

        async def ping() -> None:
            next(pinging).ping()
            await asyncio.sleep(0)

        return {
            **{f"start_{chats}": partial(use_app, chats, is_new=False) for chats in site.apps},
            **{f"first_sync_{chats}": partial(use_app, chats, is_new=True) for chats in site.apps},
            **{f"group_{size}": partial(send_to_group, size) for size in site.groups},
            "history": self._apps.history,
            "clear_unread": self._apps.clear_unread,
            "send_online": partial(send_to_peer, site.online),
            "send_offline": partial(send_to_peer, site.offline),
            "http_send": partial(send_to_peer, site.offline, by_http=True),
            "ping": ping,
            "token": lambda: clients.set_token(next(offline)),
            "subscriber_add": lambda: clients.add_members(next(clubs), [next(clients.new_ids)]),
        }

    async def keep_alive(self) -> None:
        """Send the heartbeats without which the server would close the connections, until cancelled."""
        while True:
            for connection in (everybody := [*self._connections.values(), *self._readers]):
                connection.ping()
                await asyncio.sleep(PING_INTERVAL_S / len(everybody))

    @staticmethod
    def _spent_s(meter: CpuMeter) -> list[float]:
        """CPU time of all processes, then of each main thread."""
        cpu = meter.read()
        return [sum(cpu.threads_s), *cpu.cores_s, *cpu.workers_s]

    def mix(self, user_days: float, seed: int = 4) -> list[Job]:
        """The operations of this many daily users, in random order."""
        return [self._operations[name] for name in draw_operations(user_days, seed)]

    async def remember_apps(self, times: int = 1) -> None:
        """Bring all apps up to date. times: each syncs this often, over consecutive connections."""
        await run_jobs(partial(self._apps.remember, uid) for uid in self._site.peers for _ in range(times))

    def check_connections(self) -> None:
        if any(connection.closed for connection in self._connections.values()):
            raise SystemExit("the server has closed connections of users who are online")

    async def measure(self, case: str) -> Cost:
        count = math.ceil(self._site.scale * (DAILY_USERS_COUNT if case == "day" else DAY[case].per_run))
        jobs = self.mix(count) if case == "day" else [self._operations[case]] * count
        if case in ("day", "start_50", "start_200"):
            await self.remember_apps()
            await self._clients.wait_for_webhooks()
        meter, started = CpuMeter(self._clients.nodes), time.monotonic()
        await run_jobs(jobs)
        await asyncio.sleep(1)  # for the webhooks that are sent in batches
        seconds = time.monotonic() - started
        spent = zip(self._spent_s(meter), self._idle_rates, strict=True)
        all_us, *main_us = (1e6 * (spent_s - rate * seconds) / count for spent_s, rate in spent)
        self.check_connections()
        return Cost(all_us, max(main_us))

    def close(self) -> None:
        for connection in (*self._connections.values(), *self._readers):
            connection.close()


def show(name: str, columns: list[list[float]]) -> None:
    """columns: the figures of all processes, then those of the main thread, each by server."""
    print(f"{name:28}{''.join(map(format_figures, columns))}", flush=True)


async def compare(targets: list[tuple[Nodes, PushBackEnd]], options: argparse.Namespace) -> None:
    site, days, heartbeats = Site(options.scale), list[Day](), []
    async with AsyncExitStack() as stack:
        for target, back_end in targets:
            clients = await stack.enter_async_context(Clients(target, back_end))
            days.append(Day(site, clients, (CallingApps if options.calls and not days else Apps)(site, clients)))
            await days[-1].prepare()
            await days[-1].measure_idle()
            heartbeats.append(asyncio.create_task(days[-1].keep_alive()))
        for case in options.only.split(",") if options.only else [*DAY, "day"]:
            rounds = [[await day.measure(case) for day in days] for _ in range(options.warm_up + options.rounds)]
            by_column = [
                [[cost[column] for cost in costs] for costs in rounds[options.warm_up :]]
                for column in range(len(Cost._fields))
            ]
            show(case, columns := list(map(medians, by_column)))
            if case == "day" and options.against:
                spreads = (f"{found[0]:.2f} to {found[-1]:.2f}" for found in map(ratios, by_column))
                print(f"  ratios of the rounds: {'; '.join(spreads)}")
            if case == "day":
                budget_us = USABLE_CORE_SHARE * 3_600e6 / PEAK_HOUR_SHARE
                show("daily users (calculated)", [[budget_us / cost_us for cost_us in each] for each in columns])
                print(
                    f"  for each core, and until the busiest main thread is full, if the peak hour has "
                    f"{PEAK_HOUR_SHARE:.0%} of the day and uses {USABLE_CORE_SHARE:.0%} of a core"
                )
        for day, task in zip(days, heartbeats, strict=True):
            task.cancel()
            day.close()


async def endure(endurance: Endurance, options: argparse.Namespace) -> None:
    site = Site(options.scale)
    async with Clients(endurance.target, endurance.back_end) as clients:
        with closing(Day(site, clients, (CallingApps if options.calls else Apps)(site, clients))) as day:
            await day.prepare()
            async with in_background(day.keep_alive()):
                await day.remember_apps()
                user_days, duration_s = math.ceil(site.scale * DAILY_USERS_COUNT), 60 * options.endurance
                await endurance.run(
                    site, clients, day.mix, user_days=user_days, duration_s=duration_s, cycle_s=options.cycle_s
                )
            day.check_connections()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", help="another commit of this repository")
    parser.add_argument("--nodes", type=int, default=1, choices=(1, 3))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--warm-up", action="store_true", help="begin each case with a round that doesn't count")
    parser.add_argument("--calls", action="store_true", help="this checkout's apps use calls instead of routes")
    parser.add_argument("--scale", type=float, default=1, help="below 1: fewer apps, groups, messages and operations")
    parser.add_argument("--only", default="", help=f"cases, separated by commas: {', '.join(DAY)}, day")
    parser.add_argument("--endurance", type=float, metavar="MINUTES", help="look for leaks for this long")
    parser.add_argument("--workers", type=int, default=0, help="with --endurance: of each node")
    parser.add_argument("--cycle-s", type=float, default=0, help="with --endurance: the shortest time of a cycle")
    options = parser.parse_args()
    if options.endurance is None and (options.workers or options.cycle_s):
        parser.error("--workers and --cycle-s need --endurance")
    if options.endurance is not None and (options.against or options.only):
        parser.error("--endurance runs the whole day on this checkout, so omit --against and --only")
    if unknown := set(options.only.split(",")) - {*DAY, "day", ""}:
        parser.error(f"--only: there is no case {', '.join(sorted(unknown))}")
    if not 0 < options.scale <= 1:
        parser.error("--scale is above 0, and at most 1")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if options.endurance is not None:
        with small_nodes(options.nodes, options.workers) as endurance:
            uvloop.run(endure(endurance, options))
        return
    print(f"{options.nodes} node(s), {options.rounds} rounds; load of the machine before: {os.getloadavg()[0]:.1f}")
    with compared_servers(options.against) as servers, ExitStack() as stack:
        targets = []
        for server in servers:
            back_end = stack.enter_context(PushBackEnd())
            calls = "wukong: {userCalls: [read]}\n" if options.calls and not targets else ""
            config = f"tokenAuthOn: true\n{calls}{back_end.config}"
            targets.append((stack.enter_context(serving(server, options.nodes, config)), back_end))
        names = format_names([server.name for server in servers])
        print(f"{'µs of CPU':28}{'all processes':>{len(names)}}{' main thread':>{len(names)}}\n{'':28}{names}{names}")
        uvloop.run(compare(targets, options))


if __name__ == "__main__":
    main()
