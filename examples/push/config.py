"""The configuration file. push.example.toml explains its keys."""

from typing import Annotated

from msgspec import Meta, Struct

Secret = Annotated[str, Meta(min_length=16)]
Url = Annotated[str, Meta(pattern="^https?://")]


class ConfigError(Exception):
    """A setting has the right form, but the service can't start with it."""


class ApnsConfig(Struct, forbid_unknown_fields=True):
    key_file: str
    key_id: str
    team_id: str
    bundle_id: str
    url: Url = "https://api.push.apple.com"


class FcmConfig(Struct, forbid_unknown_fields=True):
    key_file: str
    url: Url = "https://fcm.googleapis.com"


class WebPushConfig(Struct, forbid_unknown_fields=True):
    key_file: str
    contact: str
    hosts: tuple[str, ...] = (
        "fcm.googleapis.com",
        # Chromium, and Chrome outside its stable channel.
        "jmt17.google.com",
        "*.push.services.mozilla.com",
        "*.push.apple.com",
        "*.notify.windows.com",
    )


class Config(Struct, forbid_unknown_fields=True):
    webhook_secret: Secret
    api_token: Secret
    host: str = "127.0.0.1"
    port: int = 8082
    database: str = "push.sqlite"
    apns: ApnsConfig | None = None
    fcm: FcmConfig | None = None
    webpush: WebPushConfig | None = None
