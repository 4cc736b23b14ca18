"""State of the old cluster that is removed from a restored slot."""

from tests.support.memory_store import MemoryStore
from tests.support.stack import NODE_ID, Stack
from wukong.api.users.users import UidsBody
from wukong.backup.restore import apply_entry, clear_cluster_state
from wukong.channel.cluster import nodes
from wukong.channel.cluster.nodes import NodeRow
from wukong.channel.commands import PutNode
from wukong.channel.integrations import webhooks
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.channel.state import State
from wukong.channel.users import presence
from wukong.raft.log import MEMBERSHIP, NO_OP_COMMAND, REGULAR
from wukong.store.overlay import Overlay


async def test_sessions_streams_and_the_node_table_are_cleared() -> None:
    stack = await Stack().start(Settings(webhook_on=True, format=NEWEST_FORMAT))
    await stack.connect("alice", 1)
    await stack.execute("", PutNode(NODE_ID, NodeRow("host:1", 5, "")))
    slot = stack.node.slot("alice")
    for state in (stack.node.states[slot], stack.node.states[0]):
        incarnation = state.origins[NODE_ID].incarnation
        clear_cluster_state(state)
        stream = state.origins[NODE_ID]
        assert (stream.incarnation, stream.ended, stream.replies) == (incarnation, True, [])
        assert state.effects == []
    state = stack.node.states[slot]
    assert presence.sessions_of(state, "alice") == []
    assert webhooks.is_enabled(state.settings, webhooks.ONLINE)
    assert presence.is_session_sweep_due(state), "the back end has to be notified that she is offline"
    assert nodes.node_table(stack.node.states[0]) == {}
    # The rows contain all of it.
    state.reload()
    assert state.origins[NODE_ID].ended
    assert presence.is_session_sweep_due(state)


async def test_a_new_node_starts_a_higher_incarnation_than_the_old_one_with_its_id(stack: Stack) -> None:
    await stack.connect("alice", 1)
    for state in stack.node.states:
        clear_cluster_state(state)
    stack.node._overlay.commit()
    stack.clock.ms -= 1_000_000
    again = await Stack(store=stack.store.reopen()).start()
    assert again.node.incarnation > stack.node.incarnation
    await again.connect("alice", 1)
    assert len(presence.sessions_of(again.node.state_of("alice"), "alice")) == 1


async def test_applying_the_log_produces_the_same_rows_as_on_the_node() -> None:
    stack = await Stack(slot_count=1).start()
    await stack.use_cases.users.add_system_uids(UidsBody(["u1", "u2"]))
    await stack.connect("alice", 1)
    overlay = Overlay(MemoryStore())
    state = State(0, overlay.view(stack.node.generations.prefix(0)))
    apply_entry(state, 1, NO_OP_COMMAND)
    apply_entry(state, 1, bytes((MEMBERSHIP,)) + b"\x90")
    for entry in stack.log.entries:
        apply_entry(state, entry.index, bytes((REGULAR,)) + entry.data)
        assert state.effects == []
    found = {key[6:]: value for key, value in overlay.changes.items() if value is not None}
    assert found
    rows = stack.node.states[0].scan(b"\1")
    assert rows == sorted(found.items())
