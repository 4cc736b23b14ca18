"""Compares what `async for` delivers with a model of docs/promise.md, for both ways of catching up.

A seed fixes the steps and the page sizes, but not the timing. Run more seeds with SEEDS=1-200.
"""

import asyncio
import contextlib
import uuid
from collections import defaultdict
from copy import deepcopy
from functools import partial
from random import Random

import pytest

from tests.client.embedded_node import EmbeddedNode
from tests.support.cluster import running_cluster
from tests.support.seeds import seeds
from tests.support.server import FixedPorts, changed, short_chat_pages
from tests.support.waiting import TIMEOUT_S, until
from wukong.client import (
    AdminClient,
    ApiError,
    ApiUnavailable,
    Backoff,
    ChannelType,
    ClientLimits,
    HttpSyncProvider,
    State,
    connect,
    sign_token,
    sync,
    thread_channel,
)
from wukong.client.catch_up import changes, chat_list, recovery, replies

GROUP, PERSON, ROOMS = ChannelType.GROUP, ChannelType.PERSON, (ChannelType.LIVE, ChannelType.TEMP)
SECRET, TOKEN = "a secret that signs the tokens of this test", "an-operator-s-token"
SETTINGS = {
    "tokenAuthOn": True,
    "managerToken": TOKEN,
    "conversation": {"userMaxCount": 2},
    "wukong": {"userCalls": ["read"], "tokenSecret": SECRET, "slotCount": 3},
}
NO_RATE_LIMIT = changed("wukong.limits.CALL_UNITS_AT_ONCE", 100_000)
STEPS_COUNT = 100
REPLIES = "replies"
"""The replies in all threads of a chat have the key (channel_id, channel_type, REPLIES)."""


def short_server_pages(seed):
    random = Random(seed)
    code = NO_RATE_LIMIT + short_chat_pages(random.randint(1, 5))
    return code + changed("wukong.api.user_calls.messages.commands.MESSAGES_LIMIT_COUNT", random.randint(1, 5))


async def retry(method, *arguments, **options):
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            with contextlib.suppress(ApiUnavailable):
                return await method(*arguments, **options)
            await asyncio.sleep(0.05)


