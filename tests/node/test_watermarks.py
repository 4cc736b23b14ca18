"""The time before which a node has every command of the cluster."""

from functools import partial

import pytest

from tests.support.clock import FakeClock
from tests.support.stack import NODE_ID, InProcessLog, Stack
from tests.support.waiting import run_pending
from wukong.channel.commands import EndIncarnation, PutChannel
from wukong.channel.schema.ids import ChannelId
from wukong.node.proposals.origins import origin_of
from wukong.node.watermarks import UNREPORTED_MARGIN_MS

OTHER = NODE_ID + 1
GROUP = ChannelId(2, "group")


async def two_nodes() -> tuple[Stack, Stack]:
    log, clock = InProcessLog(), FakeClock()
    return await Stack(log=log, clock=clock).start(), await Stack(log=log, clock=clock, node_id=OTHER).start()


def age_ms(stack: Stack) -> int:
    node = stack.node
    return node.now_ms - node.complete_before_ms()


async def test_a_single_idle_node_has_everything() -> None:
    stack = await Stack().start()
    stack.clock.ms += 60_000
    assert age_ms(stack) == 0


async def test_a_silent_node_holds_the_time_until_every_slot_has_expired_it() -> None:
    stack, other = await two_nodes()
    stack.clock.ms += 60_000
    assert age_ms(stack) == 60_000, "without a report, only the time of the slots is known"
    stack.node.watermarks.record(OTHER, other.node.watermark_ms())
    assert age_ms(stack) == UNREPORTED_MARGIN_MS
    other.node.close()
    stack.clock.ms += 10_000
    stack.node.watermarks.record(OTHER, 0)
    for slot in range(stack.node.slot_count):
        assert age_ms(stack) == 10_000
        await stack.execute(slot, EndIncarnation(OTHER, other.node.incarnation))
    assert age_ms(stack) == 0


async def test_a_node_has_no_watermark_while_commands_of_its_last_process_may_be_on_their_way() -> None:
    stack = Stack()
    assert stack.node.watermark_ms() == 0
    await stack.start()
    assert stack.node.watermark_ms() == stack.clock.ms


async def with_worker_of(node_id: int) -> tuple[Stack, Stack]:
    """A core, and a worker of the given node that has been silent for a minute."""
    log, clock = InProcessLog(), FakeClock()
    core = await Stack(log=log, clock=clock).start()
    worker = Stack(log=log, clock=clock, node_id=origin_of(node_id, 1))
    worker.node._forward = partial(log.forward, node_id)
    await worker.start()
    clock.ms += 60_000
    return core, worker


@pytest.mark.parametrize("is_lost", [False, True])
async def test_a_pack_of_a_worker_holds_the_time_from_its_arrival_until_it_is_applied_or_refused(is_lost: bool) -> None:
    core, worker = await with_worker_of(NODE_ID)
    assert age_ms(core) == 0, "an idle worker needs no report"
    sent: list[bytes] = []
    worker.node._forward = lambda leader, slot, pack: not sent.append(pack)
    slot = core.node.slot(GROUP.id)
    worker.node.propose(slot, PutChannel(GROUP, None, ["a"]), None)
    await run_pending()
    core.clock.ms += 5_000
    arrived_ms, core.log.hold = core.clock.ms, True
    for age in (0, 30, 60):
        core.node.pass_on(slot, sent[0])
        assert (age_ms(core), core.node.watermark_ms()) == (age, arrived_ms)
        core.clock.ms += 30
    core.log.commit(() if is_lost else None)
    core.log.release()
    if is_lost:
        assert age_ms(core) == 90
        worker.node.close()
        await core.node.end_workers_except([])
    else:
        assert core.node.states[slot].slot_row.time_ms >= arrived_ms
    assert age_ms(core) == 0


async def test_the_report_of_another_node_covers_its_workers() -> None:
    core, _ = await with_worker_of(OTHER)
    assert age_ms(core) == 60_000
    core.node.watermarks.record(OTHER, core.clock.ms - 5_000)
    assert age_ms(core) == 5_000
    assert core.node.watermark_ms() == core.clock.ms
