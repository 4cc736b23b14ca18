"""A batch with a client_msg_no reaches each user once, whichever processes handle its attempts."""

import asyncio
from collections.abc import Callable

from tests.support.http import Api, open_api
from tests.support.server import ServerProcess
from tests.support.wire import PERSON, unique


async def check_overlapping_attempts(api: Api) -> None:
    sender, uids = unique("shop"), [unique("user") for _ in range(70)]
    body = {"from_uid": sender, "client_msg_no": "sale", "payload": "e30="}
    await api.post("/message/sendbatch", {**body, "subscribers": uids[:20]})
    attempts = [api.post("/message/sendbatch", {**body, "subscribers": each}) for each in (uids, uids, uids[::-1])]
    assert [answer["fail_uids"] for answer in await asyncio.gather(*attempts)] == [[]] * 3
    histories = await asyncio.gather(*(api.history(uid, sender, kind=PERSON) for uid in uids))
    numbers = [message["client_msg_no"] for history in histories for message in history]
    assert numbers == [f"sale-{uid}" for uid in uids]


async def test_overlapping_attempts_on_any_nodes_store_each_message_once(api: Api) -> None:
    await check_overlapping_attempts(api)


async def test_a_node_with_workers_stores_each_message_once(own_server: Callable[..., ServerProcess]) -> None:
    server = own_server(wukong={"slotCount": 2, "workers": 2})
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await check_overlapping_attempts(api)
