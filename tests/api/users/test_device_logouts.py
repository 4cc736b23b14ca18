"""Tokens and logouts of single devices and sessions, on one node in memory."""

import logging
from typing import Any

import pytest

from tests.api.users.test_revocations import Site, site
from tests.channel.slot import Slot
from wukong.api.http.route import HINT_HEADER
from wukong.api.users import device_logouts
from wukong.channel.commands import ForgetUser, ImportToken, QuitDevice, QuitDevices, SetFileAccess, SetToken
from wukong.channel.guards.subjects import keys_of
from wukong.channel.rule_table import subjects_of
from wukong.channel.schema.formats import DEVICE_TOKENS_FORMAT
from wukong.channel.users.presence import has_token, hash_token
from wukong.channel.users.tokens import DEVICES_BYTES, token_key
from wukong.dispatch.gateway import SESSION_NUMBER_STEP, first_session_number
from wukong.limits import DEVICE_TOKENS_COUNT, LOGGED_OUT_DEVICES_COUNT, MAX_DEVICE_ID_BYTES, MAX_NODE_ID

__all__ = ["site"]


async def change(site: Site, path: str, **fields: Any) -> str:
    """Make a request about Ann, and return its hint."""
    response = await site.client.post(path, json={"uid": "ann", **fields}, headers={"token": site.own_token})
    assert response.status == 200, await response.text()
    return response.headers.get(HINT_HEADER, "")


async def set_token(site: Site, token: str, device_id: str = "", **fields: Any) -> str:
    return await change(site, "/user/token", token=token, device_id=device_id, **fields)


async def log_out(site: Site, **fields: Any) -> str:
    return await change(site, "/user/device_quit", **fields)


async def accepted(site: Site, device_id: str, *tokens: str, flag: int = 0) -> list[str]:
    return [token for token in tokens if await site.logs_in(token, device_id=device_id, flag=flag)]


async def online(site: Site) -> dict[str, int]:
    return {each["device_id"]: each["session_id"] for each in await site.post("/user/onlinestatus", ["ann"])}


