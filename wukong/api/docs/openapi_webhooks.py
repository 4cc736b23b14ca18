"""OpenAPI description of this server's requests to back ends: webhook events, pre-send hooks and bot requests.

Their bodies are the structs that are sent.
"""

from typing import Annotated, Any, Final, NamedTuple

import msgspec

from wukong.api.http.body import RawJson
from wukong.bots.question import BotQuestion
from wukong.pre_send_hooks.messages import QuestionBody
from wukong.webhook.payloads import BlockShape, ChangeShape, NotifyShape, OfflineShape, ReportEventShape, SessionShape
from wukong.webhook.unread_events import UnreadShape

_HELLO: Final = "eyJ0eXBlIjoxLCJjb250ZW50IjoiaGVsbG8ifQ=="
_TIME_S: Final = 1_790_000_000
_ID: Final = 2_041_563_906_834_432_000
_MESSAGE: Final[dict[str, Any]] = {
    "header": {"no_persist": 0, "red_dot": 1, "sync_once": 0},
    "setting": 0,
    "message_id": _ID,
    "message_idstr": str(_ID),
    "client_msg_no": "7f3a",
    "message_seq": 12,
    "from_uid": "alice",
    "channel_id": "lunch",
    "channel_type": 2,
    "expire": 0,
    "timestamp": _TIME_S,
    "payload": _HELLO,
}
_QUESTION: Final[dict[str, Any]] = {
    "from_uid": "alice",
    "device_id": "phone",
    "device_flag": 0,
    "channel_id": "lunch",
    "channel_type": 2,
    "client_msg_no": "7f3a",
    "no_persist": 0,
    "sync_once": 0,
    "payload": _HELLO,
}


class CheckAnswer(msgspec.Struct):
    """A pre-send hook's response, which can change or reject the message. An empty object stores it unchanged."""

    payload: Annotated[bytes, "Replaces the message's payload, in base64"] = b""
    reason: Annotated[
        int, "100 to 255: reject the message. The sender's app receives this number as the reason code"
    ] = 0
    allow: Annotated[bool, "false: reject the message, as in WuKongIM v3"] = True
    reason_code: Annotated[
        int, "With `allow: false`: the reason code that the sender's app receives; 11 by default"
    ] = 0


class BotAnswer(msgspec.Struct):
    """A bot's answer to a message. Without a payload, the bot sends nothing.

    To stream the answer, respond with text/event-stream.
    """

    payload: Annotated[RawJson, "The message that the bot sends: an object, or base64"] = b""


class WebhookOperation(NamedTuple):
    """A request that this server sends to a back end."""

    name: str
    summary: str
    description: str
    body: Any
    example: Any
    response: Any = None
    """Type of the expected response; None if only the status 200 counts."""


WEBHOOK_OPERATIONS: Final = (
    WebhookOperation(
        "msg.notify", "Messages were stored", "Sent to `webhook.httpAddr`.", list[NotifyShape], [_MESSAGE]
    ),
    WebhookOperation(
        "msg.offline",
        "A message has recipients who need a push notification",
        "Sent to `webhook.httpAddr` for each message. Later events for the same message list users whose connection "
        "has not acknowledged it, so ignore duplicates by `message_id` and uid.",
        OfflineShape,
        {**_MESSAGE, "to_uids": ["bob"], "source_id": 1},
    ),
    WebhookOperation(
        "user.onlinestatus",
        "Sessions started or ended",
        "Sent to `webhook.httpAddr`. Each entry has the form `uid-flag-online-connId-countOfFlag-countTotal`.",
        list[str],
        ["alice-1-1-17-1-2"],
    ),
    WebhookOperation(
        "user.session.status",
        "Sessions started or ended, with their devices and reasons",
        "Sent to `webhook.httpAddr` if the event is listed in `webhook.focusEvents`.",
        list[SessionShape],
        [
            {"uid": "alice", "device_flag": 0, "device_id": "phone", "session_id": 8796093022209, "node_id": 1}
            | {"online": False, "device_online_count": 0, "total_online_count": 1, "timestamp_ms": _TIME_S * 1000}
            | {"close_reason": "kicked", "reason_code": 12, "reason": "lost"}
        ],
    ),
    WebhookOperation(
        "msg.change",
        "Users reacted to, pinned, read or changed messages",
        "Sent to `webhook.httpAddr` if the event is listed in `webhook.focusEvents`.",
        list[ChangeShape],
        [
            {name: value for name, value in _MESSAGE.items() if name in ChangeShape.__struct_fields__}
            | {"event_id": f"{_TIME_S}000-3-1045", "change": "reaction", "uid": "bob", "emoji": "👍"}
        ],
    ),
    WebhookOperation(
        "user.block",
        "Users blocked or unblocked others",
        "Sent to `webhook.httpAddr` if the event is listed in `webhook.focusEvents`. Changes that your backend makes "
        "also cause this event.",
        list[BlockShape],
        [
            {"event_id": f"{_TIME_S}000-3-1046", "change": "block", "uid": "bob", "blocked_uid": "alice"}
            | {"timestamp": _TIME_S}
        ],
    ),
    WebhookOperation(
        "msg.report",
        "Users reported messages",
        "Sent to `webhook.httpAddr` if the event is listed in `webhook.focusEvents`.",
        list[ReportEventShape],
        [
            {name: value for name, value in _MESSAGE.items() if name in ReportEventShape.__struct_fields__}
            | {"event_id": f"{_TIME_S}000-3-1047", "uid": "bob", "why": "rude"}
        ],
    ),
    WebhookOperation(
        "msg.unread",
        "A user has still not read a chat",
        "Sent to `webhook.httpAddr` after `wukong.unreadAfter`, if the event is listed in `webhook.focusEvents`.",
        UnreadShape,
        {name: value for name, value in _MESSAGE.items() if name in UnreadShape.__struct_fields__}
        | {"event_id": "5be1c0a7d4f2496b8e3a7c10f9d26b44", "uid": "bob"}
        | {"payload_type": 1, "text": "hello", "is_first": True},
    ),
    WebhookOperation(
        "check",
        "Pre-send hook: accept, change or reject a message before it is stored",
        "Sent to each `url` in `wukong.beforeSend`.",
        QuestionBody,
        _QUESTION,
        CheckAnswer,
    ),
    WebhookOperation(
        "bot",
        "A bot received a message, and can answer it",
        "Sent to the URL that was registered with `POST /bot`.",
        BotQuestion,
        {name: value for name, value in _QUESTION.items() if not name.startswith("device_")}
        | {"to_uid": "helper", "message_id": _ID, "message_idstr": str(_ID), "message_seq": 12, "timestamp": _TIME_S},
        BotAnswer,
    ),
)
