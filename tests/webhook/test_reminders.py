"""msg.unread: outages of the backend, the stored state, and forgotten users."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.support.waiting import run_pending, until
from tests.webhook.backend import GROUP as CHANNEL
from tests.webhook.conftest import Make
from tests.webhook.unread_site import UNREAD, Site
from wukong.channel.commands import OP_SET, AnswerQuestion, BindBot, CloseSession, OpenSession
from wukong.channel.integrations import bot_queue
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import NEWEST_FORMAT, UNREAD_FORMAT
from wukong.channel.schema.row_keys import channel_part, prefix_end
from wukong.channel.schema.rows import UserRow
from wukong.webhook import dispatcher, unread_events
from wukong.webhook.transport import Outcome

DAY_S = 86_400
FIELDS = "uid", "message_seq", "is_first"


@pytest.fixture
async def site(make: Make, request: pytest.FixtureRequest) -> AsyncIterator[Site]:
    site = Site(make, getattr(request, "param", NEWEST_FORMAT))
    await site.env.start(webhook_events=[UNREAD], format=site.log_format)
    async with site.api:
        yield site


def tries_of(site: Site, uid: str) -> list[Any]:
    return [data for event, data, _ in site.back_end.tries if event == UNREAD and data["uid"] == uid]


def row_of(site: Site, uid: str) -> UserRow:
    return site.state.user(channel_part(CHANNEL), uid)


async def fail_for_b(site: Site, outcome: Outcome = Outcome.REFUSED) -> None:
    """Send a message whose event the backend rejects for b and accepts for c."""
    site.back_end.accepts = lambda event, data: data["uid"] != "b" or outcome
    await site.say()
    await site.pass_time()
    await until(lambda: tries_of(site, "b") and site.env.waiting == 1)
    site.back_end.taken.clear()


async def say_in_periods(site: Site, count: int) -> None:
    for _ in range(count):
        await site.say()
        await site.pass_time()


async def fill_groups(site: Site, prefix: str, count: int) -> None:
    """Queue one event for each of `count` hundred users."""
    for number in range(count):
        members = [f"{prefix}{number}-{each}" for each in range(100)]
        await site.post("/channel", channel_id=f"{prefix}{number}", subscribers=members)
        await site.say(channel_id=f"{prefix}{number}")
    await site.pass_time()


# -- outages --


@pytest.mark.slow
@pytest.mark.parametrize("outcome", [Outcome.REFUSED, Outcome.UNANSWERED, Outcome.CONNECTION_LOST, Outcome.UNREACHABLE])
async def test_an_attempted_event_keeps_its_id_and_all_later_messages_merge_into_one(
    site: Site, outcome: Outcome
) -> None:
    await site.post("/channel/subscriber_remove", subscribers=["c"])
    await fail_for_b(site, outcome)
    await say_in_periods(site, 14)
    assert site.env.waiting == 2
    assert len({(each["event_id"], each["is_first"]) for each in tries_of(site, "b")}) == 1
    site.back_end.recover()
    assert await site.events(*FIELDS) == [("b", 1, True), ("b", 15, False)]


@pytest.mark.slow
async def test_an_event_that_was_never_attempted_takes_in_the_later_messages(site: Site) -> None:
    await site.env.sender.pause(site.state.slot, 1)
    await say_in_periods(site, 3)
    assert await site.events(*FIELDS) == [("b", 3, True), ("c", 3, True)]


async def test_a_repeat_keeps_is_first_when_the_user_has_read_the_earlier_messages_meanwhile(site: Site) -> None:
    await site.say()
    await site.events()
    await fail_for_b(site)
    await site.post("/conversations/setUnread", uid="b", unread=1)
    site.back_end.recover()
    assert await site.events(*FIELDS) == [("b", 2, False)]
    await site.say()
    assert await site.firsts() == ["b"]


async def test_the_following_event_is_the_first_if_the_failing_one_is_cancelled(site: Site) -> None:
    await fail_for_b(site)
    await say_in_periods(site, 1)
    await site.post("/message/erase", message_seq=1)
    await until(lambda: tries_of(site, "b")[-1]["message_seq"] == 2)
    site.back_end.recover()
    assert await site.events(*FIELDS) == [("b", 2, True), ("c", 2, False)]


async def test_a_streamed_answer_that_merges_with_an_earlier_message_is_named(site: Site) -> None:
    await fail_for_b(site)
    await site.env.execute(0, BindBot("c", OP_SET, "http://127.0.0.1:1/"))
    await site.say("question")
    ((question_id, _),) = bot_queue.list_questions(site.state, "c", after_id=0, limit=1)
    await site.env.execute("g", AnswerQuestion("c", question_id, b"{}", "answer", is_partial=True))
    await site.env.execute("g", AnswerQuestion("c", question_id, b'{"content":"42"}', "answer"))
    await site.pass_time()
    site.back_end.recover()
    assert await site.events("uid", "text") == [("a", "42"), ("b", "42"), ("b", "hi")]


@pytest.mark.slow
async def test_a_failing_event_is_set_aside_only_after_a_day_and_can_be_repeated(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatcher, "REMINDER_RETRY_SHARE", 0)
    await fail_for_b(site)
    for _ in range(8):
        await site.say(channel_id="d", channel_type=1)
        await site.pass_time(DAY_S // 9)
        count = len(tries_of(site, "b"))
        await until(lambda count=count: len(tries_of(site, "b")) > count + 1 and site.env.waiting == 1)
    assert (await site.api.get("/webhook/refused"))["refused"] == []
    await site.events(after_s=DAY_S // 9)
    assert [each["from_uid"] for each in (await site.api.get("/webhook/refused"))["refused"]] == ["b"]
    site.back_end.recover()
    await site.api.post("/webhook/refused/repeat", {"all": True})
    assert await site.events(*FIELDS) == [("b", 1, True)]
    assert len({each["event_id"] for each in tries_of(site, "b")}) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "fields"),
    [
        ("/conversations/clearUnread", {"uid": "b"}),
        ("/conversations/delete", {"uid": "b"}),
        ("/channel/subscriber_remove", {"subscribers": ["b"]}),
        ("/channel/delete", {}),
        ("/retention/set", {"count": 1}),
    ],
)
async def test_retries_end_when_the_user_no_longer_needs_the_event(site: Site, path: str, fields: Any) -> None:
    await fail_for_b(site)
    await site.say(payload={"type": 1002})
    await site.post(path, **fields)
    if "retention" in path:
        await site.post("/retention/run")
    assert await site.events() == []
    assert (row_of(site, "b").reminder_ids, row_of(site, "b").reminded) == ((), None)


async def test_a_failing_event_does_not_block_another_chat_of_its_user(site: Site) -> None:
    site.back_end.accepts = lambda event, data: data["channel_id"] != "g"
    await say_in_periods(site, 1)
    other = next(name for name in map(str, range(99)) if site.env.node.state_of(name) is site.state)
    await site.post("/channel", channel_id=other, subscribers=["b"])
    await site.say(channel_id=other)
    await site.pass_time()
    await until(lambda: site.back_end.taken)


async def test_a_new_leader_repeats_only_the_failing_event_with_the_same_id_and_is_first(site: Site) -> None:
    await fail_for_b(site)
    await say_in_periods(site, 3)
    await until(lambda: site.env.waiting == 2)
    site.env.lead(False)
    await run_pending()
    site.back_end.taken.clear()
    site.back_end.recover()
    site.env.lead(True)
    assert await site.events(*FIELDS) == [("b", 1, True), ("b", 4, False)]
    assert len({each["event_id"] for each in tries_of(site, "b")}) == 2


async def test_an_accepted_event_whose_record_got_lost_is_repeated_as_it_was(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(unread_events, "_finish", lambda *arguments: site.env.lead(False))
        await site.post("/channel/subscriber_remove", subscribers=["c"])
        await say_in_periods(site, 1)
        await until(lambda: site.back_end.taken and not site.env.node.leads(0))
    site.env.lead(True)
    first, second = await site.events("event_id", *FIELDS)
    assert first == second and first[1:] == ("b", 1, True)


@pytest.mark.parametrize("site", [UNREAD_FORMAT], indirect=True)
async def test_events_and_checks_that_are_pending_at_the_upgrade_are_delivered(site: Site) -> None:
    site.back_end.accepts = lambda event, data: Outcome.UNREACHABLE
    await site.post("/channel/subscriber_remove", subscribers=["c"])
    await say_in_periods(site, 2)
    await until(lambda: site.back_end.tries)
    await site.say()
    await site.set(format=NEWEST_FORMAT)
    site.back_end.recover()
    await site.env.until_delivered()
    assert await site.events(*FIELDS) == [("b", 1, True), ("b", 2, False), ("b", 3, False)]
    assert len({each["event_id"] for each in tries_of(site, "b")}) == 3


@pytest.mark.slow
@pytest.mark.parametrize("site", [UNREAD_FORMAT], indirect=True)
async def test_an_event_that_fails_during_the_upgrade_is_not_overtaken_by_the_following_one(site: Site) -> None:
    await site.post("/channel/subscriber_remove", subscribers=["c"])
    site.back_end.accepts = lambda event, data: Outcome.UNREACHABLE
    await say_in_periods(site, 1)
    await until(lambda: site.back_end.tries)
    await site.set(format=NEWEST_FORMAT)
    site.back_end.accepts = lambda event, data: data["message_seq"] != 1
    await say_in_periods(site, 2)
    tries_count = len(site.back_end.tries)
    await until(lambda: len(site.back_end.tries) > tries_count + 3)
    site.back_end.recover()
    await site.env.until_delivered()
    assert await site.events(*FIELDS) == [("b", 1, True), ("b", 3, False)]


# -- many events --


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, pytest.param(30, marks=pytest.mark.slow)])
async def test_many_failing_events_that_hang_leave_room_for_all_other_events(site: Site, count: int) -> None:
    await site.set(webhook_events=[UNREAD, "msg.notify", "msg.offline"])
    site.back_end.accepts = lambda event, data: event != UNREAD or not data["uid"].startswith("bad")
    await fill_groups(site, "bad", count)
    await until(lambda: len({data["uid"] for event, data, _ in site.back_end.tries if event == UNREAD}) == 100 * count)
    hanging, post = [], site.back_end.post

    async def hang_if_failing(event: str, body: bytes, headers: Any) -> None:
        if event == UNREAD and b'"bad' in body:
            hanging.append(body)
            await asyncio.Future()
        await post(event, body, headers)

    site.back_end.post = hang_if_failing
    await until(lambda: len(hanging) >= 16)
    await say_in_periods(site, 1)
    await until(lambda: all(site.back_end.seqs("g", event) for event in (UNREAD, "msg.notify", "msg.offline")))
    assert len(hanging) < 32


async def test_an_event_that_keeps_breaking_the_connection_does_not_look_like_an_outage(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    await fail_for_b(site, Outcome.CONNECTION_LOST)
    await until(lambda: len(tries_of(site, "b")) > 2 * dispatcher.CONNECTION_LOSSES_IN_A_ROW)
    pauses = []
    monkeypatch.setattr(dispatcher, "backoff_s", lambda *arguments: pauses.append(arguments) or 3_600)
    await until(lambda: pauses)
    await say_in_periods(site, 1)
    await until(lambda: site.back_end.taken)


@pytest.mark.slow
async def test_the_backlog_of_an_outage_is_sent_at_a_limited_rate_and_new_events_overtake_it(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatcher, "UNPROVEN_PAUSE_S", 3_600)
    site.back_end.accepts = lambda event, data: Outcome.UNREACHABLE
    await say_in_periods(site, 1)
    await until(lambda: site.back_end.tries)
    await fill_groups(site, "late", 10)
    site.back_end.recover()
    await until(lambda: len(site.back_end.taken) >= 32)
    await say_in_periods(site, 1)
    await until(lambda: 2 in site.back_end.seqs("g", UNREAD))
    assert len(site.back_end.taken) < 300


async def test_the_pause_of_a_failing_event_grows_with_the_time_for_which_it_has_failed(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits_s: Counter[float] = Counter()
    monkeypatch.setattr(dispatcher, "backoff_s", lambda count, first_s, limit_s, rng: limits_s.update([limit_s]) or 0)
    await fail_for_b(site)
    await until(lambda: limits_s)
    for seconds, limit_s in ((1_000, 100), (20_000, 600)):
        site.clock.advance(seconds)
        await until(lambda limit_s=limit_s: round(max(limits_s)) == limit_s)


# -- the first event, and the stored state --


@pytest.mark.parametrize("is_ban", [True, False], ids=["ban", "block"])
async def test_the_first_event_after_a_ban_or_block_is_marked(site: Site, is_ban: bool) -> None:
    fields = {"uid": "b"} if is_ban else {"channel_id": "b", "channel_type": 1, "uids": ["a"]}
    await site.api.post("/user/ban" if is_ban else "/channel/blacklist_add", fields)
    await site.say()
    assert await site.firsts() == ["c"]
    await site.api.post("/user/unban" if is_ban else "/channel/blacklist_remove", fields)
    await site.say()
    assert await site.firsts() == ["b"]


async def test_a_mention_by_a_blocked_sender_does_not_make_an_event_the_first(site: Site) -> None:
    await site.post("/channel/blacklist_add", channel_id="b", channel_type=1, uids=["x"])
    await site.say()
    await site.events()
    await site.say("hi", "b", "c", from_uid="x")
    await site.say()
    assert await site.firsts() == ["c"]


async def test_nothing_of_the_events_stays_in_a_chat_that_has_been_read(site: Site) -> None:
    def stored_keys() -> list[bytes]:
        return [key for key, _ in site.state.scan(b"") if key[:1] not in b"Mi" and not key.startswith(b"Cc")]

    keys = None
    for _ in range(3):
        await site.say()
        await site.events()
        assert row_of(site, "b").reminded
        await site.read("b")
        await site.post("/conversations/delete", uid="c")
        assert [(row_of(site, uid).reminder_ids, row_of(site, uid).reminded) for uid in "bc"] == [((), None)] * 2
        assert stored_keys() == (keys := keys or stored_keys())


# -- forgotten users --


async def test_forgetting_deletes_the_waiting_events_and_leaves_only_a_digest(site: Site) -> None:
    uid = "somebody.example.com"
    await site.post("/channel/subscriber_add", subscribers=[uid])
    await site.say()
    await site.events()
    site.back_end.accepts = lambda event, data: Outcome.UNREACHABLE
    await site.env.sender.pause(site.state.slot, 1)
    await say_in_periods(site, 2)
    await site.api.post("/user/forget", {"uid": uid})
    states = site.env.node.states
    assert [row for each in states for row in each.scan(b"") if uid.encode() in b"".join(row)] == []
    marks = row_keys.SUSPENDED_REMINDERS
    assert sum(len(each.scan(marks, prefix_end(marks))) for each in states) == 1


@pytest.mark.slow
@pytest.mark.parametrize("way", ["token", "token and logout", "login", "login and logout"])
async def test_a_forgotten_user_gets_events_again_after_a_token_or_a_login(site: Site, way: str) -> None:
    await site.api.post("/user/token", {"uid": "b", "token": "old"})
    await site.env.execute("b", OpenSession("b", 1, 0, "d", b""))
    await site.api.post("/user/forget", {"uid": "b"})
    await site.post("/channel/subscriber_add", subscribers=["b"])
    await site.say(channel_id="b", channel_type=1)
    await site.say()
    assert await site.events() == [("c", 1)]
    if way.startswith("token"):
        await site.api.post("/user/token", {"uid": "b", "token": "new"})
    else:
        await site.env.execute("b", OpenSession("b", 2, 0, "d", b""))
    if way == "token and logout":
        await site.api.post("/user/device_quit", {"uid": "b", "device_flag": -1})
    elif way == "login and logout":
        await site.env.execute("b", CloseSession("b", 2))
    await site.say(channel_id="b", channel_type=1)
    assert await site.events(*FIELDS) == [("b", 2, True)]
