"""`wukong import --export` succeeds only if it has lost nothing, and its dry run announces what will differ."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.cli.imports.conftest import Target, doubts_of
from tests.compat.v3_export import (
    LUNCH,
    MEMBERSHIPS,
    MESSAGES,
    Rows,
    add_log,
    b64,
    sample_rows,
    serving_history,
    two_nodes,
    with_gaps,
    write_export,
)
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.cli.imports import servers, v3_server

STREAM = {"setting": 2, "event_meta": {"events": [{"status": "closed", "snapshot": {"kind": "text", "text": "hi"}}]}}
OUTAGE = "internal/message: append failed: connection refused"


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(servers, "PAUSES_S", (0.001, 0.001))


def lunch_of(rows: Rows) -> list[Any]:
    """The history of `lunch` in v3, in which every message is streamed."""
    internal = {"is_internal": True}
    return [
        each | (STREAM if each["from_uid"] else internal) for each in rows[MESSAGES] if each["channel_key"] == "2:lunch"
    ]


def in_lunch(answer: Callable[[], Any]) -> Callable[[Any], Any]:
    return lambda body: answer() if body["channel_id"] == "lunch" else []


def listed(message: Any, unread: int = 0, **fields: Any) -> Any:
    return {**LUNCH, "unread": unread, "last_message": message} | fields


def of_alice(*chats: Any) -> Callable[[str], list[Any]]:
    return lambda uid: list(chats) if uid == "alice" else []


def add_member(rows: Rows, kind: int, name: str, uid: str = "bob", **fields: Any) -> None:
    member = {"channel_id": name, "channel_type": kind, "uid": uid}
    rows["meta.subscribers"].append(member)
    rows[MEMBERSHIPS].append(member | {"join_seq": 1, "read_seq": 0, "deleted_to_seq": 0, "tombstone": False} | fields)


def without_lunch(rows: Rows) -> Rows:
    for kind in ("message.channels", MESSAGES):
        rows[kind] = [each for each in rows[kind] if each["channel_key"] != "2:lunch"]
    return rows


async def next_seq(target: Target, name: str = "lunch") -> Any:
    body = {**LUNCH, "channel_id": name, "from_uid": "alice", "payload": b64("next")}
    return (await target.api.post("/message/send", body))["message_seq"]


async def streamed_seqs(target: Target) -> list[int]:
    return [each["message_seq"] for each in await target.api.history("alice", "lunch") if each.get("stream_data")]


# -- history --


async def test_messages_whose_text_the_history_omits_are_kept_and_counted(target: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    history = lunch_of(rows)
    history = [history[0] | {"event_meta": None}, history[1], history[3]]
    async with serving_history(in_lunch(lambda: history)) as url:
        report = await target.report(*write_export(tmp_path / "export", rows), "--from", url)
    assert (await target.seqs("alice"), await streamed_seqs(target)) == ([1, 2, 3, 4, 5], [2, 4])
    assert (report["may_lack_streams"], report["has_v3_lists"], await next_seq(target)) == (7, False, 6)
    in_lunch_by_cause = {cause: chats.get("lunch") for cause, chats in doubts_of(report).items()}
    assert in_lunch_by_cause == {"newest_message": 1, "unreadable": 1, "broken_stream": 1}


def only_lunch() -> Rows:
    rows = sample_rows()
    for kind in ("message.channels", MESSAGES):
        rows[kind] = [each for each in rows[kind] if each["channel_key"] == "2:lunch"]
    for kind in ("floors", MEMBERSHIPS):
        rows[kind] = [each for each in rows[kind] if each.get("channel_id") == "lunch"]
    return rows | {"meta.user_cmd_channel_memberships": []}


async def test_an_import_that_loses_nothing_succeeds_and_says_what_to_do_about_tokens_per_device(
    target: Target, tmp_path: Path
) -> None:
    rows = only_lunch()
    # An allowlist prepares a chat, and v3 confirms that it is empty.
    rows["floors"].append(rows["floors"][0] | {"channel_id": "alice@bob", "channel_type": 1})
    rows[MEMBERSHIPS].append(
        rows[MEMBERSHIPS][0]
        | {"channel_id": "alice@bob", "channel_type": 1, "read_seq": 0, "join_seq": 1, "deleted_to_seq": 0}
    )
    rows["meta.subscriber_sequences"] = [{"hash_slot": 1}]
    async with serving_history(in_lunch(lambda: lunch_of(rows))) as url:
        result = await target.run(*write_export(tmp_path / "export", rows), "--from", url)
    assert result.exit_code == 0 and "both sides are equal" in result.stdout and "per device id" in result.stdout


async def test_a_later_run_does_not_call_a_message_equal_that_was_copied_without_its_text(
    target: Target, tmp_path: Path
) -> None:
    rows = only_lunch()
    *history, newest = lunch_of(rows)
    async with serving_history(in_lunch(lambda: history)) as url:
        options = *write_export(tmp_path / "export", rows), "--from", url
        result = await target.run(*options)
        assert result.exit_code == 1 and "are equal" not in result.stdout and "may be missing" in result.stdout
        report = await target.report(*options)
        assert [each["equal"] for each in report["channels"] if each["channel_id"] == "lunch"] == [False]
        history.append(newest)
        assert doubts_of(await target.report(*options)) == {"copied_earlier": {"lunch": 0}}
    assert await streamed_seqs(target) == [1, 2, 3, 4]


async def test_a_chat_whose_memberships_v3_had_not_written_yet_is_readable(target: Target, tmp_path: Path) -> None:
    rows = only_lunch()
    add_log(rows, 1, "alice@bob")
    chat = {"channel_id": "alice@bob", "channel_type": 1, "ban": 0, "disband": 0, "directory_projection_state": 1}
    rows["meta.channels"] = [chat]
    await target.report(*write_export(tmp_path / "export", rows))
    assert (await target.seqs("alice", "bob", 1), await target.seqs("bob", "alice", 1)) == ([1], [1])


async def test_a_log_that_begins_after_its_floor_and_unknown_values_of_messages_are_doubts(
    empty: Target, tmp_path: Path
) -> None:
    rows = only_lunch()
    del rows[MESSAGES][:2]
    rows[MESSAGES][0]["stream_text"] = "hi"
    rows["meta.users"][0]["colour"] = "red"
    report = await empty.report(*write_export(tmp_path / "export", rows), "--dry-run")
    assert doubts_of(report) == {"without_from": {"": 3}, "missing_beginning": {"lunch": 2}, "unknown_data": {"": 1}}


async def test_streams_after_a_page_with_internal_records_are_copied(
    target: Target, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(v3_server, "PAGE_MESSAGES", 4)
    rows = with_gaps(5)
    for row in rows[MESSAGES]:
        row["client_msg_no"] = row["client_msg_no"] and f"n{row['message_seq']}"
    async with serving_history(in_lunch(lambda: lunch_of(rows))) as url:
        await target.report(*write_export(tmp_path / "export", rows), "--from", url)
    assert await streamed_seqs(target) == [1, 2, 3, 4, 5, 7, 9, 11, 13, 15]


async def test_an_outage_of_v3_stops_the_import_and_a_short_one_is_waited_for(target: Target, tmp_path: Path) -> None:
    rows, failures = sample_rows(), [OUTAGE] * 5
    async with serving_history(in_lunch(lambda: failures.pop() if failures else lunch_of(rows))) as url:
        options = *write_export(tmp_path / "export", rows), "--from", url
        refusal = await target.refusal(*options)
        assert OUTAGE in refusal and "all nodes of v3 are ready" in refusal and failures
        await target.report(*options)
    assert await streamed_seqs(target) == [1, 2, 3, 4, 5]


async def test_another_member_is_asked_if_v3_refuses_one(target: Target, tmp_path: Path) -> None:
    rows = sample_rows()

    def history(body: Any) -> Any:
        return lunch_of(rows) if (body["channel_id"], body["login_uid"]) == ("lunch", "bob") else None

    async with serving_history(history) as url:
        await target.report(*write_export(tmp_path / "export", rows), "--from", url)
    assert await streamed_seqs(target) == [1, 2, 3, 4, 5]


async def test_an_error_for_a_group_that_never_had_a_message_is_no_outage(empty: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    add_member(rows, 2, "quiet")
    async with serving_history(lambda body: "channel not found" if body["channel_id"] == "quiet" else []) as url:
        await empty.report(*write_export(tmp_path / "export", rows), "--from", url, "--dry-run")


async def test_a_history_that_contradicts_the_export_fails(empty: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    history = lunch_of(rows)
    del rows[MESSAGES][1]
    async with serving_history(in_lunch(lambda: history)) as url:
        options = *write_export(tmp_path / "export", rows), "--from", url
        assert "message 1 in group lunch" in await empty.refusal(*options)
        del history[0]
        history[0]["message_id"] += 1
        assert "message 2 in group lunch" in await empty.refusal(*options)


# -- lists --


async def test_a_list_that_shows_more_than_the_export_is_refused(empty: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    options = write_export(tmp_path / "export", rows)
    for lists, cause in (
        (of_alice(listed({"message_seq": 6, "message_id": 6})), "lacks message 6 in group lunch"),
        (of_alice(listed(None, channel_id="later")), "group later for the user alice"),
        (lambda uid: None, "unresolved"),
    ):
        async with serving_history(in_lunch(lambda: lunch_of(rows)), lists) as url:
            assert cause in await empty.refusal(*options, "--from", url)


async def test_lists_may_gain_chats_and_messages_but_must_not_differ_otherwise(target: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    history, options = lunch_of(rows), write_export(tmp_path / "export", rows)

    async def compare(chat: Any, *, differs: bool) -> Any:
        async with serving_history(in_lunch(lambda: history), of_alice(chat)) as url:
            return await target.report(*options, "--from", url, differs=differs)

    report = await compare(listed(history[-2]), differs=False)
    assert report["changes"]["conversations that show a later message than in v3"] == 1
    assert report["changes"]["conversations that v3 does not list"] == report["conversations"] - 1
    for chat, words in (
        (listed(history[-1], unread=3), "v3 lists 3 unread messages"),
        (listed(history[-1] | {"message_id": 7}), "has another last message"),
        (listed(rows[MESSAGES][-1] | {"message_seq": 1}, channel_id="bob", channel_type=1), "does not list"),
    ):
        (difference,) = (await compare(chat, differs=True))["differences"]
        assert difference["uid"] == "alice" and words in difference["what"]


async def test_the_dry_run_counts_what_will_differ_and_none_of_it_fails(target: Target, tmp_path: Path) -> None:
    rows = with_gaps(1)
    add_log(rows, 9, "room")
    add_member(rows, 9, "room")
    add_member(rows, 2, "opened", activated_at=1)
    add_log(rows, 2, "emptied")
    rows["floors"][-1]["retention_through_seq"] = 1
    add_member(rows, 2, "emptied")
    flags = {"ban": 1, "disband": 0}
    rows["meta.channels"] += [
        {"channel_id": name, "channel_type": kind} | flags for kind, name in ((1, "bob"), (9, "room"))
    ]
    next(each for each in rows[MEMBERSHIPS] if (each["uid"], each["channel_id"]) == ("bob", "lunch"))["read_seq"] = 5
    chats = [listed(None, channel_id=name) for name in ("opened", "emptied")]
    chats += [listed(rows[MESSAGES][0], 1, channel_id="room", channel_type=9), listed(lunch_of(rows)[-1], 2)]
    async with serving_history(lambda body: [], lambda uid: chats if uid == "bob" else []) as url:
        options = *write_export(tmp_path / "export", rows), "--from", url
        text = " ".join((await target.run(*options, "--dry-run")).stdout.split())
        report = await target.report(*options)
    for words in (
        "activated, but the user sees no message: 1",
        "their own channel has a ban that v3 ignores: 1",
        "they have a ban that v3 ignores: 1",
    ):
        assert words in text
    assert report["changes"]["conversations in which v3 counts internal records as unread"] == 1


async def test_the_report_counts_visitor_channels_in_which_other_users_can_send(target: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    # v3 takes the senders in a channel of type 10 from the lists of the channel of type 3 with the same id.
    for name, kinds in (("ann", (3, 10)), ("amy", (3,)), ("zoe", (10,)), ("eve", (3, 10))):
        add_log(rows, 10, name, from_uid=name)
        for kind in kinds:
            add_member(rows, kind, name)
    add_member(rows, 10, "ann", "ann")
    denylist = {"channel_id": "__wk_internal_memberlist__/deny/3/ZXZl", "channel_type": 3}
    rows["meta.subscribers"].append(denylist | {"uid": "bob"})
    changes = (await target.report(*write_export(tmp_path / "export", rows)))["changes"]
    assert changes["visitor channels in which other users can send, because v3 checks the lists of type 3"] == 3


@pytest.mark.parametrize(("kind", "name"), [(1, "erin@alice____cmd"), (11, "erin@helper____cmd")])
async def test_commands_that_wait_for_a_third_user_in_a_chat_of_two_fail_the_import(
    target: Target, tmp_path: Path, kind: int, name: str
) -> None:
    rows = sample_rows()
    add_log(rows, kind, name)
    bindings = rows["meta.user_cmd_channel_memberships"]
    for uid, ack_seq in (("erin", 0), ("carol", 1), ("dave", 0)):
        bindings.append(
            bindings[0] | {"uid": uid, "ack_seq": ack_seq, "channel_type": kind, "command_channel_id": name}
        )
    options = write_export(tmp_path / "export", rows)
    assert "Send these command messages again" in " ".join((await target.run(*options, "--dry-run")).stdout.split())
    assert [each["uid"] for each in (await target.report(*options, differs=True))["differences"]] == ["dave"]
    assert [len(await target.api.commands(uid)) for uid in ("erin", "dave")] == [1, 0]


# -- messages that the export lacks --


@pytest.mark.parametrize("position", [{"read_seq": 8}, {"deleted_to_seq": 8}, {"join_seq": 9, "tombstone": True}])
async def test_a_position_after_the_end_of_a_log_proves_a_loss(empty: Target, tmp_path: Path, position: Any) -> None:
    rows = sample_rows()
    add_member(rows, 2, "lunch", "erin", **position)
    assert "lacks message 8 in group lunch" in await empty.refusal(*write_export(tmp_path / "export", rows))


async def test_a_follower_with_more_messages_than_the_leader_proves_a_loss(empty: Target, tmp_path: Path) -> None:
    options = two_nodes(tmp_path, lambda rows: rows[MESSAGES].insert(6, rows[MESSAGES][5] | {"message_seq": 6}))
    assert "lacks message 6 in group lunch" in await empty.refusal(*options)


@pytest.mark.parametrize(("change", "seqs"), [(without_lunch, []), (lambda rows: rows, [1, 2, 3, 4, 5, 8])])
async def test_lost_messages_are_named_and_their_seqs_are_not_used_again(
    target: Target, tmp_path: Path, change: Callable[[Rows], Rows], seqs: list[int]
) -> None:
    rows = change(sample_rows())
    add_member(rows, 2, "lunch", "erin", read_seq=8)
    rows["floors"].append(rows["floors"][0] | {"channel_id": "never used"})
    result = await target.run(*write_export(tmp_path / "export", rows), "--allow-missing")
    assert result.exit_code == 1 and "in group lunch: lost" in result.stdout and ": 1 differences" in result.stdout
    assert (await target.seqs("alice"), await next_seq(target)) == (seqs, 9)
    assert await target.seqs("bob", "alice", 1) == [1, 2]


async def test_a_missing_channel_without_a_sign_of_messages_is_not_called_equal(target: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    rows["floors"].append(rows["floors"][0] | {"channel_id": "unread"})
    add_member(rows, 2, "unread")
    options = write_export(tmp_path / "export", rows)
    assert "may have had messages: 1\n- group unread\n" in (await target.run(*options)).stdout
    assert doubts_of(await target.report(*options, "--dry-run"))["missing_log"] == {"unread": 0}
    report = await target.report(*options)
    assert not report["equal"] and report["unverified"] == [{**LUNCH, "channel_id": "unread"}]


async def test_a_running_v3_proves_that_a_missing_chat_had_messages(target: Target, tmp_path: Path) -> None:
    history, rows = lunch_of(sample_rows()), without_lunch(sample_rows())
    for row in rows[MEMBERSHIPS]:
        row |= {"join_seq": 1, "read_seq": 0, "deleted_to_seq": 0}
    options = *write_export(tmp_path / "export", rows), "--allow-missing"
    await target.report(*options, "--dry-run")
    async with serving_history(in_lunch(lambda: history)) as url:
        report = await target.report(*options, "--from", url, differs=True)
    assert [each["channel_id"] for each in report["channels"] if each["fault"]] == ["lunch"]
    assert await next_seq(target) == 6


# -- ids --


@pytest.mark.parametrize(("kind", "name"), [(2, "a#b"), (2, "a@b"), (2, "a\x1bb"), (1, "a&b@bob"), (11, "bob@a#b")])
async def test_the_dry_run_names_a_channel_whose_id_the_routes_refuse(
    empty: Target, tmp_path: Path, kind: int, name: str
) -> None:
    rows = sample_rows()
    add_log(rows, kind, name)
    options = *write_export(tmp_path / "export", rows), "--dry-run"
    (difference,) = (await empty.report(*options, differs=True))["differences"]
    assert sorted(difference["channel_id"]) == sorted(name)
    assert "\x1b" not in (await empty.run(*options)).stdout


async def test_a_group_with_a_refused_id_is_named_and_its_members_can_be_removed(
    target: Target, tmp_path: Path
) -> None:
    rows = sample_rows()
    add_log(rows, 2, "R&D")
    for uid in ("bob", "ann@example.com"):
        add_member(rows, 2, "R&D", uid)
    report = await target.report(*write_export(tmp_path / "export", rows), differs=True)
    assert [each["uid"] or each["channel_id"] for each in report["differences"]] == ["R&D", "ann@example.com"]
    assert await target.seqs("bob", "R&D") == [1]
    body = {**LUNCH, "channel_id": "R&D"}
    await target.api.post("/channel/subscriber_remove", body | {"subscribers": ["bob"]})
    assert (await target.api.call("POST", "/channel/messagesync", body | {"login_uid": "bob"})).status == 400


async def test_a_prepared_chat_for_a_command_binds_nobody_to_it(target: Target, tmp_path: Path) -> None:
    rows = sample_rows()
    add_log(rows, 1, "erin@frank____cmd")
    rows["meta.person_directory_tasks"].append({"channel_id": "erin@frank____cmd", "channel_type": 1})
    await target.report(*write_export(tmp_path / "export", rows))
    assert [await target.api.commands(uid) for uid in ("erin", "frank")] == [[], []]


@pytest.mark.parametrize(("is_told", "public"), [(True, {"main", "sources"}), (False, {"main"})])
async def test_private_lanes_stay_private_and_an_unknown_visibility_is_announced(
    target: Target, tmp_path: Path, is_told: bool, public: set[str]
) -> None:
    rows, visibilities = sample_rows(), {"main": "public", "sources": "public", "tool": "private"}
    lanes = [{"event_key": name, "status": "closed", "snapshot": {"n": 1}} for name in visibilities]
    messages = [each | {"event_meta": {"events": lanes}} for each in lunch_of(rows)]
    events = [{"event_key": name, "visibility": visibility} for name, visibility in visibilities.items()]
    async with serving_history(in_lunch(lambda: messages), events=events if is_told else None) as url:
        options = *write_export(tmp_path / "export", rows), "--from", url
        reports = [await target.report(*options, "--dry-run"), await target.report(*options)]
    for report in reports:
        assert [count for what, count in report["changes"].items() if "visibility" in what] == ([] if is_told else [5])
    page = await target.api.post("/message/eventsync", {**LUNCH, "client_msg_no": messages[0]["client_msg_no"]})
    assert {each["event_key"] for each in page["data"]["events"]} == public


async def test_threads_are_copied_in_order_and_those_without_a_root_are_reported(
    target: Target, tmp_path: Path
) -> None:
    rows, lunch = sample_rows(), ChannelId(2, "lunch")
    roots = [each["message_id"] for each in rows[MESSAGES] if each["channel_key"] == "2:lunch"]
    for kind, name in ((2, "whole"), (12, "swarm")):
        add_log(rows, kind, name)
    rows["floors"] = [each | {"retention_through_seq": int(each["channel_id"] == "lunch")} for each in rows["floors"]]
    lost, of_agents = Thread(ChannelId(2, "whole"), 7), Thread(ChannelId(12, "swarm"), 7)
    order = [roots[4], roots[0], roots[3]]
    for number, thread in enumerate([*(Thread(lunch, each) for each in order), lost, of_agents], 1):
        add_log(rows, 13, thread.id, message_id=max(roots) + number)
        rows["floors"][-1]["retention_through_seq"] = 0
    options = write_export(tmp_path / "export", rows)
    for run_options in (["--dry-run"], [], []):
        report = await target.report(*options, *run_options, differs=True)
        assert [each["channel_id"] for each in report["differences"]] == [lost.id]
        assert [count for what, count in report["changes"].items() if "root is deleted" in what] == [1]
        assert doubts_of(report)["agent_groups"] == {"swarm": 1, of_agents.id: 1}
    assert [each["channel_id"] for each in report["channels"] if each["fault"]] == [lost.id]
    listed = await target.api.post("/user/call", {"uid": "alice", "call": "threads", "body": LUNCH})
    assert [int(each["root_message_id"]) for each in listed["threads"]] == order[::-1]


async def test_a_thread_whose_id_is_too_long_is_reported_and_its_chat_is_copied(target: Target, tmp_path: Path) -> None:
    rows, chat = sample_rows(), ChannelId(2, "g" * 25_000)
    add_log(rows, 2, chat.id, message_id=900)
    add_log(rows, 13, Thread(chat, 900).id, message_id=901)
    options = write_export(tmp_path / "export", rows)
    for run_options in (["--dry-run"], []):
        report = await target.report(*options, *run_options, differs=True)
        found = [(each["channel_id"], each["what"]) for each in report["differences"]]
        assert found == [(Thread(chat, 900).id, "not copied: no channel can have this id")]
    assert [each["new"]["messages"] for each in report["channels"] if each["channel_id"] == chat.id] == [1]
