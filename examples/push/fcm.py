"""Firebase Cloud Messaging, HTTP v1: requests carry an OAuth access token of a service account."""

import asyncio
import re
from functools import partial
from typing import Any

import httpx
from google.auth.transport.requests import Request
from google.oauth2.service_account import Credentials

from .apns import build_apple_headers, build_apple_sound
from .config import FcmConfig
from .notification import Notification, encode_json
from .vendor import TIMEOUT_S, Device, Outcome, Result, create_http_client, failure, parse_error, remaining_s
from .webpush import build_browser_headers, build_browser_options

SCOPE = "https://www.googleapis.com/auth/firebase.messaging"
# Google's documentation names this delay for a 429 without Retry-After.
QUOTA_WAIT_S = 60
# From Android 8 on, only the channel decides the sound. The app creates this one with IMPORTANCE_LOW.
SILENT_CHANNEL_ID = "silent"


class Fcm:
    def __init__(self, config: FcmConfig) -> None:
        self._credentials = Credentials.from_service_account_file(config.key_file, scopes=[SCOPE])
        self._url = f"{config.url}/v1/projects/{self._credentials.project_id}/messages:send"
        self._token_lock = asyncio.Lock()
        self.http = create_http_client()
        self.queues = ["fcm"]

    def choose_queue(self, device: Device) -> str:
        if not re.fullmatch(r"[!-~]+", device.address):
            raise ValueError("address must be the registration token, without spaces")
        return "fcm"

    async def send(self, device: Device, notification: Notification) -> Result:
        body = encode_json({"message": build_message(device, notification)})
        token = await self._get_access_token()
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json; charset=UTF-8"}
        response = await self.http.post(self._url, headers=headers, content=body)
        match response.status_code, find_error_code(response):
            case 200, _:
                return Result(Outcome.SENT)
            # A 404 without this code can mean a wrong project.
            case 404, "UNREGISTERED":
                return Result(Outcome.GONE)
            case (400, _) | (403, "SENDER_ID_MISMATCH"):
                return failure(Outcome.REJECTED, response)
            case 429, _:
                return failure(Outcome.THROTTLED, response, QUOTA_WAIT_S)
            # Google no longer accepts the access token, so the next attempt requests a new one.
            case 401, None if self._credentials.token == token:
                self._credentials.token = None
        return failure(Outcome.RETRY, response)

    async def _get_access_token(self) -> str:
        async with self._token_lock:
            # `valid` becomes false some minutes before the token expires.
            if not self._credentials.valid:
                await asyncio.to_thread(self._credentials.refresh, partial(Request(), timeout=TIMEOUT_S))
            return str(self._credentials.token)


def build_message(device: Device, notification: Notification) -> dict[str, Any]:
    """A token can belong to an Android phone, an iPhone or a browser. FCM adds the text to the block of its kind."""
    silence = {"channel_id": SILENT_CHANNEL_ID, "notification_priority": "PRIORITY_LOW"}
    android_sound = silence if notification.is_silent else {"sound": "default"}
    return {
        "token": device.address,
        "notification": {"title": notification.title, "body": notification.text},
        "data": notification.data,
        "android": {
            "priority": "high",
            "ttl": f"{remaining_s(notification)}s",
            # If a response is lost and the request is repeated, the tag makes it one notification.
            # `collapse_key` is not for that: FCM keeps only four different ones for a device.
            "notification": {"tag": notification.message_id, **android_sound},
        },
        "apns": {"headers": build_apple_headers(notification), "payload": {"aps": build_apple_sound(notification)}},
        "webpush": {
            "headers": build_browser_headers(notification),
            "notification": build_browser_options(notification),
        },
    }


def find_error_code(response: httpx.Response) -> str | None:
    """Return FCM's own code, which is more exact than the status."""
    match parse_error(response):
        case {"error": {"details": list(details)}}:
            return next((detail["errorCode"] for detail in details if "errorCode" in detail), None)
    return None
