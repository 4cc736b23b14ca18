"""Requests that name a stored message: edits, recalls, reactions and pins."""

import json
from base64 import b64encode
from typing import Any

from tests.api.calls import Api, history, send

GROUP = {"channel_id": "g", "channel_type": 2, "login_uid": "a"}
CHAT = {"channel_id": "b", "channel_type": 1, "login_uid": "a"}


def text(content: str) -> str:
    return b64encode(json.dumps({"type": 1, "content": content}).encode()).decode()


async def send_text(api: Api, where: dict[str, Any] = GROUP, **fields: Any) -> dict[str, Any]:
    """Send a message as `a`. Returns the fields that name it in an edit or recall."""
    sent = await send(api, **where | {"payload": text("first")} | fields)
    return {**where, "message_id": sent["message_idstr"]}


def edit(message: dict[str, Any], content: str = "second", version: int = 0, **fields: Any) -> dict[str, Any]:
    expected = {"expected_version": str(version), "expected_content_epoch": "0"}
    return {**message, **expected, "request_id": f"{version} {content}", "payload": text(content), **fields}


async def read_messages(api: Api, where: dict[str, Any] = GROUP) -> list[dict[str, Any]]:
    return (await history(api, **where))["messages"]


async def outcome(api: Api, path: str, body: dict[str, Any]) -> tuple[int, str | None]:
    answer = await api.call("POST", path, body)
    assert answer.body["status"] == answer.status and "x-wk-content-epoch" in answer.headers
    return answer.status, answer.body.get("code")
