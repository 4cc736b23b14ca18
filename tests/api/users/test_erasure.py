"""POST /user/erase: who may call it, what it leaves of a user, and how it continues after an interruption."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.api.calls import GROUP, OWN_TOKEN, Api, create_group, history, send
from tests.api.files.site import DATA, ERASURE_DELAY_S, id_of, running_site
from tests.api.users.test_forgetting import UID, kinds_of_rows
from tests.support.stack import NODE_ID, Stack
from wukong.api.access.audit_log import AuditLog
from wukong.api.access.auth import OperatorTokens
from wukong.api.admin.erasing import Erasing
from wukong.api.data.app_commands import AppCommands
from wukong.api.options import ApiOptions
from wukong.api.users import erasure
from wukong.channel.commands import CloseSession, EraseMessages, ForgetUser
from wukong.channel.messages.deletion import files
from wukong.channel.messages.messages import is_erased
from wukong.channel.schema.effects import SessionEnded
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.channel.users import forgetting

BACK_END = {"token": "of-a-back-end"}
LUNCH = ChannelId(2, "g")


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each request does as little as it can."""
    monkeypatch.setattr(erasure, "RUN_LIMIT_S", 0)
    monkeypatch.setattr(forgetting, "CHANNELS_PER_COMMAND", 1)


async def erase_pages(api: Api, uid: str = UID) -> AsyncIterator[dict]:
    """Follow the cursor, and yield each response."""
    yield (page := await api.post("/user/erase", {"uid": uid}))
    while page["cursor"]:
        yield (page := await api.post("/user/erase", {"uid": uid, "cursor": page["cursor"]}))


async def erase(api: Api, uid: str = UID) -> int:
    return sum([page["erased"] async for page in erase_pages(api, uid)])


async def write_everywhere(api: Api) -> list[ChannelId]:
    """Let the user write to groups and to a chat of two, react and log in. Returns their chats."""
    for name in "gabcdef":
        await create_group(api, "a", UID, channel_id=name)
        await send(api, from_uid=UID, channel_id=name)
    await send(api, from_uid=UID, channel_id="a", channel_type=1)
    liked = await send(api, from_uid="a")
    await api.post("/message/react", {**GROUP, "login_uid": UID, "message_id": liked["message_idstr"], "emoji": "x"})
    await api.post("/channel/blacklist_add", {**GROUP, "channel_id": "b", "uids": [UID]})
    await api.stack.connect(UID, 1)
    return [*(ChannelId(2, name) for name in "gabcdef"), stored_channel("a", 1, UID)]


async def stack_with_app_commands() -> Stack:
    stack = await Stack(slot_count=2).start()
    slots = stack.use_cases.slots
    stack.use_cases.erasing = Erasing(slots, AppCommands(slots, is_enabled=True))
    return stack


def count_readable(stack: Stack, chats: list[ChannelId]) -> int:
    return sum(each.from_uid == UID and not is_erased(each) for chat in chats for each in stack.messages(chat))


@pytest.mark.slow
async def test_one_request_erases_and_forgets_a_user_and_a_second_one_finds_nothing() -> None:
    async with Api() as api:
        chats = await write_everywhere(api)
        assert await api.post("/user/erase", {"uid": UID}) == {"erased": len(chats), "cursor": "", "pending_nodes": []}
        assert count_readable(api.stack, chats) == 0
        assert [effect.kicked for effect in api.stack.effects_of(SessionEnded)] == [True]
        assert (await api.get(f"/user/search?text={UID}"))["users"] == []
        other = (await history(api))["messages"][-1]
        assert (other["payload"], other.get("reactions")) == ("aGk=", None)
        assert await api.post("/user/erase", {"uid": UID}) == {"erased": 0, "cursor": "", "pending_nodes": []}


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
async def test_it_leaves_the_rows_that_erasing_and_forgetting_leave_also_if_it_starts_again_midway() -> None:
    async with Api(await stack_with_app_commands()) as api:
        await write_everywhere(api)
        await api.post("/erase", {"uid": UID, "reactions": True})
        await api.post("/user/forget", {"uid": UID})
        expected = kinds_of_rows(api.stack)
    for crash_after in range(1, 100, 3):
        async with Api(await stack_with_app_commands()) as api:
            chats, pages = await write_everywhere(api), erase_pages(api)
            last = [await anext(pages, {"cursor": ""}) for _ in range(crash_after)][-1]
            if last["cursor"]:
                await erase(api)
            assert (count_readable(api.stack, chats), kinds_of_rows(api.stack)) == (0, expected)
        if not last["cursor"]:
            break
    assert 16 < crash_after < 90, "memberships and messages take a request each"


