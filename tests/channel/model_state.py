"""State of the model of a slot, and queries on it. Everything is kept for ever, and nothing is computed in advance."""

import json
from collections import Counter
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import Any
from zlib import crc32

from wukong.channel.commands import ChannelInfo, Command, NodeRow, ReportedContent, RetentionPolicy, StageMembers
from wukong.channel.integrations.webhooks import ChangeEvent, ReminderProgress, SessionChange
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, thread_of
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.rows import Replacement, Settings
from wukong.channel.users.conversation_reads import Conversation

PERSON, CUSTOMER_SERVICE, INFO, TEMP, LIVE, VISITORS, AGENT = 1, 3, 6, 8, 9, 10, 11
ADD, REMOVE, SET, CLEAR = 0, 1, 2, 3
DENY = 0
CLEAR_UNREAD, SET_UNREAD, DELETE_CHAT = 0, 1, 2
SLAVE, MASTER = 0, 1
OK, AUTH_FAIL, NOT_MEMBER, DENIED, KICK, NOT_ALLOWED, REFUSED, BAN = 1, 2, 3, 4, 12, 13, 15, 19
DISBANDED, SEND_BAN = 24, 25
NO_PERSIST = 1
ERASED = 16
NO_SUCH_CHANNEL = 5
EVERYTHING = 1 << 60
COPY_USER, COPY_PAIR, COPY_SETTINGS, COPY_SYSTEM_UIDS, COPY_BOT, COPY_STRANGERS = 1, 2, 3, 4, 5, 6

NOTIFY, OFFLINE, ONLINE, CHANGE, BLOCK, REPORT, UNREAD = 1, 2, 4, 8, 64, 128, 48
SESSION = 129
EVENTS = {"msg.notify": NOTIFY, "msg.offline": OFFLINE, "user.onlinestatus": ONLINE, "msg.change": CHANGE}
EVENTS |= {"user.block": BLOCK, "msg.report": REPORT, "msg.unread": UNREAD, "user.session.status": SESSION}

# An effect in the form that tests compare: its kind, then its fields. See `Model.apply`.
EffectTuple = tuple[Any, ...]


@dataclass
class Stored:
    """A message with its recipients and the members at its position, which never change.

    versions: the message as it was sent and after each change, as backups may have it. requests: id of an edit's
    request -> its expiry, digest and reply. reactions: uid -> emoji, number and time."""

    message: Message
    recipients: frozenset[str]
    members: frozenset[str]
    can_mention: bool = False
    """The payload was stored in format 6, and not by an import."""
    can_mention_all: bool = True
    """The chat's rules allowed that to the author when the payload was stored."""
    changed_ms: int = 0
    former_senders: set[str] = field(default_factory=set)
    """A restore from a log that diverged can put another user's message in the place of an erased one."""

    def __post_init__(self) -> None:
        self.versions = [self.message]
        self.requests: dict[str, tuple[int, bytes, Reply]] = {}
        self.reactions: dict[str, tuple[str, int, int]] = {}

    def mentions(self, uid: str) -> bool:
        if not self.can_mention or self.message.from_uid == uid:
            return False
        mention = mention_in(self.message.payload)
        return (mention.get("all") == 1 and self.can_mention_all) or uid in mention.get("uids", ())


def mention_in(payload: bytes) -> dict[str, Any]:
    return json.loads(payload).get("mention", {}) if payload.endswith(b"}") else {}


def as_sent(message: Message) -> Message:
    """A message without its last change."""
    return Message(*(getattr(message, name) for name in Message.__struct_fields__))


