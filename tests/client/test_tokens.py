"""Tokens that the SDK signs, judged by the server's own verification."""

import time
from typing import Any

import jwt
import pytest

from wukong.client import DeviceFlag, DeviceLevel, sign_token
from wukong.config.token_keys import load_token_keys
from wukong.dispatch.login import Login
from wukong.dispatch.signed_tokens import CLOCK_SKEW_S, TokenGrant, TokenRefused, verify_token
from wukong.limits import MAX_SIGNED_TOKEN_CHARS

SECRET = "密" * 11


def verify(token: str, device_flag: int = DeviceFlag.WEB, audiences: tuple[str, ...] = ()) -> TokenGrant:
    login = Login("小明", device_flag, "device", token, 5, True, ("127.0.0.1", 1))
    return verify_token(login, load_token_keys([SECRET], [])[0], audiences, time.time())


def test_a_token_lasts_an_hour_and_lets_several_tabs_be_online() -> None:
    before_s = time.time()
    grant = verify(sign_token(SECRET, "小明"))
    assert grant.level == DeviceLevel.SHARED
    assert before_s <= grant.expires_s - CLOCK_SKEW_S - 3_600 <= time.time() + 1
    assert int(before_s) <= grant.issued_s <= time.time()


def test_a_token_can_be_limited_to_a_kind_of_device_and_an_audience() -> None:
    token = sign_token(SECRET, "小明", device_flag=DeviceFlag.APP, device_level=DeviceLevel.MASTER, audience="chat")
    assert verify(token, DeviceFlag.APP, ("chat",)).level == DeviceLevel.MASTER
    with pytest.raises(TokenRefused, match="device_flag"):
        verify(token)


def test_a_uid_that_leaves_no_room_for_the_time_of_signing_gets_a_token_without_it() -> None:
    uid = "a" * 2_959
    token = sign_token(SECRET, uid)
    assert len(token) == MAX_SIGNED_TOKEN_CHARS
    assert jwt.decode(token, jwt.Key.load(SECRET, "HS256")).keys() == {"sub", "exp", "device_level"}


@pytest.mark.parametrize(
    ("secret", "uid", "lifetime_s", "cause"),
    [
        ("alice", SECRET, 1, "tokenSecret"),
        (SECRET, "", 1, "uid"),
        (SECRET, 7, 1, "uid"),
        *((SECRET, uid, 1, "without @, # or &") for uid in ("ann@example.com", "a#1", "a&b", " ")),
        pytest.param(SECRET, "长" * 1_000, 1, "shorter uid", id="a long token"),
        pytest.param(SECRET, "长" * 11_000, 1, "32767 bytes", id="a long uid"),
        (SECRET, "a", 0, "lifetime_s"),
    ],
)
def test_a_token_that_the_server_would_refuse_is_not_signed(secret: str, uid: Any, lifetime_s: int, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        sign_token(secret, uid, lifetime_s=lifetime_s)
