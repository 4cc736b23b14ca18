"""A request that names a chat with the wrong type fails or gets a hint, as do flags that the type ignores."""

from typing import Any
from urllib.parse import urlencode

import pytest

from tests.api.calls import OK, Api, create_group, send
from wukong.constants import AGENT, CUSTOMER_SERVICE, GROUP, INFO, PERSON, VISITORS

CHATS = [("a@b", PERSON), ("b@a", PERSON), ("a@helper", AGENT), ("a", VISITORS)]
REQUESTS = [
    ("POST", "/message/report/close", {"message_seq": 1}),
    ("GET", "/message/search", {}),
    ("GET", "/message/reports", {}),
    ("GET", "/message/reported", {}),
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


async def read_refusal(api: Api, path: str, channel_id: str, **fields: Any) -> str:
    answer = await api.call("POST", path, {"channel_id": channel_id, "channel_type": GROUP, **fields})
    assert answer.status == 400
    return str(answer.body)


@pytest.mark.parametrize(("method", "path", "fields"), REQUESTS)
async def test_a_chat_is_not_taken_for_a_group(api: Api, method: str, path: str, fields: dict[str, int]) -> None:
    async def read_status(**channel: Any) -> int:
        request = (f"{path}?{urlencode(fields | channel)}", None) if method == "GET" else (path, fields | channel)
        return (await api.call(method, *request)).status

    for channel_id, kind in CHATS:
        assert await read_status(channel_id=channel_id) == 400
        assert await read_status(channel_id=channel_id, channel_type=kind) == 200
    assert await read_status(channel_id="future") == 200


@pytest.mark.parametrize(
    "path",
    ["/retention/kept", "/message/search", "/message/reports", "/message/reported", "/user/restricted"]
    + [f"/channel/{name}" for name in ("rules", "data", "moderators")],
)
async def test_a_future_group_can_be_read_by_its_type_although_another_chat_has_its_id(api: Api, path: str) -> None:
    for channel_id, kind in CHATS:
        url = f"{path}?{urlencode({'channel_id': channel_id})}&channel_type="
        assert (await api.call("GET", f"{url}{kind}")).status == 200
        assert (await api.call("GET", f"{url}{GROUP}")).status == (400 if "@" in channel_id else 200)


async def test_a_policy_for_a_future_group_is_refused_if_another_chat_has_its_id(api: Api) -> None:
    assert "the channel of type 10" in await read_refusal(api, "/retention/set", "a", count=1)
    await create_group(api, "b", channel_id="a")
    assert (await api.get(f"/retention?channel_id=a&channel_type={GROUP}"))["policy"] is None
    assert await read_hint(api, "/retention/set", "future", GROUP) == ""
    for channel_id, kind in CHATS:
        assert await read_hint(api, "/retention/set", channel_id, kind) == ""
        if "@" in channel_id:
            assert "no group" in await api.refused("/retention/set", {"channel_id": channel_id, "channel_type": GROUP})


async def test_removing_moderators_of_a_missing_group_is_refused(api: Api) -> None:
    assert "type 10 does" in await read_refusal(api, "/channel/moderator_remove", "a", uids=["b"])
    assert "no channel" in await read_refusal(api, "/channel/moderator_remove", "taem", uids=["b"])


async def test_a_policy_can_precede_its_channel_and_can_always_be_removed(api: Api) -> None:
    for channel_id, kind in (("c", GROUP), ("c@d", PERSON), ("d", CUSTOMER_SERVICE)):
        channel = {"channel_id": channel_id, "channel_type": kind}
        assert await api.post("/retention/set", channel) == OK
        await send(api, channel_id="c", channel_type=VISITORS)
        assert (await api.get(f"/retention?{urlencode(channel)}"))["own"]
        assert await api.post("/retention/clear", channel) == OK
    assert "both uids" in await api.refused("/retention/set", {"channel_id": "a@", "channel_type": PERSON})
    assert "USER@AGENT" in await api.refused("/retention/set", {"channel_id": "agent", "channel_type": AGENT})


@pytest.mark.parametrize(("path", "fields"), [("/channel/delete", {}), ("/channel/info", {}), ("/erase", {"uid": "a"})])
async def test_a_change_with_the_wrong_type_is_refused(api: Api, path: str, fields: dict[str, str]) -> None:
    if path == "/channel/info":  # it creates a group, which may have the id of another chat
        assert "the channel of type 10" in await read_hint(api, path, "a", GROUP)
    else:
        assert "the channel of type 10" in await read_refusal(api, path, "a", **fields)
    assert "`channel_type`" in await read_refusal(api, path, "a@b", **fields)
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


async def test_a_flag_does_not_disband_a_channel_of_the_wrong_type(api: Api) -> None:
    assert f"type {VISITORS}" in await read_refusal(api, "/channel/info", "a", disband=1)
