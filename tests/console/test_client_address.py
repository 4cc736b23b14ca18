"""The audit log and the limit on failed logins use forwarded addresses, but only from trusted proxies."""

from ipaddress import ip_network

import pytest

from tests.api.accounts import TOKEN
from tests.console.test_server import OURS, ConsoleVisit
from wukong.api.access import auth
from wukong.api.options import ApiOptions

PROXY, STRANGER, CLIENT, OTHER = "192.0.2.1", "198.51.100.1", "203.0.113.7", "203.0.113.8"
OPTIONS = ApiOptions(trusted_proxies=(ip_network("192.0.2.0/24"),))
FORWARDED = "X-Forwarded-For"


@pytest.mark.parametrize(
    ("peer", "headers", "recorded"),
    [
        (PROXY, [], PROXY),
        (PROXY, [(FORWARDED, f"{OTHER}, {CLIENT}, 192.0.2.2")], CLIENT),
        (PROXY, [(FORWARDED, OTHER), (FORWARDED, CLIENT), ("X-Real-IP", OTHER)], CLIENT),
        (PROXY, [("X-Real-IP", CLIENT)], CLIENT),
        (PROXY, [(FORWARDED, "unknown")], PROXY),
        (PROXY, [(FORWARDED, "2001:db8::1%any text")], "2001:db8::1"),
        (STRANGER, [(FORWARDED, CLIENT), ("X-Real-IP", CLIENT)], STRANGER),
    ],
)
async def test_a_change_is_recorded_with_the_clients_address(
    peer: str, headers: list[tuple[str, str]], recorded: str
) -> None:
    async with ConsoleVisit(options=OPTIONS, remote_address=peer) as visit:
        await visit.client.post("/user/ban", json={"uid": "troll"}, headers=[("token", TOKEN), *headers])
        assert [entry.address for entry in visit.audit_log.newest(1)] == [recorded]


@pytest.mark.parametrize("path", ["/web/login", "/manager/login"])
@pytest.mark.parametrize(
    ("peer", "guesser", "operator", "is_blocked"),
    [
        (PROXY, CLIENT, OTHER, False),
        (PROXY, CLIENT, f"{OTHER}, {CLIENT}", True),
        (PROXY, f"::ffff:{CLIENT}", f"::ffff:{OTHER}", False),
        (PROXY, "2001:db8::1", "2001:db8::2", True),
        (PROXY, "2001:db8::1", "2001:db8:0:1::1", False),
        (STRANGER, CLIENT, OTHER, True),
        ("fe80::1%eth0", CLIENT, OTHER, True),
    ],
)
async def test_wrong_passwords_block_only_their_sender(
    monkeypatch: pytest.MonkeyPatch, path: str, peer: str, guesser: str, operator: str, is_blocked: bool
) -> None:
    monkeypatch.setattr(auth, "DELAYED_LIMIT_COUNT", 0)
    monkeypatch.setattr(auth, "UNDELAYED_FAILURES_COUNT", 1)
    monkeypatch.setattr(auth, "FAILURE_DECAY_S", 3_600)
    async with ConsoleVisit(options=OPTIONS, remote_address=peer) as visit:
        for address, password in ((guesser, "wrong"), (guesser, "wrong"), (operator, "b-password")):
            body = {"username": "boss", "password": password}
            status = await visit.status("POST", path, body, **OURS, **{FORWARDED: address})
        assert b"too many failed logins" in visit.body if is_blocked else status == 200
