"""Table of plugins, and stored messages that they have not received yet."""

from random import Random, getrandbits

import msgspec
import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import (
    AdvanceFollower,
    FinishNodeRemoval,
    NodeRow,
    PutChannel,
    PutNode,
    PutPlugin,
    SendMessage,
    SetFollowers,
    StartNodeRemoval,
    TrimMessages,
)
from wukong.channel.integrations import plugins
from wukong.channel.integrations.plugins import (
    ON_EACH_NODE,
    ON_ONE_NODE,
    FollowerRecord,
    desired_followers,
    find_records,
    follower_name,
    nodes_by_plugin,
    pending_channels,
    plugins_of_node,
    table_version,
)
from wukong.channel.schema.ids import ChannelId
from wukong.channel.state import State
from wukong.constants import NO_PERSIST

GROUP = ChannelId(2, "g")


@pytest.fixture
def slot() -> Slot:
    slot = Slot()
    slot.do(PutChannel(GROUP, None, ["alice"]))
    return slot


def send(slot: Slot, *texts: str, flags: int = 0) -> None:
    for text in texts:
        assert slot.do(SendMessage(GROUP, False, "alice", text.encode(), flags=flags)).reason == 1


def pending_records(state: State, name: str, *, after_id: int, limit: int) -> list[FollowerRecord]:
    return find_records(state, [each for each, _ in pending_channels(state, name, after_id=after_id, limit=limit)])


def pending_texts(slot: Slot, name: str, *, behind: int = 0, limit: int = 100) -> list[str]:
    found = pending_records(slot.state, name, after_id=behind, limit=limit)
    return [each.message.payload.decode() if each.message else "gone" for each in found]


def rows(slot: Slot) -> int:
    return len(slot.state.scan(b"F\x00", b"G"))


def test_followers_are_derived_from_the_table(slot: Slot) -> None:
    slot.do(PutPlugin(1, "search", b"x", ON_EACH_NODE))
    slot.do(PutPlugin(2, "search", b"x", ON_EACH_NODE))
    slot.do(PutPlugin(2, "push", b"x", ON_ONE_NODE))
    slot.do(PutPlugin(3, "push", b"x", ON_ONE_NODE))
    slot.do(PutPlugin(3, "words", b"x"))
    assert desired_followers(slot.state) == ["0 push", "1 search", "2 search"]
    assert {name: list(nodes) for name, nodes in nodes_by_plugin(slot.state).items()} == {
        "push": [2, 3],
        "search": [1, 2],
        "words": [3],
    }
    before = table_version(slot.state)
    slot.do(PutPlugin(2, "search"))
    slot.do(PutPlugin(2, "unknown"))
    assert table_version(slot.state) == before + 1
    assert list(plugins_of_node(slot.state, 2)) == ["push"]


def test_removing_a_node_deletes_its_plugins(slot: Slot) -> None:
    for node in (1, 2):
        slot.do(PutNode(node, NodeRow(f"a:{node}", 7, "")))
    slot.do(PutPlugin(2, "search", b"x", ON_EACH_NODE))
    slot.do(PutPlugin(0, "search", b"{}"))
    slot.do(StartNodeRemoval(2))
    assert plugins_of_node(slot.state, 2)
    slot.do(FinishNodeRemoval(2))
    assert (plugins_of_node(slot.state, 2), list(plugins_of_node(slot.state, 0))) == ({}, ["search"])


def test_a_follower_receives_messages_stored_from_then_on(slot: Slot) -> None:
    send(slot, "before")
    slot.do(SetFollowers(1, ["0 a"]))
    send(slot, "one", "two")
    send(slot, "typing", flags=NO_PERSIST)
    slot.do(SetFollowers(2, ["0 a", "0 b"]))
    send(slot, "three")
    slot.restart()
    assert pending_texts(slot, "0 a") == ["one", "two", "three"]
    assert pending_texts(slot, "0 a", behind=1, limit=1) == ["two"]
    assert pending_texts(slot, "0 b") == ["three"]
    assert pending_texts(slot, "0 c") == []


def test_records_are_deleted_when_all_followers_have_received_them(slot: Slot) -> None:
    slot.do(SetFollowers(1, ["0 a", "0 b"]))
    send(slot, "one", "two", "three")
    slot.do(AdvanceFollower("0 a", 3))
    slot.do(AdvanceFollower("0 b", 1))
    slot.do(AdvanceFollower("0 b", 0))
    slot.do(AdvanceFollower("0 unknown", 3))
    assert (rows(slot), pending_texts(slot, "0 b")) == (2, ["two", "three"])
    slot.do(SetFollowers(0, []))
    assert rows(slot) == 2, "by an older table"
    slot.do(SetFollowers(2, ["0 a"]))
    assert rows(slot) == 0
    slot.do(AdvanceFollower("0 a", 1 << 62))
    send(slot, "four")
    assert pending_texts(slot, "0 a") == ["four"]


def test_deleted_messages_are_skipped(slot: Slot) -> None:
    slot.do(SetFollowers(1, ["0 a"]))
    send(slot, "one", "two")
    slot.do(TrimMessages(GROUP, False, 1))
    assert pending_texts(slot, "0 a") == ["gone", "two"]


@pytest.mark.parametrize(("log_format", "kept"), [(15, "efg"), (16, "abcdefg")])
def test_only_old_formats_limit_the_records_for_a_plugin_that_stays_down(
    slot: Slot, monkeypatch: pytest.MonkeyPatch, log_format: int, kept: str
) -> None:
    monkeypatch.setattr(plugins, "MAX_RECORDS", 3)
    slot.state.settings = msgspec.structs.replace(slot.state.settings, format=log_format)
    slot.do(SetFollowers(1, ["0 a"]))
    send(slot, *"abcdefg")
    assert (rows(slot), pending_texts(slot, "0 a")) == (len(kept), list(kept))


def test_the_table_is_limited(slot: Slot, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plugins, "MAX_PLUGINS", 3)
    assert [slot.do(PutPlugin(1, each, b"x")).reason for each in "abcd"] == [1, 1, 15, 15], "its version is a row too"
    assert slot.do(PutPlugin(1, "a", b"y")).reason == 1


@pytest.mark.slow
def test_random_commands_never_fail_and_no_follower_misses_a_message() -> None:
    seed = getrandbits(32)
    print("seed", seed)
    random = Random(seed)
    slot = Slot()
    slot.do(PutChannel(GROUP, None, ["alice"]))
    names = [follower_name("a"), follower_name("a", 1), follower_name("b")]
    expected: dict[str, list[str]] = {}
    newest = 0
    for number in range(2_000):
        draw = random.random()
        if draw < 0.05:
            given = random.randrange(newest + 3)
            some = random.sample(names, random.randrange(4))
            slot.do(SetFollowers(given, some))
            if given >= newest:
                newest, expected = given, {name: expected.get(name, []) for name in some}
        elif draw < 0.3:
            name = random.choice(names)
            some_records = pending_records(slot.state, name, after_id=0, limit=random.randint(1, 5))
            if some_records:
                slot.do(AdvanceFollower(name, some_records[-1].id))
                expected[name] = expected[name][len(some_records) :]
        elif draw < 0.32:
            slot.restart()
        else:
            send(slot, str(number))
            for waiting in expected.values():
                waiting.append(str(number))
        name = random.choice(names)
        assert pending_texts(slot, name, limit=10_000) == expected.get(name, [])
    assert rows(slot) == max(map(len, expected.values()), default=0)
