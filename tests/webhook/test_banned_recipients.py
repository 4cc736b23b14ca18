"""msg.offline omits users who are banned from logging in."""

from collections.abc import Iterable
from unittest.mock import Mock

import pytest

from tests.webhook.backend import GROUP, OFFLINE_EVENT, FakeBackEnd
from tests.webhook.conftest import Make
from wukong.channel.commands import (
    BAN_USER,
    MUTE_USER,
    ChannelInfo,
    EraseMessages,
    PutChannel,
    PutCopy,
    RestrictUser,
    SetChat,
)
from wukong.channel.copies import COPY_USER
from wukong.channel.schema.ids import ChannelId, stored_channel
from wukong.channel.schema.rows import USER_SEND_BAN
from wukong.constants import PERSON
from wukong.limits import HOUR_MS
from wukong.webhook import offline_messages

SETTINGS = {"webhook_events": [OFFLINE_EVENT]}


async def test_only_a_ban_in_force_removes_a_user_from_both_lists(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offline_messages, "PAGE_UIDS", 2)
    monkeypatch.setattr(offline_messages, "is_banned", lookup := Mock(wraps=offline_messages.is_banned))
    env = await make(main := FakeBackEnd()).start(**SETTINGS)
    changes = {
        "banned": [RestrictUser("banned", BAN_USER, True)],
        "expired": [RestrictUser("expired", BAN_USER, True, 1), RestrictUser("expired", MUTE_USER, True)],
        "flagged": [PutChannel(ChannelId(PERSON, "flagged"), ChannelInfo(ban=True))],
        "lifted": [RestrictUser("lifted", BAN_USER, True), RestrictUser("lifted", BAN_USER, False)],
        "muted": [RestrictUser("muted", MUTE_USER, True)],
        "ordinary": [],
        "timed": [RestrictUser("timed", BAN_USER, True, env.node.now_ms + HOUR_MS)],
    }
    await env.execute(GROUP.id, PutChannel(GROUP, None, ["a", *changes], reset=True))
    for uid, commands in changes.items():
        await env.execute(GROUP.id, SetChat(GROUP, uid, True))
        for command in commands:
            await env.execute(uid, command)
    await env.send()
    await env.send(recipients=list(changes))
    await env.until_delivered()
    named = ["expired", "lifted", "muted", "ordinary"]
    assert [(each["to_uids"], each["muted_uids"]) for each in main.items(OFFLINE_EVENT)] == [(named, named)] * 2
    assert {call.args[2] for call in lookup.call_args_list} == changes.keys() - {"lifted", "ordinary"}


async def test_a_ban_stops_waiting_notifications_but_no_other_events(make: Make) -> None:
    env = await make(main := FakeBackEnd()).start()
    main.crash()
    await env.send(stored_channel("a", PERSON, "b"))
    await env.execute("b", RestrictUser("b", BAN_USER, True))
    main.recover()
    await env.until_delivered()
    assert (main.items(OFFLINE_EVENT), len(main.items("msg.notify"))) == ([], 1)


@pytest.mark.parametrize("is_erased", [False, True])
async def test_an_event_waits_for_a_ban_of_which_the_node_has_only_applied_the_copy(
    make: Make, monkeypatch: pytest.MonkeyPatch, is_erased: bool
) -> None:
    async def catch_up(groups: Iterable[int], timeout_s: float) -> None:
        assert list(groups) == [env.node.slot("b")]
        await env.execute("b", RestrictUser("b", BAN_USER, True))
        if is_erased:
            await env.execute(GROUP.id, EraseMessages(GROUP, False, "a", [2]))

    env = await make(main := FakeBackEnd()).start(**SETTINGS)
    await env.execute(GROUP.id, PutChannel(GROUP, None, ["a", "b", "c"], reset=True))
    await env.send()
    await env.until_delivered()
    monkeypatch.setattr(env.log, "barrier", catch_up)
    await env.execute(GROUP.id, PutCopy(COPY_USER, 1, ["b"], bytes((USER_SEND_BAN,))))
    await env.send()
    await env.until_delivered()
    assert [each["to_uids"] for each in main.items(OFFLINE_EVENT)] == [["b", "c"]] + ([] if is_erased else [["c"]])
