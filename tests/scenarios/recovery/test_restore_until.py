"""`wukong restore --until` after random changes on three nodes, with kills and backups at random times."""

import asyncio
import base64
import contextlib
import itertools
import json
import math
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.scenarios.backups import started, wukong
from tests.support.cluster import SLOT_COUNT, ClusterProcesses
from tests.support.forkserver import run_wukong
from tests.support.http import GROUP, NO_ANSWER, Api, ApiError, open_api
from tests.support.routes import DECLARED_OPERATIONS
from tests.support.server import ServerProcess
from tests.support.waiting import until
from wukong.backup.times import format_time

pytestmark = pytest.mark.timeout(280)
SEVERAL_SLOTS = {"wukong": {"slotCount": SLOT_COUNT}}
SENT, EDITED = (base64.b64encode(text).decode() for text in (b"as sent", b"as edited"))
EXAMPLES = {
    each.path: set(each.example)
    for each in DECLARED_OPERATIONS
    if each.method == "POST" and isinstance(each.example, dict)
}
"""The fields that each route takes. Some refuse all others."""
HISTORY = "POST /channel/messagesync"
MEMBERS = "GET /channel/subscribers"


class Kind(NamedTuple):
    """A kind of change in a group that has one message, and how the answer of a read shows it."""

    path: str
    fields: dict[str, Any]
    read: str
    shows: Callable[[str], bool]


EDIT = {"payload": EDITED, "expected_version": "0", "expected_content_epoch": "0", "request_id": "1"}
EVENT = {"event_id": "streamed", "event_type": "stream.close"}
CREATE = Kind("/channel", {}, MEMBERS, lambda text: "reader" in text)
SEND = Kind("/message/send", {"payload": SENT}, "GET /retention", lambda text: json.loads(text)["last_seq"] > 0)
KINDS = [
    Kind("/message/update", EDIT, HISTORY, lambda text: EDITED in text),
    Kind("/message/revoke", {}, HISTORY, lambda text: SENT not in text),
    Kind("/erase", {}, HISTORY, lambda text: SENT not in text),
    Kind("/message/react", {"emoji": "wow"}, "POST /reaction/sync", lambda text: "wow" in text),
    Kind("/message/pin", {}, "POST /message/pinned", lambda text: "message_seq" in text),
    Kind("/message/event", EVENT, "POST /message/eventsync", lambda text: "streamed" in text),
    Kind("/channel/subscriber_add", {"subscribers": ["guest"]}, MEMBERS, lambda text: "guest" in text),
    Kind("/channel/subscriber_remove", {"subscribers": ["leaver"]}, MEMBERS, lambda text: "leaver" not in text),
    Kind("/channel/whitelist_add", {"uids": ["guest"]}, "GET /channel/whitelist", lambda text: "guest" in text),
    Kind("/retention/set", {"days": 77}, "GET /retention", lambda text: '"days":77' in text),
    Kind("/user/forget", {}, MEMBERS, lambda text: "author" not in text),
    Kind("/user/send_ban", {"send_ban": 1}, "GET /user/send_ban", lambda text: '"send_ban":1' in text),
    Kind("/user/systemuids_add", {}, "GET /user/systemuids", lambda text: '"author"' in text),
]


@dataclass
class Change:
    """A request, with its times by the test's clock."""

    kind: Kind
    requested_ms: float
    acknowledged_ms: float = math.inf


def now_ms() -> float:
    return time.time() * 1000


def names_of(group: str) -> dict[str, Any]:
    return {"channel_id": group, "channel_type": GROUP, "uid": f"author-{group}.", "client_msg_no": "1"}