@pytest.mark.slow
async def test_the_user_is_logged_out_before_the_first_message_is_erased(api: Api, monkeypatch) -> None:
    await write_everywhere(api)
    slots, kinds = api.stack.use_cases.slots, []
    execute = slots.execute_in_slot
    monkeypatch.setattr(slots, "execute_in_slot", lambda *given: kinds.append(type(given[1])) or execute(*given))
    await erase(api)
    assert kinds.index(ForgetUser) < kinds.index(EraseMessages)


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("stays_connected", [True, False])
async def test_what_a_user_sends_after_a_new_login_is_erased_too(api: Api, stays_connected: bool) -> None:
    chats, has_sent = await write_everywhere(api), False
    async for _ in erase_pages(api):
        if not has_sent and not count_readable(api.stack, chats):
            await api.stack.connect(UID, 2)
            has_sent = (await api.stack.client_sends(chats[-1], UID)).reason == 1
            if not stays_connected:
                await api.stack.execute(UID, CloseSession(UID, 2))
    assert has_sent
    assert count_readable(api.stack, chats) == 0
    assert await api.post("/user/onlinestatus", [UID]) == []


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
async def test_an_erasure_ends_with_advice_if_the_user_keeps_logging_in(api: Api) -> None:
    cursor = ""
    for number in range(1, 1_000):
        await api.stack.connect(UID, number)
        response = await api.call("POST", "/user/erase", {"uid": UID, "cursor": cursor})
        if not (cursor := response.body.get("cursor")):
            break
    assert (response.status, response.body["code"]) == (409, "user_active")
    assert "/user/ban" in response.body["msg"]


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
async def test_sent_replaced_and_unsent_files_go_a_page_at_a_time(tmp_path: Path, monkeypatch) -> None:
    async with running_site(tmp_path) as site:
        (sent, _), (_, edited), (others, _) = [await site.send_file(uid=uid) for uid in "aab"]
        await site.edit(edited, 0)
        for _ in range(5):
            await site.upload()
        target = await site.reserve()
        with monkeypatch.context() as patch:
            patch.setattr(files, "FILES_PER_COMMAND", 1)
            statuses = [await site.api.get("/file/status") async for _ in erase_pages(site.api, "a")]
        assert {each["totals"]["erased"]["files"] for each in statuses} == set(range(9))
        assert (await site.download(sent), await site.download(others)) == (404, DATA)
        assert (await site.request("PUT", target["uploadUrl"], data=DATA)).status >= 400
        await site.sweep_after(ERASURE_DELAY_S + 1)
        assert site.stored() == {id_of(others)}


async def test_the_back_end_needs_the_setting_and_its_requests_are_recorded(stack: Stack) -> None:
    tokens, changes = OperatorTokens(), AuditLog(NODE_ID, None, stack.clock)
    tokens.set_tokens(["of-an-operator"], OWN_TOKEN, [], [BACK_END["token"]])
    async with Api(stack, ApiOptions(operators=tokens, audit_log=changes)) as api:
        await stack.client_sends(chat := stored_channel("a", 1, UID), UID)
        refusal = await api.call("POST", "/user/erase", {"uid": UID}, headers=BACK_END)
        assert (refusal.status, count_readable(stack, [chat])) == (403, 1)
        assert "wukong.backendMayErase" in refusal.body["msg"]
        assert (await api.call("POST", "/user/erase", {"uid": "b"}, headers={"token": "of-an-operator"})).status == 200
        tokens.backend_may_erase = True
        assert (await api.call("POST", "/user/erase", {"uid": UID}, headers=BACK_END)).body["erased"] == 1
        assert (await api.call("POST", "/erase", {"uid": UID}, headers=BACK_END)).status == 403
    assert [(each.who, each.what, each.of, each.outcome) for each in changes.newest(9)] == [
        ("backendToken", "/user/erase", {"uid": UID}, "done"),
        ("managerToken", "/user/erase", {"uid": "b"}, "done"),
        ("backendToken", "/user/erase", {"uid": UID}, "refused"),
    ]


async def test_an_erasure_is_recorded_as_done_only_by_its_last_request(stack: Stack, small_pages: None) -> None:
    changes = AuditLog(NODE_ID, None, stack.clock)
    async with Api(stack, ApiOptions(operators=OperatorTokens(local_token=OWN_TOKEN), audit_log=changes)) as api:
        await write_everywhere(api)
        pages = [page async for page in erase_pages(api)]
    recorded = [(each.outcome, each.count) for each in changes.newest(99) if each.what == "/user/erase"]
    assert recorded == [("done", 1), ("unfinished", len(pages) - 1)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"uid": "____system"}, "system account"),
        ({"uid": "news"}, "system account"),
        ({"uid": "helper"}, "bot"),
        ({"uid": "helper", "cursor": "1-1-"}, "bot"),
        ({"uid": " "}, "uid is missing"),
        ({"uid": "a", **GROUP}, "unknown field"),
        *(({"uid": "a", "cursor": cursor}, "cursor") for cursor in ("0..0.0", "1-4-", "1-9-", "x-1-", "1-2-x")),
    ],
)
async def test_a_refused_request_erases_nothing(api: Api, body: dict, text: str) -> None:
    await api.post("/user/systemuids_add", {"uids": ["news"]})
    await api.post("/bot", {"uid": "helper", "url": "http://bot.invalid/"})
    await create_group(api, "a", "b")
    for uid in ("____system", "news", "helper", "a"):
        await send(api, from_uid=uid)
    refusal = await api.call("POST", "/user/erase", body)
    assert refusal.status == 400
    assert text in refusal.body["msg"]
    assert not any(map(is_erased, api.stack.messages(LUNCH)))