async def test_a_device_uses_its_own_token_or_else_the_shared_one(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    for token, device_id in (("p", " phone"), ("old", ""), ("t", "tablet"), ("shared", "")):
        await set_token(site, token, device_id)
    tokens = ("p", "t", "old", "shared", "")
    assert await accepted(site, "phone", *tokens) == await accepted(site, "phone ", *tokens) == ["p"]
    assert await accepted(site, "other", *tokens) == ["shared"]
    assert await accepted(site, "phone", *tokens, flag=1) == []
    assert "set last for this device id" in caplog.text and "set for another device id" in caplog.text
    listed = (await site.get("/cluster/devices", uid="ann"))["data"]
    assert [(each["device_id"], each["conn_count"]) for each in listed] == [("", 3), ("phone", 2), ("tablet", 0)]


async def test_a_master_token_kicks_only_the_other_devices(site: Site) -> None:
    await set_token(site, "shared")
    _, tablet = [await site.stack.log_in("ann", "shared", device_id) for device_id in ("phone", "tablet")]
    await set_token(site, "p", "phone", device_level=1)
    assert list(site.stack.gateway.ended) == [tablet]


@pytest.mark.parametrize("flag", [{}, {"device_flag": 1}, {"device_flag": -1}, {"session_id": 0}])
async def test_a_logged_out_device_stays_out_until_it_gets_a_token(site: Site, flag: dict[str, int]) -> None:
    await set_token(site, "shared", device_flag=1)
    tab, other = [await site.stack.log_in("ann", "shared", device_id, 1) for device_id in ("tab", "other")]
    hint = await log_out(site, device_id="tab", reason="lost", reason_code=200, **flag)
    assert hint == device_logouts._SHARED_TOKEN_STAYS
    assert (site.stack.gateway.ended, await online(site)) == ({tab: (200, "lost")}, {"other": other})

    await set_token(site, "newer", device_flag=1, keep_earlier=1)
    hints = [await set_token(site, "t", f"d{number}", device_flag=1) for number in range(DEVICE_TOKENS_COUNT + 1)]
    assert not any(hints[:-1]) and "oldest" in hints[-1]
    assert [await accepted(site, device_id, "t", flag=1) for device_id in ("d0", "d1")] == [[], ["t"]]
    assert await accepted(site, "tab", "shared", "newer", "", flag=1) == []
    await set_token(site, "own", "tab", device_flag=1)
    assert await accepted(site, "tab", "newer", "own", flag=1) == ["own"]


async def test_too_many_logouts_end_the_shared_token_and_say_so(site: Site) -> None:
    await set_token(site, "first")
    await set_token(site, "shared", keep_earlier=1)
    for number in range(DEVICE_TOKENS_COUNT):
        await set_token(site, "own", f"own-{number}".rjust(MAX_DEVICE_ID_BYTES, "x"))
    names = [str(number).rjust(MAX_DEVICE_ID_BYTES, "x") for number in range(LOGGED_OUT_DEVICES_COUNT)]
    assert not any(["was deleted" in await log_out(site, device_id=name) for name in names])
    assert len(site.stack.node.state_of("ann").get(token_key("ann", 0)) or b"") <= DEVICES_BYTES
    assert "shared token was deleted" in await log_out(site, device_id="one more")
    assert await accepted(site, names[0], "first", "shared") == []
    assert await accepted(site, "own-0".rjust(MAX_DEVICE_ID_BYTES, "x"), "own") == ["own"]


async def test_a_logout_ends_the_signed_tokens_of_only_that_device(
    site: Site, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    site.stack.accepts_signed_tokens = True
    old, undated = site.sign(iat=int(site.now_s) + 1), site.sign(iat=None)
    await site.stack.log_in("ann", old, "phone")
    assert await log_out(site, device_id="phone") == device_logouts._SIGNED_TOKEN_STAYS
    new = site.sign(iat=int(site.now_s) - 1)
    assert await accepted(site, "phone", old, undated, new) == await accepted(site, "phone", old, new, flag=1) == [new]
    assert await accepted(site, "tablet", old, undated) == [old, undated]
    assert "this device id's tokens were revoked" in caplog.text

    await site.stack.execute("ann", ForgetUser("ann"))
    for number in range(LOGGED_OUT_DEVICES_COUNT):
        await log_out(site, device_id=str(number))
    assert await accepted(site, "phone", old) == []
    assert await accepted(site, "tablet", new) == [new]


@pytest.mark.parametrize("to_json", [int, str])
async def test_a_logout_of_a_session_keeps_the_tokens_and_says_so(site: Site, to_json: type) -> None:
    await set_token(site, "shared", device_flag=1)
    tab, other = [await site.stack.log_in("ann", "shared", device_id, 1) for device_id in ("tab", "other")]
    session_id = to_json((await online(site))["tab"])
    assert await log_out(site, session_id=session_id, device_flag=0) == device_logouts._NO_SESSION
    assert await log_out(site, session_id=session_id, device_id="") == device_logouts._SESSION_MAY_RETURN
    assert (site.stack.gateway.ended, await online(site)) == ({tab: (12, "")}, {"other": other})
    assert await accepted(site, "tab", "shared", flag=1) == ["shared"]


async def test_the_hint_names_only_what_applies(site: Site) -> None:
    await set_token(site, "p", "phone")
    assert await log_out(site, device_id="phone") == ""
    assert await log_out(site, device_id="typo") == device_logouts._NO_DEVICE
    await site.stack.node.execute(0, SetFileAccess(bytes(32)))
    assert await log_out(site, device_id="phone") == device_logouts._DOWNLOAD_KEYS_STAY
    assert "visitor" in await log_out(
        site, uid="ann" + site.stack.node.states[0].settings.visitors_suffix, device_id="d"
    )


@pytest.mark.parametrize(
    "fields",
    [
        *({"device_id": each} for each in ("", " ", "d" * 129, "é" * 65)),
        *({"session_id": each} for each in (0, "0", "", -1, 1.5, True, "x", [1], 2**64)),
        {"device_id": "", "session_id": 0, "device_flag": -1},
        *({name: None} for name in ("device_id", "session_id")),
        *({name: "1", "device_flag": 0} for name in ("deviceId", "sessionId")),
        {"device_id": "phone", "session_id": 1},
        {"device_id": "phone", "device_flag": 256},
        {"reason": "r" * 513},
        {"reason_code": 256},
    ],
)
async def test_an_invalid_logout_ends_nothing(site: Site, fields: dict[str, Any]) -> None:
    await set_token(site, "shared")
    phone = await site.stack.log_in("ann", "shared", "phone")
    await site.refused("/user/device_quit", {"uid": "ann", **fields})
    assert await online(site) == {"phone": phone}


async def test_the_unused_fields_of_a_typed_backend_do_not_stop_the_logout_of_a_flag(site: Site) -> None:
    await set_token(site, "shared")
    await site.stack.log_in("ann", "shared", "phone")
    await log_out(site, device_flag=0, device_id=None, session_id=None, reason=None, reason_code=None)
    assert await online(site) == {}


@pytest.mark.parametrize("command", [QuitDevice("ann", [*range(256)], "phone"), QuitDevices("ann", [*range(256)])])
def test_a_logout_under_all_flags_changes_one_key_of_the_guard(command: QuitDevice | QuitDevices) -> None:
    assert len(keys_of(subjects_of(Slot().state, command)).changed) == 1


@pytest.mark.parametrize(
    "fields", [{"device_id": " "}, {"device_id": "d" * 129}, {"device_id": "d", "keep_earlier": 1}]
)
async def test_an_invalid_token_is_refused(site: Site, fields: dict[str, Any]) -> None:
    await site.refused("/user/token", {"uid": "ann", "token": "t", **fields})


@pytest.mark.parametrize("path", ["/user/device_quit", "/user/revoke_tokens", "/user/forget"])
async def test_whatever_ends_the_shared_token_ends_those_of_devices(site: Site, path: str) -> None:
    await set_token(site, "p", "phone")
    await log_out(site, device_id="tablet", device_flag=0)
    await change(site, path)
    assert await accepted(site, "phone", "p") == []
    assert not any(b"phone" in row or b"tablet" in row for _, row in site.stack.node.state_of("ann").scan(b"t", b"u"))


async def test_a_logout_does_not_make_a_user_count_as_having_a_token(site: Site) -> None:
    await log_out(site, device_id="phone", device_flag=0)
    assert not has_token(site.stack.node.state_of("ann"), "ann")
    await set_token(site, "p", "phone")
    assert has_token(site.stack.node.state_of("ann"), "ann")


@pytest.mark.parametrize("site", [{"api_version": 3}], indirect=True)
async def test_version_3_refuses_a_flag_that_no_device_can_have(site: Site) -> None:
    await site.refused("/user/device_quit", {"uid": "ann", "device_flag": 256})


async def test_an_imported_shared_token_keeps_the_devices(site: Site) -> None:
    await set_token(site, "p", "phone")
    await log_out(site, device_id="lost", device_flag=0)
    await site.stack.execute("ann", ImportToken("ann", 0, hash_token("shared"), 0))
    found = [await accepted(site, device_id, "p", "shared") for device_id in ("phone", "lost", "other")]
    assert found == [["p"], [], ["shared"]]


@pytest.mark.parametrize("site", [{"format": DEVICE_TOKENS_FORMAT - 1}], indirect=True)
async def test_the_new_fields_wait_for_the_upgrade(site: Site) -> None:
    await set_token(site, "shared")
    phone = await site.stack.log_in("ann", "shared", "phone")
    for fields in ({"device_id": "phone"}, {"session_id": phone}, {"reason": "lost"}, {"reason_code": 200}):
        assert (await site.call("POST", "/user/device_quit", {"uid": "ann", **fields})).status == 503
    assert (await site.call("POST", "/user/token", {"uid": "ann", "token": "t", "device_id": "phone"})).status == 503
    # apply ignores them, as the previous release does.
    await site.stack.execute("ann", SetToken("ann", 1, hash_token("t"), 0, device_id="phone"))
    await site.stack.execute("ann", QuitDevices("ann", [0], 200, "lost"))
    assert (await accepted(site, "other", "t", flag=1), site.stack.gateway.ended) == (["t"], {phone: (12, "")})


def test_session_numbers_are_exact_in_javascript_after_billions_of_logins() -> None:
    assert (
        max(first_session_number(MAX_NODE_ID, start) for start in range(5_000)) + SESSION_NUMBER_STEP * 10**10 < 2**53
    )