@dataclass
class ConversationState:
    """A user's conversation."""

    read: int = 0
    deleted: int = 0
    visible_until: int | None = None
    """The last seq that a former member may read. None: no limit."""
    updated_ms: int = 0
    exists: bool = True
    """False: the user has no conversation."""
    away: list[set[int]] = field(default_factory=list)
    """Seqs of the messages sent during each absence."""
    receipts: set[int] = field(default_factory=set)
    is_marked_unread: bool = False
    active_ms: int = 0
    is_opened: bool = False
    hidden: int = 0
    reports_removal: bool = False
    periods: list[range] = field(default_factory=list)
    """The seqs of each membership that has ended since format 16."""
    has_joined_id: bool = False
    left_id: int = 0
    """The slot's last message id when the last of those memberships ended."""
    deleted_id: int = 0
    """The user has deleted the replies up to this id."""

    def move(self, *, read: int = 0, deleted: int = 0) -> None:
        """Move positions forward, and across absences that directly follow them."""
        self.read, self.deleted = max(self.read, read), max(self.deleted, deleted)
        while any(max(self.read, self.deleted) + 1 in seqs for seqs in self.away):
            self.read = max(self.read, self.deleted) + 1
        self.away = [seqs for seqs in self.away if max(seqs) > self.read]

    def unread(self, read: int, last: int, gaps: set[int]) -> int:
        return sum(not any(seq in seqs for seqs in (*self.away, gaps)) for seq in range(read + 1, last + 1))


