"""`wukong import` exports and imports a recorded cluster of WuKongIM v3.4.6."""

import asyncio
import contextlib
import json
import re
import shlex
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from click.testing import Result

from tests.cli.conftest import RunWukong
from tests.cli.imports.conftest import Target, doubts_of
from tests.compat.v3_export import SAMPLE, b64, read_lines
from tests.support.http import open_api
from tests.support.pages import DOCS, blocks_of
from tests.support.server import ServerProcess
from wukong.channel.schema.ids import stored_channel
from wukong.cli.imports import v3_queries
from wukong.client import Client
from wukong.client.errors import LoginRefused

SITE = SAMPLE.with_name("v3_site")
WKCLI = shlex.join([sys.executable, str(SITE / "wkcli.py")])
QUERIES = (SITE / "queries.txt").read_text(encoding="utf-8")
SECOND_PAGE = re.compile(r"> select \* from meta.subscriber limit 20 cursor .*\n")


@pytest.fixture(autouse=True)
def recorded_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(v3_queries, "PAGE_ROWS", 20)
    monkeypatch.setattr(v3_queries, "PAGE_MESSAGES", 5)


def export(wukong: RunWukong, output: Path, *options: str, queries: str = QUERIES) -> Result:
    recording = output.with_suffix(".txt")
    recording.write_text(queries, encoding="utf-8")
    result = wukong("import", "--data-dir", recording, "--output", output, "--wkcli", WKCLI, *options)
    assert "sample-" not in result.output, "tokens are never printed"
    return result


def export_cluster(wukong: RunWukong, directory: Path, queries: str = QUERIES, last: str = "") -> list[str]:
    """Export three nodes, the last one with its own recording if there is one. Returns the options that import them."""
    for node, text in enumerate((queries, queries, last or queries), 1):
        assert export(wukong, directory / f"dump{node}", queries=text).exit_code == 0
    return [f"--export={node}={directory}/dump{node}" for node in (1, 2, 3)]


def replies_in_v3(name: str, uid: str) -> list[Any]:
    """The recording has no history of a thread, so this has the exported replies. Each is edited."""
    start = f'{{"channel_key":"13:{stored_channel(name, 13, uid).id}"'
    rows = [json.loads(line) for line in QUERIES.splitlines() if line.startswith(start)]
    return [row | {"payload": b64("edited"), "version": 1} for row in rows]


@contextlib.asynccontextmanager
async def serving_v3() -> AsyncIterator[str]:
    reads = read_lines(SITE / "reads.jsonl")

    async def replay(request: web.Request) -> web.Response:
        asked = request.path, await request.json()
        if asked[1].get("channel_type") == 13:
            return web.json_response({"messages": replies_in_v3(asked[1]["channel_id"], asked[1]["login_uid"])})
        (found,) = (each for each in reads if (each["path"], each["request"]) == asked)
        return web.json_response(found["response"], status=found["status"])

    app = web.Application()
    app.router.add_post("/{path:.*}", replay)
    async with TestServer(app) as server:
        yield str(server.make_url(""))


def differences(old: Any, new: Any, path: str = "") -> Iterator[str]:
    """Yield the paths of v3's fields that have another value here, and the chats that a list lacks or gains."""
    if isinstance(old, dict):
        for name, value in old.items():
            yield from differences(value, new.get(name), f"{path}.{name}".lstrip("."))
    elif path == "conversations":
        there, here = ({each["channel_id"]: each for each in side} for side in (old, new))
        yield from (f"chat {name}" for name in there.keys() ^ here.keys())
        for name in there.keys() & here.keys():
            yield from differences(there[name], here[name], "conversation")
    elif isinstance(old, list) and len(old) == len(new):
        for pair in zip(old, new, strict=True):
            yield from differences(*pair, path)
    elif old != new:
        yield path


