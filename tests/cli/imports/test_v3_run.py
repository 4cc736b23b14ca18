"""`wukong import --export` with a real export of WuKongIM v3, and with changed and damaged ones."""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.cli.conftest import RunWukong
from tests.cli.imports.conftest import Target, doubts_of, make_state_of_0_15
from tests.compat.v3_export import (
    LUNCH,
    MEMBERSHIPS,
    MESSAGES,
    SAMPLE,
    Rows,
    add_log,
    b64,
    query_page,
    sample_rows,
    serving_history,
    two_nodes,
    with_gaps,
    write_export,
)
from tests.support.http import Api
from tests.support.server import ServerProcess
from wukong.cli.common.raw_connection import RawConnection
from wukong.client.errors import LoginRefused
from wukong.limits import MAX_GAPS

OPTIONS = ["--export", str(SAMPLE / "export"), "--floors", str(SAMPLE / "floors.jsonl")]


def history_of_lunch(body: Any) -> Any:
    rows = [each for each in sample_rows()[MESSAGES] if each["channel_key"] == "2:lunch"]
    return rows if body["channel_id"] == "lunch" else None


async def test_an_export_by_the_tool_of_v3_is_imported_with_its_floors(target: Target) -> None:
    api = target.api
    await target.report(*OPTIONS)
    assert [each["payload"] for each in await api.history("alice", "lunch")] == [b64(f"m{n}") for n in range(1, 6)]
    assert 1 not in await target.seqs("alice", "trimmed")
    assert [len(await api.commands(uid)) for uid in ("bob", "carol", "dave")] == [1, 0, 0]
    assert (await target.seqs("alice", "bob", 1), await target.seqs("bob", "alice", 1)) == ([], [1, 2])
    assert await api.get("/cluster/channels/alice/1/denylist") == ["mallory"]
    assert await api.get("/cluster/channels/bob/1/allowlist") == ["alice"]


async def test_users_log_in_with_their_tokens(fresh: ServerProcess, target: Target) -> None:
    assert (await target.report(*OPTIONS))["tokens"] == 4
    (await RawConnection.open("127.0.0.1", fresh.tcp_port, "bob", "sample-bob")).close()
    with pytest.raises(LoginRefused):
        await RawConnection.open("127.0.0.1", fresh.tcp_port, "carol", "")
    assert not any(b"sample-" in path.read_bytes() for path in target.state.iterdir())


async def test_only_the_same_export_continues_an_import(target: Target, tmp_path: Path) -> None:
    first = await target.run(*OPTIONS)
    assert first.exit_code == 1 and "0 differences, but data may be missing" in " ".join(first.stdout.split())
    assert "only a running v3 has those: 9" in " ".join(first.stdout.split())
    assert (await target.run(*OPTIONS)).stdout == first.stdout
    rows = sample_rows()
    rows["floors"][-1]["retention_through_seq"] = 1
    later = write_export(tmp_path / "later", rows)
    for options in (later, OPTIONS[:2] + later[2:]):
        assert "use another directory and an empty server" in (await target.run(*options)).stderr
    target.state = tmp_path / "other"
    assert "already has" in (await target.run(*later)).stderr


async def test_an_import_that_is_repeated_after_the_switch_needs_a_confirmation(target: Target) -> None:
    await target.run(*OPTIONS)
    await target.api.post("/channel/subscriber_remove", {**LUNCH, "subscribers": ["bob"]})
    await target.api.post("/message/send", {**LUNCH, "from_uid": "alice", "payload": b64("secret")})
    assert "Confirm with --yes" in (await target.run(*OPTIONS)).stderr
    assert "bob" not in await target.api.members("lunch")
    await target.run(*OPTIONS, "--yes")
    assert "bob" in await target.api.members("lunch")


