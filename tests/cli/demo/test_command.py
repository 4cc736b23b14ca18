import json
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.fake_server import Answer, Channel, FakeServer, Request, Session, Stored, in_thread
from tests.support.server import ServerProcess
from wukong.cli.demo import variants as demo_variants
from wukong.cli.demo.variants import Recipient, VariantResult

ROOT = Path(__file__).parents[3]


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the time in which the demo waits for duplicates, and the end of its stream test."""
    monkeypatch.setattr(demo_variants, "QUIET_S", 0.2)
    monkeypatch.setattr(demo_variants, "STREAM_TAIL_S", 0.1)


class SkippingServer(FakeServer):
    """Server with WuKongIM's bug: a new member gets no messages until the next one after the add was delivered."""

    def __init__(self) -> None:
        super().__init__({"/channel/subscriber_add": self._add_late})
        self._late: dict[str, set[str]] = {}

    def _add_late(self, request: Request) -> Answer:
        self._late.setdefault(request.body["channel_id"], set()).update(request.body["subscribers"])
        return 200, {"status": 200}

    async def fan_out(self, channel: Channel, stored: Stored, origin: Session | None = None) -> None:
        await super().fan_out(channel, stored, origin)
        channel.members |= self._late.pop(channel.channel_id, set())


class DuplicatingServer(FakeServer):
    async def fan_out(self, channel: Channel, stored: Stored, origin: Session | None = None) -> None:
        await super().fan_out(channel, stored, origin)
        await super().fan_out(channel, stored, origin)


class DisconnectingServer(FakeServer):
    async def fan_out(self, channel: Channel, stored: Stored, origin: Session | None = None) -> None:
        for session in list(self.sessions):
            if session.uid.startswith("456"):
                session.cut()
        await super().fan_out(channel, stored, origin)


def test_demo_finds_no_errors_on_this_server(on_node: RunWukong) -> None:
    found = json_output(on_node("demo", "--count", "30", "--json"))
    assert [variant["variant"] for variant in found["variants"]] == ["scene", "fresh", "stream", "commands"]
    for variant in found["variants"]:
        assert variant["expected"] > 0
        assert [variant[name] for name in ("missed", "doubles", "out_of_order", "refused")] == [0, 0, 0, 0]
    assert found["scene"]["456"] == ["hello 456", "hello 789", "hello all"]
    assert found["scene"]["789"] == ["hello 789", "hello all"]


@pytest.mark.slow
def test_demo_and_benchmarks_log_in_with_tokens(wukong: RunWukong, tmp_path: Path) -> None:
    node = ServerProcess(tmp_path, {"tokenAuthOn": True, "managerToken": "a-token"})
    node.start()
    where = ("--api", node.http_url, "--tcp", f"127.0.0.1:{node.tcp_port}", "--token", "a-token", "--json")
    try:
        found = json_output(wukong("demo", "--count", "4", *where))
        assert [variant["missed"] for variant in found["variants"]] == [0] * 4
        assert json_output(wukong("bench", "storm", "--connections", "60", *where))["median"]["ok"] == 60
    finally:
        node.kill()


@pytest.mark.slow
def test_missed_messages_are_found(wukong: RunWukong) -> None:
    with in_thread(SkippingServer()) as node:
        result = wukong("demo", "--count", "4", "--wait", "0.3", "--api", node.url, "--tcp", node.tcp, "--json")
    assert result.exit_code == 1
    variants = {variant["variant"]: variant for variant in json.loads(result.stdout)["variants"]}
    assert variants["scene"]["missed"] == 2
    assert variants["fresh"]["missed"] == variants["fresh"]["expected"] == 4
    assert variants["commands"]["missed"] == 4


@pytest.mark.slow
def test_duplicates_are_found(wukong: RunWukong) -> None:
    with in_thread(DuplicatingServer()) as node:
        result = wukong("demo", "--count", "2", "--wait", "1", "--api", node.url, "--tcp", node.tcp)
    assert result.exit_code == 1
    assert "Members missed messages" in result.stdout


@pytest.mark.slow
def test_a_closed_connection_is_not_reported_as_missed_messages(wukong: RunWukong) -> None:
    with in_thread(DisconnectingServer()) as node:
        result = wukong("demo", "--count", "2", "--wait", "1", "--api", node.url, "--tcp", node.tcp)
    assert result.exit_code != 0 and "Members missed" not in result.stdout
    assert "a node closed a connection" in result.stderr


def test_demo_continues_without_unreachable_nodes(wukong: RunWukong, unused_address: str) -> None:
    with in_thread(FakeServer()) as node:
        where = ("--api", f"{unused_address},{node.url}", "--tcp", f"{unused_address},{node.tcp}")
        result = wukong("demo", "--count", "2", "--wait", "1", *where)
    assert result.exit_code == 0, result.stderr
    assert result.stderr.count("continuing with the other nodes") == 2


def test_missed_duplicate_and_misplaced_messages_are_counted() -> None:
    recipient, result = Recipient(), VariantResult("judged")
    recipient.received = [("a", 1), ("c", 3), ("b", 2), ("c", 3), ("not stored", 0), ("d", 4)]
    recipient.evaluate(["a", "b", "c", "d", "e"], result)
    assert (result.expected, result.missed) == (5, 1)
    assert (result.doubles, result.out_of_order) == (1, 1)
    assert not result.is_clean


def test_a_second_message_with_the_same_seq_is_misplaced() -> None:
    recipient, result = Recipient(), VariantResult("judged")
    recipient.received = [("a", 1), ("b", 1)]
    recipient.evaluate(["a", "b"], result)
    assert result.out_of_order == 1