async def test_the_imported_cluster_gives_the_responses_that_v3_gave(
    wukong: RunWukong, target: Target, tmp_path: Path
) -> None:
    async with serving_v3() as url:
        options = *export_cluster(wukong, tmp_path), "--from", url
        forecast = await target.report(*options, "--dry-run")
        assert "hint" not in (await target.run(*options)).stderr
        report = await target.report(*options)
    doubts = doubts_of(report)
    assert doubts == {
        "unreadable": {"gone": 1},
        "broken_stream": {"lunch": 1},
        "device_tokens": {"ivy": 0},
        "agent_groups": {"swarm": 2},
    }
    assert report["skipped"] == {"messages that v3 had deleted": 4}
    assert [count for what, count in report["changes"].items() if "stream.finish" in what] == [1]
    assert [forecast[name] for name in ("doubts", "warnings")] == [report["doubts"], report["warnings"]]
    different = set()
    for recorded in read_lines(SITE / "answers.jsonl"):
        here = await target.api.call("POST" if recorded["request"] else "GET", recorded["path"], recorded["request"])
        assert here.status == recorded["status"], recorded
        if here.status == 200:
            different.update(differences(recorded["response"], here.body))
    assert different - {"deletes", "coverage", "next_cursor", "tombstones_retained_since"} == {
        # An agent group, and the empty chat that an allowlist puts into v3's list.
        *("chat swarm", "chat fen"),
        # Here they are the time of the last message, in whole seconds.
        *("conversation.active_at", "conversation.last_message.server_timestamp_ms"),
        # v3's history has the private lane.
        *("messages.event_meta.events", "messages.event_meta.event_count"),
        # The import writes a lane as two events: its text and its end.
        *(
            f"messages.event_meta.{name}"
            for name in ("event_version", "last_msg_event_seq", "events.last_msg_event_seq")
        ),
    }
    assert [(each["uid"], each["plugin_no"]) for each in await target.api.get("/plugin/bind")] == [
        ("helper", "wk.plugin.ai")
    ]
    for uid, name, count in (("bo", "t1/2/2141878064940851200/bHVuY2g", 2), ("bo", "t1/1/2141878077452460032/YWRh", 1)):
        assert [each["payload"] for each in await target.api.history(uid, name, kind=13)] == [b64("edited")] * count
    for name, seq in (("emptied", 3), ("ada's", 3), ("lunch", 14)):
        body = {"from_uid": "ada", "channel_id": name, "channel_type": 2, "payload": b64("next")}
        assert (await target.api.post("/message/send", body))["message_seq"] == seq


async def can_log_in(server: ServerProcess, uid: str, token: str, device_id: str) -> bool:
    try:
        async with Client(f"127.0.0.1:{server.tcp_port}", uid, token=token, device_id=device_id, calls=False):
            return True
    except LoginRefused:
        return False


async def test_the_steps_of_the_manual_restore_tokens_and_logouts_per_device(
    wukong: RunWukong, fresh: ServerProcess, target: Target, tmp_path: Path
) -> None:
    section = (DOCS / "migration.md").read_text().split("\n### Restore tokens and logouts per device\n")[1]
    token, logout, restore, log_out_all = (block.text for block in blocks_of(section.split("\n## ")[0]))
    (tmp_path / "tokens.jsonl").write_text(json.dumps(json.loads(token) | {"uid": "ivy", "token": "own"}) + "\n")
    (tmp_path / "logouts.jsonl").write_text(json.dumps(json.loads(logout) | {"uid": "cy"}) + "\n")
    devices = [
        ("ivy", "own", "phone-1"),
        ("cy", "sample-cy", "stolen-phone"),
        ("cy", "sample-cy", "other"),
        ("gus", "sample-gus", "other"),
    ]

    async def logins_after(script: str) -> list[bool]:
        script = script.replace("http://127.0.0.1:5001", fresh.http_url)
        assert await (await asyncio.create_subprocess_exec("bash", "-ec", script, cwd=tmp_path)).wait() == 0
        return [await can_log_in(fresh, *device) for device in devices]

    await target.report(*export_cluster(wukong, tmp_path))
    assert await logins_after("") == [False, True, True, False]
    assert await logins_after(restore) == [True, False, True, False]
    if shutil.which("jq"):
        assert await logins_after(restore + log_out_all) == [False] * 4


async def test_strangers_can_still_write_to_a_user_who_allowed_that(
    starts_server: None, wukong: RunWukong, tmp_path: Path
) -> None:
    server = ServerProcess(tmp_path / "new", {"whitelistOffOfPerson": False, "wukong": {"apiVersion": 3}})
    server.start()
    try:
        async with open_api(server.http_url) as api:
            await Target(wukong, api, tmp_path).report(*export_cluster(wukong, tmp_path))
            body = {"from_uid": "bo", "channel_type": 1, "payload": b64("hello")}
            reasons = [(await api.post("/message/send", body | {"channel_id": uid}))["reason"] for uid in ("di", "cy")]
    finally:
        server.stop()
    assert reasons == [1, 13]


async def test_without_the_running_v3_the_report_names_edits_and_the_chats_that_no_query_can_read(
    wukong: RunWukong, empty: Target, tmp_path: Path
) -> None:
    report = await empty.report(*export_cluster(wukong, tmp_path), "--dry-run")
    doubts = doubts_of(report)
    assert doubts["unqueried"].keys() == {"ada's", "ada@o'neil"} and "missing_log" not in doubts
    assert "edits" in report["doubts"][0]["what"] and "without_from" in doubts


