"""Model of files, after docs/design/files.md.

No command of the model binds or releases a file. After each one, `settle_files` derives that from the messages, so the
model notices a rule of the machine that changes a payload and forgets its files.
"""

import re

from tests.channel.model_state import REFUSED, File, ModelState
from wukong.channel import commands
from wukong.channel.messages.deletion import files as deletion
from wukong.channel.messages.files import ids, uploads
from wukong.channel.messages.files.rows import uploader_prefix
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import DAILY_LIMIT, NOT_FOUND, UPLOAD_EXPIRED, UPLOAD_USED, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.users import upload_quota

STATES = ("reserved", "receiving", "unsent", "live", "released", "erased", "deleting")
"""In the order of their numbers."""
NEXT_STATES = {
    "": ("reserved", "receiving"),
    "reserved": ("receiving", "erased", "deleting"),
    "receiving": ("receiving", "unsent", "live", "released", "erased", "deleting"),
    "unsent": ("live", "erased", "deleting"),
    "live": ("released", "erased", "deleting"),
    "released": ("released", "live", "erased", "deleting"),
    "erased": ("live", "deleting"),
    "deleting": ("",),
}
"""The empty state is that without a row. A file keeps its state when its revival is repeated, or a report holds it."""

_FILE_ID = re.compile("wkfile[0-9a-f]{36}")


def ids_in(payload: bytes, log_format: int) -> list[str]:
    found = _FILE_ID.findall(payload.decode(errors="replace"))
    if log_format >= 13:
        found = sorted(set(found[: ids.MAX_FILE_URLS_PER_MESSAGE]), key=found.index)
    return found[: ids.MAX_FILES_PER_MESSAGE]


