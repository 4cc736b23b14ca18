"""examples/push.py with fakes of APNs and FCM."""

import base64
import json
import runpy
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from tests.support.server import ROOT

PUSH = runpy.run_path(f"{ROOT}/examples/push.py")
FCM_UNREGISTERED = {"error": {"code": 404, "status": "NOT_FOUND", "details": [{"errorCode": "UNREGISTERED"}]}}
FCM_WRONG_PROJECT = {"error": {"code": 404, "status": "NOT_FOUND"}}


class Services:
    """APNs and FCM. `responses`: device token -> status and body; 200 for all others."""

    def __init__(self) -> None:
        self.responses: dict[str, tuple[int, Any]] = {}
        self.requests: list[tuple[str, str, bytes]] = []

    async def handle(self, request: web.Request) -> web.Response:
        body = await request.read()
        token = request.match_info.get("token") or json.loads(body)["message"]["token"]
        self.requests.append((token, request.headers["authorization"], body))
        status, answer = self.responses.get(token, (200, {}))
        return web.json_response(answer, status=status)


@pytest.fixture
def services() -> Services:
    return Services()


async def notify(services: Services, devices: dict[str, dict[str, list[str]]], text: str = "noon?") -> int:
    """Send one event for a message to bob, and return the example's status."""
    app = web.Application()
    app.add_routes([web.post("/3/device/{token}", services.handle), web.post("/send", services.handle)])
    payload = base64.b64encode(json.dumps({"type": 1, "content": text}).encode()).decode()
    message = {
        "header": {"sync_once": 0},
        "from_uid": "老板" * 40,
        "channel_id": "bob",
        "channel_type": 1,
        "payload": payload,
        "message_idstr": "7",
        "to_uids": ["bob"],
    }
    async with TestServer(app) as server:
        urls = {"apns": str(server.make_url("/3/device")), "fcm": str(server.make_url("/send"))}
        async with TestClient(TestServer(PUSH["application"](devices, urls))) as client:
            return (await client.post("/?event=msg.offline", json=message)).status


async def test_a_long_text_is_shortened_to_what_both_services_accept(services: Services) -> None:
    assert await notify(services, {"bob": {"apns": ["iphone"], "fcm": ["pixel"]}}, "👩‍👩‍👧‍👦" * 5_000) == 200
    assert [token for token, _, _ in services.requests] == ["iphone", "pixel"]
    assert max(len(body) for _, _, body in services.requests) <= 4096


@pytest.mark.parametrize(
    ("service", "status", "answer", "is_removed"),
    [
        ("apns", 410, {"reason": "Unregistered"}, True),
        ("apns", 400, {"reason": "BadDeviceToken"}, False),
        ("apns", 413, {"reason": "PayloadTooLarge"}, False),
        ("fcm", 404, FCM_UNREGISTERED, True),
        ("fcm", 404, FCM_WRONG_PROJECT, False),
        ("fcm", 400, {"error": {"status": "INVALID_ARGUMENT"}}, False),
    ],
)
async def test_only_a_device_reported_as_unregistered_is_removed(
    services: Services, service: str, status: int, answer: dict[str, Any], is_removed: bool
) -> None:
    services.responses["phone"] = status, answer
    devices = {"bob": {service: ["phone", "tablet"]}}
    assert await notify(services, devices) == 200
    assert devices["bob"][service] == (["tablet"] if is_removed else ["phone", "tablet"])


async def test_an_access_token_that_was_renewed_is_used_at_once(
    services: Services, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "token"
    monkeypatch.setenv("FCM_AUTH_FILE", str(file))
    services.responses["pixel"] = 401, {}
    file.write_text("old\n")
    assert await notify(services, {"bob": {"fcm": ["pixel"]}}) == 503
    services.responses.clear()
    file.write_text("new\n")
    assert await notify(services, {"bob": {"fcm": ["pixel"]}}) == 200
    assert [authorization for _, authorization, _ in services.requests] == ["Bearer old", "Bearer new"]
