"""A request that names a chat with the wrong type fails or gets a hint, as do flags that the type ignores."""

from typing import Any
from urllib.parse import urlencode

import pytest

from tests.api.calls import OK, Api, send
from wukong.constants import AGENT, CUSTOMER_SERVICE, GROUP, INFO, PERSON, VISITORS

CHATS = [("a@b", PERSON), ("b@a", PERSON), ("a@helper", AGENT), ("a", VISITORS)]
REQUESTS = [
    ("POST", "/retention/set", {"channel_type": GROUP}),
    ("POST", "/message/report/close", {"message_seq": 1}),
    ("GET", "/retention/kept", {"channel_type": GROUP}),
    ("GET", "/message/search", {}),
    ("GET", "/message/reports", {}),
    ("GET", "/message/report/context", {"message_seq": 1}),
    ("GET", "/user/restricted", {}),
    ("GET", "/channel/rules", {}),
    ("GET", "/channel/data", {}),
    ("GET", "/channel/moderators", {}),
]


@pytest.fixture(autouse=True)
async def create_chats(api: Api) -> None:
    for channel_id, kind in (("b", PERSON), ("helper", AGENT), ("a", VISITORS)):
        await send(api, channel_id=channel_id, channel_type=kind)


async def read_hint(api: Api, path: str, channel_id: str, kind: int, **fields: Any) -> str:
    answer = await api.call("POST", path, {"channel_id": channel_id, "channel_type": kind, **fields})
    assert answer.status == 200
    return answer.headers.get("x-wukong-hint", "")


@pytest.mark.parametrize(("method", "path", "fields"), REQUESTS)
async def test_a_chat_is_not_taken_for_a_group(api: Api, method: str, path: str, fields: dict[str, int]) -> None:
    async def read_status(**channel: Any) -> int:
        request = (f"{path}?{urlencode(fields | channel)}", None) if method == "GET" else (path, fields | channel)
        return (await api.call(method, *request)).status

    for channel_id, kind in CHATS:
        assert await read_status(channel_id=channel_id) == 400
        assert await read_status(channel_id=channel_id, channel_type=kind) == 200
    assert await read_status(channel_id="future") == 200


async def test_a_policy_can_precede_its_channel_and_can_always_be_removed(api: Api) -> None:
    for channel_id, kind in (("c", GROUP), ("c@d", PERSON), ("a", CUSTOMER_SERVICE)):
        channel = {"channel_id": channel_id, "channel_type": kind}
        assert await api.post("/retention/set", channel) == OK
        await send(api, channel_id="c", channel_type=VISITORS)
        assert (await api.get(f"/retention?{urlencode(channel)}"))["own"]
        assert await api.post("/retention/clear", channel) == OK
    assert "both uids" in await api.refused("/retention/set", {"channel_id": "a@", "channel_type": PERSON})
    assert "USER@AGENT" in await api.refused("/retention/set", {"channel_id": "agent", "channel_type": AGENT})


@pytest.mark.parametrize(("path", "fields"), [("/channel/delete", {}), ("/channel/info", {}), ("/erase", {"uid": "a"})])
async def test_a_change_with_the_wrong_type_gets_a_hint(api: Api, path: str, fields: dict[str, str]) -> None:
    assert "the channel of type 10" in await read_hint(api, path, "a", GROUP, **fields)
    assert "one-to-one chat" in await read_hint(api, path, "a@b", GROUP, **fields)
    await send(api)
    assert await read_hint(api, path, "g", GROUP, **fields) == ""


@pytest.mark.parametrize("kind", [GROUP, CUSTOMER_SERVICE, INFO, VISITORS])
async def test_flags_that_do_not_stop_messages_get_a_hint(api: Api, kind: int) -> None:
    assert await read_hint(api, "/channel", "c", kind) == ""
    for path, flags in (("/channel", {"disband": 1}), ("/channel/info", {"ban": 1}), ("/channel/delete", {})):
        hint = await read_hint(api, path, "c", kind, **flags)
        is_sent = (await send(api, channel_id="c", channel_type=kind)).get("reason", 1) == 1
        assert ("can still send" in hint) == is_sent == (kind != GROUP)


@pytest.mark.parametrize("pair", ["a@b", "b@a"])
async def test_a_one_to_one_chat_is_banned_with_its_users_in_either_order(api: Api, pair: str) -> None:
    assert await read_hint(api, "/channel/info", pair, PERSON, ban=1) == ""
    assert (await send(api, channel_id="b", channel_type=PERSON))["reason"] == 19