class User:
    """A user's program, and the ids of the messages that it may and must receive in each chat."""

    def __init__(self, uid, admin, nodes, random, *, calls):
        self.uid, self.admin, self.nodes, self.random, self.calls = uid, admin, nodes, random, calls
        self.allowed, self.required, self.received = defaultdict(set), defaultdict(set), defaultdict(list)
        self.read_ids = {}
        # Commands are (channel_id, message_id). A restarted program may repeat those of its previous run.
        self.due_commands, self.commands, self.commands_of_run = set(), set(), []
        # Those from before a run with start="now". If it ends before it has acknowledged them, the next run gets them.
        self.old_commands = set()
        # By id: the text of each reply as the program has it, and the edits that its present run must receive.
        self.texts, self.due_texts, self.early_edits = {}, {}, []
        self.client = self.reader = None
        self.first_start, self.has_missed_rollback = None, False
        self.saved = {"positions": {}}
        self.has_network, self.is_reading = asyncio.Event(), asyncio.Event()

    def __repr__(self):
        return self.uid

    async def address(self):
        await self.has_network.wait()
        return f"127.0.0.1:{self.random.choice(self.nodes).tcp_port}"

    async def read(self):
        async for message in self.client:
            if message.sync_once:
                command = message.channel_id, message.message_id
                if self.start == "now" or command not in self.old_commands:
                    self.commands.add(command)
                self.commands_of_run.append(command)
            elif message.is_change:
                key = message.channel_id, message.channel_type, REPLIES
                if message.message_id in self.required[key].difference(self.received[key]):
                    self.early_edits.append(message)
                self.texts[message.message_id] = message.text
            elif message.thread_root_message_id:
                self.texts[message.message_id] = message.text
                self.received[message.channel_id, message.channel_type, REPLIES].append(message.message_id)
            else:
                self.received[message.channel_id, message.channel_type].append(message.message_id)
            await self.is_reading.wait()

    async def resume(self):
        self.has_network.set()
        self.is_reading.set()
        if self.client is not None:
            if self.has_missed_rollback:
                # An exception of python-reference.md: a message that arrives before the list can overtake missed ones.
                await until(lambda: self.client.error or self.client.state is State.SYNCED)
            self.has_missed_rollback = False
            return
        # With HTTP, a resumed program needs "unread" for the chats without a position, and loses their read messages.
        start = self.first_start if self.calls or "epoch" not in self.saved else "unread"
        for chat, read_id in self.read_ids.items():
            if not self.calls and chat not in self.saved["positions"]:
                self.required[chat] = {each for each in self.required[chat] if each > read_id}
        provider = None if self.calls else HttpSyncProvider(self.admin, self.uid)
        self.commands_of_run, self.start = [], start
        self.client = await connect(
            self.address,
            self.uid,
            token=sign_token(SECRET, self.uid),
            calls=self.calls,
            edits=self.calls,
            sync=provider,
            commands=provider,
            start=start,
            retry_first=True,
            gap_wait_s=0.02,
            backoff=Backoff(base_s=0.01, cap_s=0.2),
            limits=ClientLimits(receive_count=self.random.choice([2, 1_000])),
            **self.saved,
        )
        self.reader = asyncio.create_task(self.read())

    async def stop(self):
        if self.client is not None:
            await self.client.close()
            self.is_reading.set()
            await self.reader
            self.saved = {"positions": self.client.positions, "epoch": self.client.epoch}
            self.client, self.has_missed_rollback, self.due_texts = None, False, {}

    def missing(self):
        chats = {chat: rest for chat, ids in self.required.items() if (rest := ids.difference(self.received[chat]))}
        if self.calls and len(self.required) > chat_list.NEWEST_LIMIT_COUNT:
            # The list may omit a chat that is read, so the program gets only its replies.
            chats = {chat: ids for chat, ids in chats.items() if max(ids) > self.read_ids.get(chat, 0)}
        return chats or self.due_commands - self.commands or self.due_texts.items() - self.texts.items()

    async def check(self):
        await self.resume()
        with contextlib.suppress(TimeoutError):
            await until(lambda: self.client.error or (self.client.state is State.SYNCED and not self.missing()))
        assert self.client.error is None
        assert not self.missing(), f"{self} has missed {self.missing()}"
        assert not self.early_edits, f"{self} has edits that came before their replies"
        assert self.commands <= self.due_commands, f"{self} has commands from before its start"
        for sender in {sender for sender, _ in self.commands}:
            commands = [each for each in self.commands_of_run if each[0] == sender]
            assert commands == sorted(set(commands)), f"{self} has duplicate commands or a wrong order"
        for chat, ids in self.received.items():
            assert ids == sorted(set(ids)), f"{self} has duplicates or a wrong order in {chat}"
            assert set(ids) <= self.allowed[chat], f"{self} has messages from an absence or before its start in {chat}"