async def test_one_export_of_a_cluster_gets_a_warning_and_its_empty_chats_need_the_running_v3(
    wukong: RunWukong, empty: Target, tmp_path: Path
) -> None:
    output = " ".join(export(wukong, tmp_path / "dump").stdout.split())
    assert "Exported 10 users, 20 channels, 42 messages" in output and "lacks the messages of 2 channels" in output
    assert (tmp_path / "dump").stat().st_mode & 0o077 == 0
    options = "--export", str(tmp_path / "dump"), "--dry-run"
    report = await empty.report(*options)
    assert "not every node" in report["warnings"][0] and "di@fen" in doubts_of(report)["missing_log"]
    async with serving_v3() as url:
        assert "di@fen" not in doubts_of(await empty.report(*options, "--from", url)).get("missing_log", ())


async def test_a_node_that_is_behind_is_refused(wukong: RunWukong, empty: Target, tmp_path: Path) -> None:
    options = export_cluster(wukong, tmp_path, last=QUERIES.replace("sample-cy", "sample-replaced"))
    assert "nodes 1 and 3 have different users or members" in await empty.refusal(*options)


async def test_data_that_has_no_counterpart_is_named(wukong: RunWukong, empty: Target, tmp_path: Path) -> None:
    queries = QUERIES.replace('"table":"meta.mqtt_will"', '"table":"meta.future"')
    queries = queries.replace('{"channel_key":"2:muted",', '{"channel_key":"2:muted","publication_metadata":"AQ==",')
    hidden = r'("activated_at":0,"channel_id":"banned","channel_type":2,"conversation_hidden_through_seq":)0'
    report = await empty.report(*export_cluster(wukong, tmp_path, re.sub(hidden, r"\g<1>1", queries)), "--dry-run")
    assert doubts_of(report)["mqtt"] == {"muted": 1} and "unknown_data" in doubts_of(report)
    assert report["skipped"]["copies of the unknown table meta.future"] == 3
    assert [count for what, count in report["changes"].items() if "return to the list" in what] == [2]


def without_first_row(queries: str) -> str:
    return re.sub(r"(> select \* from meta.device .*\n).*\n", r"\1", queries)


@pytest.mark.parametrize(
    ("change", "options", "cause"),
    [
        (
            lambda text: SECOND_PAGE.sub("> another query\n", text),
            (),
            'meta.subscriber failed. Its last message was "query',
        ),
        (lambda text: text.replace("key='2:lunch'", "key='2:other'"), (), "channel_key='2:lunch' failed"),
        (without_first_row, (), "a page of meta.device has 8 of 9 rows"),
        (lambda text: SECOND_PAGE.sub('\\g<0>{"uid":"ha\nKILLED\n> another query\n', text), (), "wkcli ended early"),
        (lambda text: SECOND_PAGE.sub("\\g<0>sample-ada\n", text), (), "neither a row nor the end of a page"),
        (str, ("--hash-slot-count", "16"), "does not have 16 hash slots"),
        (str, ("--hash-slot-count", "512"), "does not have 512 hash slots"),
        (str, ("--wkcli", "no-such-wkcli"), "Set --wkcli"),
        # What wkcli does while the node runs.
        (
            str,
            ("--wkcli", "sh -c 'echo open store: resource temporarily unavailable >&2; exit 1'"),
            'unavailable". Check that the v3 node is stopped',
        ),
        (str, ("--wkcli", shlex.join(["sh", "-c", f'{WKCLI} "$@"; exit 3', "sh"])), "ended with status 3"),
    ],
)
def test_a_failed_export_says_why_and_leaves_no_files(
    wukong: RunWukong, tmp_path: Path, change: Callable[[str], str], options: tuple[str, ...], cause: str
) -> None:
    result = export(wukong, tmp_path / "dump", *options, queries=change(QUERIES))
    assert result.exit_code == 2 and cause in " ".join(result.stderr.split())
    assert list((tmp_path / "dump").iterdir()) == []


def test_an_export_overwrites_nothing(wukong: RunWukong, tmp_path: Path) -> None:
    assert json.loads(export(wukong, tmp_path / "dump", "--json").stdout)["message_count"] == 42
    assert "is not empty" in export(wukong, tmp_path / "dump").stderr
    assert (tmp_path / "dump/meta/users.jsonl").exists()
