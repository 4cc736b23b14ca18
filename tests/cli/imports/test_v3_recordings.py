"""`wukong import --export` with recordings of a real cluster of WuKongIM v3, and of a node with many chats."""

import hashlib
import json
import lzma
import tarfile
from pathlib import Path
from typing import Any

import pytest

from tests.cli.imports.conftest import Target, doubts_of
from tests.compat.v3_export import SAMPLE, b64, read_lines, serving_history

RECORDINGS = SAMPLE.with_name("v3_recordings")
LIVE = 9


@pytest.fixture(scope="module")
def recordings(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("recordings")
    for path in RECORDINGS.glob("*.tar.xz"):
        with lzma.open(path) as data, tarfile.open(fileobj=data) as archive:
            for member in archive:
                if member.isfile() and (content := archive.extractfile(member)):
                    (directory / member.name).parent.mkdir(parents=True, exist_ok=True)
                    (directory / member.name).write_bytes(content.read())
    return directory


def options(site: Path, export: str = "export") -> list[str]:
    return ["--export", str(site / export), "--floors", str(site / "query.jsonl")]


def identify(message: Any) -> tuple[Any, ...]:
    payload = message["payload"] or ""
    short = hashlib.md5(payload.encode()).hexdigest() if len(payload) > 300 else payload
    return message["message_seq"], message["message_id"], message["client_msg_no"], short


@pytest.mark.parametrize("answers", ["users-saw.json", "users-saw-after-restart.json"])
async def test_every_message_arrives_that_a_user_of_the_cluster_saw(
    target: Target, recordings: Path, answers: str
) -> None:
    site, api = recordings / "cluster", target.api
    saw, running = (json.loads((site / name).read_text()) for name in ("users-saw.json", answers))

    def history(body: Any) -> Any:
        messages = running.get(body["login_uid"], {"hist": {}})["hist"].get(
            "{channel_type}:{channel_id}".format(**body)
        )
        return messages if isinstance(messages, list) else None

    async with serving_history(history, lambda uid: running.get(uid, {"list": []})["list"]) as url:
        forecast = await target.report(*options(site), "--from", url, "--dry-run")
        report = await target.report(*options(site), "--from", url)
    assert report["has_v3_lists"] and report["doubts"] == forecast["doubts"]
    doubts = doubts_of(report)
    assert doubts["newest_message"]["g-stream"] == 1
    assert forecast["changes"].items() <= report["changes"].items()
    only_in_lists, unlisted = set(), []
    for uid, seen in saw.items():
        wanted = {key: messages for key, messages in seen["hist"].items() if isinstance(messages, list)}
        for row in seen["list"]:
            messages, last = wanted.setdefault("{channel_type}:{channel_id}".format(**row), []), row["last_message"]
            if last and last["message_id"] not in [each["message_id"] for each in messages]:
                only_in_lists.add(last["message_id"])
                messages.append(last)
        for key, messages in wanted.items():
            kind, _, name = key.partition(":")
            arrived = await api.history(uid, name, kind=int(kind)) if messages else []
            assert list(map(identify, arrived)) == list(map(identify, messages)), (uid, key)
            for here, there in zip(arrived, messages, strict=True):
                # v3 itself loses a stream that is open when it stops.
                if answers == "users-saw.json":
                    assert here.get("stream_data") == there.get("stream_data")
        page = await api.post("/conversation/list", {"uid": uid, "limit": 200})
        unread = {(row["channel_type"], row["channel_id"]): row["unread"] for row in page["conversations"]}
        for row in seen["list"]:
            if (key := (row["channel_type"], row["channel_id"])) in unread:
                assert unread[key] == row["unread"], (uid, key)
            else:
                assert row["channel_type"] == LIVE or not row["last_message"]
                unlisted.append(row)
        assert {each["message_id"] for each in seen["cmd"]} <= {each["message_id"] for each in await api.commands(uid)}
    assert len(only_in_lists) == 83
    # The recording lacks the histories of a few chats, so the stand-in refuses those.
    assert len(doubts["newest_message"] | doubts["unreadable"]) >= 83
    assert len(unlisted) <= sum(count for what, count in forecast["changes"].items() if "leave the list" in what)
    body = {"from_uid": "u01", "channel_id": "g-stream", "channel_type": 2, "payload": b64("next")}
    assert (await api.post("/message/send", body))["message_seq"] == 10


async def test_an_export_that_skips_chats_is_refused_or_names_them_as_lost(empty: Target, recordings: Path) -> None:
    site = recordings / "many-chats"
    refusal = await empty.refusal(*options(site))
    assert "lacks 545 of the channels" in refusal and "--page-size 1000000" in refusal
    forecast = await empty.report(*options(site), "--allow-missing", "--dry-run", differs=True)
    short, whole = (
        {frozenset(row["channel_id"].split("@")) for row in read_lines(site / name / "message/channels.jsonl")}
        for name in ("export", "export-in-one-page")
    )
    lost = [each["channel_id"] for each in forecast["differences"] if each["what"].startswith("lost")]
    assert {frozenset(name.split("@")) for name in lost} == whole - short


async def test_an_export_of_many_chats_in_one_page_arrives_whole(target: Target, recordings: Path) -> None:
    site = recordings / "many-chats"
    report = await target.report(*options(site, "export-in-one-page"))
    assert doubts_of(report) == {"without_from": {"": 2_600}} and report["conversations"] == 5_200
    rows, arrived = read_lines(site / "export-in-one-page/message/messages-000001.jsonl"), set()
    for uid in {row["from_uid"] for row in rows}:
        page = await target.api.post("/conversation/list", {"uid": uid, "limit": 200})
        arrived |= {identify(row["last_message"]) for row in page["conversations"]}
    assert arrived == {identify(row | {"payload": row["payload_b64"]}) for row in rows} and len(arrived) == 2_600
