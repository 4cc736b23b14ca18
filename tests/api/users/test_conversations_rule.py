"""Compares conversation lists and read receipts with the reference model, after random requests for a group.

For longer runs: `python -m tests.api.users.test_conversations_rule SEED STEPS`.
"""

import asyncio
import sys
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

import pytest

from tests.api.calls import Api, history
from tests.channel.model import Model
from tests.channel.model_state import ADD, CLEAR, CLEAR_UNREAD, DELETE_CHAT, DENY, REMOVE, SET, SET_UNREAD
from tests.support.seeds import seeds
from tests.support.stack import NODE_ID, Stack, collect
from wukong.api.channels.channels import ChannelBody, CreateBody, ListBody, SubscribersBody
from wukong.api.messages import extras
from wukong.api.users.conversation_sync import (
    ByChannelsBody,
    ChannelKey,
    ConversationSync,
    ConversationSyncBody,
    StoredChannelKey,
    SyncMessagesBody,
    UidBody,
)
from wukong.api.users.conversations import ChangeConversationBody, Conversations
from wukong.channel import commands
from wukong.channel.commands import LIST_ALLOW, ChannelInfo, Command, PutChannel, SendMessage, UpdateList
from wukong.channel.messages.views.dialects import V2
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.constants import SYSTEM_UID

UIDS = ("ann", "ben", "cleo")
STEPS_PER_GROUP = 60


def random_request(stack: Stack, group: ChannelId, random: Random) -> tuple[Callable[..., Any], Any, Command]:
    """A route's handler, a body, and the command that the request stands for."""
    channels, conversations = stack.use_cases.channels, Conversations(stack.use_cases.chats)
    uid, some = random.choice(UIDS), random.sample(UIDS, random.randint(1, 2))
    unread, ban = random.choice((-1, 0, 1, 2, 3, 100)), random.randrange(2)
    name = group.id, group.type
    change, member = ChangeConversationBody(uid, *name, unread), SubscribersBody(*name, subscribers=[uid])
    listed, reset = ListBody(*name, [uid]), CreateBody(*name, reset=1, ban=ban, subscribers=some)
    frequent = [
        (
            partial(conversations.clear_unread, dialect=V2),
            change,
            commands.UpdateConversation(group, uid, CLEAR_UNREAD),
        ),
        (
            partial(conversations.set_unread, dialect=V2),
            change,
            commands.UpdateConversation(group, uid, SET_UNREAD, abs(unread)),
        ),
        (partial(conversations.delete, dialect=V2), change, commands.UpdateConversation(group, uid, DELETE_CHAT)),
        (channels.add_subscribers, member, PutChannel(group, add=[uid])),
        (channels.remove_subscribers, member, commands.RemoveMembers(group, [uid])),
        (channels.add_to_denylist, listed, UpdateList(group, DENY, ADD, [uid])),
        (channels.remove_from_denylist, listed, UpdateList(group, DENY, REMOVE, [uid])),
    ]
    rare = [
        (partial(channels.create, dialect=V2), reset, PutChannel(group, ChannelInfo(ban=bool(ban)), some, reset=True)),
        (channels.remove_all_subscribers, ChannelBody(*name), commands.RemoveAllMembers(group)),
        (channels.replace_denylist, listed, UpdateList(group, DENY, SET, [uid])),
        (channels.clear_denylist, ListBody(*name), UpdateList(group, DENY, CLEAR)),
        (channels.add_to_allowlist, listed, UpdateList(group, LIST_ALLOW, ADD, [uid])),
        (channels.remove_from_allowlist, listed, UpdateList(group, LIST_ALLOW, REMOVE, [uid])),
        (channels.delete, ChannelBody(*name), commands.Disband(group)),
        (partial(channels.set_info, dialect=V2), CreateBody(*name), PutChannel(group, ChannelInfo())),
    ]
    # Every other group has only readers who come and go, so that absences lie between unread messages.
    return random.choice(
        frequent * 2 + rare if int(group.id[1:]) % 2 else random.choices(frequent[:5], (1, 3, 1, 6, 3))
    )


def seqs(messages: Any) -> list[int]:
    return [message.message_seq for message in messages]


