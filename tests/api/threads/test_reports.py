"""Reported replies reach the moderators of their chat, and the operators."""

from urllib.parse import urlencode

import pytest

from tests.api.calls import GROUP, create_group, read_pages, send
from tests.api.threads.calls import as_channel, new_root, reply, set_member, text, texts
from tests.api.user_calls.users import User, code_of
from wukong.channel.schema import row_keys
from wukong.constants import ALL_GRANTS


@pytest.fixture
async def moderator(api):
    await create_group(api, "a", "b", "m", "n")
    await api.post("/channel/moderator_add", GROUP | {"uids": ["m", "n"]})
    await api.post("/channel/rules", GROUP | {"reports": "moderators"})
    return User(api, "m", grants=ALL_GRANTS)


async def reported(api, where, content, reporters="b", **fields):
    """Send a message and report it. Returns the fields that name it."""
    target = where | {"message_id": (await reply(api, where, content, **fields))["message_idstr"]}
    for uid in reporters:
        await User(api, uid, grants=ALL_GRANTS).call("report", **target)
    return target


def listed(page):
    return texts(each["message"] for each in page["reports"] + page.get("replies", []))


async def test_moderators_list_dismiss_and_recall_the_reported_replies_of_their_chat(api, moderator):
    thread = await new_root(api)
    first, second = await reported(api, thread, "one"), await reported(api, thread, "two", "bn")
    page = await moderator.in_group("reports")
    assert (page["reports"], [each["count"] for each in page["replies"]]) == ([], [2, 1])
    assert page["replies"][0]["message"].items() >= second.items()
    assert listed(await moderator.call("reports", **thread)) == ["two", "one"]
    await moderator.call("dismiss", **first)
    await moderator.call("recall", **second)
    assert [each["message"]["revoke"] for each in (await moderator.in_group("reports"))["replies"]] == [1]
    assert await code_of(User(api, grants=ALL_GRANTS), "dismiss", **second) == "not_moderator"
    for seq in (1, 2):
        await api.post("/message/report/close", as_channel(thread) | {"message_seq": seq})
    assert await moderator.in_group("reports") == {"reports": [], "more": False}
    prefix = row_keys.REPORTED_REPLY
    assert api.stack.node.state_of("g").scan(prefix, row_keys.prefix_end(prefix)) == []


async def test_the_cursor_leads_through_messages_and_replies_and_seqs_only_through_messages(api, moderator):
    old, new = await new_root(api), await new_root(api)
    for where, content in ((old, "5"), (new, "3"), (GROUP, "2"), (old, "4"), (GROUP, "1")):
        await reported(api, where, content)
    pages = [await moderator.in_group("reports", page_bytes=1)]
    while "next" in pages[-1]:
        pages.append(await moderator.in_group("reports", page_bytes=1, cursor=pages[-1]["next"]))
    assert [listed(page) for page in pages] == [[each] for each in "12345"]
    assert [page["more"] for page in pages] == [True, False, False, False, False]
    assert await moderator.in_group("reports", page_bytes=1, below=4) == pages[1]


async def test_no_page_shows_a_reply_of_a_moderator_or_of_a_hidden_thread(api, moderator):
    await api.post("/channel/rules", GROUP | {"history": "joined"})
    hidden = await new_root(api)
    await set_member(api, "late", is_member=True)
    await api.post("/channel/moderator_add", GROUP | {"uids": ["late"]})
    thread, late = await new_root(api), User(api, "late", grants=ALL_GRANTS)
    target = await reported(api, hidden, "hidden")
    for uid in "nb":
        await reported(api, thread, "by a moderator", "a", from_uid=uid)
    await reported(api, thread, "shown")
    await api.post("/channel/moderator_remove", GROUP | {"uids": ["n"]})
    await api.post("/channel/moderator_add", GROUP | {"uids": ["b"]})
    page = await late.in_group("reports", page_bytes=1)
    assert (listed(page), "next" in page) == (["shown"], False)
    assert listed(await moderator.in_group("reports")) == ["shown", "hidden"]
    assert await code_of(late, "dismiss", **target) == await code_of(late, "report", **target) == "message_not_found"


async def test_operators_lists_count_and_filter_replies_with_their_chat(api, moderator):
    threads = [await new_root(api) for _ in range(3)]
    for where, content in zip((GROUP, *threads, threads[2]), "12345", strict=True):
        await reported(api, where, content, "bn")
    await reported(api, await new_root(api, {"channel_id": "b", "channel_type": 1}), "elsewhere", "a")
    found = await api.get("/message/reports?channel_id=g&limit=3")
    while page := await api.get(f"/message/reports?channel_id=g&limit=3&cursor={found[-1]['cursor']}"):
        found += page
    assert texts(each["reported"] for each in found) == [*"1122334455"]
    assert found[-1].items() >= (as_channel(threads[2]) | {"message_seq": 2}).items()
    assert texts(await api.get(f"/message/reports?{urlencode(as_channel(threads[0]))}")) == ["2", "2"]
    assert texts(await api.get(f"/message/report/context?{urlencode(as_channel(threads[2]))}&message_seq=1")) == [*"45"]
    pages = await read_pages(api, "/message/reported?channel_id=g&limit=2", "next")
    assert [each["channel_total"] for page in pages for each in page["messages"]] == [5] * 5
    limited = await api.get("/message/reported?per_channel=2")
    assert ([each["channel_total"] for each in limited["messages"]], limited["total"]) == ([5, 5, 1], 6)


async def test_a_backend_reports_a_reply_by_the_users_own_id_of_the_thread(api):
    thread = await new_root(api, {"channel_id": "b", "channel_type": 1})
    await send(api, **thread, payload=text("rude"))
    for_b, both = (as_channel(thread | {"channel_id": name}) for name in ("a", "a@b"))
    await api.post("/message/report", for_b | {"message_seq": 1, "uid": "b"})
    await api.refused("/message/report", both | {"message_seq": 1, "uid": "c"})
    assert "both uids" in await api.refused("/message/report/close", for_b | {"message_seq": 1})
    assert texts(await api.get("/message/reports?channel_id=a@b&channel_type=1")) == ["rude"]
