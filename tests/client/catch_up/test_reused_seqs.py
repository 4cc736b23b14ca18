"""A client notices that a server has lost messages and reuses their seqs, and mistakes nothing else for that."""

import asyncio
import contextlib
import pickle
import shutil
from collections import defaultdict
from types import SimpleNamespace

import pytest

from tests.client.conftest import QUICK
from tests.client.test_delivery_model import GROUP, NO_RATE_LIMIT, SECRET, SETTINGS, TOKEN, retry
from tests.scenarios.backups import wukong
from tests.support.cluster import running_cluster
from tests.support.server import FixedPorts
from tests.support.waiting import until
from wukong.client import AdminClient, ChannelType, HttpSyncProvider, State, connect, sign_token
from wukong.client.catch_up.epoch import Epoch

pytestmark = pytest.mark.slow

WARNING = "has lost messages"


class Program:
    """A program whose uid says how it catches up. `texts` has the new messages that it has received in each chat."""

    def __init__(self, uid, admin, node):
        self.uid, self.admin, self.node = uid, admin, node
        self.texts, self.saved = defaultdict(list), {}
        self.has_network = asyncio.Event()

    async def address(self):
        await self.has_network.wait()
        return f"127.0.0.1:{self.node.tcp_port}"

    async def start(self):
        self.has_network.set()
        options = {"calls": "calls" in self.uid, "token": sign_token(SECRET, self.uid), **self.saved}
        if "http" in self.uid:
            options["sync"] = options["changes"] = HttpSyncProvider(self.admin, self.uid)
        if "wrapped" in self.uid:
            options["sync"] = SimpleNamespace(channels=options["sync"].channels, pull=options["sync"].pull)
        self.client = await connect(self.address, self.uid, backoff=QUICK, gap_wait_s=0, retry_first=True, **options)
        self.reader = asyncio.create_task(self.read())
        await self.client.wait_for(State.SYNCED)

    async def read(self):
        async for message in self.client:
            if not message.is_change:
                self.texts[message.channel_id].append(message.client_msg_no)

    async def stop(self):
        await self.client.close()
        await self.reader
        self.saved = {"positions": self.client.positions, "epoch": self.client.epoch, "start": "unread"}

    async def leave(self):
        if "resumes" in self.uid:
            await self.stop()
            return
        self.has_network.clear()
        await self.client._connection.close()
        await self.client.wait_for(State.CONNECTING)

    async def come_back(self):
        self.has_network.set()
        await (self.start() if "resumes" in self.uid else self.client.wait_for(State.SYNCED))

    async def expect(self, texts):
        texts = {chat: each for chat, each in texts.items() if each}
        with contextlib.suppress(TimeoutError):
            await until(lambda: all(each[-1] in self.texts[chat] for chat, each in texts.items()))
        assert self.texts == texts, self.uid
        self.texts.clear()


UIDS = ("plain", "calls", "http", "calls-resumes", "http-resumes")


@contextlib.asynccontextmanager
async def running_programs(admin, node, uids=UIDS):
    async with contextlib.AsyncExitStack() as stack:
        programs = [Program(uid, admin, node) for uid in uids]
        for program in programs:
            await program.start()
            stack.push_async_callback(program.stop)
        yield programs


def type_of(chat):
    return ChannelType.LIVE if chat == "room" else GROUP


async def write(admin, word, counts):
    texts = {chat: [f"{word}{number}" for number in range(count)] for chat, count in counts.items()}
    for chat, each in texts.items():
        for text in each:
            await retry(admin.send_message, chat, type_of(chat), text, from_uid="x", client_msg_no=text)
    return texts


@pytest.fixture(autouse=True)
def logs_warnings(caplog):
    caplog.set_level("WARNING", "wukong.client")


@pytest.fixture
def node(tmp_path):
    process = FixedPorts(tmp_path / "node", SETTINGS)
    process.before = NO_RATE_LIMIT
    process.start()
    yield process
    process.kill()


async def restart_with(node, directory):
    node.kill()
    shutil.rmtree(node.data_dir)
    directory.rename(node.data_dir)
    await asyncio.to_thread(node.start)