async def check_lists(stack: Stack, model: Model, group: ChannelId, uid: str, random: Random) -> None:
    lists, name, channel = ConversationSync(stack.use_cases.chats), group.id, model.channel(group)
    visible, whole = (
        model.conversation(group, uid, after_seq=0, unread_only=False, count=99, include_hidden=hidden)
        for hidden in (False, True)
    )
    assert whole is not None
    expected = (visible.unread, visible.read_seq, seqs(visible.messages)) if visible and visible.messages else None
    if visible and uid not in channel.inexact:
        received = [each for each in channel.chat[visible.read_seq :] if uid in each.members]
        assert visible.unread == len(received), "only messages that were sent to the user as a member are unread"
    for fields in ({}, {"version": 1 << 62}, {"only_unread": 1}):
        synced = await collect(lists.sync(ConversationSyncBody(uid, msg_count=99, **fields), V2))
        found = {each.channel_id: (each.unread, each.readed_to_msg_seq, seqs(each.recents)) for each in synced}.get(
            name
        )
        if not fields:
            assert found == expected
        elif found or (expected and expected[0]):
            assert found and expected and found[0] == expected[0], fields
    # Conversations without messages are listed too, deleted ones are not.
    is_listed = visible is not None and bool(visible.messages or not channel.conversations[uid].deleted)
    assert (name in [each.channel_id for each in await lists.channel_keys(UidBody(uid))]) == is_listed
    entries, _ = await stack.use_cases.full_scan.find_conversations(uid=uid, limit=500)
    counts = [entry.view.unread for entry in entries if entry.channel == group]
    assert counts == ([visible.unread] if visible and is_listed else []), "the console's list"
    # A requested channel is returned even if it was deleted. Former members get no later messages.
    (by_name,) = await collect(lists.sync_by_channels(ByChannelsBody(uid, [ChannelKey(name, 2)], 99)))
    assert seqs(by_name.recents) == seqs(whole.messages)
    first, count, order = random.choice((0, 0, 2, 3)), random.choice((-1, 0, 2, 99)), random.randrange(3)
    body = SyncMessagesBody(uid, [StoredChannelKey(name, 2, first)], count, order)
    (recents,) = await collect(lists.sync_messages(body))
    wanted = sorted((seq for seq in seqs(whole.messages) if seq >= first), reverse=order == 1)
    assert (recents.channel_id, recents.channel_type) == (name, 2)
    assert seqs(recents.messages) == wanted[: count if count > 0 else 15]
    own = [each.message.message_seq for each in channel.chat if each.message.from_uid == uid]
    assert recents.user_last_msg_seq == max(own, default=0)


async def check_receipts(stack: Stack, model: Model, group: ChannelId) -> None:
    """Readers received a message as members and then marked it as read. Its sender is never counted."""
    channel, name = model.channel(group), {"channel_id": group.id, "channel_type": group.type, "login_uid": SYSTEM_UID}
    async with Api(stack) as api:
        found = (await history(api, **name, extras=1))["messages"]
        # The history of a former member ends at their removal.
        own = (await history(api, **name | {"login_uid": UIDS[0]}, extras=1))["messages"]
        assert len(own) == len(found) or UIDS[0] not in channel.members()
        for seq, (message, stored) in enumerate(zip(found, channel.chat, strict=True), 1):
            has_read = {uid for uid, each in channel.conversations.items() if seq in each.receipts}
            readers = sorted(has_read - {stored.message.from_uid})
            others = channel.members() - has_read - {stored.message.from_uid}
            waiting = [uid for uid in others if channel.joined_after[uid] < seq]
            assert (await api.post("/message/readers", name | {"message_seq": seq}))["uids"] == readers
            counts = [message["message_extra"][field] for field in ("readed_count", "unread_count")]
            assert counts == [len(readers), len(waiting)], seq
            if seq <= len(own):
                assert own[seq - 1]["message_extra"]["readed"] == (UIDS[0] in has_read), seq


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(4)))
async def test_lists_and_receipts_match_the_model(seed: int, monkeypatch: pytest.MonkeyPatch, steps: int = 480) -> None:
    if seed % 2:
        monkeypatch.setattr(extras, "_RANGES_PER_COUNTER", 2)
    random = Random(seed)
    for step in range(steps):
        if step % (4 * STEPS_PER_GROUP) == 0:
            # Lists with many groups are slow to read.
            stack, model = await Stack(slot_count=1, timeout_ms=60_000).start(), Model(0)
            model.settings = stack.node.states[0].settings
            model.take_incarnation(NODE_ID, stack.node.incarnation, 0)
        group, reply = ChannelId(2, f"g{step // STEPS_PER_GROUP}"), Reply()
        stack.clock.ms += random.choice((0, 5, 3_000))
        if random.random() < 0.35:
            sender = random.choice((*UIDS, "staff", "staff"))
            sender = sender if sender in model.channel(group).members() else "staff"
            command: Command = SendMessage(group, False, sender, b"hi", trusted=True)
            reply = await stack.execute(group.id, command)
        else:
            handler, body, command = random_request(stack, group, random)
            await handler(body)
        print(step, command)
        model.apply(step + 1, NODE_ID, stack.clock.ms, command, reply)
        await check_lists(stack, model, group, random.choice(UIDS), random)
        if (step + 1) % STEPS_PER_GROUP == 0:
            await check_receipts(stack, model, group)


if __name__ == "__main__":
    asyncio.run(test_lists_and_receipts_match_the_model(int(sys.argv[1]), pytest.MonkeyPatch(), int(sys.argv[2])))