@dataclass
class Channel:
    """A channel with the history of its members."""

    id: ChannelId
    info: ChannelInfo | None = None
    history: list[tuple[int, str, bool]] = field(default_factory=list)
    """(position, uid, joined or left), oldest first."""
    deny: set[str] = field(default_factory=set)
    allow: set[str] = field(default_factory=set)
    chat: list[Stored] = field(default_factory=list)
    commands: list[Stored] = field(default_factory=list)
    conversations: dict[str, ConversationState] = field(default_factory=dict)
    confirmed: dict[str, int] = field(default_factory=dict)
    # Since when, until when, by whom and why.
    muted: dict[str, tuple[int, int, str, str]] = field(default_factory=dict)
    # seq -> uid -> when, why, and the content if it was kept.
    complaints: dict[int, dict[str, tuple[int, str, ReportedContent | None]]] = field(default_factory=dict)
    # seq -> the contents that are still kept.
    reported: dict[int, set[ReportedContent]] = field(default_factory=dict)
    ever_send_banned: bool = False
    ended_send_bans: int = 0
    change_count: int = 0
    reaction_count: int = 0
    # seq -> by whom and when, oldest first.
    pins: dict[int, tuple[str, int]] = field(default_factory=dict)
    # The last seq before each user last joined.
    joined_after: dict[str, int] = field(default_factory=dict)
    # Users whose periods of membership the server does not know exactly: after imports, in formats before 3, and after
    # too many absences.
    inexact: set[str] = field(default_factory=set)
    imported: dict[bool, int] = field(default_factory=dict)
    retired: dict[bool, int] = field(default_factory=lambda: {False: 0, True: 0})
    # Seqs that were not restored when older ones were.
    missing: set[int] = field(default_factory=set)
    # (is_cmd, seq) that an import has skipped. The log has a stand-in there.
    skipped: set[tuple[bool, int]] = field(default_factory=set)
    # Those that lie between the channel's messages.
    gaps: set[int] = field(default_factory=set)
    has_exact_joinings: bool = False
    first_checked_seq: int = 0
    reminder_ids: dict[str, list[int]] = field(default_factory=dict)
    # Messages not found by their client_msg_no, because a newer one of the same sender had it and was erased.
    unfindable: set[tuple[bool, int]] = field(default_factory=set)
    # Seqs of the messages that were erased or recalled in format 10, and not restored.
    removed: set[int] = field(default_factory=set)
    # Seqs of the recalled messages that retention has deleted.
    recalled: set[int] = field(default_factory=set)
    # Commands that have deleted messages in format 11.
    trim_count: int = 0
    # Seq -> number of the slot's erasures when the message's content was last restored.
    restored_after: dict[int, int] = field(default_factory=dict)
    # (is_cmd, client_msg_no, sender, digest) -> expiry and first reply of an erased or deleted message.
    tombstones: dict[tuple[bool, str, str, bytes], tuple[int, Reply]] = field(default_factory=dict)
    # Temporary members, and when they were added.
    temporary: dict[str, int] = field(default_factory=dict)
    slow_mode_s: int = 0
    # (uid, not stored) -> time and interval of their last message in slow mode.
    last_sent: dict[tuple[str, int], tuple[int, int]] = field(default_factory=dict)
    # uid -> time and interval of each edit in their last interval of slow mode.
    last_edits: dict[str, list[tuple[int, int]]] = field(default_factory=dict)
    # Implicit members who were forgotten since the last message.
    forgotten: set[str] = field(default_factory=set)
    # All of them, also without a mark -> the last seq at that time.
    ever_forgotten: dict[str, int] = field(default_factory=dict)
    # Users who were forgotten under format 8 -> the last seq at that time.
    forgotten_after: dict[str, int] = field(default_factory=dict)
    # uid -> number of the slot's webhook events at each time that they muted or unmuted the chat.
    mute_toggles: dict[str, list[int]] = field(default_factory=dict)
    # uid -> the switches that are on.
    switches: dict[str, set[str]] = field(default_factory=dict)
    # Users who deleted the conversation before its first message.
    deleted_empty_by: set[str] = field(default_factory=set)
    moderators: set[str] = field(default_factory=set)
    # The rules that differ from their defaults, by the names of the command's fields.
    rules: dict[str, int] = field(default_factory=dict)
    history_rule_version: int = 0
    data_version: int = 0
    data: bytes = b""
    # Users whose mute is a moderator's -> the end of the back end's mute that it has extended, or 0.
    muted_by_moderators: dict[str, int] = field(default_factory=dict)
    # The uid at which the search for ended mutes continues.
    mute_sweep: str = ""
    # seq -> number of its open reports that moderators are to review.
    undismissed: dict[int, int] = field(default_factory=dict)
    # Seq and uid of the open reports that the back end has made from format 11 on.
    counted_reports: set[tuple[int, str]] = field(default_factory=set)
    dropped_reaction: int = 0
    # The last seqs of the messages and command messages that are not from each member's present membership.
    before_membership: dict[str, tuple[int, int]] = field(default_factory=dict)
    # The threads that have had a reply, in the order of their last ones.
    threads: list[Channel] = field(default_factory=list, repr=False, compare=False)
    # uid -> how often their marks in the threads have changed.
    thread_marks: Counter[str] = field(default_factory=Counter)
    reply_change_count: int = 0
    # The id of each changed reply -> the number and the time of its last change.
    reply_changes: dict[int, tuple[int, int]] = field(default_factory=dict)
    # Of a thread, from its first reply on. foreign_seq: the last message that an older format has stored there.
    parent: Channel | None = field(default=None, repr=False, compare=False)
    root_seq: int = 0
    foreign_seq: int = 0
    # uid -> whether they follow the thread, and their read position.
    follows: dict[str, tuple[bool, int, int]] = field(default_factory=dict)

    def replies(self) -> list[Stored]:
        """The replies that a thread still has."""
        return [each for each in self.kept(False) if self.parent and each.message.message_seq > self.foreign_seq]

    def note_reply_change(self, message: Message, now_ms: int) -> None:
        """Count the change or the deletion of a message, if it is a reply."""
        if self.parent is not None and message.message_seq > self.foreign_seq:
            self.parent.reply_change_count += 1
            self.parent.reply_changes[message.message_id] = self.parent.reply_change_count, now_ms

    def last_reply_id(self) -> int:
        """The id of the newest reply that a thread, or any thread of a chat, has had."""
        newest = self if self.parent else self.threads[-1] if self.threads else None
        return 0 if newest is None else newest.chat[-1].message.message_id

    def set_data(self, data: bytes) -> None:
        self.data_version += data != self.data
        self.data = data

    def forgotten_upto(self, uid: str) -> int:
        """The last message that an implicit member does not see, because it belongs to a former holder of the uid."""
        return self.forgotten_after.get(uid, self.ever_forgotten.get(uid, 0)) if uid in self.implicit() else 0

    def hidden_upto(self, uid: str, *, is_cmd: bool = False) -> int:
        """The last seq that the rule on history, or an import, hides from a user."""
        hidden = self.conversations[uid].hidden if uid in self.conversations and not is_cmd else 0
        if "history_from_joining" not in self.rules or uid in (*self.implicit(), Settings().system_uid):
            return hidden
        return max(hidden, self.before_membership[uid][is_cmd]) if uid in self.members() else len(self.log(is_cmd))

    def is_command_for(self, stored: Stored, uid: str) -> bool:
        """A member who has rejoined under the rule on history loses the commands to all of their earlier time."""
        is_lost = uid in self.members() and stored.message.message_seq <= self.hidden_upto(uid, is_cmd=True)
        return uid in stored.recipients and (stored.message.recipients is not None or not is_lost)

    def was_muted(self, uid: str, event_id: int) -> bool:
        return sum(count < event_id for count in self.mute_toggles.get(uid, ())) % 2 == 1

    def has_member(self, uid: str) -> bool:
        """Whether the table of permissions counts a user as a member."""
        if self.id.type == AGENT:
            return uid == self.implicit()[0]
        return uid in self.implicit() or (self.id.type != PERSON and uid in self.members())

    def members(self) -> set[str]:
        present: set[str] = set()
        for _, uid, joined in self.history:
            (present.add if joined else present.discard)(uid)
        return present

    def joined_at(self, uid: str) -> int:
        """Position at which the member joined last."""
        return max(position for position, who, joined in self.history if joined and who == uid)

    def implicit(self) -> list[str]:
        """Members that follow from the channel id."""
        if self.id.type in (PERSON, AGENT):
            return list(dict.fromkeys(self.id.id.split("@", 1)))
        if self.id.type == CUSTOMER_SERVICE and "|" in self.id.id:
            visitor = self.id.id.split("|")[0]
            return [visitor] if visitor else []
        if self.id.type == VISITORS:
            return [self.id.id]
        return []

    def log(self, is_cmd: bool) -> list[Stored]:
        """All messages that were ever in the log."""
        return self.commands if is_cmd else self.chat

    def kept(self, is_cmd: bool) -> list[Stored]:
        return [stored for stored in self.log(is_cmd) if not self.is_gone(is_cmd, stored.message.message_seq)]

    def is_gone(self, is_cmd: bool, seq: int) -> bool:
        return seq <= self.retired[is_cmd] or (not is_cmd and seq in self.missing) or (is_cmd, seq) in self.skipped