class Changes:
    """Writers that each create a group, send a message, make one more change, and go on to the next group."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._kinds = itertools.cycle(random.sample(KINDS, len(KINDS)))
        self.by_group: dict[str, list[Change]] = {}
        self.completed: list[str] = []

    async def write(self, rng: random.Random) -> None:
        while True:
            try:
                with contextlib.suppress(*NO_ANSWER):
                    await self._change_group(f"g{len(self.by_group)}")
            except ApiError as error:
                # A node that restarts has a new token for local operators.
                if error.status not in (401, 403, 503):
                    raise
            await asyncio.sleep(rng.uniform(0, 0.2))

    async def _change_group(self, group: str) -> None:
        changes = self.by_group[group] = []
        body = names_of(group)
        uid = body["uid"]
        body |= {"from_uid": uid, "login_uid": uid, "uids": [uid], "subscribers": [uid, "reader", "leaver"]}
        for kind in (CREATE, SEND, next(self._kinds)):
            changes.append(Change(kind, now_ms()))
            answer = await self._api.post(
                kind.path, {name: body[name] for name in body.keys() & EXAMPLES[kind.path]} | kind.fields
            )
            changes[-1].acknowledged_ms = now_ms()
            if kind is SEND:
                body["message_id"] = str(answer["data"]["message_id"])
        self.completed.append(kind.path)

    async def wait_for_more(self, count: int) -> None:
        total = len(self.completed) + count
        await until(lambda: len(self.completed) >= total)

    async def check(self, api: Api, at_ms: int, skew_ms: int) -> None:
        """Check that a server has the state of a time."""
        for group, changes in self.by_group.items():
            is_present = True
            for change in changes:
                is_present = is_present and await shows(api, group, change.kind)
                if is_present:
                    assert int(change.requested_ms) <= at_ms + skew_ms, (group, change, "is too late")
                else:
                    assert change.acknowledged_ms >= at_ms - skew_ms, (group, change, "is lost")


async def shows(api: Api, group: str, kind: Kind) -> bool:
    method, path = kind.read.split()
    fields = names_of(group) | {"login_uid": "reader", "limit": 10}
    answer = await (api.get(path, **fields) if method == "GET" else api.post(path, fields))
    return kind.shows(json.dumps(answer, separators=(",", ":")).replace(fields["uid"], "author"))


def shifted_clock(ms: int) -> str:
    return f"import time; real_ns = time.time_ns; time.time_ns = lambda: real_ns() + {ms} * 10**6"


async def change_and_back_up(cluster: ClusterProcesses, backups: Path) -> Changes:
    """Make changes while nodes are killed, and backups of both kinds are taken from any node."""
    steps = ["full", *random.sample(["full", "incremental", "kill", "kill"], 4), random.choice(["full", "incremental"])]
    async with open_api(*(node.http_url for node in cluster)) as api, asyncio.TaskGroup() as tasks:
        changes = Changes(api)
        writers = [tasks.create_task(changes.write(random.Random(random.random()))) for _ in range(4)]
        for step in steps:
            await changes.wait_for_more(random.randrange(10, 30))
            node = random.choice(list(cluster))
            if step == "kill":
                node.kill()
                await asyncio.to_thread(cluster.start)
            else:
                await wukong("backup", backups, "--api", node.http_url, *["--incremental"] * (step == "incremental"))
        await until(lambda: len(set(changes.completed)) == len(KINDS))
        for writer in writers:
            writer.cancel()
    async with open_api(cluster.http_url) as api:
        await changes.check(api, math.ceil(now_ms()), 0)
    return changes


@pytest.mark.cluster
@pytest.mark.parametrize("skew_ms", [0, 300])
async def test_a_restore_has_all_that_was_acknowledged_before_its_time_and_nothing_requested_after_it(
    tmp_path: Path, skew_ms: int
) -> None:
    backups = tmp_path / "backups"
    with contextlib.closing(ClusterProcesses(tmp_path / "old", proxied=False)) as cluster:
        for node, shift_ms in zip(cluster, random.sample([-skew_ms, 0, skew_ms], 3), strict=True):
            node.before = shifted_clock(shift_ms)
        await asyncio.to_thread(cluster.start)
        changes = await change_and_back_up(cluster, backups)
    first, *later = await wukong("backup", "list", backups)
    assert all(each["reachable"] == first["reachable"] for each in later), "there is no gap"
    from_ms, to_ms = first["reachable"].values()
    edges = [math.ceil(min(each.acknowledged_ms, to_ms)) for some in changes.by_group.values() for each in some]
    busy_times = random.sample([ms for ms in edges if from_ms < ms < to_ms], 2)
    times = {to_ms, random.randint(from_ms, to_ms), random.choice(later[:-1])["at_ms"] - 1, *busy_times}
    epochs = [0]
    for at_ms in sorted((ms for ms in times if from_ms <= ms <= to_ms), reverse=True):
        restored = ServerProcess(tmp_path / str(at_ms))
        await wukong("restore", backups, "--data-dir", restored.data_dir, "--until", format_time(at_ms))
        with started(restored):
            async with open_api(restored.http_url) as api:
                await changes.check(api, at_ms, skew_ms)
                answer = await api.call("POST", "/conversation/sync", {"uid": "nobody"})
                epochs.append(int(answer.headers["x-wk-content-epoch"]))
    assert epochs == sorted(set(epochs))


@pytest.mark.cluster
async def test_a_node_that_was_restored_to_another_position_is_refused(tmp_path: Path) -> None:
    backups, old = tmp_path / "backups", ServerProcess(tmp_path / "old", SEVERAL_SLOTS)
    with started(old):
        async with open_api(old.http_url) as api:
            await wukong("backup", backups, "--api", old.http_url)
            await api.create("lunch", ["alice"])
            middle = await wukong("backup", backups, "--api", old.http_url, "--incremental")
            await api.add("lunch", ["bob"])
            await wukong("backup", backups, "--api", old.http_url)
    with contextlib.closing(ClusterProcesses(tmp_path / "new", proxied=False)) as cluster:
        for node in cluster:
            options = ["--node-id", node.node_id, "--nodes", "1,2,3", "--cluster-id", "5eed"]
            options += ["--until", middle["name"]] if node.node_id < 3 else []
            await wukong("restore", backups, "--data-dir", node.data_dir, *options)
            node.launch()
        await asyncio.to_thread(cluster.wait_healthy, nodes=[cluster[1], cluster[2]])
        cause = "was restored to another position"
        await until(lambda: all(cause in node.log_path.read_text() for node in cluster))
        assert not cluster[3].is_healthy
        async with open_api(cluster[1].http_url) as api:
            assert await api.members("lunch") == ["alice"]
        config = cluster[1].directory / "wk.yaml"
        _, report, _ = await asyncio.to_thread(run_wukong, "doctor", "--config", config, "--json")
        assert report.count(cause) == 1


@pytest.mark.slow
async def test_backups_do_not_continue_those_of_an_earlier_restore_with_the_same_cluster_id(tmp_path: Path) -> None:
    with started(old := ServerProcess(tmp_path / "old", SEVERAL_SLOTS)):
        await wukong("backup", tmp_path / "source", "--api", old.http_url)
    for name in ("discarded", "final"):
        node = ServerProcess(tmp_path / name)
        await wukong("restore", tmp_path / "source", "--data-dir", node.data_dir, "--cluster-id", "5eed")
        with started(node):
            command = "backup", tmp_path / "backups", "--api", node.http_url, "--incremental"
            async with open_api(node.http_url) as api:
                await api.create("lunch", [name])
            if name == "final":
                undelete = "restore", tmp_path / "backups", "--api", node.http_url, "--deleted-since", int(now_ms())
                assert "no backup of cluster 5eed" in run_wukong(*undelete)[2]
            first = await wukong(*command)
            assert first["base"] == "" and "no usable backup" in first["full_reason"]
            assert (await wukong(*command))["base"] == first["id"]
    with started(old):
        await wukong("backup", tmp_path / "backups", "--api", old.http_url)
    pruned = await wukong("backup", "prune", tmp_path / "backups", "--keep", 2, "--dry-run")
    assert (len(pruned["kept"]), pruned["deleted"]) == (5, [])
    assert "3 branches" in run_wukong("restore", tmp_path / "backups", "--dry-run")[2]