async def test_unusual_rows_are_copied_or_reported(target: Target, tmp_path: Path) -> None:
    rows, api = sample_rows(), target.api
    rows["meta.future"] = [{}, {}]
    rows["meta.users"][0] |= {"send_ban": 1, "colour": "red"}
    rows[MESSAGES][1]["message_id"] = (1 << 64) - 1
    rows["meta.subscribers"].append({**LUNCH, "uid": "no membership"})
    add_log(rows, 2, " ")
    add_log(rows, 1, "erin@____system", from_uid="____system")
    rows["meta.person_directory_tasks"].append({"channel_id": "erin@____system", "channel_type": 1})
    bindings = rows["meta.user_cmd_channel_memberships"]
    bindings += [bindings[0] | {"uid": "dave"}, bindings[0] | {"uid": "carol", "ack_seq": (1 << 64) - 1}]
    for kind, name in ((8, "123____cmd"), (1, "erin@alice____cmd")):
        add_log(rows, kind, name)
        bindings.append(bindings[0] | {"uid": "erin", "channel_type": kind, "command_channel_id": name})
    rows = json.loads(json.dumps(rows).replace("____cmd", "!c"))
    report = await target.report(*write_export(tmp_path / "export", rows), "--command-suffix", "!c", differs=True)
    assert [each["fault"] for each in report["channels"] if each["fault"]] == []
    assert [each["what"][:26] for each in report["differences"]] == [
        "message 1: copied without ",
        "not copied: no channel can",
    ]
    assert report["skipped"]["rows of the unknown kind meta.future"] == 2
    assert doubts_of(report)["unknown_data"] == {"": 2}
    assert report["skipped"]["values of the unknown field colour in meta.users"] == 1
    assert (await api.history("alice", "lunch"))[0]["payload"] == b64("m1")
    assert (await target.seqs("no membership"), await target.seqs("erin", "____system", 1)) == ([], [1])
    assert [len(await api.commands(uid)) for uid in ("dave", "carol", "erin", "alice")] == [1, 0, 2, 0]
    assert await api.conversations("dave") == {} and "dave" not in await api.members("lunch")
    assert (await api.post("/message/send", {**LUNCH, "from_uid": "bob", "payload": b64("x")}))["reason"] == 25


async def test_a_member_who_is_added_before_the_first_new_message_joins_at_the_end(target: Target) -> None:
    await target.report(*OPTIONS)
    await target.api.remove("lunch", ["bob"])
    await target.api.add("lunch", ["new", "bob"])
    assert [await target.seqs(uid) for uid in ("new", "bob", "alice")] == [[], [], [1, 2, 3, 4, 5]]


@pytest.mark.parametrize("floor_seq", [0, 5])
async def test_a_resend_brings_back_no_edited_or_deleted_text(target: Target, tmp_path: Path, floor_seq: int) -> None:
    rows = sample_rows()
    rows["floors"][-1]["retention_through_seq"] = floor_seq
    for row in rows[MESSAGES]:
        row["server_timestamp_ms"] = int(time.time() * 1000)
    edit = {**LUNCH, "message_id": rows[MESSAGES][5]["message_id"], "message_seq": 5, "version": 3}
    rows["meta.message_updates"] = [{"table": "message_update", "row": edit | {"payload": b64("edited")}}]
    await target.report(*write_export(tmp_path / "export", rows))
    for name, number, seq in (("lunch", "m5", 5), ("trimmed", "r2", 2)):
        body = {**LUNCH, "channel_id": name, "from_uid": "alice", "client_msg_no": number}
        assert (await target.api.post("/message/send", body | {"payload": b64(number)}))["message_seq"] == seq
        assert (await target.api.post("/message/send", body | {"payload": b64("other")}))["message_seq"] > seq


async def called_seqs(api: Api, uid: str, channel: dict[str, Any]) -> list[int]:
    page = await api.post("/user/call", {"uid": uid, "call": "history", "body": channel})
    return [each["message_seq"] for each in page["messages"]]