class Files(ModelState):
    def _move(self, file: File, state: str, *, keeps_time: bool = False) -> None:
        assert state in NEXT_STATES[file.state], f"{file} becomes {state}"
        self.file_transitions.add((file.state, state))
        file.state, file.since_ms = state, file.since_ms if keeps_time else self.now_ms

    def _sender_naming(self, file_id: str, channel: ChannelId, seq: int) -> str | None:
        """The sender of a message, if it exists and names the file."""
        found = (each.message for each in self.channel(channel).kept(False) if each.message.message_seq == seq)
        return next((each.from_uid for each in found if file_id in ids_in(each.payload, self.settings.format)), None)

    def settle_files(self, command: commands.Command) -> None:
        """End the live files that their messages no longer name, and bind those of new payloads."""
        for file_id, file in self.files.items():
            if file.state == "live" and self._sender_naming(file_id, file.channel, file.seq) is None:
                self._move(file, "erased" if isinstance(command, commands.EraseMessages) else "released")
        is_restore = isinstance(command, commands.RestoreMessages | commands.UndeleteMessages)
        for channel, stored in self._rewritten:
            message = stored.message
            is_cmd = message.message_seq > len(channel.chat) or channel.chat[message.message_seq - 1] is not stored
            for file in filter(
                None, map(self.files.get, [] if is_cmd else ids_in(message.payload, self.settings.format))
            ):
                may_return = file.state == "released" or (file.state == "erased" and is_restore)
                is_free = file.state == "unsent" or (may_return and file.seq == message.message_seq)
                is_here = file.channel == channel.id or (not file.seq and file.channel == self.home(channel).id)
                if is_free and is_here and file.uid == message.from_uid:
                    file.channel, file.seq = channel.id, message.message_seq
                    self._move(file, "live")

    # -- uploads --

    def counted_uploads(self, uid: str) -> list[tuple[int, int]]:
        """The end and size of a user's uploads that still count. Each counts for a day from the start of its hour."""
        ends = [(ms - ms % upload_quota.HOUR_MS + upload_quota.DAY_MS, size) for ms, size in self.uploads.get(uid, ())]
        return [(end_ms, size) for end_ms, size in ends if self.now_ms < end_ms]

    def _on_CountUpload(self, command: commands.CountUpload) -> Reply:
        counted = self.counted_uploads(command.uid)

        def fits(at_ms: int) -> bool:
            return command.size_bytes + sum(size for end_ms, size in counted if at_ms < end_ms) <= command.limit_bytes

        if fits(self.now_ms):
            self.uploads.setdefault(command.uid, []).append((self.now_ms, command.size_bytes))
            return Reply()
        tomorrow_ms = self.now_ms - self.now_ms % upload_quota.HOUR_MS + upload_quota.DAY_MS
        free_ms = next((end_ms for end_ms, _ in counted if fits(end_ms)), tomorrow_ms)
        return Reply(DAILY_LIMIT, timestamp=free_ms - self.now_ms)

    def _on_ReserveFile(self, command: commands.ReserveFile) -> Reply:
        if not _FILE_ID.fullmatch(command.id):
            return Reply(REFUSED)
        if command.id in self.files:
            return Reply(UPLOAD_USED)
        self.files[command.id] = File(command.channel, command.uid, command.size_bytes, command.media_type, "", 0)
        self._move(self.files[command.id], "reserved")
        return Reply()

    def _on_ReviveFile(self, command: commands.ReviveFile) -> Reply:
        uid = self._sender_naming(command.id, command.channel, command.seq)
        if uid is None or command.id in self.barred_files:
            return Reply(NOT_FOUND)
        facts = command.channel, uid, command.size_bytes, command.media_type
        file = self.files.setdefault(command.id, File(*facts, "", 0, command.seq))
        if file.state and file != File(*facts, "receiving", file.since_ms, command.seq):
            return Reply(UPLOAD_USED)
        self._move(file, "receiving")
        return Reply()

    def _on_BeginUpload(self, command: commands.BeginUpload) -> Reply:
        if (file := self.files.get(command.id)) is None:
            return Reply(NOT_FOUND)
        if file.state != "reserved":
            return Reply(UPLOAD_USED)
        if self.now_ms - file.since_ms >= uploads.UPLOAD_ADDRESS_MS:
            return Reply(UPLOAD_EXPIRED)
        self._move(file, "receiving", keeps_time=True)
        return Reply()

    def _on_FinishUpload(self, command: commands.FinishUpload) -> Reply:
        if (file := self.files.get(command.id)) is None or file.state == "deleting":
            return Reply(NOT_FOUND)
        if file.state != "receiving":
            return Reply(UPLOAD_USED)
        file.digest = command.digest if self.settings.format >= 13 else b""
        if not file.seq:
            self._move(file, "unsent", keeps_time=True)
        else:
            is_named = self._sender_naming(command.id, file.channel, file.seq) == file.uid
            self._move(file, "live" if is_named else "released")
        return Reply()

    def _on_SetFileAccess(self, command: commands.SetFileAccess) -> Reply:
        self.first_file_secret = self.first_file_secret or command.secret
        self.file_secret = self.first_file_secret if command.secret else None
        return Reply()

    def _on_ReplaceFileSecret(self, command: commands.ReplaceFileSecret) -> Reply:
        self.first_file_secret = self.first_file_secret and command.secret
        self.file_secret = self.file_secret and command.secret
        return Reply()

    def _on_EndDownloadKeys(self, command: commands.EndDownloadKeys) -> Reply:
        self.key_endings.append(command.digest)
        return Reply()

    def _on_ClaimFileStore(self, command: commands.ClaimFileStore) -> Reply:
        if self.file_store_claim is None or command.is_complete:
            self.file_store_claim = command.node, command.is_complete
        return Reply()

    # -- deletion --

    def erasable_files(self, scope: commands.EraseFiles) -> list[str]:
        """The files within an erasure's scope that no message leads to, in the order of the machine's index."""
        found = [
            (uploader_prefix(b"", channel_part(file.channel)), file.seq, file_id)
            for file_id, file in self.files.items()
            if file.state not in ("live", "erased", "deleting")
            if file.uid == scope.uid and scope.channel in (None, file.channel) and scope.seq in (0, file.seq)
        ]
        return [file_id for _, _, file_id in sorted(found)]

    def _on_EraseFiles(self, command: commands.EraseFiles) -> Reply:
        if command.seq and command.channel is None:
            return Reply(REFUSED)
        erased = [self.files[file_id] for file_id in self.erasable_files(command)[: deletion.FILES_PER_COMMAND]]
        for file in erased:
            if file.state == "receiving":
                file.seq = 0
            self._move(file, "erased")
        return Reply(message_seq=len(erased))

    def _on_ExpireFiles(self, command: commands.ExpireFiles) -> Reply:
        state = dict(enumerate(STATES)).get(command.state)
        if state in (None, "live", "deleting") or len(command.ids) > deletion.FILES_PER_COMMAND:
            return Reply(REFUSED)
        for file in filter(None, map(self.files.get, command.ids)):
            if file.state != state or file.since_ms > command.until_ms:
                continue
            channel = self.channel(file.channel)
            if state == "released" and file.seq in channel.complaints and channel.reported.get(file.seq):
                self._move(file, "released")
                file.since_ms = max(file.since_ms, command.until_ms + 1)
            else:
                self._move(file, "deleting")
        return Reply()

    def _on_DeleteFile(self, command: commands.DeleteFile) -> Reply:
        if (file := self.files.get(command.id)) is None:
            return Reply(NOT_FOUND)
        if file.seq:
            self.barred_files.add(command.id)
        if file.state != "deleting":
            self._move(file, "deleting")
        return Reply()

    def _on_DropFiles(self, command: commands.DropFiles) -> Reply:
        if len(command.ids) > deletion.FILES_PER_COMMAND:
            return Reply(REFUSED)
        dropped = {file_id for file_id, file in self.files.items() if file.state == "deleting"} & set(command.ids)
        for file_id in dropped:
            self._move(self.files.pop(file_id), "")
        return Reply(message_seq=len(dropped))
