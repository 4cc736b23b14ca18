"""The import from a running WuKongIM v2: finds its channels and users, and copies them.

The old server's listings are incomplete. So users also lead to conversations and thus to channels, and channels lead to
members and thus to users. This repeats until there are no new ones. Every write may be repeated, so the import can be
interrupted and resumed at any point.
"""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from wukong.channel.schema.ids import ChannelId, implicit_members, shown_id, sorted_channel
from wukong.cli.imports.doubts import Doubt
from wukong.cli.imports.old_server import (
    MAX_CONVERSATIONS,
    CommandCursor,
    ConversationRow,
    MessageRow,
    OldServer,
    OldServerError,
    is_stray_channel,
    stored_channel,
)
from wukong.cli.imports.placeholders import fill_gaps
from wukong.cli.imports.servers import RetryingClient
from wukong.cli.imports.state import CopiedChannel, ImportState
from wukong.cli.imports.transfer import (
    WITHOUT_MEMBERS,
    ChannelReport,
    Difference,
    ImportProgress,
    LogSummary,
    Report,
    Transfer,
    channel_fields,
    process_concurrently,
    unread_difference,
    without_suffix,
)
from wukong.client.errors import AnswerTooLarge, ApiRefused
from wukong.constants import (
    AGENT,
    CMD_SUFFIX,
    DATA,
    LIVE,
    PERSON,
    SETTING_STREAM,
    SYSTEM_UID,
    TEMP,
    TYPES_WITHOUT_CONVERSATIONS,
)

# Page size for a user's conversations if all of them exceed a response.
PAGE_CONVERSATIONS: Final = 20
# The last copied messages are read again, because a stream whose lanes have ended can still get another.
UNFINISHED_MESSAGES: Final = 20
# In these types of channel, the old server never stores the recipients of command messages.
WITHOUT_RECIPIENTS: Final = (DATA, TEMP, LIVE)

SEND_BAN_WARNING: Final = (
    "send_ban is not copied, because the old server does not return it. If your backend has set it for users or "
    "channels, set it on the new server after the last run, or put it into the --channels file."
)


