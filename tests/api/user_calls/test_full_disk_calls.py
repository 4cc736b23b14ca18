"""Users and backends can read and remove data, however full the disk is."""

import pytest

from tests.api.calls import GROUP, Api, send
from tests.api.user_calls.users import User
from wukong.constants import ALL_GRANTS

REMOVALS = {
    "/conversations/delete": GROUP | {"uid": "b"},
    "/channel/moderator_remove": GROUP | {"uids": ["n"]},
    "/channel/blacklist_remove": GROUP | {"uids": ["b"]},
    "/channel/whitelist_remove_all": GROUP,
    "/channel/subscriber_remove": GROUP | {"subscribers": ["b"]},
    "/user/device_quit": {"uid": "b", "device_flag": -1},
    "/user/revoke_tokens": {"uid": "b"},
    "/user/erase": {"uid": "a"},
    "/retention/set": GROUP | {"count": 1},
    "/retention/run": {},
    "/channel/delete": GROUP,
}


@pytest.mark.slow
@pytest.mark.parametrize("is_critical", [False, True])
async def test_reads_and_removals_work_below_the_reserve(api: Api, moderator: User, is_critical: bool) -> None:
    author = User(api, "a", grants=ALL_GRANTS)
    first, second = [{"message_id": (await send(api))["message_idstr"]} for _ in range(2)]
    await author.in_group("react", **first, emoji="👍")
    await author.in_group("pin", **first)
    api.stack.node.backpressure.refuse_growth("the disk is full", only_deletions=is_critical)

    assert (await author.refusal("react", **GROUP, **second, emoji="👍"))[0] == 503
    for name in ("sync", "commands", "history", "pins", "members", "mutes", "blocked"):
        await moderator.in_group(name)
    await author.in_group("react", **first, emoji="")
    for name in ("unpin", "recall"):
        await author.in_group(name, **first)
    await author.call("unblock", uid="b")
    await moderator.in_group("unmute", uid="b")
    await moderator.in_group("recall", **second)
    for path, body in REMOVALS.items():
        await api.post(path, body)
