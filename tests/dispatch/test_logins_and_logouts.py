"""A login is answered only after its entry is applied, because a logout waits only for the sessions in the log."""

import pytest

from tests.dispatch.environment import SessionStack
from tests.support.stack import NODE_ID, InProcessLog, Stack
from tests.support.waiting import run_pending, until
from wukong.api.data.logouts import Logouts
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.data.worker_rpc import WorkerRpc
from wukong.channel.commands import (
    BAN_USER,
    Command,
    ForgetUser,
    PutChannel,
    QuitDevices,
    RestrictUser,
    RevokeTokens,
    SetToken,
)
from wukong.channel.permissions import AUTH_FAIL, BAN
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Settings
from wukong.channel.users.presence import hash_token
from wukong.constants import LEVEL_MASTER
from wukong.dispatch.login import Login
from wukong.protocol.packets import Send

LEADER = 1
SESSION = 7
ROOM = ChannelId(2, "room")


@pytest.mark.parametrize("slot_count", [1, 16])
@pytest.mark.parametrize("login_begins_first", [True, False])
@pytest.mark.parametrize(
    ("logout", "refusal"),
    [
        pytest.param(QuitDevices("ann", [0]), AUTH_FAIL, id="device_quit"),
        pytest.param(RevokeTokens("ann", 1), AUTH_FAIL, id="revoke_tokens"),
        pytest.param(RestrictUser("ann", BAN_USER, True), BAN, id="ban"),
        pytest.param(ForgetUser("ann"), AUTH_FAIL, id="forget"),
        pytest.param(SetToken("ann", 0, hash_token("new"), LEVEL_MASTER), AUTH_FAIL, id="token"),
    ],
)
async def test_a_login_at_a_lagging_node_stores_no_message_after_a_logout_has_returned(
    logout: Command, refusal: int, login_begins_first: bool, slot_count: int
) -> None:
    log = InProcessLog(LEADER)
    leader = Stack(node_id=LEADER, log=log, slot_count=slot_count)
    lagging = SessionStack(log=log, slot_count=slot_count, clock=leader.clock)
    for stack in (leader, lagging):
        await stack.start(Settings(format=NEWEST_FORMAT, token_auth_on=True))
    slots = leader.use_cases.slots
    Logouts(leader.node, slots, NodeRpc(LEADER), WorkerRpc())
    await slots.execute("ann", SetToken("ann", 0, hash_token("old"), LEVEL_MASTER))
    await slots.execute(ROOM.id, PutChannel(ROOM, None, ["ann"]))

    async def begin_login() -> None:
        lagging.sessions.connect(SESSION, Login("ann", 0, "phone", "old", 5, False, ("192.0.2.1", 1)))
        await until(lambda: lagging.registry.by_number[SESSION].incarnation)
        await run_pending()

    # The node keeps seeing the old token, and the login's entry reaches the leader only after the logout.
    log.paused.add(NODE_ID)
    log.cut.add((NODE_ID, LEADER))
    if login_begins_first:
        await begin_login()
    await slots.execute("ann", logout)
    if not login_begins_first:
        await begin_login()
    log.cut.clear()
    log.elect(LEADER)  # makes the node forward its commands again

    lagging.sessions.send(SESSION, Send(0, 0, 1, "late", ROOM.id, ROOM.type, payload=b"too late"))
    await run_pending()
    assert leader.messages(ROOM) == []
    assert lagging.gateway.login_answers == {}

    log.release()
    await until(lambda: lagging.gateway.login_answers)
    assert lagging.gateway.login_answers == {SESSION: refusal}
    assert leader.messages(ROOM) == []