async def test_a_removed_member_never_gets_what_was_hidden_from_them(target: Target, tmp_path: Path) -> None:
    rows, api = sample_rows(), target.api
    rows[MEMBERSHIPS][-1]["join_seq"] = 3
    await target.report(*write_export(tmp_path / "export", rows))
    for path in ("/conversation/syncByChannels", "/conversation/syncMessages"):
        assert b64("m2") not in str(await api.post(path, {"uid": "dave", "channels": [LUNCH], "msg_count": 9}))
    assert "lunch" not in str(await api.post("/conversation/list", {"uid": "dave"}))
    await api.add("lunch", ["dave"])
    assert await called_seqs(api, "dave", LUNCH) == [3, 4, 5]


async def test_messages_of_a_live_channel_stay_hidden_however_often_a_user_leaves(
    target: Target, tmp_path: Path
) -> None:
    rows, api, room = sample_rows(), target.api, {"channel_id": "room", "channel_type": 9}
    add_log(rows, 9, "room")
    rows["meta.subscribers"].append({**room, "uid": "bob"})
    await target.report(*write_export(tmp_path / "export", rows))
    for _ in range(2):
        await api.remove("room", ["bob"], kind=9)
        await api.add("room", ["bob"], kind=9)
        assert await called_seqs(api, "bob", room) == []


async def test_a_new_member_reads_an_imported_disbanded_channel_like_any_other(target: Target) -> None:
    api, native = target.api, {**LUNCH, "channel_id": "native"}
    await target.report(*OPTIONS)
    await api.add("native", ["alice"])
    await api.post("/message/send", {**native, "from_uid": "alice", "payload": b64("x")})
    await api.post("/channel/delete", native)
    for name in ("native", "gone"):
        await api.add(name, ["new"])
        assert await called_seqs(api, "new", {**LUNCH, "channel_id": name}) == [1]


async def test_hidden_messages_and_skipped_seqs_are_explained(target: Target, tmp_path: Path) -> None:
    await target.report(*write_export(tmp_path / "export", with_gaps(1)))
    hidden, shown, skipped = [
        str((await target.api.call("GET", f"/message/explain?channel_id=lunch&uid=carol&message_seq={seq}")).body)
        for seq in (1, 7, 6)
    ]
    assert "hidden from them on the server" in hidden and "next sync" not in hidden
    assert "hidden from them on the server" not in shown and "next sync" in shown
    assert "the old server had no message with this seq" in skipped


async def test_gaps_beyond_the_limit_are_expected_to_count_as_unread(target: Target, tmp_path: Path) -> None:
    await target.report(*write_export(tmp_path / "export", with_gaps(MAX_GAPS + 3)), differs=False)


async def test_of_several_exports_the_leader_has_the_messages(target: Target, tmp_path: Path) -> None:
    options = two_nodes(tmp_path)
    assert "the export of v3 node 2 is missing" in await target.refusal(*options[:4])
    assert "no node of the v3 cluster has all" in await target.refusal("--export", str(tmp_path / "1"), *options[2:4])
    behind = two_nodes(tmp_path / "behind", lambda rows: rows[MEMBERSHIPS][-1].update(tombstone=False))
    assert "one node had outdated data" in await target.refusal(*behind)
    await target.report(*options)
    assert [each["payload"] for each in await target.api.history("bob", "lunch")] == [b64(f"m{n}") for n in range(1, 6)]


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        (lambda rows: rows["floors"].pop(3), "the retention floors lack group trimmed"),
        (lambda rows: rows["floors"][3].pop("retention_through_seq"), "line 4: Object missing required field"),
        (lambda rows: rows.pop(MEMBERSHIPS), "lists no file of the kind"),
        (lambda rows: rows.update({kind: [] for kind in rows if "meta" in kind}), "--hash-slot-count"),
        (lambda rows: rows[MESSAGES].pop(2), "seq 3 follows 1"),
        (lambda rows: rows["meta.devices"][1].update(device_flag="sample-alice"), "line 2: Expected `int`"),
        (lambda rows: rows["meta.user_cmd_channel_memberships"][0].update(command_channel_id="a!"), "--command-suffix"),
    ],
)
async def test_incomplete_data_is_refused(
    empty: Target, tmp_path: Path, change: Callable[[Rows], object], cause: str
) -> None:
    rows = sample_rows()
    change(rows)
    assert cause in await empty.refusal(*write_export(tmp_path / "export", rows))


