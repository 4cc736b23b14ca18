"""Apple Push Notification service: HTTP/2, with a JWT that the service signs itself."""

import re
import time
from pathlib import Path

import jwt

from .config import ApnsConfig
from .http2 import Http2Transport
from .notification import Notification, encode_json
from .vendor import Device, Outcome, Result, create_http_client, failure, parse_error

# Apple refuses a token that is older than 60 minutes, and a new token within 20 minutes of the last one.
TOKEN_RENEWAL_S = 40 * 60
# Apple's documentation names this delay for statuses from 500.
SERVER_ERROR_WAIT_S = 15 * 60


class Apns:
    def __init__(self, config: ApnsConfig) -> None:
        self._config = config
        self._key = Path(config.key_file).read_text()
        self._renew_token()
        self.http = create_http_client(Http2Transport())
        self.queues = ["apns"]

    def choose_queue(self, device: Device) -> str:
        # The token becomes part of a URL. With two spellings, one phone could belong to two users.
        if not re.fullmatch(r"([0-9a-f]{2})+", device.address):
            raise ValueError("address must be the device token in lowercase hexadecimal digits")
        return "apns"

    async def send(self, device: Device, notification: Notification) -> Result:
        # After the clock is set back, the token's time lies in the future.
        if abs(time.time() - self._issued_at) >= TOKEN_RENEWAL_S:
            self._renew_token()
        headers = {
            "authorization": f"bearer {self._token}",
            "apns-topic": self._config.bundle_id,
            **build_apple_headers(notification),
        }
        aps = {"alert": {"title": notification.title, "body": notification.text}, **build_apple_sound(notification)}
        body = encode_json({"aps": aps, **notification.data})
        response = await self.http.post(f"{self._config.url}/3/device/{device.address}", headers=headers, content=body)
        match response.status_code, parse_error(response):
            case 200, _:
                return Result(Outcome.SENT)
            case 410, {"timestamp": int(gone_at_ms)}:
                return Result(Outcome.GONE, gone_at=gone_at_ms / 1000)
            case 410, _:
                return Result(Outcome.GONE)
            case 429, _:
                return failure(Outcome.THROTTLED, response)
            case 400, {"reason": "IdleTimeout" | "BadTopic" | "TopicDisallowed"}:
                return failure(Outcome.RETRY, response)
            # The device stays after BadDeviceToken, which Apple also returns for every device if `url` is wrong.
            case (400 | 413, _) | (403, {"reason": "Forbidden"}):
                return failure(Outcome.REJECTED, response)
            case _:
                return failure(Outcome.RETRY, response, SERVER_ERROR_WAIT_S if response.is_server_error else 0)

    def _renew_token(self) -> None:
        self._issued_at = int(time.time())
        claims = {"iss": self._config.team_id, "iat": self._issued_at}
        self._token = jwt.encode(claims, jwt.Key.load(self._key, "ES256"), headers={"kid": self._config.key_id})


def build_apple_headers(notification: Notification) -> dict[str, str]:
    return {
        "apns-push-type": "alert",
        "apns-priority": "10",
        "apns-expiration": str(notification.expires_at),
        # If a response is lost and the request is repeated, the phone shows one notification.
        "apns-collapse-id": notification.message_id,
    }


def build_apple_sound(notification: Notification) -> dict[str, str]:
    """Return keys of `aps`. An iPhone rings only if they name a sound, and a passive one leaves its screen dark."""
    return {"interruption-level": "passive"} if notification.is_silent else {"sound": "default"}
