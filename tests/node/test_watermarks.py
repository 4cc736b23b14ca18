"""The time before which a node has every command of the cluster."""

from tests.support.clock import FakeClock
from tests.support.stack import NODE_ID, InProcessLog, Stack
from wukong.channel.commands import EndIncarnation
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