class Site:
    """The steps of a run. Each takes a user and a chat, and updates the model once the server has answered."""

    def __init__(self, admin, nodes, seed, names):
        self.admin, self.nodes, self.random = admin, nodes, Random(seed)
        run = uuid.uuid4().hex[:6]
        self.users = [
            User(f"{name}-{run}", admin, nodes, Random(f"{seed}{name}"), calls=name.startswith("calls"))
            for name in names
        ]
        self.members = {(f"g{number}-{run}", kind): set() for number, kind in enumerate((GROUP, GROUP, GROUP, *ROOMS))}
        self.denied = defaultdict(set)
        # The ids of each chat's messages. A one-to-one chat has the key (sender, PERSON, uid).
        self.roots = defaultdict(list)
        # The ids of the root and of each reply that x has sent to a group.
        self.replies = defaultdict(list)

    def set_members(self, chat, users):
        for user in self.members[chat] - users:
            # The former members of a room fetch nothing, and neither do those with HTTP.
            if chat[1] in ROOMS or not user.calls:
                user.required[chat].clear()
        self.members[chat] = users

    def expect(self, users, chat, sent):
        print("    stored", chat, sent.message_seq, sent.message_id)
        for user in users:
            user.allowed[chat].add(sent.message_id)
            # The list that HTTP reads has neither rooms nor replies.
            if user.calls or (chat[1] not in ROOMS and REPLIES not in chat):
                user.required[chat].add(sent.message_id)

    async def store(self, channel_id, channel_type, sender, root_id=0):
        options = {"from_uid": sender, "client_msg_no": uuid.uuid4().hex, "thread_root_message_id": root_id}
        return await retry(self.admin.send_message, channel_id, channel_type, "hi", **options)

    async def send(self, user, chat):
        for sent in await asyncio.gather(*(self.store(*chat, "x") for _ in range(self.random.randint(1, 4)))):
            self.expect(self.members[chat], chat, sent)
            self.roots[chat] += [sent.message_id] * (chat[1] == GROUP)
        await self.send_replies(user, chat, self.random.randint(0, 2))

    async def send_replies(self, user, chat, count=5):
        roots = self.random.choices(self.roots[chat], k=count) if self.roots[chat] else []
        stored = await asyncio.gather(*(self.store(*chat, "x", root_id) for root_id in roots))
        for root_id, sent in zip(roots, stored, strict=True):
            self.expect(self.members[chat], (*chat, REPLIES), sent)
            self.replies[chat].append((root_id, sent.message_id))

    async def edit_replies(self, user, chat):
        for root_id, reply_id in self.random.choices(self.replies[chat], k=4) if self.replies[chat] else []:
            text = uuid.uuid4().hex
            await retry(self.admin.edit_message, "x", *thread_channel(*chat, root_id), reply_id, text)
            for each in self.users:
                each.due_texts.pop(reply_id, None)
                # A rollback can go unnoticed if later edits reuse the numbers of the lost ones.
                is_following = each.calls and each.client is not None and not each.has_missed_rollback
                if is_following and each in self.members[chat] and reply_id in each.required[*chat, REPLIES]:
                    each.due_texts[reply_id] = text

    async def send_directly(self, user, chat):
        sender = self.random.choice(["", "x", "y"])
        self.expect([user], (sender, PERSON), sent := await self.store(user.uid, PERSON, sender))
        (roots := self.roots[sender, PERSON, user.uid]).append(sent.message_id)
        sent = await self.store(user.uid, PERSON, sender, self.random.choice(roots))
        self.expect([user], (sender, PERSON, REPLIES), sent)

    async def begin_chats(self, user, chat):
        for _ in range(self.random.randint(1, 6)):
            sender = f"new{self.random.randrange(20)}"
            self.expect([user], (sender, PERSON), await self.store(user.uid, PERSON, sender))

    async def send_commands(self, user, chat):
        for sender in self.random.choices(["", "x", "y"], k=self.random.randint(1, 7)):
            options = {"from_uid": sender, "client_msg_no": uuid.uuid4().hex, "sync_once": True}
            sent = await retry(self.admin.send_message, user.uid, PERSON, "do", **options)
            user.due_commands.add((sender, sent.message_id))

    async def start(self, user):
        user.first_start = self.random.choice(["now", "unread"])
        user.required.clear()
        await user.resume()
        if user.first_start == "now":
            user.old_commands, user.due_commands = user.due_commands, set()
            if user.calls:
                user.allowed.clear()

    async def reply(self, user, chat):
        if user in self.members[chat] - self.denied[chat]:
            await user.resume()
            sent = await user.client.send(*chat, "hi", timeout=TIMEOUT_S)
            self.expect(self.members[chat], chat, sent)
            user.required[chat].discard(sent.message_id)
            user.read_ids[chat] = sent.message_id

    async def reply_in_thread(self, user, chat):
        """The user's program sends a reply, and then another device of theirs does."""
        if user in self.members[chat] - self.denied[chat] and self.roots[chat]:
            await user.resume()
            key, root_id = (*chat, REPLIES), self.random.choice(self.roots[chat])
            sent = await user.client.send(*chat, "hi", thread_root_message_id=root_id, timeout=TIMEOUT_S)
            self.expect(self.members[chat], key, sent)
            user.required[key].discard(sent.message_id)
            if self.random.random() < 0.5:
                self.expect(self.members[chat], key, await self.store(*chat, user.uid, root_id))

    async def read_on_another_device(self, user, chat):
        if user.allowed[chat] and chat[1] == GROUP:
            await retry(self.admin.clear_unread, user.uid, *chat)
            user.read_ids[chat] = max(user.allowed[chat])

    async def change_members(self, chat, users, method, uids):
        if chat[1] == ChannelType.TEMP:
            await retry(self.admin.set_temp_subscribers, chat[0], [each.uid for each in users] or ["x"])
        else:
            await retry(method, *chat, subscribers=uids)
        self.set_members(chat, users)

    async def add(self, user, chat):
        await self.change_members(chat, self.members[chat] | {user}, self.admin.add_subscribers, [user.uid])

    async def remove(self, user, chat):
        await self.change_members(chat, self.members[chat] - {user}, self.admin.remove_subscribers, [user.uid])

    async def reset(self, user, chat):
        users = self.random.sample(self.users, self.random.randint(0, len(self.users)))
        create = partial(self.admin.create_channel, reset=True)
        await self.change_members(chat, set(users), create, [each.uid for each in users])

    async def rejoin(self, user, chat):
        for step in (self.remove, self.send, self.add, self.send):
            await step(user, chat)

    async def visit(self, user, chat):
        for step in (self.add, self.send, self.remove, self.send):
            await step(user, chat)

    async def deny_or_allow(self, user, chat):
        # The list that HTTP reads omits the chats of the denylist.
        if user.calls and chat[1] == GROUP:
            is_denied = user in self.denied[chat]
            await retry(self.admin.remove_blacklist if is_denied else self.admin.add_blacklist, *chat, [user.uid])
            self.denied[chat] = self.denied[chat] ^ {user}

    async def disconnect_all(self):
        for user in self.users:
            user.has_network.clear()
        await self.nodes[0].stop()

    async def take_snapshot(self):
        await self.disconnect_all()
        await self.nodes[0].take_snapshot()
        stored_ids = {each for user in self.users for ids in user.allowed.values() for each in ids}
        self.snapshot = stored_ids, dict(self.members), dict(self.denied), deepcopy((self.roots, self.replies))
        for user in self.random.sample(self.users, 2):
            await user.resume()

    async def roll_back(self):
        await self.disconnect_all()
        for user in self.users:
            if user.client is not None:
                user.is_reading.set()
                await user.client.wait_for(State.CONNECTING)
                user.has_missed_rollback = True
        await self.nodes[0].roll_back(raises_epoch=self.random.random() < 0.3)
        stored_ids, members, denied, sent = self.snapshot
        self.denied, (self.roots, self.replies) = defaultdict(set, denied), deepcopy(sent)
        for chat, users in members.items():
            self.set_members(chat, set(users))
        for user in self.users:
            user.due_texts.clear()
            for ids in user.required.values():
                ids &= stored_ids
        for chat in self.random.choices(list(self.members), k=self.random.randrange(12)):
            await self.send(None, chat)

    async def drop_connection(self, user, chat):
        user.has_network.clear()
        for node in self.nodes:
            # The node may be down, or the connection may have ended meanwhile.
            async with AdminClient(node.http_url, TOKEN) as admin:
                with contextlib.suppress(ApiError):
                    for connection in await admin.connections(uid=user.uid):
                        await admin.remove_connection(user.uid, connection.id)

    async def pause_reading(self, user, chat):
        user.is_reading.clear()

    async def stop(self, user, chat):
        await user.stop()

    async def resume(self, user, chat):
        await user.resume()

    async def check(self, user, chat):
        await user.check()

    async def restart(self, user, chat):
        """The program stops right after `connect`, before it has caught up."""
        await user.stop()
        await user.resume()
        await user.stop()

    async def interrupt_replies(self, user, chat):
        """Replies are pushed while the program fetches missed ones, and it stops before it has taken them all."""
        chat = self.random.choice([each for each in self.members if self.roots[each]] or [chat])
        await self.add(user, chat)
        await self.random.choice([self.stop, self.drop_connection])(user, chat)
        await self.send_replies(user, chat)
        await user.resume()
        user.is_reading.clear()
        for _ in range(2):
            await self.send_replies(user, chat, 2)
        await user.stop()

    async def miss_replies(self, user, chat):
        """A chat that the user has read gets replies and edits while the program is offline, and nothing follows."""
        chat = self.random.choice([each for each in self.members if self.roots[each]] or [chat])
        for step in (self.add, self.check, self.read_on_another_device, self.drop_connection):
            await step(user, chat)
        for step in (self.send_replies, self.edit_replies, self.check):
            await step(user, chat)

    async def take_step(self, steps):
        step, user, chat = map(self.random.choice, (steps, self.users, list(self.members)))
        print(step.__name__, user, chat)
        await step(user, chat)

    async def run(self, incidents, *, has_commands):
        """incidents: the functions that are awaited before the steps with these numbers."""
        steps = [self.send] * 6 + [self.add] * 2 + [self.remove, self.rejoin, self.visit, self.reset]
        steps += [self.send_directly, self.begin_chats, self.read_on_another_device, self.deny_or_allow]
        steps += [self.send_replies]
        steps += [self.send_commands] * has_commands
        for _ in range(self.random.randrange(15)):
            await self.take_step(steps)
        for user in self.users:
            if has_commands:
                await self.send_commands(user, None)
            await self.start(user)
        steps += [self.resume, self.check, self.drop_connection, self.edit_replies] * 2
        steps += [self.reply, self.reply_in_thread, self.pause_reading, self.stop, self.restart, self.interrupt_replies]
        steps += [self.miss_replies]
        for number in range(STEPS_COUNT):
            if number in incidents:
                print(incidents[number].__name__)
                await incidents[number]()
            await self.take_step(steps)
        for user in self.users:
            await user.check()
        # A last message in each chat follows everything that should not have been delivered there.
        for chat in self.members:
            for user in self.users:
                await self.add(user, chat)
            await self.send(None, chat)
            await self.send_replies(None, chat, 1)
        for user in self.users:
            await user.check()