@dataclass
class ListReplacement:
    """A list that is being replaced in slices."""

    new_uids: set[str] | None
    """The new list, None when it is complete."""
    staged: list[int]
    """Numbers of staged lists that are in use or being deleted."""
    chats: bool
    cursor: bytes = b""
    """The uid up to which the list is replaced."""


@dataclass
class Lane:
    """A lane of a message stream. Its content is a text with other fields of its snapshot, or JSON."""

    status: str = ""
    seq: int = 0
    event_id: str = ""
    event_type: str = ""
    visibility: str = ""
    occurred_at: int = 0
    end_reason: int = 0
    error: str = ""
    text: str = ""
    shape: bytes = b""
    json: bytes = b""
    seen_ids: frozenset[str] = frozenset()
    last_snapshot: tuple[int, bytes] | None = None

    @property
    def ended(self) -> bool:
        return self.status in ("closed", "error", "cancelled")

    @property
    def content(self) -> tuple[bool, bytes, bytes] | None:
        if self.json:
            return False, self.json, b""
        return (True, self.text.encode(), self.shape) if self.text or self.shape else None


@dataclass
class MessageStream:
    """The events of one message."""

    seq: int = 0
    finished: bool = False
    from_uid: str = ""
    message_id: int = 0
    lanes: dict[str, Lane] = field(default_factory=dict)


