"""Request and result of a pre-send hook, and the interface of the clients that call one."""

from typing import Annotated, Final, NamedTuple, Protocol, Self

import msgspec

from wukong.channel.schema.ids import ChannelId, shown_id, thread_of


class MessageBody(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """The fields of a message that back ends and bots receive as JSON."""

    from_uid: Annotated[str, "The sender"]
    channel_id: Annotated[str, "The group's id, or the recipient's uid in a one-to-one chat"]
    channel_type: Annotated[int, "1 person, 2 group; the others are listed in docs/channels.md"]
    client_msg_no: Annotated[str, "The id that the sender gave the message"]
    no_persist: Annotated[int, "1: the message is not stored"]
    sync_once: Annotated[int, "1: a command message"]
    payload: Annotated[bytes, "The content in base64: JSON with a `type`, 1 for a text"]
    thread_root_message_id: Annotated[
        str | msgspec.UnsetType, "Only in a thread of this chat: the message_idstr of the message that it answers"
    ] = msgspec.UNSET

    def in_parent(self, channel: ChannelId) -> Self:
        """Make a message in a thread name its chat and its root, so that the rules for the chat apply to it."""
        if (thread := thread_of(channel)) is None:
            return self
        return msgspec.structs.replace(
            self,
            channel_id=shown_id(thread.parent, self.from_uid),
            channel_type=thread.parent.type,
            thread_root_message_id=str(thread.root_id),
        )


class NewFile(msgspec.Struct, frozen=True, gc=False):
    """An uploaded file that members can download once the message is stored."""

    id: Annotated[
        str,
        "File id for `GET /file/download?file=`. If that download fails, reject the message, because the file has not "
        "been checked",
    ]
    size: Annotated[int, "In bytes"]
    type: Annotated[str, "The media type that the sender specified"]


# Named in the OpenAPI document.
class QuestionBody(MessageBody, frozen=True, gc=False, kw_only=True):
    """The JSON body that a pre-send hook receives."""

    device_id: Annotated[str, "Id of the sending device; empty for messages sent through the API"]
    device_flag: Annotated[int, "0 app, 1 web, 2 PC, 99 the API, edits and reactions. A client can also log in with 99"]
    from_backend: Annotated[
        bool | msgspec.UnsetType,
        "true for /message/send, /message/sendbatch and /message/update; otherwise omitted, also for forwarded user "
        "calls. Only the server sets it",
    ] = msgspec.UNSET
    edited: Annotated[
        bool | msgspec.UnsetType, "true if `payload` is the new payload of an edited message; otherwise omitted"
    ] = msgspec.UNSET
    reaction: Annotated[
        bool | msgspec.UnsetType, "true if `payload` is a text reaction (one that is not an emoji); otherwise omitted"
    ] = msgspec.UNSET
    files: Annotated[
        list[NewFile] | msgspec.UnsetType,
        "All uploaded files that the message would publish; omitted if there are none",
    ] = msgspec.UNSET


class HookRequest(QuestionBody, frozen=True, gc=False, kw_only=True):
    """A message for a pre-send hook to check: the JSON fields, and more for plugins."""

    channel: ChannelId = ChannelId(0, "")
    """Where the message would be stored."""
    is_cmd: bool = False
    """Whether the message would be stored as a command message. A client's message never is, even with `sync_once`."""
    session: int = 0
    """0 for messages from the HTTP API and from bots."""
    is_user_change: bool = False
    """An edit of a user's message, or a user's reaction. Hooks for clients check it although it uses the API."""
    edited_seq: int = 0
    """The seq of an edited message."""
    device_level: int = 0
    """1 for a master device."""
    client_seq: int = 0
    reason: int = 0
    """Not 0 if an earlier plugin refused the message; this one may lift the refusal."""

    @property
    def body(self) -> bytes:
        """The JSON body that a hook's back end receives, without the fields for plugins."""
        return msgspec.json.encode(
            QuestionBody(**{name: getattr(self, name) for name in QuestionBody.__struct_fields__})
        )

    @property
    def v3_body(self) -> bytes:
        """The JSON body for a hook that was written for WuKongIM v3, whose contract forbids further fields."""
        return msgspec.json.encode(
            {
                "from_uid": self.from_uid,
                "channel_id": self.channel.id,
                "channel_type": self.channel.type,
                "client_msg_no": self.client_msg_no,
                "payload": self.payload,
                "no_persist": bool(self.no_persist),
                "sync_once": bool(self.sync_once),
            }
        )


class HookResult(NamedTuple):
    """The answer of a pre-send hook: store the message, store another payload, or refuse it."""

    payload: bytes | None = None
    """Replaces the message's payload; None keeps it."""
    reason: int = 0
    """Over 1, the message is refused, and its SENDACK carries this reason."""

    @property
    def is_refusal(self) -> bool:
        return self.reason > 1


STORE: Final = HookResult()


class HookFailed(Exception):
    """A pre-send hook gave no usable result. The text is for operators and contains no address and no payload."""


class HookUnreachable(HookFailed):
    """There was no connection to a pre-send hook, so the hook has not seen the message."""


class HookOverloaded(HookFailed):
    """A pre-send hook has answered that it gets too many requests, so the message is not the cause."""


class HookConnectTimeout(TimeoutError):
    """There was no connection to a pre-send hook in time, so the hook has not seen the message."""


class HookClient(Protocol):
    """Transports a request to one pre-send hook: over HTTP, or to a plugin."""

    async def call(self, request: HookRequest) -> HookResult:
        """Send the request and return the hook's result. Raises HookFailed; is cancelled on a timeout."""
        ...