@contextlib.asynccontextmanager
async def running_site(nodes, seed, names):
    print("seed", seed)
    async with AdminClient([node.http_url for node in nodes], TOKEN) as admin, contextlib.AsyncExitStack() as stack:
        site = Site(admin, nodes, seed, names)
        for user in site.users:
            stack.push_async_callback(user.stop)
        yield site


async def compare_with_model(nodes, seed):
    for node in nodes:
        # A running node of the cluster keeps its page sizes until it is killed.
        node.before = short_server_pages(seed)
        await asyncio.to_thread(node.wait_ready if node.is_running else node.start)
    async with running_site(nodes, seed, ("calls1", "calls2", "http1", "http2")) as site:
        victim, kill_at = site.random.choice(nodes), site.random.randrange(20, STEPS_COUNT - 20)

        async def kill():
            victim.kill()
            if len(nodes) == 1:
                victim.launch()

        async def launch():
            if len(nodes) > 1:
                victim.launch()

        await site.run({kill_at: kill, kill_at + 15: launch}, has_commands=True)


@pytest.fixture(autouse=True)
def short_pages(monkeypatch, seed):
    messages_count, chats_count, backlog_count = Random(seed).choices(range(1, 6), k=3)
    for module in (sync, recovery, changes, replies):
        monkeypatch.setattr(module, "PAGE_COUNT", messages_count)
    monkeypatch.setattr(sync, "CHATS_PAGE_COUNT", chats_count)
    monkeypatch.setattr(chat_list, "PAGE_LIMIT_COUNT", chats_count)
    monkeypatch.setattr(recovery, "BACKLOG_LIMIT_COUNT", backlog_count)
    if seed % 3 == 1:
        monkeypatch.setattr(chat_list, "NEWEST_LIMIT_COUNT", 1)


