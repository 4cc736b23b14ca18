"""When the counters of the kernel mean that a link loses many packets."""

import ctypes
import socket
import struct
import sys
from collections import namedtuple

import pytest

from tests.cluster.links.environment import Environment
from tests.support.waiting import until
from wukong.cluster.links.options import LinkOptions
from wukong.cluster.links.packet_loss import INTERVAL_TICKS, PacketCounts, PacketLoss

Link = namedtuple("Link", "node number")
MINUTE = 60_000 // (INTERVAL_TICKS * LinkOptions().tick_ms) - 1
"""The number of complete intervals in any minute."""
HEALTHY = PacketCounts(resent=0, sent=100_000, duplicates=0)
LOSSY = PacketCounts(resent=2, sent=20, duplicates=0)


def verdicts(intervals, *, start=0, reconnects=False):
    """After each interval with these packets, whether the link counts as lossy."""
    loss, totals, found = PacketLoss(), PacketCounts(start, start, start), []
    for number, added in enumerate(intervals):
        link = Link(2, number if reconnects else 0)
        loss.record({link: totals})
        totals = PacketCounts(*((total + more) % 2**32 for total, more in zip(totals, added, strict=True)))
        loss.record({link: totals})
        for _ in range(INTERVAL_TICKS - 2):
            loss.record({} if reconnects else {link: totals})
        assert not loss.is_lossy(3)
        found.append(loss.is_lossy(2))
    return found


@pytest.mark.parametrize("reconnects", [False, True])
def test_ten_percent_loss_is_reported_within_a_minute_and_forgotten_within_another(reconnects):
    found = verdicts([HEALTHY] * MINUTE + [LOSSY] * MINUTE + [HEALTHY] * MINUTE, reconnects=reconnects)
    assert found[MINUTE - 1 :: MINUTE] == [False, True, False]


def test_counters_that_wrap_around_give_the_same_result():
    assert verdicts([LOSSY] * MINUTE, start=2**32 - 5) == verdicts([LOSSY] * MINUTE)


HARMLESS = {
    "one outage": [HEALTHY, *[PacketCounts(5, 6, 0)] * 3, HEALTHY],
    "late acknowledgements": [PacketCounts(10, 20, 10)] * MINUTE,
    "one percent": [PacketCounts(10, 1_000, 0)] * MINUTE,
    "single packets of an idle link": [PacketCounts(1, 20, 0), PacketCounts(0, 20, 0)] * MINUTE,
    "no packets": [PacketCounts(0, 0, 0)] * MINUTE,
}


@pytest.mark.parametrize("case", HARMLESS)
def test_brief_slight_or_apparent_loss_is_not_reported(case):
    assert not any(verdicts(HARMLESS[case]))


def drop_received_packets(opened, share):
    """Make the kernel drop packets for one socket, with a classic BPF filter."""
    load_random, jump_if_below = (0x20, 0, 0, 0xFFFFF038), (0x35, 0, 1, int(share * 2**32))
    accept, drop = (0x06, 0, 0, 0xFFFFFFFF), (0x06, 0, 0, 0)
    steps = [struct.pack("HBBI", *step) for step in (load_random, jump_if_below, accept, drop)]
    program, so_attach_filter = ctypes.create_string_buffer(b"".join(steps)), 26
    try:
        opened.setsockopt(socket.SOL_SOCKET, so_attach_filter, struct.pack("HP", len(steps), ctypes.addressof(program)))
    except PermissionError:
        pytest.skip("this user cannot filter the packets of a socket")


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the counters")
async def test_only_the_link_and_direction_that_really_lose_packets_are_reported(env: Environment):
    one, two, three = nodes = [await env.node(node, ping_ms=10, silence_ms=60_000) for node in (1, 2, 3)]
    env.introduce(*nodes)
    await env.settled(*nodes)
    for connection in two.links._incoming[1], two.links._outgoing[1]:
        drop_received_packets(connection.socket, 0.15)
    await until(lambda: one.links.lossy_peers() == [2])
    assert two.links.lossy_peers() == three.links.lossy_peers() == []
    env.introduce(one, three)
    assert one.links.lossy_peers() == []
