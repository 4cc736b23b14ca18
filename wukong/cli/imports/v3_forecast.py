"""Predicts from an export of WuKongIM v3 what will differ after the import. The dry run and the report show it."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from wukong.channel.permissions import WITHOUT_CHANNEL_FLAGS
from wukong.channel.schema.ids import ChannelId, has_reserved_characters, implicit_members
from wukong.cli.imports.doubts import Doubt
from wukong.cli.imports.old_server import is_stray_channel
from wukong.cli.imports.transfer import WITHOUT_MEMBERS, Difference, without_suffix
from wukong.cli.imports.v3_index import ExportIndex
from wukong.cli.imports.v3_server import V3Server
from wukong.constants import CUSTOMER_SERVICE, GROUP, PERSON, SYSTEM_UID, VISITORS

# A send ban's version is copied by repeating its changes, with one request for each.
MAX_SEND_BAN_VERSION: Final = 1_000

_UNUSABLE_UID: Final = "copied, but logins or calls refuse a uid with @, #, & or a control character"
_UNKNOWN_VISIBILITY: Final = "streamed messages whose visibility v3 does not tell, so all lanes except main are private"

_UNFINISHED: Final = "streamed messages without stream.finish, which lack any lane that was open when v3 stopped"
_ROOTLESS: Final = "threads whose root is deleted, which only members who have all of the chat's history can read"
_UNLISTED: Final = "conversations that return to the list, from which v3's migration from v2 had hidden them"


class Forecast:
    """The differences between v3 and the new server that follow from the export and the running v3."""

    def __init__(self, index: ExportIndex, old: V3Server | None) -> None:
        self._index = index
        self.changes = Counter[str]()
        """The number of differences that lose no message and fail nothing, by their description."""
        self.leaving: set[tuple[ChannelId, str]] = set()
        """The conversations, as channel and uid, that v3 lists and the new server does not."""
        self.differences = [
            *(Difference(text, log, "") for log, text in index.lost.items()),
            *(Difference("not copied: no channel can have this id", each, "") for each in index.unusable),
            *(Difference(_UNUSABLE_UID, None, uid) for uid in index.uids() if has_reserved_characters(uid)),
            *self._find_lost_commands(),
        ]
        """The differences that fail the import."""
        messages_count = sum(index.log(channel).message_count for channel in index.channels())
        without_from = [Doubt("without_from", None, messages_count)] if messages_count else []
        self.stream_doubts = old.doubts() if old else without_from
        self.doubts = self.stream_doubts + index.doubts()
        self.changes[_UNKNOWN_VISIBILITY] = sum(old.unknown_visibility_counts.values()) if old else 0
        self.changes[_UNFINISHED] = sum(old.unfinished_counts.values()) if old else 0
        for channel in index.channels():
            if channel not in index.lost:
                self._add_conversations(channel)
            self._add_rules(channel)
            is_too_high = index.send_ban_version(channel) > MAX_SEND_BAN_VERSION
            self.changes[f"send bans with a lower version, because v3's is above {MAX_SEND_BAN_VERSION:,}"] += (
                is_too_high
            )
            log = index.log(channel)
            self.changes["channels whose next message gets the seq of an internal record"] += log.last_seq < log.end_seq
        for parent, threads in index.threads().items():
            for thread in (each for each in threads if index.log(each.channel).last_seq and not index.root_seq(each)):
                if index.log(parent).floor_seq:
                    self.changes[_ROOTLESS] += 1
                else:
                    self.differences.append(Difference("lost: the export lacks the thread's root", thread.channel, ""))

    def _find_lost_commands(self) -> Iterator[Difference]:
        """v3 binds any user to the command messages of a chat of two. Here they wait only for those two."""
        for log in self._index.command_logs():
            if log.type not in WITHOUT_MEMBERS:
                continue
            members, last_seq = implicit_members(without_suffix(log)), self._index.log(log).last_seq
            for uid, position in self._index.positions(log).items():
                if uid not in members and position.read_seq < last_seq:
                    yield Difference("not copied: command messages that wait for a third user", log, uid)

    def _add_conversations(self, channel: ChannelId) -> None:
        index, log = self._index, self._index.log(channel)
        members = {
            *implicit_members(channel),
            *(() if channel.type in WITHOUT_MEMBERS else index.items(channel, "members")),
        }
        unlisted = index.unlisted_uids(channel)
        for uid, position in index.positions(channel).items():
            sees_message = bool(log.message_count) and position.hidden_seq < log.last_seq
            if uid == SYSTEM_UID or not (sees_message or position.is_activated):
                continue
            if uid not in members:
                cause = "the user is no subscriber"
            elif sees_message:
                self.changes[_UNLISTED] += uid in unlisted
                self.changes["activated conversations that are sorted by their last message"] += position.is_activated
                continue
            else:
                cause = "they were activated, but the user sees no message"
            self.changes[f"conversations that leave the list, because {cause}"] += 1
            self.leaving.add((channel, uid))

    def _add_rules(self, channel: ChannelId) -> None:
        """Count the flags and lists that only one of the servers obeys."""
        index, changes, flags = self._index, self.changes, self._index.items(channel, "flags")
        if is_stray_channel(channel):
            changes["users who cannot log in, because their own channel has a ban that v3 ignores"] += "ban" in flags
        elif channel.type in WITHOUT_CHANNEL_FLAGS:
            changes["disbanded channels that accept messages, because their type has no flags"] += "disband" in flags
        elif channel.type != GROUP:
            changes["channels that refuse messages, because they have a ban that v3 ignores"] += "ban" in flags
        if channel.type not in (PERSON, GROUP, *WITHOUT_CHANNEL_FLAGS):
            has_lists = bool(index.items(channel, "deny") or index.items(channel, "allow"))
            changes["channels with a denylist or allowlist that v3 ignores, and that applies here"] += has_lists
        if channel.type == VISITORS:
            differs = self._senders(channel) != self._senders(ChannelId(CUSTOMER_SERVICE, channel.id))
            changes["visitor channels in which other users can send, because v3 checks the lists of type 3"] += differs

    def _senders(self, channel: ChannelId) -> set[str]:
        """Return the users, except the visitor, whom a channel's lists allow to send."""
        members, denied, allowed = (set(self._index.items(channel, name)) for name in ("members", "deny", "allow"))
        return (members & (allowed or members)) - denied - {channel.id}
