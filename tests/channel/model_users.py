"""Model: commands for tokens, sessions, nodes and webhook events."""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import msgspec

from tests.channel import model_legacy
from tests.channel.model_reminders import Reminders
from tests.channel.model_state import (
    AGENT,
    AUTH_FAIL,
    BAN,
    DISBANDED,
    KICK,
    LIVE,
    MASTER,
    NOTIFY,
    OFFLINE,
    ONLINE,
    PERSON,
    REFUSED,
    SESSION,
    SLAVE,
    TEMP,
    UNREAD,
    Device,
    _place,
)
from wukong.channel import commands
from wukong.channel.commands import BAN_USER, MUTE_USER
from wukong.channel.copies import COPY_USER
from wukong.channel.integrations import dead_letters, webhooks
from wukong.channel.integrations.webhooks import SessionChange
from wukong.channel.legacy import shared_limits
from wukong.channel.messages.deletion.erasure_records import erasure_digest
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import LONGER_RESTRICTION, NOT_FOUND, VERSION_CONFLICT, Reply
from wukong.channel.schema.rows import rows_per_command
from wukong.channel.users import moderation, presence
from wukong.channel.users.tokens import EARLIER_TOKEN_MS, EARLIER_TOKENS_COUNT
from wukong.constants import FROM_BOT, SETTING_STREAM


