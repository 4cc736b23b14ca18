"""Effects: what must happen outside of the state after apply, such as pushing a message.

Effects are data. They run after apply, in order and in the same iteration of the event loop. The node that holds the
sessions runs fan-outs and session effects. The node that proposed a change propagates its copies, and the slot's leader
retries those that stay in the outbox. Entries replayed after a restart have no effects.
"""

from collections.abc import Iterator
from typing import Literal

import msgspec

from wukong.channel.schema.field_types import U63, Text
from wukong.channel.schema.ids import ChannelId


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The last edit, recall or erasure of a stored message, and whether it is pinned. Format 5."""

    number: U63 = 0
    """Position in the channel's feed of changes (changes.py)."""
    version: U63 = 0
    """Counts the changes of this message."""
    at_ms: U63 = 0
    revoker: Text = ""
    """The user who recalled the message. Empty if it was edited or erased."""
    is_pinned: bool = False
    """Format 6. A message that was only pinned, or restored after retention, has version and time 0."""


class Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A channel message as it is stored in the log and passed to its recipients."""

    message_id: int
    message_seq: int
    """0 if it is not stored."""
    flags: int
    setting: int
    from_uid: str
    client_msg_no: str
    timestamp: int
    """Seconds."""
    payload: bytes
    expire: int = 0
    """Seconds, 0 for never."""
    topic: str = ""
    recipients: list[str] | None = None

    @property
    def change(self) -> Change | None:
        """The message's last change, or None if it is as it was sent."""
        return None

    @property
    def version(self) -> int:
        """Number of times that the message's content was changed."""
        return 0 if self.change is None else self.change.version

    @property
    def is_pinned(self) -> bool:
        return self.change is not None and self.change.is_pinned

    @property
    def revoker(self) -> str:
        """The user who recalled the message, or "" if it is not recalled."""
        return "" if self.change is None else self.change.revoker


class ChangedMessage(Message, frozen=True, array_like=True, gc=False):
    """A stored message that was edited, recalled, erased or pinned. Format 5.

    A class of its own, so that all other messages keep the bytes of version 0.3 at no cost."""

    change: Change = Change()


def with_change(message: Message, change: Change) -> ChangedMessage:
    """The same message with this as its last change."""
    return ChangedMessage(**{name: getattr(message, name) for name in Message.__struct_fields__}, change=change)


_decode_unchanged = msgspec.msgpack.Decoder(Message).decode
_decode_changed = msgspec.msgpack.Decoder(ChangedMessage).decode
# First byte of a msgpack array with that many fields.
_CHANGED_HEADER = 0x90 + len(ChangedMessage.__struct_fields__)


def decode_message(row: bytes) -> Message:
    """Decode the row of a stored message, with its last change if it has one."""
    return _decode_changed(row) if row[0] == _CHANGED_HEADER else _decode_unchanged(row)


def decode_messages(rows: list[bytes]) -> Iterator[Message]:
    """Like `decode_message`, for one or more rows. Usually none has changed, which the greatest row shows."""
    return map(decode_message if max(rows)[0] >= _CHANGED_HEADER else _decode_unchanged, rows)


class ThreadReach(msgspec.Struct, frozen=True, gc=False):
    """The recipients of a thread's replies: the members of its parent, unless the root does not exist for them."""

    parent: ChannelId
    joined_before_seq: int = 0
    """If set, only the members who have joined before this message of the parent."""
    hidden_uids: tuple[str, ...] = ()
    root_seq: int = 0
    """In a group: members from whom an import has hidden this message are left out."""


class FanOut(msgspec.Struct, frozen=True, gc=False):
    """Effect: push a message to message.recipients, or to the channel's members at this position of the log.

    The sending session (node, session) does not receive it."""

    channel: ChannelId
    is_cmd: bool
    message: Message
    node: int
    session: int
    reach: ThreadReach | None = None
    """Set for a reply."""


