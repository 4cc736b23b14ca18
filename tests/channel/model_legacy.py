"""Model: the rules of old formats that today's rules have replaced, and the commands that old formats refuse."""

from tests.channel.model_state import CLEAR_UNREAD, DELETE_CHAT, PERSON, Channel, ConversationState, ModelState
from wukong.channel import commands
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.constants import FROM_BOT, LOCKED

# Written down a second time, so that the model notices a change of a command's `since_format`.
_ADDED_COMMANDS = {
    5: "EditMessage RecallMessage RaiseContentEpoch",
    6: "React PinMessage MarkConversation SetSendBan",
    7: "AddTemporaryMembers ExpireMembers SetSlowMode ForgetUser ForgetInChannel ForgetLogins ConfirmForgetting",
    8: "EraseStream",
    9: "SetChat",
    10: "AddOfflineEvent BlockUser CountReport SetModerators SetChatRules SetChatData MuteAsModerator",
    11: "DismissReports ImportHistory ImportTombstones RecordBackup RecordErasure SetInstallationId UndeleteMessages",
    12: "RecordBackupCopy ShowAnswerState StopAnswer CountUpload ReserveFile ReviveFile BeginUpload FinishUpload "
    "EraseFiles ExpireFiles DeleteFile DropFiles ClaimFileStore",
    13: "SetFileAccess AddUnreadEvents",
    14: "AdmitNode RecordDuplicateNode StartReminder FinishReminder SuspendReminders EndDownloadKeys ReplaceFileSecret",
    15: "RevokeTokens EndRevokedSessions",
    16: "CountDroppedEvents QuitDevice QuitSession RecordAckPosition MarkThread",
}
_FIRST_FORMATS = {name: log_format for log_format, names in _ADDED_COMMANDS.items() for name in names.split()}


def is_too_new(model: ModelState, command: commands.Command) -> bool:
    if isinstance(command, commands.UpdateSystemUids) and command.from_datasource and command.op == commands.OP_REMOVE:
        return model.settings.format < 15
    restored = command.messages if isinstance(command, commands.RestoreMessages | commands.UndeleteMessages) else []
    if any(each.flags & FROM_BOT for each in restored):
        return model.settings.format < 12
    messages = command.messages if isinstance(command, commands.RestoreMessages) else [command]
    if any(isinstance(each, commands.SendMessage | Message) and each.flags & LOCKED for each in messages):
        return model.settings.format < 10
    return model.settings.format < _FIRST_FORMATS.get(type(command).__name__, 1)


# -- format 1 --


def pop_staged(model: ModelState, channel: ChannelId, number: int) -> list[str]:
    """The uids of a staged list. Older lists are dropped with it."""
    staged = model.staged.get(channel, {})
    model.staged[channel] = {later: stages for later, stages in staged.items() if later > number}
    return [uid for _, stage in staged.get(number, ()) for uid in stage.uids]


# -- formats 1 and 2 --


def send_ban_copy(channel: Channel, info: commands.ChannelInfo) -> bytes:
    """The value that other slots get of a user's new flags. Empty for none."""
    return bytes([info.send_ban]) if channel.id.type == PERSON and channel.ever_send_banned else b""


def join(model: ModelState, channel: Channel, uid: str, *, create_conversations: bool) -> None:
    channel.inexact.add(uid)
    if create_conversations:
        conversation = channel.conversations.setdefault(uid, ConversationState())
        conversation.read = max(conversation.read, len(channel.chat))
    if uid in channel.conversations:
        channel.conversations[uid].visible_until = None
        channel.conversations[uid].updated_ms = model.now_ms


def leave(model: ModelState, channel: Channel, uid: str) -> None:
    if (conversation := channel.conversations.get(uid)) is not None:
        conversation.visible_until, conversation.updated_ms = len(channel.chat), model.now_ms


def update_conversation(model: ModelState, channel: Channel, command: commands.UpdateConversation) -> None:
    last, conversation = len(channel.chat), channel.conversations.get(command.uid)
    channel.inexact.add(command.uid)
    if command.op == DELETE_CHAT:
        if conversation is not None:
            conversation.deleted, conversation.updated_ms = last, model.now_ms
        return
    if conversation is not None and conversation.visible_until is not None:
        last = conversation.visible_until
    if last == 0:
        return
    if command.op == CLEAR_UNREAD or command.unread == 0:
        wanted = last
    elif 0 < command.unread <= last:
        wanted = last - command.unread
    else:
        wanted = last - 1
    if conversation is None:
        if wanted == 0 and model.settings.format >= 2:
            return
        stays = command.uid in channel.members() or command.uid in channel.implicit()
        conversation = channel.conversations[command.uid] = ConversationState(visible_until=None if stays else last)
    conversation.read, conversation.updated_ms = max(conversation.read, wanted), model.now_ms


# -- formats 10 and 11 --


def overlooks_copies(model: ModelState) -> bool:
    """Whether the copies of reported messages stay, because the slot has no open report."""
    return model.settings.format < 12 and not any(channel.complaints for channel in model.channels.values())


# -- formats 1 to 13 --


def put_node(model: ModelState, node: int, row: commands.NodeRow) -> None:
    """Store the row of a node that stays. A row without a disk ends the removal of any disk."""
    model.nodes[node] = row
    if row.disk in (0, model.last_removed_disks.get(node)):
        model.last_removed_disks.pop(node, None)