@pytest.fixture
def no_reported_loss(caplog):
    caplog.set_level("WARNING", "wukong.client")
    yield
    assert not [each.message for each in caplog.get_records("call") if "has lost messages" in each.message]


@pytest.fixture(scope="module")
def single_node(starts_server, tmp_path_factory):
    node = FixedPorts(tmp_path_factory.mktemp("node"), SETTINGS)
    yield node
    node.kill()
    assert node.complaints() == []


@pytest.fixture(scope="module")
def three_nodes(starts_cluster, tmp_path_factory):
    before = short_server_pages(0)
    with running_cluster(tmp_path_factory.mktemp("cluster"), 3, SETTINGS, proxied=False, before=before) as nodes:
        yield list(nodes)
        assert nodes.complaints() == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(range(7, 10)))
async def test_members_get_exactly_their_messages_from_a_server_that_is_rolled_back(tmp_path, monkeypatch, seed):
    monkeypatch.setattr("wukong.limits.CALL_UNITS_AT_ONCE", 100_000)
    async with (
        EmbeddedNode(tmp_path, SETTINGS) as node,
        running_site([node], seed, ("calls1", "calls2", "calls3")) as site,
    ):
        first, *later = sorted(site.random.sample(range(STEPS_COUNT), site.random.choice([2, 2, 3])))
        await site.run({first: site.take_snapshot, **dict.fromkeys(later, site.roll_back)}, has_commands=False)


@pytest.mark.smoke
@pytest.mark.usefixtures("no_reported_loss")
@pytest.mark.parametrize("seed", seeds(range(2)))
async def test_members_get_exactly_their_messages_from_a_server_that_is_killed(single_node, seed):
    single_node.kill()
    await compare_with_model([single_node], seed)


@pytest.mark.usefixtures("no_reported_loss")
@pytest.mark.parametrize("seed", seeds(range(3, 6)))
async def test_members_get_exactly_their_messages_from_a_cluster_that_loses_a_node(three_nodes, seed):
    await compare_with_model(three_nodes, seed)