class Users(Reminders):
    """Tokens, sessions, nodes and webhook events."""

    def _on_StartIncarnation(self, command: commands.StartIncarnation) -> Reply:
        return Reply()

    def _user_info(self, uid: str) -> commands.ChannelInfo:
        return self.channel(ChannelId(PERSON, uid)).info or commands.ChannelInfo()

    def _is_restricted(self, uid: str, what: int) -> bool:
        info = self._user_info(uid)
        _, until_ms, _, _ = self.terms.get((uid, what), (0, 0, "", ""))
        return (info.ban if what == BAN_USER else info.send_ban) and not 0 < until_ms <= self.now_ms

    def _keeps_longer(self, command: commands.RestrictUser | commands.MuteInChannel, end_ms: int) -> bool:
        """Whether a moderator's command is refused because of a restriction with this end, 0 for none."""
        is_shorter = 0 < command.until_ms < (end_ms or 1 << 64)
        return command.on and command.keeps_longer and self.settings.format >= 8 and is_shorter

    def _on_RestrictUser(self, command: commands.RestrictUser) -> Reply:
        uid, what = command.uid, command.kind
        is_set = self._user_info(uid).ban if what == BAN_USER else self._user_info(uid).send_ban
        if is_set and self._keeps_longer(command, self.terms.get((uid, what), (0, 0))[1]):
            return Reply(LONGER_RESTRICTION)
        channel = self.channel(ChannelId(PERSON, uid))
        if not command.on and channel.info is None:
            return Reply()
        flag = "ban" if what == BAN_USER else "send_ban"
        channel.info = msgspec.structs.replace(channel.info or commands.ChannelInfo(), **{flag: command.on})
        channel.ever_send_banned = True
        self.terms.pop((uid, what), None)
        if command.on:
            self.terms[uid, what] = (self.now_ms, command.until_ms, command.by, command.why)
        version = self._restricted(uid)
        is_out = what == BAN_USER and command.on and self._is_restricted(uid, BAN_USER)
        return Reply(version=version, message_seq=self._end_banned_sessions(uid) if is_out else 0)

    def _send_ban_flag(self, channel_id: ChannelId) -> tuple[bool, bool]:
        """Whether the flag is set, and whether it is in force."""
        info = self.channel(channel_id).info or commands.ChannelInfo()
        is_person = channel_id.type == PERSON
        return info.send_ban, self._is_restricted(channel_id.id, MUTE_USER) if is_person else info.send_ban

    def send_ban(self, channel_id: ChannelId) -> tuple[bool, int]:
        """Whether a send ban is in force, and its version: each beginning and each end count one."""
        is_set, on = self._send_ban_flag(channel_id)
        return on, 2 * self.channel(channel_id).ended_send_bans + is_set + (is_set and not on)

    @contextmanager
    def counting_send_bans(self, command: commands.Command) -> Iterator[None]:
        """Count the send ban that a command clears, or replaces after its end."""
        channel_id = None
        if isinstance(command, commands.RestrictUser):
            channel_id = ChannelId(PERSON, command.uid)
        elif isinstance(command, commands.PutChannel | commands.SetSendBan):
            channel_id = command.channel
        was_set, was_on = self._send_ban_flag(channel_id) if channel_id else (False, False)
        yield
        if channel_id and was_set and self.settings.format >= 6:
            is_set, on = self._send_ban_flag(channel_id)
            self.channel(channel_id).ended_send_bans += not is_set or (on and not was_on)

    def _on_SetSendBan(self, command: commands.SetSendBan) -> Reply:
        channel, uid = self.channel(command.channel), command.channel.id
        is_person = command.channel.type == PERSON
        is_user = is_person and "@" not in uid
        if channel.info is None and not is_person:
            return Reply(NOT_FOUND)
        if channel.info is not None and channel.info.disband and not is_user:
            return Reply(DISBANDED)
        was_on, version = self.send_ban(command.channel)
        if command.expected_version not in (None, version):
            return Reply(VERSION_CONFLICT)
        if channel.info is None and not command.on:
            return Reply(level=version)
        channel.info = msgspec.structs.replace(channel.info or commands.ChannelInfo(), send_ban=command.on)
        copy_version = 0
        if is_user or (is_person and channel.ever_send_banned):
            channel.ever_send_banned = True
            if self.terms.get((uid, MUTE_USER), (0, 0))[1]:
                del self.terms[uid, MUTE_USER]
            copy_version = self._restricted(uid)
        return Reply(version=copy_version, level=version + (command.on != was_on))

    def _on_MuteInChannel(self, command: commands.MuteInChannel) -> Reply:
        muted, uid = self.channel(command.channel).muted, command.uid
        if uid in muted and self._keeps_longer(command, muted[uid][1]):
            return Reply(LONGER_RESTRICTION)
        if not command.on and uid not in muted:
            return Reply()
        if self.settings.format < 11 and uid not in muted and len(muted) >= shared_limits.MUTES_PER_CHANNEL:
            return Reply(REFUSED)
        muted.pop(uid, None)
        channel, count = self.channel(command.channel), moderation._EXPIRED_PER_COMMAND
        channel.muted_by_moderators.pop(uid, None)
        if command.on:
            muted[uid] = (self.now_ms, command.until_ms, command.by, command.why)
        first = uid + "\0" if self.settings.format < 11 else channel.mute_sweep
        behind = sorted(other for other in muted if other >= first)
        for other in behind[:count]:
            if 0 < muted[other][1] <= self.now_ms:
                del muted[other]
        if self.settings.format >= 11:
            channel.mute_sweep = next(iter(behind[count:]), "")
        return Reply()

    def _restricted(self, uid: str) -> int:
        """Copy to all slots until when the user may not send."""
        info = self._user_info(uid)
        for what, on in ((BAN_USER, info.ban), (MUTE_USER, info.send_ban)):
            if on:
                self.terms.setdefault((uid, what), (self.now_ms, 0, "", ""))
            else:
                self.terms.pop((uid, what), None)
        ends = [
            self.terms.get((uid, what), (0, 0))[1]
            for what, on in ((BAN_USER, info.ban), (MUTE_USER, info.send_ban))
            if on
        ]
        until_ms = max(ends, default=0) if all(ends) else 0
        value = bytes([1 if ends else 0]) + (until_ms.to_bytes(8) if until_ms else b"")
        return self._copy("", COPY_USER, [uid], value)

    def _end_banned_sessions(self, uid: str) -> int:
        entries = self._report_ended_sessions(uid) if self._reports_sessions else []
        sessions = self.sessions_of(uid)
        room = presence.QUIT_SESSIONS if self.settings.format >= 3 else len(sessions)
        for device in sessions[:room]:
            self._end(device, True, "banned", 2_000, entries)
        self._add_status_event(entries)
        return len(sessions[room:])

    def _on_SetToken(self, command: commands.SetToken) -> Reply:
        info = self._user_info(command.uid)
        if self._is_restricted(command.uid, BAN_USER):
            return Reply(BAN)
        if info.disband:
            return Reply(DISBANDED)
        device_id = command.device_id if self.settings.format >= 16 else ""
        if device_id:
            own = (command.token_hash, command.level, self.now_ms)
            self.device_tokens[command.uid, command.device_flag, device_id] = own
        else:
            self._set_shared_token(command)
        if command.token_hash and self.wants(UNREAD):
            self.suspended_uids.discard(command.uid)
        if command.level == MASTER:
            for device in self.sessions_of(command.uid, command.device_flag):
                # Connected until its socket is closed ten seconds later. A login before that ends the session once
                # more.
                if device.device_id.strip() != device_id:
                    self._add_ended_effect(device, True, "账号在其他设备上登录", 10_000)
        return Reply()

    def _set_shared_token(self, command: commands.SetToken) -> None:
        key = (command.uid, command.device_flag)
        replaced, _ = self.tokens.get(key, (b"", SLAVE))
        earlier = []
        if command.keep_earlier and replaced and self.settings.format >= 9:
            earlier = [each for each in self.earlier_tokens[key] if self.now_ms < each[1]]
            earlier.append((replaced, self.now_ms + EARLIER_TOKEN_MS))
        self.earlier_tokens[key] = earlier[-EARLIER_TOKENS_COUNT:]
        self.tokens[key] = (command.token_hash, command.level)
        if not command.token_hash:
            self._delete_device_tokens(*key)

    def _delete_device_tokens(self, *prefix: object) -> None:
        self.device_tokens = {key: own for key, own in self.device_tokens.items() if key[: len(prefix)] != prefix}

    def _delete_tokens(self, uid: str) -> None:
        self.tokens = {key: token for key, token in self.tokens.items() if key[0] != uid}
        self._delete_device_tokens(uid)

    def _on_QuitDevice(self, command: commands.QuitDevice) -> Reply:
        uid, device_id, flags = command.uid, command.device_id, set(command.device_flags)
        entries = self._report_ended_sessions(uid)
        sessions = [d for d in self.sessions_of(uid) if d.flag in flags and d.device_id.strip() == device_id]
        was_found = False
        for flag in flags:
            is_known = (uid, flag, device_id) in self.device_tokens or any(each.flag == flag for each in sessions)
            was_found |= is_known
            if is_known or len(flags) == 1 or self.tokens.get((uid, flag), (b"",))[0]:
                self.device_tokens[uid, flag, device_id] = (b"", SLAVE, self.now_ms)
        if command.cutoff_s:
            key = (uid, min(flags) if len(flags) == 1 else None, device_id)
            earlier_s = self.device_cutoffs.get(key, 0)
            self.device_cutoffs[key] = max(command.cutoff_s, 0 if self._is_far_ahead(earlier_s) else earlier_s)
        return self._quit(command, sessions, entries, was_found=was_found)

    def _on_QuitSession(self, command: commands.QuitSession) -> Reply:
        entries = self._report_ended_sessions(command.uid)
        of_flags = (each for each in self.sessions_of(command.uid) if each.flag in command.device_flags)
        sessions = [each for each in of_flags if each.session == command.session]
        return self._quit(command, sessions, entries, was_found=bool(sessions))

    def _quit(
        self,
        command: commands.QuitDevice | commands.QuitSession,
        sessions: list[Device],
        entries: list[SessionChange],
        *,
        was_found: bool,
    ) -> Reply:
        for device in sessions[: presence.QUIT_SESSIONS]:
            self._end(device, True, command.text, 2_000, entries, command.reason)
        self._add_status_event(entries)
        return Reply(message_seq=len(sessions[presence.QUIT_SESSIONS :]), level=int(was_found))

    def _is_far_ahead(self, cutoff_s: int) -> bool:
        return cutoff_s - self.now_ms // 1000 > 60

    def cutoff_of_login(self, login: commands.OpenSession) -> int:
        keys = [(login.uid, flag, login.device_id.strip()) for flag in (login.device_flag, None)]
        return max(self.token_cutoffs.get(login.uid, 0), *(self.device_cutoffs.get(key, 0) for key in keys))

    def _on_QuitDevices(self, command: commands.QuitDevices) -> Reply:
        is_swept = self._reports_sessions or self.settings.format >= 4
        entries = self._report_ended_sessions(command.uid) if is_swept else []
        room = presence.QUIT_SESSIONS if self.settings.format >= 3 else 1 << 30
        left = 0
        reason, text = (command.reason, command.text) if self.settings.format >= 16 else (0, "")
        for flag in dict.fromkeys(command.device_flags):
            self._delete_device_tokens(command.uid, flag)
            has_token = (command.uid, flag) in self.tokens
            if has_token and self.settings.format >= 4:
                del self.tokens[command.uid, flag]
            elif has_token:
                self.tokens[command.uid, flag] = (b"", MASTER)
            if has_token or self.settings.format >= 2:
                for device in self.sessions_of(command.uid, flag):
                    if room:
                        room -= 1
                        self._end(device, True, text, 2_000, entries, reason)
                    else:
                        left += 1
        self._add_status_event(entries)
        return Reply(message_seq=left)

    def _on_RevokeTokens(self, command: commands.RevokeTokens) -> Reply:
        uid, earlier_s = command.uid, self.token_cutoffs.get(command.uid, 0)
        is_wrong = earlier_s > command.cutoff_s and self._is_far_ahead(earlier_s)
        self.token_cutoffs[uid] = command.cutoff_s if is_wrong else max(earlier_s, command.cutoff_s)
        self.device_cutoffs = {
            key: cutoff_s
            for key, cutoff_s in self.device_cutoffs.items()
            if key[0] != uid or (cutoff_s > command.cutoff_s and not self._is_far_ahead(cutoff_s))
        }
        self._delete_tokens(uid)
        left = self._on_EndRevokedSessions(commands.EndRevokedSessions(uid, self.now_ms)).message_seq
        return Reply(message_seq=left, timestamp=self.now_ms, level=earlier_s if is_wrong else 0)

    def _on_EndRevokedSessions(self, command: commands.EndRevokedSessions) -> Reply:
        self.key_endings.append(erasure_digest(command.uid))
        entries = self._report_ended_sessions(command.uid)
        devices = [each for each in self.sessions_of(command.uid) if each.since_ms <= command.revoked_ms]
        for device in devices[: presence.QUIT_SESSIONS]:
            self._end(device, True, "tokens revoked", 0, entries)
        self._add_status_event(entries)
        return Reply(message_seq=len(devices[presence.QUIT_SESSIONS :]))

    def _on_OpenSession(self, command: commands.OpenSession) -> Reply:
        visitor = self.settings.visitors_on and command.uid.endswith(self.settings.visitors_suffix)
        level = command.level if command.trusted and self.settings.format >= 3 else SLAVE
        if self.settings.token_auth_on and not command.trusted and not visitor:
            token, level = self.tokens.get((command.uid, command.device_flag), (b"", SLAVE))
            earlier = self.earlier_tokens.get((command.uid, command.device_flag), [])
            valid = [token, *(each for each, end_ms in earlier if self.now_ms < end_ms)]
            if own := self.device_tokens.get((command.uid, command.device_flag, command.device_id.strip())):
                token, level, valid = own[0], own[1], [own[0]]
            if not token or command.token_hash not in valid:
                return Reply(AUTH_FAIL)
        if command.issued_s is not None and command.issued_s < self.cutoff_of_login(command):
            return Reply(AUTH_FAIL)
        if self._is_restricted(command.uid, BAN_USER):
            return Reply(BAN)
        flag, session = command.device_flag, command.session
        new = Device(command.uid, self.node, self.incarnation, session, flag, level, command.device_id, self.now_ms)
        before = self.sessions_of(command.uid, flag)
        entries = []
        is_v3 = self.settings.api_version == 3 and self.settings.format >= 16
        if is_first := self.settings.format >= 2 and not is_v3:
            # The new session is reported before the ones that it ends.
            self.devices.append(new)
            entries.append(self._status(new))
        entries += self._report_ended_sessions(command.uid)
        for device in before:
            if device.device_id == command.device_id:
                self._end(device, False, "", 2_000, entries)
            elif level == MASTER:
                self._end(device, True, "presence_conflict" if is_v3 else "login in other device", 2_000, entries)
        if not is_first:
            self.devices.append(new)
            entries.append(self._status(new))
        self._add_status_event(entries)
        self._effects.append(("started", command.uid, self.node, self.incarnation, session, flag, level))
        return Reply(level=level)

    def _on_CloseSession(self, command: commands.CloseSession) -> Reply:
        for device in self.sessions_of(command.uid):
            if (device.node, device.session) == (self.node, command.session):
                entries = self._report_ended_sessions(command.uid) if self._reports_sessions else []
                self.devices.remove(device)
                self._record_end(device.uid, (self.now_ms, self.now_ms))
                why = command.close_reason or "peer_closed"
                self._add_status_event([*entries, self._status(device, why, KICK * (why == "kicked"), command.text)])
                self._effects.append(
                    ("ended", command.uid, self.node, self.incarnation, command.session, False, 0, "", 0)
                )
        return Reply()

    def _end(
        self, device: Device, kicked: bool, text: str, close_ms: int, entries: list[SessionChange], reason: int = 0
    ) -> None:
        self.devices.remove(device)
        self._record_end(device.uid, (self.now_ms, self.now_ms))
        reason = self._add_ended_effect(device, kicked, text, close_ms, reason)
        cause = ("kicked", reason, text) if kicked else ("replaced", 0, "presence_conflict")
        entries.append(self._status(device, *cause))

    def _record_end(self, uid: str, end: tuple[int, int]) -> None:
        if self.settings.format >= 7:
            self.session_ends.setdefault(uid, []).append(end)

    def _end_with_node(self, device: Device) -> tuple[int, int]:
        return self.node_ends.get((device.node, device.incarnation), (device.since_ms, device.since_ms))

    def last_session_end(self, uid: str) -> tuple[int, int] | None:
        unreported = [self._end_with_node(device) for device in self.ended_sessions if device.uid == uid]
        seen, ended = zip((0, 0), *self.session_ends.get(uid, ()), *unreported, strict=True)
        return None if self.sessions_of(uid) else (max(seen), max(ended))

    def _add_ended_effect(self, device: Device, kicked: bool, text: str, close_ms: int, reason: int = 0) -> int:
        reason = (reason or KICK) if kicked and text != "tokens revoked" else 0
        where = (device.uid, device.node, device.incarnation, device.session)
        self._effects.append(("ended", *where, kicked, reason, text, close_ms))
        return reason

    # -- nodes --

    def _on_EndIncarnation(self, command: commands.EndIncarnation) -> Reply:
        life = command.node, command.incarnation
        if self.incarnations.get(command.node) == command.incarnation and life not in self.ended_incarnations:
            self.ended_incarnations.add(life)
            self._node_ended(*life, self.now_ms)
            self._effects.append(("gone", *life))
        return Reply()

    def was_removed(self, node: int, disk: int) -> bool:
        return (node, disk) in self.removed_disks or self.last_removed_disks.get(node) == disk

    def _keep_node(self, node: int, row: commands.NodeRow) -> None:
        self.nodes[node] = row
        self.removed_disks.discard((node, row.disk))
        if self.last_removed_disks.get(node) == row.disk:
            del self.last_removed_disks[node]

    def _on_PutNode(self, command: commands.PutNode) -> Reply:
        node, row, old = command.node, command.row, self.nodes.get(command.node)
        if row.leaving or (old is not None and old.leaving and row.disk):
            self.nodes[node] = msgspec.structs.replace(row, leaving=True)
        elif self.settings.format < 14:
            model_legacy.put_node(self, node, row)
        else:
            self._keep_node(node, msgspec.structs.replace(row, disk=old.disk) if old and not row.disk else row)
            self.duplicate_disks -= {each for each in self.duplicate_disks if each[0] == node}
        return Reply()

    def _on_AdmitNode(self, command: commands.AdmitNode) -> Reply:
        node, row, old = command.node, command.row, self.nodes.get(command.node)
        if old != command.expected or row.leaving or (old and old.leaving) or (node, row.disk) in self.duplicate_disks:
            return Reply()
        if not self.was_removed(node, row.disk) or (old and (old.addr, old.disk) == (row.addr, 0)):
            self._keep_node(node, row)
        return Reply()

    def _on_RecordDuplicateNode(self, command: commands.RecordDuplicateNode) -> Reply:
        row = self.nodes.get(command.node)
        if row and row.disk and row.disk != command.disk:
            self.duplicate_disks.add((command.node, command.disk))
        return Reply()

    def _on_StartNodeRemoval(self, command: commands.StartNodeRemoval) -> Reply:
        node = command.node
        staying = [number for number, row in self.nodes.items() if not row.leaving]
        if node not in staying or (self.settings.format >= 14 and staying == [node]):
            return Reply()
        self.nodes[node] = msgspec.structs.replace(self.nodes[node], leaving=True)
        if self.settings.format >= 14:
            self.removed_disks.add((node, self.nodes[node].disk))
        elif self.settings.format >= 3:
            self.last_removed_disks[node] = self.nodes[node].disk
        return Reply()

    def _on_FinishNodeRemoval(self, command: commands.FinishNodeRemoval) -> Reply:
        if command.node in self.nodes and self.nodes[command.node].leaving:
            del self.nodes[command.node]
        return Reply()

    # -- webhooks --

    def _add_message_event(
        self, command: commands.SendMessage, message: Message, recipients: frozenset[str], *, is_silent: bool = False
    ) -> None:
        kinds = {NOTIFY} if message.message_seq else set()
        if command.channel.type != AGENT and not is_silent:
            kinds.add(OFFLINE)
        if self.home(channel := self.channel(command.channel)) is not channel:
            # The sender of webhooks leaves out those for whom the root does not exist.
            recipients = self.audience(channel)
        told = recipients - {"", command.from_uid, self.settings.system_uid}
        self._add_event(kinds, channel=command.channel, is_cmd=command.is_cmd, message=message, recipients=told)
        if _is_streamed_answer(message) and message.message_seq and not (command.is_cmd or is_silent):
            self._add_unread_check(command.channel, message.message_seq, message.message_seq)

    def _cover_by_period(self, channel: ChannelId, message: Message) -> None:
        delay_s = self.settings.unread_after_s or 120
        newest = [key for key, last in self.unread_checks.items() if key[0] == channel and last is None]
        if self.channel(channel).parent and not newest and b'"mention"' not in message.payload:
            return
        is_open = any(delay_s / 2 < due_s - self.now_ms / 1000 < delay_s + 1 for _, due_s, _ in newest)
        if not (is_open or _is_streamed_answer(message)) and self._add_unread_check(channel, message.message_seq, None):
            self.unread_checks |= dict.fromkeys(newest, message.message_seq - 1)
            self.channel(channel).first_checked_seq = self.channel(channel).first_checked_seq or message.message_seq

    def _add_unread_check(self, channel: ChannelId, first: int, last: int | None) -> bool:
        if is_added := self.wants(UNREAD) and channel.type not in (TEMP, LIVE):
            due_s = math.ceil(self.now_ms / 1000) + (self.settings.unread_after_s or 120)
            self.unread_checks[channel, due_s, first] = last
        return is_added

    def waiting_checks(self) -> list[tuple[ChannelId, int, int, int]]:
        return sorted((*key, last or len(self.channel(key[0]).chat)) for key, last in self.unread_checks.items())

    def _on_AddUnreadEvents(self, command: commands.AddUnreadEvents) -> Reply:
        if len(command.uids) > 200 or "" in command.uids:
            return Reply(REFUSED)
        key = command.channel, command.due_s, command.first_seq
        if (*key, command.last_seq) not in self.waiting_checks():
            return Reply(duplicate=True)
        channel, seq = self.channel(command.channel), command.first_seq
        is_answer = not channel.is_gone(False, seq) and _is_streamed_answer(channel.chat[seq - 1].message)
        for uid in dict.fromkeys(command.uids):
            event = webhooks.ChangeEvent(
                command.first_seq, 1000 * command.due_s, "unread", uid, command.last_seq, 0, ""
            )
            if self.settings.format >= 14 and self.home(channel) is channel:
                self.add_reminder(channel, event, is_answer=is_answer)
            else:
                self._add_event({UNREAD}, channel=command.channel, change=event)
        if command.is_last:
            del self.unread_checks[key]
        return Reply()

    @property
    def _reports_sessions(self) -> bool:
        return self.wants(ONLINE) or self.wants(SESSION)

    def _add_status_event(self, changes: list[SessionChange]) -> None:
        if changes:
            entries = [
                f"{c.uid}-{c.device_flag}-{int(not c.close_reason)}-{c.session}-{c.flag_count}-{c.total_count}"
                for c in changes
            ]
            self._add_event({ONLINE}, entries=entries)
            self._add_event({SESSION}, entries=entries, sessions=list(changes))

    def _status(self, device: Device, close_reason: str = "", code: int = 0, text: str = "") -> SessionChange:
        """A session's start or end, with the counts after it. Ended sessions count until they are reported."""
        flags = [other.flag for other in self.devices + self.ended_sessions if other.uid == device.uid]
        session = (device.uid, device.flag, device.device_id, device.node, device.session)
        return SessionChange(*session, flags.count(device.flag), len(flags), self.now_ms, close_reason, code, text)

    def _report_ended_sessions(self, uid: str) -> list[SessionChange]:
        entries = []
        for device in sorted((d for d in self.ended_sessions if d.uid == uid), key=_place):
            self.ended_sessions.remove(device)
            self._record_end(uid, self._end_with_node(device))
            entries.append(self._status(device, "server_stop", 0, "node_ended"))
        return entries

    def _node_ended(self, node: int, incarnation: int, now_ms: int) -> None:
        if self.settings.format >= 7:
            self.node_ends[node, incarnation] = self.now_ms, max(self.now_ms, now_ms)
        self.ended_sessions += [device for device in self.devices if device.node == node]
        self.devices = [device for device in self.devices if device.node != node]
        if self._reports_sessions:
            self.sweep = ()
            self.woken.add(ONLINE)

    def _on_DeleteEndedSessions(self, command: commands.DeleteEndedSessions) -> Reply:
        if self.sweep is not None:
            looked_at = sorted((d for d in self.devices + self.ended_sessions if _place(d) > self.sweep), key=_place)
            limit = rows_per_command(self.settings, presence.SWEEP_ROWS)
            looked_at = looked_at[:limit]
            for uid in dict.fromkeys(device.uid for device in looked_at if device in self.ended_sessions):
                self._add_status_event(self._report_ended_sessions(uid))
            self.sweep = _place(looked_at[-1]) if len(looked_at) == limit else None
        return Reply()

    def _on_AdvanceWebhooks(self, command: commands.AdvanceWebhooks) -> Reply:
        if not self.knows(command.kind):
            return Reply(REFUSED)
        kind, limit = command.kind, rows_per_command(self.settings, webhooks.ROWS_PER_COMMAND)
        passed = [event.id for event in self.waiting(kind) if event.id <= command.upto][:limit]
        upto = passed[-1] if len(passed) == limit else min(command.upto, len(self.events))
        self.cursors[kind] = max(self.cursors[kind], upto)
        if command.dropped:
            self.dropped_count += len(passed)
        if command.delivered and self.settings.format >= 3:
            self._effects.append(("taken", kind, command.sent_ms if self.settings.format >= 12 else 0))
        return Reply()

    def _on_RecordOnlineRecipients(self, command: commands.RecordOnlineRecipients) -> Reply:
        for event in self.waiting(OFFLINE):
            if event.id in command.ids and event.online is None:
                event.online = command.online
        return Reply()

    def _on_AddOfflineEvent(self, command: commands.AddOfflineEvent) -> Reply:
        if not 0 < len(command.uids) <= 200 or "" in command.uids:
            return Reply(REFUSED)
        uids = list(dict.fromkeys(command.uids))
        self._add_event({OFFLINE}, channel=command.channel, is_cmd=command.is_cmd, seq=command.seq, uids=uids)
        return Reply()

    def _on_RecordAckPosition(self, command: commands.RecordAckPosition) -> Reply:
        # No rule reads the position. tests/webhook/test_lost_sessions.py checks its row.
        return Reply(REFUSED) if len(command.waiting) > 200 or len(command.last_ids) > 1_024 else Reply()

    def _on_AddDeadLetter(self, command: commands.AddDeadLetter) -> Reply:
        if not self.knows(command.kind):
            return Reply(REFUSED)
        for event in self.waiting(command.kind):
            if event.id == command.id:
                copy = replace(event) if command.kind == UNREAD else event  # the queued one can still change
                self.dead_letters[event.id, command.kind] = (copy, self.now_ms, command.attempts, command.why)
                # Random steps use two limits: none, and zero.
                doomed = [] if command.limit_bytes else sorted(self.dead_letters)[: dead_letters.RELEASED_PER_COMMAND]
                for key in doomed:
                    del self.dead_letters[key]
                self.dropped_count += len(doomed)
                return Reply(message_seq=len(doomed))
        return Reply()

    def _on_CountDroppedEvents(self, command: commands.CountDroppedEvents) -> Reply:
        self.dropped_count = max(0, self.dropped_count + command.change)
        return Reply()

    def _on_ReleaseDeadLetters(self, command: commands.ReleaseDeadLetters) -> Reply:
        if not self.knows(command.kind):
            return Reply(REFUSED)
        kind = command.kind
        if command.retry and not self.wants(kind):
            return Reply()
        found = [
            self.dead_letters.pop((each, kind))[0]
            for each in sorted(set(command.ids))
            if (each, kind) in self.dead_letters
        ]
        for event in found if command.retry else ():
            number, place = len(self.events) + 1, event.place or event.id if kind in (NOTIFY, OFFLINE) else 0
            changed = {"id": number, "at_ms": self.now_ms, "kinds": frozenset({kind}), "online": None, "place": place}
            self.events.append(replace(event, **changed))
            self.woken.add(kind)
        return Reply(message_seq=len(found))


def _is_streamed_answer(message: Message) -> bool:
    return bool(message.setting & SETTING_STREAM and message.flags & FROM_BOT)
