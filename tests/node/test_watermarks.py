"""The time before which a node has every command of the cluster."""

from functools import partial

from tests.support.clock import FakeClock
from tests.support.stack import NODE_ID, InProcessLog, Stack
from wukong.channel.commands import EndIncarnation
from wukong.node.origins import origin_of
from wukong.node.watermarks import UNREPORTED_MARGIN_MS

OTHER = NODE_ID + 1


async def two_nodes() -> tuple[Stack, Stack]:
    log, clock = InProcessLog(), FakeClock()
    return await Stack(log=log, clock=clock).start(), await Stack(log=log, clock=clock, node_id=OTHER).start()


def age_ms(stack: Stack) -> int:
    node = stack.node
    return node.now_ms - node.watermarks.complete_before_ms(node.watermark_ms(), node.now_ms)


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


async def test_a_worker_holds_the_time_and_the_report_of_its_node_until_it_is_ended() -> None:
    core, worker = await with_worker_of(NODE_ID)
    node, now_ms = core.node, core.clock.ms
    assert age_ms(core) == 60_000
    node.watermarks.record(worker.node.node_id, now_ms - 30)
    assert age_ms(core) == 30, "a single node needs no margin"
    assert (node.watermarks.of_node(now_ms, now_ms), node.watermarks.of_node(0, now_ms)) == (now_ms - 30, 0)
    worker.node.close()
    await node.end_workers_except([1])
    assert age_ms(core) == 30
    await node.end_workers_except([])
    assert age_ms(core) == 0


async def test_the_report_of_another_node_covers_its_workers() -> None:
    core, _ = await with_worker_of(OTHER)
    assert age_ms(core) == 60_000
    core.node.watermarks.record(OTHER, core.clock.ms - 5_000)
    assert age_ms(core) == 5_000
    assert core.node.watermarks.of_node(core.clock.ms, core.clock.ms) == core.clock.ms


async def test_a_worker_uses_the_result_of_its_core() -> None:
    _, worker = await with_worker_of(NODE_ID)
    worker.node.watermarks.from_core_ms = worker.clock.ms - 250
    assert age_ms(worker) == 250
