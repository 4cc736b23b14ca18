"""Request and result of a pre-send hook, and the interface of the clients that call one."""

from typing import Annotated, Final, NamedTuple, Protocol

import msgspec

from wukong.channel.schema.ids import ChannelId


class MessageBody(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """The fields of a message that back ends and bots receive as JSON."""

    from_uid: Annotated[str, "The sender"]
    channel_id: Annotated[str, "Of a group its id; in a chat of two the receiver's uid"]
    channel_type: Annotated[int, "1 person, 2 group; the others are listed in docs/channels.md"]
    client_msg_no: Annotated[str, "The sender's own number for the message"]
    no_persist: Annotated[int, "1: it is not stored"]
    sync_once: Annotated[int, "1: a command for apps"]
    payload: Annotated[bytes, "The content in base64: JSON with a `type`, 1 for a text"]


class NewFile(msgspec.Struct, frozen=True, gc=False):
    """An uploaded file that members can download once the message is stored."""

    id: Annotated[str, "For `GET /file/download?file=`. Refuse the message if that fails: the file is unchecked"]
    size: Annotated[int, "In bytes"]
    type: Annotated[str, "Its media type, as the sender has named it"]


# Named in the OpenAPI document.
class QuestionBody(MessageBody, frozen=True, gc=False, kw_only=True):
    """The JSON body that the back end of a pre-send hook receives."""

    device_id: Annotated[str, "Of the sending device; empty for what the API sends"]
    device_flag: Annotated[int, "0 app, 1 web, 2 PC, 99 the API"]
    edited: Annotated[bool | msgspec.UnsetType, "Only for the new payload of an edited message: true"] = msgspec.UNSET
    reaction: Annotated[
        bool | msgspec.UnsetType, "Only for a user's reaction that is no emoji, which `payload` has as a text: true"
    ] = msgspec.UNSET
    files: Annotated[
        list[NewFile] | msgspec.UnsetType, "Only if the message would publish uploaded files: all of them"
    ] = msgspec.UNSET


class HookRequest(QuestionBody, frozen=True, gc=False, kw_only=True):
    """A message for a pre-send hook to check: the JSON fields, and more for plugins."""

    channel: ChannelId = ChannelId(0, "")
    """Where the message would be stored."""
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


class HookClient(Protocol):
    """Transports a request to one pre-send hook: over HTTP, or to a plugin."""

    async def call(self, request: HookRequest) -> HookResult:
        """Send the request and return the hook's result. Raises HookFailed; is cancelled on a timeout."""
        ...