@dataclass
class Device:
    """An active session."""

    uid: str
    node: int
    incarnation: int
    session: int
    flag: int
    level: int
    device_id: str
    since_ms: int


@dataclass
class Program:
    """The program that answers for a bot."""

    url: str = ""
    is_whole: bool = False
    plugins: dict[str, tuple[int, int]] = field(default_factory=dict)
    """Number -> when it was bound first and last."""
    since_ms: int = 0
    changed_ms: int = 0


@dataclass
class Event:
    """A webhook event."""

    id: int
    at_ms: int
    kinds: frozenset[int]
    channel: ChannelId | None = None
    is_cmd: bool = False
    message: Message | None = None
    recipients: frozenset[str] = frozenset()
    """Decided at the message's position."""
    entries: list[str] = field(default_factory=list)
    online: list[str] | None = None
    """Recipients online when the event was first processed."""
    place: int = 0
    """For a retried dead letter: its first id."""
    change: ChangeEvent | None = None
    seq: int = 0
    uids: list[str] | None = None
    """seq and uids: of a further msg.offline event, whose message may not exist."""
    progress: ReminderProgress | None = None
    sessions: list[SessionChange] | None = None
    format: int = 0


@dataclass
class File:
    """An uploaded file. state: its name in docs/design/files.md. seq: of its message, 0 if it has never had one."""

    channel: ChannelId
    uid: str
    size_bytes: int
    media_type: str
    state: str
    since_ms: int
    seq: int = 0
    digest: bytes = b""


@dataclass
class Remembered:
    """The newest message under a (channel, sender, client_msg_no)."""

    digest: bytes
    """Of the payload that the sender wrote."""
    reply: Reply
    until_ms: int | None
    """When a message that is not stored is forgotten. Stored ones follow the present settings."""


def digest_of(payload: bytes) -> bytes:
    return blake2b(payload, digest_size=8).digest()