@dataclass
class Importer(Transfer):
    """Copies the old server's data to the new one, and compares both."""

    old: OldServer
    new: RetryingClient
    state: ImportState
    progress: ImportProgress
    replace_tokens: bool = False
    """Also replace device tokens that were set on the new server."""
    allow_unknown: bool = False
    """Accept users from the operator's file who are unknown to the old server."""
    only_channels: Collection[ChannelId] | None = None
    """Copy only these channels, with their members' read positions. None: copy everything."""

    def __post_init__(self) -> None:
        self._lists_tokens = True
        self._flags: dict[ChannelId, dict[str, bool]] = {}
        self._had_flags = self.state.marked("flags")
        self._listed_channels: set[ChannelId] = set()
        self._listed_seqs: dict[ChannelId, int] = {}
        self._refusals: list[Difference] = []
        self._had_lists = self.state.marked("lists")
        self._unfinished_logs = self.state.marked("unfinished")
        self._uids_without_cursors: set[str] = set()
        self._previously_failed_uids = {uid for uid, error in self.state.users() if error}

    async def run(self) -> Report:
        """Copy everything that is not copied yet and return the comparison.

        Raises ApiError if a server refuses all requests or stops responding.
        """
        await self._start()
        while True:
            channels = self.state.pending_channels()
            await self._copy_all("channels", channels, self._copy_channel, self.state.fail_channel)
            users = self.state.pending_users()
            await self._copy_all("users", users, self._copy_user, self.state.fail_user)
            if not channels and not users:
                break
        # Copy command messages after the members, because later members do not get earlier commands.
        try:
            while logs := self.state.pending_channels(commands=True):
                await self._copy_all("channels", logs, self._copy_commands, self.state.fail_channel)
        finally:
            await process_concurrently(self.state.former_members(), self._remove_former_members)
        await self._copy_conversations()
        unstored = await self._find_unstored_recipients()
        has_tokens = self.only_channels is None
        tokens, differences = await self._copy_tokens(are_listed=self._lists_tokens) if has_tokens else (0, [])
        differences += [*self._refusals, *self._unknown_users()]
        return self._with_doubts(await self._finish_pass(tokens, differences), unstored)

    # -- beginning --

    async def _start(self) -> None:
        self.progress.start_stage("servers", None)
        await self.old.health()
        # Check the token before the work starts.
        await self.new.post(LogSummary, "/import/compare", {"channel_id": "-", "channel_type": 2, "limit": 0})
        listed = await self.old.all_channels()
        self._listed_channels = set(listed)
        for channel, flags in listed.items():
            self._keep_flags(channel, flags)
        if self.only_channels is not None:
            return
        await self._copy_system_accounts(await self.old.system_uids())
        logs = self._listed_seqs = await self.old.all_logs()
        self.state.add_channels(filter(_is_copied, [*listed, *(log for log, seq in logs.items() if seq)]))
        await process_concurrently(filter(_is_copied, logs), self._add_if_used)
        # Type 1 with a plain uid is a user's own record.
        self.state.add_users(channel.id for channel in listed if is_stray_channel(channel))
        self.state.add_users(await self.old.all_users())
        devices = await self.old.all_devices()
        self._lists_tokens = devices is not None
        self.state.set_devices(devices or ())
        self.state.add_users({device.uid for device in devices or ()})

    async def _add_if_used(self, channel: ChannelId) -> None:
        """Queue a channel that the old server lists as empty, unless its history confirms that."""
        try:
            if not self.state.has_channel(channel) and await self.old.has_messages(channel):
                self.state.add_channels([channel])
        except ApiRefused as refusal:
            self._refusals.append(Difference(f"not copied: {refusal}", channel, ""))

    def _keep_flags(self, channel: ChannelId, flags: dict[str, bool]) -> None:
        """Keep a channel's flags for its copy if one is set, or if an earlier pass has set one."""
        if self._is_selected(channel) and flags and (any(flags.values()) or channel in self._had_flags):
            self._flags[channel] = flags
            self.state.mark("flags", [channel])

    def _is_selected(self, channel: ChannelId) -> bool:
        """Whether --channels includes a channel or its command log; always true in an import of everything."""
        return self.only_channels is None or without_suffix(channel) in self.only_channels

    # -- channels --

    async def _copy_channel(self, channel: ChannelId) -> None:
        if not is_stray_channel(channel):
            await self._copy_messages(channel)
        members = await self._copy_record(channel)
        self.state.add_users([*_initial_users(channel), *(members or ())])
        self.state.finish_channel(channel, members)

    async def _copy_messages(self, channel: ChannelId) -> None:
        seq = await self._resume_seq(channel)
        known_seq = max(0, seq - UNFINISHED_MESSAGES)
        for open_seq in sorted(self.state.open_streams(channel)):
            if open_seq <= known_seq and (row := await self.old.message(channel, open_seq)):
                await self._update_streams(channel, [row], seq)
        async for page in self.old.message_pages(channel, known_seq):
            await self._update_streams(channel, page, seq)
            rows, notes = fill_gaps(channel, [row for row in page if row.message_seq > seq], seq)
            for note in notes:
                self.state.add_note(channel, *note)
            seq = await self._append_messages(channel, rows)

    async def _update_streams(self, channel: ChannelId, rows: list[MessageRow], copied_seq: int) -> None:
        """Update the streams of messages that are already copied, and record all that a later pass must read again."""
        await self._copy_streams(channel, [row for row in rows if row.message_seq <= copied_seq])
        for row in rows:
            if row.setting & SETTING_STREAM and not channel.id.endswith(CMD_SUFFIX):
                self.state.set_stream_open(channel, row.message_seq, row.is_open_stream)

    async def _copy_commands(self, log: ChannelId) -> None:
        """Copy a log of command messages, and the read position of each recipient."""
        channel = without_suffix(log)
        is_first_copy = not self.state.position(log)[0] or log in self._unfinished_logs
        self.state.mark("unfinished", [log])
        members = await self._members(channel)
        recipients = [*implicit_members(channel), *(members or ())]
        self._require_known_recipients(channel, members, recipients)
        cursors = self.state.command_cursors(log)
        # Users who have left since an earlier pass are still members here, and would get the new commands.
        departed = sorted(self.state.former_members_of(channel).difference(cursors))
        await self._remove_members(channel, departed)
        # Former members with a read position have commands to fetch, so they must be members while these are copied.
        can_add_members = channel.type not in WITHOUT_MEMBERS and members is not None and is_first_copy
        former_members = sorted(cursors.keys() - {*recipients, SYSTEM_UID}) if can_add_members else []
        self.state.add_former_members(channel, former_members)
        await self._add_members(channel, former_members)
        await self._copy_messages(log)
        # Users without a read position on the old server have nothing to fetch, but members may still get a position.
        positions = dict.fromkeys(departed, self.state.position(log)[0])
        positions |= dict.fromkeys(recipients, await self.old.last_settled_command(log))
        await self._put_command_positions(log, positions | cursors)
        self.state.unmark("unfinished", [log])
        self.state.finish_channel(log, [])

    def _require_known_recipients(self, channel: ChannelId, members: list[str] | None, recipients: list[str]) -> None:
        """Raise OldServerError if a channel's command messages must wait for the next pass.

        A later pass cannot add recipients to copied commands, and cannot lower a read position.
        """
        if self.state.has_pending_members(channel, members):
            raise OldServerError("not copied until the channel and its current members are copied")
        # Any user may be a former member. But one who fails in every pass must not hold back all channels for ever.
        ignored_uids = self._previously_failed_uids.difference(recipients)
        if uid := next((uid for uid in self._uids_without_cursors if uid not in ignored_uids), None):
            raise OldServerError(f"not copied until the old server lists the command messages that wait for {uid}")

    async def _find_unstored_recipients(self) -> list[Doubt]:
        """Return a doubt for each channel with recent command messages that no user's read position has led to.

        These messages are not copied yet, because a later pass could not add recipients to a copied message.
        """
        doubts = []

        async def check(log: ChannelId) -> None:
            channel = without_suffix(log)
            # If the old server refuses to describe a log, the doubt remains, and the import continues.
            with suppress(ApiRefused):
                if not await self.old.has_recent_command(log):
                    return
                if channel.type not in WITHOUT_MEMBERS and await self._members(channel) == []:
                    return
            doubts.append(Doubt("unstored_recipients", channel))

        logs = [log for log in self._listed_seqs if log.id.endswith(CMD_SUFFIX) and log.type not in WITHOUT_RECIPIENTS]
        await process_concurrently([log for log in logs if not self.state.has_channel(log)], check)
        return doubts

    async def _copy_record(self, channel: ChannelId) -> list[str] | None:
        """Copy a channel's members, denylist, allowlist and flags such as `ban`. Return the members, if known."""
        flags = await self._flags_of(channel)
        if channel.type == PERSON and not is_stray_channel(channel):
            # The lists of a person channel belong to its two users. The old server ignores flags of the reversed id.
            if flags and channel == sorted_channel(channel.id, PERSON):
                await self._put("/import/channel", **channel_fields(channel), flags=flags)
            return []
        members = await self._members(channel)
        denied, allowed = await self._lists(channel)
        await self._put("/import/channel", **channel_fields(channel), flags=flags, denied=denied, allowed=allowed)
        await self._add_members(channel, members or [])
        return members

    async def _members(self, channel: ChannelId) -> list[str] | None:
        """Return a channel's members in the order of the new server; None if they are unknown."""
        members = [] if channel.type in WITHOUT_MEMBERS else await self._uids(channel, "subscribers")
        return None if members is None else sorted({uid for uid in members if uid.strip()}, key=str.encode)

    async def _lists(self, channel: ChannelId) -> tuple[list[str] | None, list[str] | None]:
        """Return the denylist and the allowlist of a channel or user, and record if one is unknown."""
        denied, allowed = await self._uids(channel, "denylist"), await self._uids(channel, "allowlist")
        self.state.set_mark("unknown_lists", channel, is_on=None in (denied, allowed))
        return denied, allowed

    async def _flags_of(self, channel: ChannelId) -> dict[str, bool] | None:
        if channel not in self._listed_channels:
            self._keep_flags(channel, await self.old.channel_flags(channel))
        overrides, names = self.state.overrides(channel), ("large", "ban", "disband", "send_ban", "allow_stranger")
        overridden = {name: value for name in names if (value := getattr(overrides, name, None)) is not None}
        if not overridden and channel not in self._flags:
            return None
        return {"ban": False, "disband": False, **self._flags.get(channel, {}), **overridden}

    # -- users --

    async def _copy_user(self, uid: str) -> None:
        # The positions come first, because command messages wait while those of a user are unknown.
        positions = await self._read_positions(uid)
        listed = await self.old.conversations(uid)
        conversations = [each for each in listed if _is_copied(each.channel) and self._is_selected(each.channel)]
        # The old server's conversation.userMaxCount cuts the list, but not the positions.
        older_channels = set(filter(_is_copied, positions or ())).difference(each.channel for each in listed)
        older = await self.old.conversations_in(uid, older_channels)
        conversations += older
        # The user's own record: who may send to them, and whether they may log in.
        record = ChannelId(PERSON, uid)
        self.state.set_mark("unknown_deletions", record, is_on=any(each.unread is not None for each in older))
        denied = allowed = flags = None
        if self._is_selected(record):
            denied, allowed = await self._lists(record)
            flags = await self._flags_of(record)
        if denied or allowed:
            self.state.mark("lists", [record])
        if denied or allowed or flags or record in self._had_lists:
            await self._put("/import/channel", **channel_fields(record), flags=flags, denied=denied, allowed=allowed)
        if conversations or positions or denied or allowed or flags:
            self.state.mark_user_found(uid)
        self.state.add_channels(each.channel for each in conversations)
        limit_reached = f"only the newest {MAX_CONVERSATIONS:,} conversations: the old server does not list more"
        # The limit includes the conversations that are not copied.
        count = len(listed if self.only_channels is None else conversations)
        is_cut = positions is None and count >= MAX_CONVERSATIONS
        self.state.finish_user(uid, conversations, limit_reached if is_cut else "")

    async def _read_positions(self, uid: str) -> dict[ChannelId, int] | None:
        """Return a user's read positions, if known. Save those in command logs, and queue these and their channels."""
        self._uids_without_cursors.add(uid)
        stored = await self.old.read_positions(uid)
        self.state.set_mark("unknown_commands", ChannelId(PERSON, uid), is_on=stored is None)
        if self.old.lists_positions:
            self._uids_without_cursors.remove(uid)
        if stored is None:
            return None
        positions = {channel: seq for channel, seq in stored.items() if self._is_selected(channel)}
        logs = [log for log in positions if log.id.endswith(CMD_SUFFIX)]
        self.state.add_command_cursors(uid, [CommandCursor(log, positions[log]) for log in logs])
        self.state.add_channels([*logs, *filter(_is_copied, map(without_suffix, logs))])
        return positions

    async def _copy_conversations(self) -> None:
        self.progress.start_stage("conversations", self.state.count("chats"))
        # Their members may be missing, and would count as former members who have missed the later messages.
        failed = {each.channel for each in self.state.channels() if each.error and each.channel.type != PERSON}

        async def put(item: tuple[ChannelId, list[tuple[str, int, int]]]) -> None:
            channel, positions = item
            if channel not in failed:
                await self._put_conversations(channel, positions)
            self.progress.advance(len(positions))

        await process_concurrently(self.state.conversations(), put)

    # -- comparing --

    def _compare_channel(self, old: CopiedChannel, new: LogSummary) -> ChannelReport:
        """Compare with conversations and the listing too, because the old server can return too short a history."""
        report = super()._compare_channel(old, new)
        proofs = {
            "a conversation": self.state.proven_seq(old.channel),
            "the list of channels": self._listed_seqs.get(old.channel, 0),
        }
        for source, seq in proofs.items():
            if report.is_equal and seq > old.seq:
                return report._replace(fault=f"{source} has message {seq}, but the history ended with {old.seq}")
        return report

    def _with_doubts(self, report: Report, other_doubts: list[Doubt]) -> Report:
        """Add what the old server has not listed, also in an interrupted run."""
        lists, commands_count = self.state.marked("unknown_lists"), len(self.state.marked("unknown_commands"))
        users_count = sum(map(is_stray_channel, lists))
        skipped = {
            "channels whose denylist or allowlist the old server does not list": len(lists) - users_count,
            "users whose denylist and allowlist the old server does not list": users_count,
            "users whose command messages the old server does not list": commands_count,
        }
        doubts = [Doubt("lists", each) for each in lists]
        doubts += [Doubt("deletions", each) for each in self.state.marked("unknown_deletions")]
        doubts += [Doubt("commands", None, commands_count)] if commands_count else []
        return report._replace(skipped=skipped, doubts=doubts + other_doubts)

    def _unknown_users(self) -> list[Difference]:
        """For the report, return a difference for each user in the --users file who is unknown to the old server."""
        if not self.state.count("users") and not self.state.count("channels"):
            return [
                Difference(
                    "there is nothing to import: the old server lists no users, and the input files are empty", None, ""
                )
            ]
        uids = self.state.users_not_found()
        # Without the administrative routes, the old server does not report users who have no conversations.
        if self.allow_unknown or not (self.old.has_cluster_routes or len(uids) == self.state.count("named")):
            return []
        return [Difference("in the file, but unknown to the old server", None, uid) for uid in uids]

    async def _compare_unread(self, uid: str, expected: dict[ChannelId, int]) -> list[Difference]:
        all_unread = {stored_channel(row, uid): row.unread for row in await self._fetch_conversations(uid)}
        unread_by_channel = {channel: unread for channel, unread in all_unread.items() if self._is_selected(channel)}
        if self.state.is_marked("unknown_deletions", ChannelId(PERSON, uid)):
            # The new server's list has a limit too, and may omit other conversations.
            older = await OldServer(self.new).conversations_in(uid, expected.keys() - unread_by_channel.keys())
            unread_by_channel |= {each.channel: each.unread for each in older if each.unread is not None}
        differences = []
        for channel in sorted(expected.keys() | unread_by_channel.keys()):
            # The new server lists no live rooms, and gives all conversations of an agent the agent's own id.
            if channel.type in TYPES_WITHOUT_CONVERSATIONS or (channel.type == AGENT and shown_id(channel, uid) == uid):
                continue
            old, new = expected.get(channel), unread_by_channel.get(channel)
            if not self.state.has_channel(channel):
                differences.append(Difference("this conversation started on the new server", channel, uid))
            # The new server hides a conversation while its channel denies the user.
            elif old != new and not (new is None and uid in (await self._uids(channel, "denylist") or ())):
                differences.append(unread_difference(channel, uid, old, new))
        return differences

    async def _uids(self, channel: ChannelId, list_name: str) -> list[str] | None:
        """Return a channel's `subscribers`, `denylist` or `allowlist`: the operator's, else the old server's."""
        uids: list[str] | None = getattr(self.state.overrides(channel), list_name, None)
        return await self.old.channel_uids(channel, list_name) if uids is None else uids

    async def _fetch_conversations(self, uid: str) -> list[ConversationRow]:
        body = {"uid": uid, "version": 0, "msg_count": 1}
        try:
            return await self.new.post(list[ConversationRow], "/conversation/sync", body)
        except AnswerTooLarge:
            conversations: list[ConversationRow] = []
            for page in range(1, MAX_CONVERSATIONS // PAGE_CONVERSATIONS + 1):
                page_body = {**body, "page": page, "page_size": PAGE_CONVERSATIONS}
                rows = await self.new.post(list[ConversationRow], "/conversation/sync", page_body)
                conversations += rows
                if len(rows) < PAGE_CONVERSATIONS:
                    break
            return conversations


def _initial_users(channel: ChannelId) -> list[str]:
    if is_stray_channel(channel):
        return [channel.id]
    return [uid for uid in implicit_members(channel) if uid != SYSTEM_UID]


def _is_copied(channel: ChannelId) -> bool:
    """Whether a channel is an ordinary one to copy: no temporary channel, user's record or command log.

    Command logs are copied later.
    """
    return channel.type != TEMP and not is_stray_channel(channel) and not channel.id.endswith(CMD_SUFFIX)
