"""Recipients, content and timing of msg.unread. tests/simulation/unread adds failures of nodes."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.api.calls import GROUP, send
from tests.support.waiting import run_pending, until
from tests.webhook.backend import GROUP as CHANNEL
from tests.webhook.backend import FakeBackEnd
from tests.webhook.conftest import Make
from tests.webhook.unread_site import DELAY_S, UNREAD, Site
from wukong.channel.commands import OP_SET, AddUnreadEvents, AnswerQuestion, BindBot, PutChannel
from wukong.channel.integrations import bot_queue
from wukong.channel.integrations.unread_checks import due_checks
from wukong.channel.schema.row_keys import channel_part
from wukong.limits import MAX_STRING_BYTES
from wukong.webhook import unread_checker
from wukong.webhook.transport import Outcome

pytestmark = pytest.mark.slow


@pytest.fixture
async def site(make: Make) -> AsyncIterator[Site]:
    site = Site(make)
    await site.env.start(webhook_events=[UNREAD])
    async with site.api:
        yield site


async def test_ten_quick_messages_give_each_other_member_one_event_after_the_delay(site: Site) -> None:
    for number in range(10):
        await site.say(f"text {number}")
        await site.pass_time(5)
    assert await site.events(after_s=DELAY_S - 51) == []
    assert site.env.sender.backlog_records() == 0, "a check that waits is no backlog"
    fields = "uid", "channel_id", "channel_type", "from_uid", "message_seq", "text", "is_first"
    assert await site.events(*fields, after_s=2) == [(uid, "g", 2, "a", 10, "text 9", True) for uid in "bc"]
    assert await site.events() == []
    assert not due_checks(site.state, 1 << 60, limit=1)


async def test_each_message_has_half_the_delay_to_be_read(site: Site) -> None:
    await site.say()
    await site.pass_time(DELAY_S // 2 + 1)
    await site.say()
    assert await site.events(after_s=DELAY_S // 2) == [("b", 1), ("c", 1)]
    await site.read("b")
    assert await site.events() == [("c", 2)]


async def test_a_chat_of_two_is_named_after_the_other_user_and_the_system_account_has_no_uid(site: Site) -> None:
    await site.say(channel_id="b", channel_type=1)
    await site.say(from_uid="")
    assert await site.events("uid", "channel_id", "from_uid") == [
        ("a", "g", ""),
        ("b", "a", "a"),
        ("b", "g", ""),
        ("c", "g", ""),
    ]


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        ("/conversations/clearUnread", {}),
        ("/conversations/delete", {}),
        ("/conversations/set", {"muted": 1}),
        ("/channel/subscriber_remove", {"subscribers": ["b"]}),
        ("/channel/blacklist_add", {"uids": ["b"]}),
        ("/channel/blacklist_add", {"channel_id": "b", "channel_type": 1, "uids": ["a"]}),
        ("/user/ban", None),
        ("/user/forget", None),
    ],
)
@pytest.mark.parametrize("is_queued", [False, True], ids=["before the check", "while the back end is down"])
async def test_a_change_before_the_request_cancels_the_event(
    site: Site, path: str, fields: Any, is_queued: bool
) -> None:
    await site.say()
    if is_queued:
        site.back_end.accepts = lambda event, data: Outcome.UNREACHABLE
        await site.pass_time()
        await until(lambda: site.back_end.tries)
    await site.api.post(path, {"uid": "b"} | ({} if fields is None else GROUP | fields))
    await until(lambda: not site.back_end.in_progress)
    site.back_end.recover()
    assert await site.events() == [("c", 1)]


async def test_an_event_names_the_newest_message_that_is_not_recalled_erased_expired_or_blocked(site: Site) -> None:
    await site.say()
    await site.say(from_uid="x")
    await site.post("/message/revoke", message_id=(await send(site.api))["message_idstr"], login_uid="a")
    await site.post("/message/erase", message_seq=await site.say())
    await site.say(expire=30)
    await site.say(header={"sync_once": 1})
    await site.say(header={"no_persist": 1})
    await site.post("/channel/blacklist_add", channel_id="b", channel_type=1, uids=["x"])
    assert await site.events() == [("b", 1), ("c", 2)]


async def test_nobody_hears_of_messages_from_before_they_joined_or_answered(site: Site) -> None:
    await site.say()
    await site.say(from_uid="b")
    await site.post("/channel/subscriber_remove", subscribers=["c"])
    await site.post("/channel/subscriber_add", subscribers=["c", "d"])
    assert await site.events() == [("a", 2)]


async def test_a_live_room_and_a_disbanded_group_have_no_events(site: Site) -> None:
    await site.post("/channel", channel_type=9, subscribers=["a", "b"])
    await site.say(channel_type=9)
    await site.say()
    await site.post("/channel/delete")
    assert await site.events() == []


async def test_in_a_muted_chat_only_mentions_count_and_a_mention_is_named_before_later_messages(site: Site) -> None:
    await site.mute("b")
    await site.say("hi", "b", "c")
    await site.say()
    assert await site.events() == [("b", 1), ("c", 1)]
    await site.say()
    assert await site.events() == [("c", 3)]
    await site.say("hi", "all")
    assert await site.events() == [("b", 4), ("c", 4)]


@pytest.mark.parametrize("count", [500, pytest.param(100_000, marks=pytest.mark.slow)])
async def test_in_a_large_group_only_mentions_by_name_count_and_no_member_list_is_read(
    site: Site, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    members = [f"u{number:05}" for number in range(count)]
    for start in range(0, count, 500):
        await site.env.execute("g", PutChannel(CHANNEL, None, members[start : start + 500]))
    assert site.state.peek_head(channel_part(CHANNEL)).members == count + 3
    await site.say("hi", "all")
    await site.say("hi", "b", "stranger")
    await site.say("hi", "all")
    scan, scanned = site.state.scan, []
    monkeypatch.setattr(site.state, "scan", lambda *keys, **more: scanned.extend(rows := scan(*keys, **more)) or rows)
    assert await site.events() == [("b", 2)]
    assert len(scanned) < 30
    for start in range(0, 450, 90):
        await site.say("hi", *members[start : start + 90])
    assert [uid for uid, _ in await site.events()] == members[:450]


async def test_a_group_of_200_gets_events_also_after_many_have_left(site: Site) -> None:
    members = [f"u{number:03}" for number in range(700)]
    await site.post("/channel/subscriber_add", subscribers=members)
    await site.say()
    await site.post("/channel/subscriber_remove", subscribers=members[:503])
    assert [uid for uid, _ in await site.events()] == ["b", "c", *members[503:]]


async def test_the_first_event_since_reading_of_a_day_and_about_a_mention_are_marked(site: Site) -> None:
    await site.say()
    assert await site.firsts() == ["b", "c"]
    await site.read("b")
    await site.say()
    assert await site.firsts() == ["b"]
    await site.say("hi", "c")
    assert await site.firsts() == ["c"]
    await site.say("again", "c")
    assert await site.firsts() == [], "a troll causes no mail every minute"
    await site.pass_time(86_400)
    await site.say()
    assert await site.firsts() == ["b", "c"]


async def test_messages_that_caused_no_event_do_not_cost_the_first_one(site: Site) -> None:
    await site.set(webhook_events=["msg.change"])
    await site.say("before the event was on")
    await site.set()
    await site.mute("b")
    await site.say()
    assert await site.firsts() == ["c"]
    await site.mute("b", False)
    await site.say()
    assert await site.firsts() == ["b"]


@pytest.mark.parametrize(
    ("payload", "text"),
    [
        ({"type": 1, "content": "好" * 300}, "好" * 200),
        ({"type": 8, "name": "Invoice1041.pdf", "url": "https://files.example/secret"}, "Invoice1041.pdf"),
        ({"type": 2, "name": "a.png", "content": "Look"}, "Look"),
        ({"type": 100, "name": "internal", "content": {"a": 1}}, ""),
        ({"type": 1, "content": "cut \ud83d"}, "cut "),
        ([1], ""),
    ],
)
async def test_the_text_is_what_a_user_would_read(site: Site, payload: Any, text: str) -> None:
    await site.say(payload=payload)
    assert await site.events("text") == [(text,)] * 2


@pytest.mark.parametrize(
    ("kind", "shown"), [(2, 2), (1002, 1002), (None, 0), ("2", 0), (True, 0), (2.5, 0), ([2], 0), (-1, 0), (1 << 70, 0)]
)
async def test_an_event_has_the_type_of_the_payload_if_that_is_a_number(site: Site, kind: Any, shown: int) -> None:
    await site.say(payload={"type": kind, "name": "IMG_4102.jpg"}, header={"red_dot": 1})
    assert await site.events("payload_type") == [(shown,)] * 2


async def test_only_notices_without_a_red_dot_cause_no_event_and_they_do_not_cost_the_first_one(site: Site) -> None:
    for kind in (1000, 1002, 2000):
        await site.say(payload={"type": kind, "content": "{0} has joined", "mention": {"uids": ["b"]}})
    assert await site.events() == []
    await site.say("the meeting has moved")
    await site.say(payload={"type": 1002})
    assert await site.events("text", "is_first") == [("the meeting has moved", True)] * 2
    for kind, red_dot in ((999, 0), (2001, 0), (1002, 1)):
        seq = await site.say(payload={"type": kind}, header={"red_dot": red_dot})
        assert await site.events() == [("b", seq), ("c", seq)]


@pytest.mark.parametrize("answer_s", [1, 3 * DELAY_S])
async def test_a_streamed_answer_has_one_event_after_its_end_and_the_bot_has_none(site: Site, answer_s: int) -> None:
    await site.env.execute(0, BindBot("c", OP_SET, "http://127.0.0.1:1/"))
    await site.say("question")
    await site.read("b")
    ((question_id, _),) = bot_queue.list_questions(site.state, "c", after_id=0, limit=1)
    await site.env.execute("g", AnswerQuestion("c", question_id, b"{}", "answer", is_partial=True))
    assert await site.events(after_s=answer_s) == []
    await site.env.execute("g", AnswerQuestion("c", question_id, b'{"content":"42"}', "answer"))
    assert await site.events("uid", "text", "is_first") == [("a", "42", True), ("b", "42", True)]
    assert await site.events() == []


async def test_a_message_that_enters_a_period_while_it_is_checked_is_not_lost(site: Site) -> None:
    await site.say()
    (check,) = due_checks(site.state, 1 << 60, limit=1)
    await site.say()
    assert (await site.env.execute("g", AddUnreadEvents(*check, ["b"], True))).duplicate
    assert await site.events() == [("b", 2), ("c", 2)]


async def test_a_shorter_delay_applies_to_the_next_message(site: Site) -> None:
    await site.say()
    await site.set(unread_after_s=10)
    await site.say()
    assert await site.events(after_s=11) == [("b", 2), ("c", 2)]
    assert await site.events() == [("b", 1), ("c", 1)]


async def test_checks_end_without_events_once_the_event_is_off(site: Site) -> None:
    await site.say()
    await site.set(webhook_events=["msg.change"])
    assert await site.events() == []
    assert not due_checks(site.state, 1 << 60, limit=1)


async def test_nothing_is_queued_by_default(make: Make) -> None:
    env = await make(FakeBackEnd()).start()
    await env.send()
    await run_pending()
    assert not any(state.slot_row.next_check_s for state in env.node.states)


@pytest.mark.parametrize(("id_bytes", "uid_bytes"), [(MAX_STRING_BYTES, 3), (1, MAX_STRING_BYTES)])
async def test_a_group_of_200_with_the_longest_ids_gets_its_events(site: Site, id_bytes: int, uid_bytes: int) -> None:
    chat, members = {"channel_id": "h" * id_bytes}, [str(number).zfill(uid_bytes) for number in range(200)]
    for start in range(0, len(members), 2):
        await site.post("/channel/subscriber_add", **chat, subscribers=members[start : start + 2])
    await site.say(**chat)
    assert [uid for uid, _ in await site.events()] == members


async def test_a_round_reads_each_due_check_once_in_several_pages(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unread_checker, "_CHECKS_PER_READ", 2)
    for number in range(40):
        await site.say(channel_id=f"u{number:02}", channel_type=1)
    assert await site.events("uid") == [(f"u{number:02}",) for number in range(40)]
    assert site.env.commands(AddUnreadEvents) == 40