class ModelState:
    """State of the model. `position` counts log indexes, `now_ms` is the log's time."""

    def __init__(self, slot: int) -> None:
        self.slot = slot
        self.settings = Settings()
        self.settings_version = -1
        self.channels: dict[ChannelId, Channel] = {}
        self.numbers: dict[tuple[ChannelId, bool, str, str], Remembered] = {}
        self.system_uids: list[str] = []
        self.system_uids_version = -1
        self.added_uids: list[str] = []
        self.datasource_uids: list[str] = []
        self.ever_allowed_strangers: set[str] = set()
        self.strangers: dict[bytes, tuple[int, bool]] = {}
        self.send_banned: dict[str, tuple[int, bytes]] = {}
        # (since, until, by, why) of bans and mutes.
        self.terms: dict[tuple[str, int], tuple[int, int, str, str]] = {}
        self.pairs: dict[tuple[str, str], tuple[int, bool, bool]] = {}
        # Slot 0's table, and its copy with the version.
        self.programs: dict[str, Program] = {}
        self.bots: dict[str, tuple[int, bytes]] = {}
        # uid -> id -> when, where and what they are asked
        self.questions: dict[str, dict[int, tuple[int, ChannelId, Message]]] = {}
        self.partial_answers: dict[tuple[str, int], int] = {}
        # Consecutive bot messages, and the time of the last one.
        self.consecutive_bot_messages: dict[ChannelId, tuple[int, int]] = {}
        self.tokens: dict[tuple[str, int], tuple[bytes, int]] = {}
        self.token_cutoffs: dict[str, int] = {}
        # By uid, flag and device id: hash, level and time. After a logout the hash is empty.
        self.device_tokens: dict[tuple[str, int, str], tuple[bytes, int, int]] = {}
        # By uid, flag or None for all, and device id.
        self.device_cutoffs: dict[tuple[str, int | None, str], int] = {}
        # Replaced hashes with their end. They count only while the device has a token.
        self.earlier_tokens: dict[tuple[str, int], list[tuple[bytes, int]]] = {}
        self.devices: list[Device] = []
        self.incarnations: dict[int, int] = {}
        self.ended_incarnations: set[tuple[int, int]] = set()
        self.nodes: dict[int, NodeRow] = {}
        self.removed_disks: set[tuple[int, int]] = set()  # (node, disk)
        self.duplicate_disks: set[tuple[int, int]] = set()
        self.last_removed_disks: dict[int, int] = {}  # node -> its only record of formats 3 to 13
        self.message_streams: dict[tuple[ChannelId, str], MessageStream] = {}
        self.policies: dict[ChannelId, RetentionPolicy | None] = {}
        self.sync_positions: dict[str, list[tuple[ChannelId, int]]] = {}
        # With when that was, 0 in format 1.
        self.staged: dict[ChannelId, dict[int, list[tuple[int, StageMembers]]]] = {}
        self.replacements: dict[bytes, ListReplacement] = {}
        self.pending_copies: dict[int, tuple[int, str, Command]] = {}
        self.epoch = 0
        self.last_backup_ms = self.last_copy_ms = 0
        self.installation_id = ""
        # The digest of each erasure, and the last message id before it.
        self.erasures: list[tuple[bytes, int]] = []
        self.outbox = 0
        self.version = 0
        self.last_id = 0
        self.position = 0
        self.now_ms = 0
        self.node = 0
        self.incarnation = 0
        self.events: list[Event] = []
        # (channel, when it is due, first seq) -> last seq, or None for a channel's newest period.
        self.unread_checks: dict[tuple[ChannelId, int, int], int | None] = {}
        self.suspended_uids: set[str] = set()
        self.cursors = dict.fromkeys(EVENTS.values(), 0)
        self.dropped_count = 0
        # (id, kind) -> event, time, attempts, reason
        self.dead_letters: dict[tuple[int, int], tuple[Event, int, int, str]] = {}
        self.woken: set[int] = set()
        # Sessions that ended with their node and are not reported yet. sweep: where the next sweep starts, None if none
        # is due.
        self.ended_sessions: list[Device] = []
        self.sweep: tuple[object, ...] | None = None
        # When sessions were last seen and ended: by uid, and by (node, incarnation) for those that ended with a node.
        self.session_ends: dict[str, list[tuple[int, int]]] = {}
        self.node_ends: dict[tuple[int, int], tuple[int, int]] = {}
        # Users whose logins are to be deleted by their numbers, and the last number that each node has confirmed.
        self.forgotten: dict[int, str] = {}
        self.confirmations: dict[int, int] = {}
        self.forgotten_count = self.dropped_forgotten = 0
        # (prefix of the limit, uid) -> digest -> when it was counted
        self.daily_uses: dict[tuple[bytes, str], dict[bytes, int]] = {}
        # (position, channel's part, uid) -> the machine's choice of the seqs after which an imported membership begins.
        self.imported_since: dict[tuple[int, bytes, str], tuple[int, int]] = {}
        self.files: dict[str, File] = {}
        # The states before and after each change of a file; "" for none.
        self.file_transitions: set[tuple[str, str]] = set()
        # Ids of sent files that were deleted on request.
        self.barred_files: set[str] = set()
        # uid -> the time and size of each counted upload
        self.uploads: dict[str, list[tuple[int, int]]] = {}
        self.first_file_secret = b""
        self.file_secret: bytes | None = None
        self.key_endings: list[bytes] = []
        self.file_store_claim: tuple[int, bool] | None = None
        # The messages to which the present command has given a payload.
        self._rewritten: list[tuple[Channel, Stored]] = []
        self._effects: list[EffectTuple] = []
        self._machine_reply = Reply()
        self._replacement: Replacement | None = None

    def channel(self, channel: ChannelId) -> Channel:
        """The channel, created if it is new: the model makes no difference between the two."""
        return self.channels.setdefault(channel, Channel(channel))

    def home(self, channel: Channel) -> Channel:
        """The channel whose members and rules count: a thread's parent, or else the channel itself."""
        thread = thread_of(channel.id) if self.settings.format >= 16 else None
        return channel if thread is None else self.channel(thread.parent)

    def root_seq(self, thread: Channel) -> int:
        """The seq of a thread's root. Before the first reply, it is 0 unless the parent has that message."""
        root_id, messages = thread_of(thread.id).root_id, (each.message for each in self.home(thread).kept(False))
        return thread.root_seq or next((each.message_seq for each in messages if each.message_id == root_id), 0)

    def unseen_upto(self, channel: Channel, uid: str) -> int:
        """The last seq that does not exist for a user. A thread exists if its root does."""
        home = self.home(channel)
        upto = max(home.forgotten_upto(uid), home.hidden_upto(uid))
        if home is channel:
            return upto
        if self.root_seq(channel) <= upto:
            return EVERYTHING
        return channel.foreign_seq if channel.parent else len(channel.chat)

    def deleted_upto(self, channel: Channel, uid: str) -> int:
        """The last seq that a user has deleted with the chat."""
        conversation = self.home(channel).conversations.get(uid, ConversationState())
        if self.home(channel) is channel:
            return conversation.deleted
        replies = (each.message for each in channel.replies())
        return max((each.message_seq for each in replies if each.message_id <= conversation.deleted_id), default=0)

    def audience(self, channel: Channel) -> frozenset[str]:
        """The present members. In a thread: the parent's, whether or not the root exists for them."""
        home = self.home(channel)
        return frozenset(home.members() | set(home.implicit()))

    def is_system(self, uid: str) -> bool:
        return uid == self.settings.system_uid or uid in self.system_uids

    def passes_rule(self, channel: Channel, rule: str, uid: str) -> bool:
        return rule not in channel.rules or uid in channel.moderators or self.is_system(uid)

    def note_new_payload(self, channel: Channel, stored: Stored, author: str) -> None:
        """A payload's mentions and files are judged when it is stored."""
        self._rewritten.append((channel, stored))
        stored.can_mention = self.settings.format >= 6
        stored.can_mention_all = self.passes_rule(channel.parent or channel, "only_moderators_mention_all", author)

    # -- webhooks --

    def knows(self, kind: int) -> bool:
        return self.settings.format >= {CHANGE: 6, BLOCK: 10, REPORT: 10, UNREAD: 13, SESSION: 16}.get(kind, 1)

    def wants(self, kind: int) -> bool:
        events = self.settings.webhook_events or ["msg.notify", "msg.offline", "user.onlinestatus"]
        return self.settings.webhook_on and self.knows(kind) and kind in map(EVENTS.get, events)

    def _add_event(self, kinds: set[int], **facts: Any) -> None:
        kinds = set(filter(self.wants, kinds))
        if kinds:
            self.events.append(Event(len(self.events) + 1, self.now_ms, frozenset(kinds), **facts))
            self.events[-1].format = self.settings.format
            self.woken |= kinds

    def add_change_event(
        self,
        channel: ChannelId,
        change: str,
        uid: str,
        seq: int,
        message_id: int = 0,
        emoji: str = "",
        kind: int = CHANGE,
    ) -> None:
        event = ChangeEvent(len(self.events) + 1, self.now_ms, change, uid, seq, message_id, emoji)
        self._add_event({kind}, channel=channel, change=event)

    def waiting(self, kind: int) -> list[Event]:
        return [event for event in self.events if kind in event.kinds and event.id > self.cursors[kind]]

    def event_message(self, event: Event) -> Message | None:
        """The event's message in its present state, or None if it was deleted."""
        seq = event.seq if event.message is None else event.message.message_seq
        if event.channel is None or not seq:
            return event.message
        channel = self.channel(event.channel)
        if seq > len(channel.log(event.is_cmd)):
            return None
        return None if channel.is_gone(event.is_cmd, seq) else channel.log(event.is_cmd)[seq - 1].message

    # -- reading --

    def sessions_of(self, uid: str, flag: int | None = None) -> list[Device]:
        found = [d for d in self.devices if d.uid == uid and flag in (None, d.flag)]
        return sorted(found, key=lambda d: (d.node, d.incarnation, d.session))

    def pending(self, uid: str) -> dict[ChannelId, list[Message]]:
        """Command messages that the user has not acknowledged, by channel and in order."""
        found = {}
        for channel in self.channels.values():
            acknowledged = channel.confirmed.get(uid, 0)
            unacknowledged = [
                s.message
                for s in channel.kept(True)
                if channel.is_command_for(s, uid) and s.message.message_seq > acknowledged
            ]
            if unacknowledged:
                found[channel.id] = unacknowledged
        return found

    def conversation(
        self,
        channel_id: ChannelId,
        uid: str,
        *,
        after_seq: int,
        unread_only: bool,
        count: int,
        include_hidden: bool,
        first_seq: int = 1,
    ) -> Conversation | None:
        """include_hidden: also without a conversation, and with deleted messages. first_seq: as in Visibility."""
        channel = self.channel(channel_id)
        conversation = channel.conversations.get(uid)
        if not include_hidden and (
            conversation is None
            or not conversation.exists
            or channel_id.type in (TEMP, LIVE)
            or (uid in channel.deny and channel_id.type != PERSON)
        ):
            return None
        conversation = replace(conversation) if conversation is not None else ConversationState()
        cleared = conversation.deleted
        if include_hidden:
            conversation.deleted = 0
        last = len(channel.chat) if conversation.visible_until is None else conversation.visible_until
        shown = [s.message for s in channel.kept(False) if conversation.deleted < s.message.message_seq <= last]
        shown = [m for m in shown if m.message_seq >= first_seq]
        if after_seq > 0:
            shown = [m for m in shown if m.message_seq > after_seq]
        elif unread_only:
            shown = [m for m in shown if m.message_seq > conversation.read]
        recents = shown[::-1][:count]
        # Deleted messages count as read.
        read = max(conversation.read, min(cleared, last), min(first_seq - 1, last), min(channel.retired[False], last))
        sent = (s for s in channel.kept(False) if uid in (s.message.from_uid, *s.former_senders))
        own = max((s.message.message_seq for s in sent), default=0)
        if recents and recents[0].from_uid == uid:
            return Conversation(channel_id, 0, recents[0].message_seq, last, recents)
        if read < own <= last:
            read = own
        return Conversation(channel_id, conversation.unread(read, last, channel.gaps), read, last, recents)

    def by_number(self, channel_id: ChannelId, number: str, is_cmd: bool) -> Message | None:
        channel = self.channel(channel_id)
        found = [s.message for s in channel.kept(is_cmd) if s.message.client_msg_no == number]
        found = [message for message in found if (is_cmd, message.message_seq) not in channel.unfindable]
        return found[-1] if found else None


def normalize_uids(uids: list[str]) -> list[str]:
    """Remove repeated and blank uids."""
    return [uid for uid in dict.fromkeys(uids) if uid.strip()]


def _size(message: Message) -> int:
    return sum(map(len, (message.payload, message.client_msg_no, message.from_uid, message.topic)))


def _place(device: Device) -> tuple[object, ...]:
    """Sort key of a session's row."""
    raw = device.uid.encode()
    return len(raw), raw, device.node, device.incarnation, device.session


def stored_pair_id(a: str, b: str) -> str:
    """Stored id of a person chat."""
    return "@".join(sorted((a, b), key=lambda uid: (crc32(uid.encode()), uid), reverse=True))