@pytest.mark.parametrize(
    ("name", "change", "cause"),
    [
        ("rows/meta.devices*", lambda data: data.replace(b"bob", b"bib"), "changed or damaged"),
        ("rows/meta.devices*", lambda data: data.replace(b"\n", b"\r\n"), "Windows line endings"),
        ("rows/message.messages*", lambda data: data[:500], "has 3 lines, but the manifest says 12"),
        ("manifest.json", lambda data: data.replace(b": 256", b": 16"), "--hash-slot-count 16"),
        ("manifest.json", lambda data: data.replace(b"rows/message.m", b"../m"), "does not list"),
        ("manifest.json", lambda data: data.replace(b'"version": 1', b'"version": 2'), "version 2"),
        ("floors.jsonl", lambda data: b"", "cut off"),
        ("floors.jsonl", lambda data: data[: data.index(b'{"type"')], "cut off"),
        ("floors.jsonl", lambda data: data.partition(b"\n")[2], "4 of 5 rows"),
        ("floors.jsonl", lambda data: query_page([], cursor="abc"), "cursor 'abc'"),
    ],
)
async def test_a_damaged_file_is_refused(
    empty: Target, tmp_path: Path, name: str, change: Callable[[bytes], bytes], cause: str
) -> None:
    options = write_export(tmp_path / "export", sample_rows())
    (path,) = (tmp_path / "export").glob(name)
    path.write_bytes(change(path.read_bytes()))
    assert cause in await empty.refusal(*options)


async def test_a_dry_run_reads_a_query_in_pages_and_writes_nothing(empty: Target, tmp_path: Path) -> None:
    floors, path = sample_rows()["floors"], tmp_path / "floors"
    pages = query_page(floors[:2], slots=98, cursor="x") + query_page([*floors[2:], floors[0] | {"channel_id": "new"}])
    path.write_text(pages.decode(), encoding="utf-16", newline="\r\n")
    assert (await empty.report(*OPTIONS[:3], str(path), "--dry-run", "--allow-missing"))["message_count"] == 10
    assert "requires --floors" in await empty.refusal(*OPTIONS[:2])


async def test_a_v3_with_other_data_than_the_export_is_refused(empty: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    del rows[MESSAGES][5]
    async with serving_history(history_of_lunch) as url, serving_history(lambda body: None) as other:
        assert "message 5 in group lunch" in await empty.refusal(*write_export(tmp_path / "old", rows), "--from", url)
        assert "rejects the request for every channel" in await empty.refusal(*OPTIONS, "--from", other)


def test_a_server_with_the_rules_of_v2_is_refused(on_node: RunWukong, tmp_path: Path) -> None:
    assert "wukong.apiVersion: 3" in on_node("import", *OPTIONS, "--resume", tmp_path).stderr


@pytest.mark.parametrize(("replicas", "warning_count"), [([1], 1), ([1, 2, 3], 2)])
@pytest.mark.parametrize("prefix", ["", "1="])
async def test_the_export_of_only_one_node_of_a_cluster_gets_a_warning(
    empty: Target, tmp_path: Path, prefix: str, replicas: list[int], warning_count: int
) -> None:
    rows = sample_rows()
    rows["floors"] = [floor | {"replicas": replicas} for floor in rows["floors"]]
    option, path, *floors = write_export(tmp_path / "export", rows)
    assert len((await empty.report(option, prefix + path, *floors, "--dry-run"))["warnings"]) == warning_count


async def test_a_run_that_continues_an_import_of_0_15_warns_of_its_public_lanes(target: Target, tmp_path: Path) -> None:
    options = write_export(tmp_path / "export", sample_rows())
    assert (await target.report(*options))["warnings"][1:] == []
    make_state_of_0_15(target.state)
    _, warning = (await target.report(*options))["warnings"]
    assert "private lanes" in warning
