"""Compares what `async for` delivers with a model of docs/promise.md, for both ways of catching up.

A seed fixes the steps and the page sizes, but not the timing. Run more seeds with SEEDS=1-200.
"""

import asyncio
import contextlib
import uuid
from collections import defaultdict
from functools import partial
from random import Random

import pytest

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
)
from wukong.client.catch_up import changes, chat_list, recovery

GROUP, PERSON = ChannelType.GROUP, ChannelType.PERSON
SECRET, TOKEN = "a secret that signs the tokens of this test", "an-operator-s-token"
SETTINGS = {
    "tokenAuthOn": True,
    "managerToken": TOKEN,
    "conversation": {"userMaxCount": 2},
    "wukong": {"userCalls": ["read"], "tokenSecret": SECRET, "slotCount": 3},
}
NO_RATE_LIMIT = changed("wukong.limits.CALL_UNITS_AT_ONCE", 100_000)
STEPS_COUNT = 100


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
    """A user's program, and the seqs that it may and must receive in each chat."""

    def __init__(self, uid, admin, nodes, random, *, calls):
        self.uid, self.admin, self.nodes, self.random, self.calls = uid, admin, nodes, random, calls
        self.allowed, self.required, self.received = defaultdict(set), defaultdict(set), defaultdict(list)
        self.read_seqs = {}
        # Commands are (channel_id, message_id). A restarted program may repeat those of its previous run.
        self.due_commands, self.commands, self.commands_of_run = set(), set(), []
        # Those from before a run with start="now". If it ends before it has acknowledged them, the next run gets them.
        self.old_commands = set()
        self.client = self.reader = None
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
            else:
                self.received[message.channel_id, message.channel_type].append(message.message_seq)
            await self.is_reading.wait()

    async def resume(self, start="unread"):
        self.has_network.set()
        self.is_reading.set()
        if self.client is not None:
            return
        for chat, seq in self.read_seqs.items():
            # An exception of promise.md: with HTTP, a chat without a saved position starts with its unread messages.
            if not self.calls and chat not in self.saved["positions"]:
                self.required[chat] -= set(range(seq + 1))
        provider = None if self.calls else HttpSyncProvider(self.admin, self.uid)
        self.commands_of_run, self.start = [], start
        self.client = await connect(
            self.address,
            self.uid,
            token=sign_token(SECRET, self.uid),
            calls=self.calls,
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
            self.client = None

    def missing(self):
        chats = {chat: rest for chat, seqs in self.required.items() if (rest := seqs.difference(self.received[chat]))}
        return chats or self.due_commands - self.commands

    async def check(self):
        await self.resume()
        with contextlib.suppress(TimeoutError):
            await until(lambda: self.client.error or (self.client.state is State.SYNCED and not self.missing()))
        assert self.client.error is None
        assert not self.missing(), f"{self} has missed messages"
        assert self.commands <= self.due_commands, f"{self} has commands from before its start"
        for sender in {sender for sender, _ in self.commands}:
            commands = [each for each in self.commands_of_run if each[0] == sender]
            assert commands == sorted(set(commands)), f"{self} has duplicate commands or a wrong order"
        for chat, seqs in self.received.items():
            assert seqs == sorted(set(seqs)), f"{self} has duplicates or a wrong order in {chat}"
            assert set(seqs) <= self.allowed[chat], f"{self} has messages from an absence in {chat}"


class Site:
    """The steps of a run. Each takes a user and a group, and updates the model once the server has answered."""

    def __init__(self, admin, nodes, seed):
        self.admin, self.nodes, self.random = admin, nodes, Random(seed)
        run = uuid.uuid4().hex[:6]
        self.users = [
            User(f"{name}-{run}", admin, nodes, Random(f"{seed}{name}"), calls=name.startswith("calls"))
            for name in ("calls1", "calls2", "http1", "http2")
        ]
        self.members = {f"g{number}-{run}": set() for number in range(4)}

    def set_members(self, group, users):
        # An exception of promise.md: messages that a user hadn't fetched before being removed.
        for user in self.members[group] - users:
            user.required[group, GROUP].clear()
        self.members[group] = users

    def expect(self, users, chat, seq):
        print("    stored", chat, seq)
        for user in users:
            user.allowed[chat].add(seq)
            user.required[chat].add(seq)

    async def store(self, channel_id, channel_type, sender):
        options = {"from_uid": sender, "client_msg_no": uuid.uuid4().hex}
        return (await retry(self.admin.send_message, channel_id, channel_type, "hi", **options)).message_seq

    async def send(self, user, group):
        for seq in await asyncio.gather(*(self.store(group, GROUP, "x") for _ in range(self.random.randint(1, 4)))):
            self.expect(self.members[group], (group, GROUP), seq)

    async def send_directly(self, user, group):
        sender = self.random.choice(["", "x", "y"])
        self.expect([user], (sender, PERSON), await self.store(user.uid, PERSON, sender))

    async def begin_chats(self, user, group):
        for _ in range(self.random.randint(1, 6)):
            sender = f"new{len(user.allowed)}"
            self.expect([user], (sender, PERSON), await self.store(user.uid, PERSON, sender))

    async def send_commands(self, user, group):
        for sender in self.random.choices(["", "x", "y"], k=self.random.randint(1, 7)):
            options = {"from_uid": sender, "client_msg_no": uuid.uuid4().hex, "sync_once": True}
            sent = await retry(self.admin.send_message, user.uid, PERSON, "do", **options)
            user.due_commands.add((sender, sent.message_id))

    async def start(self, user):
        await self.send_commands(user, None)
        await user.resume(start := self.random.choice(["now", "unread"]))
        if start == "now":
            user.old_commands, user.due_commands = user.due_commands, set()

    async def reply(self, user, group):
        if user in self.members[group]:
            await user.resume()
            seq = (await user.client.send(group, GROUP, "hi", timeout=TIMEOUT_S)).message_seq
            self.expect(self.members[group], (group, GROUP), seq)
            user.required[group, GROUP].remove(seq)
            user.read_seqs[group, GROUP] = seq

    async def read_on_another_device(self, user, group):
        if seqs := user.allowed[group, GROUP]:
            await retry(self.admin.clear_unread, user.uid, group, GROUP)
            user.read_seqs[group, GROUP] = max(seqs)

    async def add(self, user, group):
        await retry(self.admin.add_subscribers, group, GROUP, [user.uid])
        self.set_members(group, self.members[group] | {user})

    async def remove(self, user, group):
        await retry(self.admin.remove_subscribers, group, GROUP, [user.uid])
        self.set_members(group, self.members[group] - {user})

    async def rejoin(self, user, group):
        for step in (self.remove, self.send, self.add, self.send):
            await step(user, group)

    async def reset(self, user, group):
        users = self.random.sample(self.users, self.random.randint(0, 4))
        await retry(self.admin.create_channel, group, subscribers=[each.uid for each in users], reset=True)
        self.set_members(group, set(users))

    async def drop_connection(self, user, group):
        user.has_network.clear()
        for node in self.nodes:
            # The node may be down, or the connection may have ended meanwhile.
            async with AdminClient(node.http_url, TOKEN) as admin:
                with contextlib.suppress(ApiError):
                    for connection in await admin.connections(uid=user.uid):
                        await admin.remove_connection(user.uid, connection.id)

    async def pause_reading(self, user, group):
        user.is_reading.clear()

    async def stop(self, user, group):
        await user.stop()

    async def resume(self, user, group):
        await user.resume()

    async def check(self, user, group):
        await user.check()

    async def run(self):
        steps = [self.send] * 6 + [self.add, self.resume, self.check, self.drop_connection] * 2
        steps += [self.send_directly, self.reply, self.read_on_another_device, self.remove, self.rejoin, self.reset]
        steps += [self.pause_reading, self.stop, self.begin_chats, self.send_commands]
        victim, kill_at = self.random.choice(self.nodes), self.random.randrange(20, STEPS_COUNT - 20)
        restart_at = kill_at if len(self.nodes) == 1 else kill_at + 15
        for user in self.users:
            await self.start(user)
        for number in range(STEPS_COUNT):
            if number == kill_at:
                print("kill", victim.directory.name)
                victim.kill()
            if number == restart_at:
                victim.launch()
            step, user, group = map(self.random.choice, (steps, self.users, list(self.members)))
            print(step.__name__, user, group)
            await step(user, group)
        for user in self.users:
            await user.check()
        # A last message in each chat follows everything that should not have been delivered there.
        for group in self.members:
            for step in (*(partial(self.add, user) for user in self.users), partial(self.send, None)):
                await step(group)
        for user in self.users:
            await user.check()


async def compare_with_model(nodes, seed):
    print("seed", seed)
    for node in nodes:
        # A running node of the cluster keeps its page sizes until it is killed.
        node.before = short_server_pages(seed)
        await asyncio.to_thread(node.wait_ready if node.is_running else node.start)
    async with AdminClient([node.http_url for node in nodes], TOKEN) as admin, contextlib.AsyncExitStack() as stack:
        site = Site(admin, nodes, seed)
        for user in site.users:
            stack.push_async_callback(user.stop)
        await site.run()


@pytest.fixture(autouse=True)
def short_pages(monkeypatch, seed):
    messages_count, chats_count, backlog_count = Random(seed).choices(range(1, 6), k=3)
    for module in (sync, recovery, changes):
        monkeypatch.setattr(module, "PAGE_COUNT", messages_count)
    monkeypatch.setattr(sync, "CHATS_PAGE_COUNT", chats_count)
    monkeypatch.setattr(chat_list, "PAGE_LIMIT_COUNT", chats_count)
    monkeypatch.setattr(recovery, "BACKLOG_LIMIT_COUNT", backlog_count)


@pytest.fixture(autouse=True)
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


@pytest.mark.smoke
@pytest.mark.parametrize("seed", seeds(range(3)))
async def test_members_get_exactly_their_messages_from_a_server_that_is_killed(single_node, seed):
    single_node.kill()
    await compare_with_model([single_node], seed)


@pytest.mark.parametrize("seed", seeds(range(3, 7)))
async def test_members_get_exactly_their_messages_from_a_cluster_that_loses_a_node(three_nodes, seed):
    await compare_with_model(three_nodes, seed)