async def test_new_messages_arrive_after_a_disk_snapshot_and_a_restore_then_raises_the_epoch(node, tmp_path, caplog):
    # Each chat loses three messages, and gets this many new ones before the programs return.
    early_counts = {"idle": 0, "shorter": 2, "equal": 3, "longer": 5, "unlisted": 0, "room": 0}
    async with AdminClient(node.http_url, TOKEN) as admin, running_programs(admin, node) as programs:
        old_chats = [chat for chat in early_counts if chat != "unlisted"]
        for chat in old_chats:
            await admin.create_channel(chat, type_of(chat), subscribers=UIDS)
        kept = await write(admin, "kept", dict.fromkeys(old_chats, 2))
        for program in programs:
            await program.expect(kept)
            for chat in old_chats[:-1]:
                await admin.clear_unread(program.uid, chat, GROUP)
            await program.leave()
        node.kill()
        shutil.copytree(node.data_dir, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
        await asyncio.to_thread(node.start)
        await asyncio.gather(*(program.come_back() for program in programs))
        await admin.create_channel("unlisted", subscribers=UIDS)
        lost = await write(admin, "lost", dict.fromkeys(early_counts, 3))
        for program in programs:
            await program.expect(lost)
            await program.leave()
        assert WARNING not in caplog.text
        epoch = Epoch.parse(programs[1].client.epoch)

        await restart_with(node, tmp_path / "snapshot")
        early = await write(admin, "early", early_counts)
        await asyncio.gather(*(program.come_back() for program in programs))
        await admin.create_channel("unlisted", subscribers=UIDS)
        live = await write(admin, "live", dict.fromkeys(early_counts, 2))
        for program in programs:
            fetched = {} if program.uid == "plain" else early
            if program.uid == "http-resumes":
                # Without an epoch, saved positions have no ids and reveal only a shorter chat.
                fetched = early | {"equal": [], "longer": early["longer"][3:]}
            await program.expect({chat: fetched.get(chat, []) + live[chat] for chat in live})
            await program.leave()
        assert WARNING in caplog.text and Epoch.parse(programs[1].client.epoch) == epoch

        await wukong("backup", tmp_path / "backups", "--api", node.http_url, "--token", TOKEN)
        await wukong("restore", tmp_path / "backups", "--data-dir", tmp_path / "restored")
        await restart_with(node, tmp_path / "restored")
        await asyncio.gather(*(program.come_back() for program in programs))
        assert Epoch.parse(programs[1].client.epoch) != epoch
        last = await write(admin, "last", dict.fromkeys(early_counts, 1))
        for program in programs[:4]:
            await program.expect(last)


async def test_a_former_member_who_has_sent_later_messages_gets_no_warning_and_no_duplicate(node, caplog):
    uids = (*UIDS, "wrapped-http-resumes")
    async with AdminClient(node.http_url, TOKEN) as admin, running_programs(admin, node, uids) as programs:
        await admin.create_channel("news", ChannelType.INFO, subscribers=uids)
        await admin.send_message("news", ChannelType.INFO, "first", from_uid="x", client_msg_no="first")
        # This keeps the members' conversations, which end here.
        await admin.remove_all_subscribers("news", ChannelType.INFO)
        for program in programs:
            await program.expect({"news": ["first"]})
            await program.client.send("news", ChannelType.INFO, "later")
            await until(lambda client=program.client: client.positions["news", ChannelType.INFO] > 1)
            await program.leave()
            await program.come_back()
        await admin.create_channel("g", subscribers=uids)
        last = await write(admin, "last", {"g": 1})
        for program in programs:
            await program.expect(last)
    assert WARNING not in caplog.text


@pytest.mark.cluster
async def test_the_ordinary_life_of_a_cluster_causes_no_warning_and_no_duplicate(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr("tests.support.server._LAG_S", 0.04)
    counts = {"g": 2, "imported": 2}

    async def import_messages(seqs):
        # Later messages have lower ids.
        rows = [{"message_seq": seq, "message_id": 99 - seq, "client_msg_no": f"old{seq}"} for seq in seqs]
        body = {"channel_id": "imported", "channel_type": GROUP, "messages": rows}
        await admin.ask(object, "POST", "/import/messages", body=body)

    async def import_more():
        await import_messages([3, 4, 5])
        return {"imported": ["old3", "old4", "old5"]}

    async def edit_and_erase():
        last = await admin.last_message("g", GROUP)
        await admin.edit_message("x", "g", GROUP, last.message_id, "edited")
        await admin.erase_message("imported", await admin.max_message_seq("imported", GROUP))

    async def delete_old_messages():
        missed = await write(admin, "retained", {"g": 1})
        for path, fields in (("set", {"count": 1}), ("run", {}), ("clear", {})):
            body = {"channel_id": "g", "channel_type": GROUP, **fields}
            await admin.ask(object, "POST", f"/retention/{path}", body=body)
        return missed

    async def restart_leader(offset_s):
        leader = nodes[nodes.leader_of("g")]
        leader.kill()
        missed = await write(admin, f"failover{offset_s}", counts)
        leader.before = (
            f"{NO_RATE_LIMIT}import time; now = time.time_ns; time.time_ns = lambda: now() + {offset_s} * 10**9\n"
        )
        await asyncio.to_thread(leader.start)
        await asyncio.to_thread(nodes.wait_leaders, balanced=True)
        return missed

    steps = (import_more, edit_and_erase, delete_old_messages, lambda: restart_leader(50), lambda: restart_leader(-600))
    with running_cluster(tmp_path, 3, SETTINGS, proxied=False, before=NO_RATE_LIMIT) as nodes:
        async with AdminClient([node.http_url for node in nodes], TOKEN) as admin:
            await import_messages([1, 2])
            for chat in counts:
                await admin.create_channel(chat, subscribers=UIDS)
            async with running_programs(admin, nodes[1]) as programs:
                for number, step in enumerate(steps):
                    await asyncio.gather(*(program.leave() for program in programs))
                    missed = await step() or {}
                    for program in programs:
                        program.node = nodes[number % 3 + 1]
                    # The plain client comes last, when the others have waited for the node to apply what it has missed.
                    for program in reversed(programs):
                        await program.come_back()
                    live = await write(admin, f"live{number}-", counts)
                    for program in programs:
                        fetched = {} if program.uid == "plain" else missed
                        await program.expect({chat: fetched.get(chat, []) + live[chat] for chat in live})
    assert WARNING not in caplog.text


async def test_pickled_heads_do_not_contain_the_providers_token(node):
    async with AdminClient(node.http_url, TOKEN) as admin:
        await admin.create_channel("g", subscribers=["ann"])
        await write(admin, "first", {"g": 1})
        heads = await HttpSyncProvider(admin, "ann").channels()
    assert ("g", ChannelType.GROUP, 1) in [(head.channel_id, head.channel_type, head.last_seq) for head in heads]
    stored = pickle.dumps(heads)
    assert TOKEN.encode() not in stored
    assert pickle.loads(stored) == heads