class EventPush(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """Effect: push an event of a streamed message to the channel's connected members at this log position.

    It is not repeated."""

    channel: ChannelId
    shown_id: str
    client_msg_no: str
    event_key: str
    event_id: str
    event_type: str
    from_uid: str
    message_id: int
    seq: int
    """Seq of the lane after this event."""
    status: str
    """Status of the lane after this event."""
    visibility: str
    occurred_at: int
    """Milliseconds."""
    payload: bytes
    """JSON, or empty."""
    text_offset: int | None = None
    """Of a delta: the size in bytes of the lane's text before it. Before format 11, only by the rules of v3."""
    lane_visibility: str = ""
    """Visibility of the lane after this event. A hidden lane stays hidden if an event names none."""


class MembersChanged(msgspec.Struct, frozen=True, gc=False):
    """Effect: members have joined or left a channel, so nodes update their index of recipients."""

    channel: ChannelId
    added: list[str]
    removed: list[str]
    cleared: bool = False
    """All other members have left as well."""
    last_seq: int = 0
    """The channel's last message before the users were added."""


class HistoryHidden(msgspec.Struct, frozen=True, gc=False):
    """Effect: an import has hidden a channel's messages up to a seq from a member, and with them their threads."""

    channel: ChannelId
    uid: str
    seq: int


class ChatChanged(msgspec.Struct, frozen=True, gc=False):
    """Effect: a chat's entry in the lists of some users has changed, so their clients that want hints are notified.

    They have read, marked, muted, pinned or deleted it, or their role, their mute or their place on its denylist has
    changed. Joining and leaving have MembersChanged instead. Without conversations, only leaving has a hint."""

    channel: ChannelId
    uids: list[str] | None
    """At most the users that one command names or processes. None: all members, because the channel was disbanded or
    reopened, or has new rules, data or a send ban."""


class BlocksChanged(msgspec.Struct, frozen=True, gc=False):
    """Effect: a user's own denylist has changed, so their clients that want hints are notified. Format 10."""

    uid: str


class SessionStarted(msgspec.Struct, frozen=True, gc=False):
    """Effect: a login was accepted. From this log position on the user is connected to (node, session)."""

    uid: str
    node: int
    incarnation: int
    session: int
    device_flag: int
    level: int


class SessionEnded(msgspec.Struct, frozen=True, gc=False):
    """Effect: a session has ended. Its node stops deliveries to the client and closes the socket."""

    uid: str
    node: int
    incarnation: int
    session: int
    kicked: bool = False
    reason: int = 0
    """Reason code for a DISCONNECT to the client. 0: close the socket without one."""
    text: str = ""
    close_after_ms: int = 0
    """Delay before the socket is closed."""

    @property
    def may_return(self) -> bool:
        """Whether the client is kicked without a DISCONNECT, so that it reconnects."""
        return self.kicked and not self.reason

    @property
    def closes_socket(self) -> bool:
        """False if the session has ended because its socket was closed."""
        return bool(self.close_after_ms) or self.kicked


class IncarnationEnded(msgspec.Struct, frozen=True, gc=False):
    """Effect: the cluster declared a node dead. If that node is still running, it disconnects its clients and rejoins.

    Its sessions in this slot are gone and the incarnation's commands are rejected."""

    node: int
    incarnation: int


class Propagate(msgspec.Struct, frozen=True, gc=False):
    """Effect: copy data to other slots, by proposing `command` in the target slot or in every slot.

    It is a record of the outbox. Propose DeleteOutboxRecords afterwards."""

    version: int
    outbox_id: int
    target: str
    """Routing key of the slot, or ALL_SLOTS."""
    command: bytes
    """Encoded."""


class WebhookAdded(msgspec.Struct, frozen=True, gc=False):
    """Effect: webhook events of this kind were queued, which wakes up the sender. Once per kind and pack."""

    kind: int


class WebhookDelivered(msgspec.Struct, frozen=True, gc=False):
    """Effect: the back end has accepted webhook events of this kind, so other leaders know that it is reachable."""

    kind: int
    sent_ms: int = 0
    """When the accepted request was sent, by its sender's clock. 0 before format 12."""


class QuestionAdded(msgspec.Struct, frozen=True, gc=False):
    """Effect: a message was queued for a bot, which wakes up the service that calls the bot's program."""

    uid: str


class QuestionStopped(msgspec.Struct, frozen=True, gc=False):
    """Effect: a user has stopped the answer to their question, so the slot's leader cancels its request."""

    channel: ChannelId
    uid: str
    question_id: int


class AnswerStateShown(msgspec.Struct, frozen=True, gc=False):
    """Effect: tell the clients that want it how far the bot `uid` is with a question. state: an ANSWER_* number."""

    channel: ChannelId
    uid: str
    question_id: int
    asker: str
    state: int


class MessagesRemoved(msgspec.Struct, frozen=True, gc=False):
    """Effect: retention deleted messages, or their contents were erased. For disk compaction and the search index."""

    channel: ChannelId
    is_cmd: bool
    first: int
    last: int
    bytes: int
    """How much smaller the messages are now."""
    is_erased: bool = False
    """Only the contents of the messages with these `seqs` were erased."""
    seqs: tuple[int, ...] = ()


class ContentErased(msgspec.Struct, frozen=True, gc=False):
    """Effect: an erasure has reached this slot, so the old versions of its rows must leave the files by the deadline.

    Of the stored messages, that concerns only those from seq `first` to `last` of the channel, if there is one."""

    channel: ChannelId | None = None
    is_cmd: bool = False
    first: int = 0
    last: int = 0


class MessageCompleted(msgspec.Struct, frozen=True, gc=False):
    """Effect: a bot's streamed answer is complete and its message now has the whole text. For the search index."""

    channel: ChannelId
    message: Message


class MessageChanged(msgspec.Struct, frozen=True, gc=False):
    """Effect: a message was edited, recalled, erased or restored. For clients that want hints, and the search index.

    Of several messages erased at once only the newest has this effect, because one hint makes clients read the feed."""

    channel: ChannelId
    message: Message


class MessageRestored(msgspec.Struct, frozen=True, gc=False):
    """Effect: a message or its stream was restored without a new version. For the search index."""

    channel: ChannelId
    message: Message


class ExtraChanged(msgspec.Struct, frozen=True, gc=False):
    """A message got a reaction, was pinned or unpinned, or a user has read up to it: notify clients that want hints."""

    channel: ChannelId
    extra: Literal["reaction", "pin", "read"]
    message: Message


class MessagesImported(msgspec.Struct, frozen=True, gc=False):
    """Effect: messages of another server were imported into the channel. For the search index."""

    channel: ChannelId


Effect = (
    FanOut
    | EventPush
    | MembersChanged
    | HistoryHidden
    | ChatChanged
    | BlocksChanged
    | SessionStarted
    | SessionEnded
    | IncarnationEnded
    | Propagate
    | WebhookAdded
    | WebhookDelivered
    | QuestionAdded
    | QuestionStopped
    | AnswerStateShown
    | MessagesRemoved
    | ContentErased
    | MessageCompleted
    | MessageChanged
    | MessageRestored
    | ExtraChanged
    | MessagesImported
)
