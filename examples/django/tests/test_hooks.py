"""Wukong calls the pre-send hook and the webhook."""

import asyncio
import queue

import pytest
from django.conf import settings
from django.core.mail import EmailMessage
from django.core.mail.backends.base import BaseEmailBackend
from django.test import Client
from local_wukong import configure_hooks
from projects.chat import User, to_uid
from projects.hooks import HAS_PASSWORD, INVALID

from wukong.client import AdminClient, ChannelType, SendRefused, connect, sign_token, text_payload

MAIL_TIMEOUT_S = 60
mails: queue.Queue[EmailMessage] = queue.Queue()


class QueueBackend(BaseEmailBackend):
    """Lets a test wait for an email that another thread sends."""

    def send_messages(self, messages: list[EmailMessage]) -> int:
        for message in messages:
            mails.put(message)
        return len(messages)


@pytest.fixture
def wukong_config(live_server) -> dict[str, str]:
    return configure_hooks(live_server.url) | {"WK_WUKONG_UNREADAFTER": "2s"}


async def send_as_ann(payload: bytes) -> int:
    """Return the reason code of a rejection, or 0."""
    async with connect(settings.WUKONG_WS, "ann", token=sign_token(settings.WUKONG_TOKEN_SECRET, "ann")) as ann:
        try:
            await ann.send("ann-notes", ChannelType.PERSON, payload)
        except SendRefused as refusal:
            return refusal.reason
    return 0


@pytest.mark.parametrize(
    ("payload", "reason"),
    [
        (b'{"type": 1, "content": "I forgot my password"}', 0),
        (b'{"type": 2, "url": "/photo.jpg"}', 0),
        (b'{"type": 1, "content": "Password: hunter2"}', HAS_PASSWORD),
        (b"\xff", INVALID),
    ],
)
def test_the_hook_rejects_passwords_and_invalid_payloads(wukong: AdminClient, payload: bytes, reason: int) -> None:
    assert asyncio.run(send_as_ann(payload)) == reason


def test_the_hook_allows_the_backends_own_edit(wukong: AdminClient) -> None:
    sent = asyncio.run(wukong.send_message("guest", ChannelType.PERSON, text_payload("Wait"), from_uid="office"))
    text = text_payload("Wi-Fi password: welcome")
    assert asyncio.run(wukong.edit_message("office", "guest", ChannelType.PERSON, sent.message_id, text)).version == 1


def test_an_unread_message_causes_an_email(wukong: AdminClient, settings) -> None:
    settings.EMAIL_BACKEND = f"{__name__}.QueueBackend"
    ben = User.objects.create_user("ben", email="ben@example.com")
    asyncio.run(wukong.send_message(to_uid(ben.pk), ChannelType.PERSON, text_payload("noon?"), from_uid="ann"))
    mail = mails.get(timeout=MAIL_TIMEOUT_S)
    assert (mail.to, mail.body) == (["ben@example.com"], "noon?")


@pytest.mark.parametrize("path", ["/chat/check", "/chat/events?event=msg.unread"])
def test_a_request_without_a_signature_is_rejected(path: str) -> None:
    assert Client(enforce_csrf_checks=True).post(path, {}, content_type="application/json").status_code == 401
