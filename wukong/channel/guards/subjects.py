"""The subjects of commands: the values that a command sets, and that a later command could set differently."""

from collections.abc import Iterable
from hashlib import blake2b
from zlib import crc32

import msgspec

from wukong.channel import commands
from wukong.channel.commands import CONVERSATION_OP_DELETE, OP_ADD, OP_REMOVE, Command
from wukong.channel.ids import ChannelId
from wukong.channel.rows import encode
from wukong.channel.state import State
from wukong.channel.users.forgetting import CHANNELS_PER_COMMAND
from wukong.constants import PERSON

ITEMS_LIMIT_COUNT = 1_024
"""A command with more items counts as a change of the whole list."""

_LIST_KINDS = commands.LIST_DENY, commands.LIST_ALLOW
_ADD, _ADD_WITHOUT_CONVERSATION, _ADD_TEMPORARILY, _REMOVE = range(1, 5)


class Subject(msgspec.Struct, frozen=True, gc=False):
    """A value, such as a pin, or some items of a list, such as members. Ids are hashed, so that its size is bounded."""

    scope: int
    """Hash of the name of the value or list."""
    items: list[int] | None
    """Hashes of the items. None: the whole value or list."""
    is_changed: bool = True
    """False if the command only must not follow a change of the subject."""
    operation: int = 0
    """Not 0 if the order of all commands with this operation does not matter, as for adding members."""

    def effect(self, digest: int) -> int:
        """A number that is equal for changes that cannot undo each other. digest: that of the whole command."""
        return -self.operation or digest

    def overlaps(self, scope: int, items: list[int] | None) -> bool:
        if scope != self.scope:
            return False
        return items is None or self.items is None or not set(self.items).isdisjoint(items)


def subjects_of(state: State, command: Command) -> list[Subject]:
    """The subjects of a command. Empty for messages, and for commands whose order does not matter."""
    match command:
        case commands.SendMessage() | commands.PostEvent():
            return []
        case commands.PutChannel(channel=channel):
            flags = [] if command.info is None else [_value("flags", channel)]
            if command.reset:
                return [*flags, _value("members", channel), _any_known()]
            operation = _ADD if command.create_conversations else _ADD_WITHOUT_CONVERSATION
            return flags + _join(channel, command.add, operation)
        case commands.ImportMembers():
            return _join(command.channel, command.uids, _ADD_WITHOUT_CONVERSATION)
        case commands.AddTemporaryMembers():
            return _join(command.channel, command.uids, _ADD_TEMPORARILY)
        case commands.RemoveMembers():
            return [_items(command.uids, "members", command.channel, operation=_REMOVE)]
        case commands.RemoveAllMembers():
            return [_value("members", command.channel, operation=_REMOVE)]
        case commands.UpdateList(op=op, uids=uids):
            name = "list", command.channel, command.list_kind
            if op == OP_REMOVE:
                return [_items(uids, *name, operation=_REMOVE)]
            if op != OP_ADD:
                return [_value(*name), _any_known()]
            # With channel type 1, the list belongs to the user with that id.
            return [_items(uids, *name, operation=_ADD), *_known([command.channel.id, *uids])]
        case commands.Disband() | commands.SetSendBan():
            return [_value("flags", command.channel)]
        case commands.RestrictUser():
            # A user's ban and mute are the flags of the channel with their uid.
            return [_value("flags", ChannelId(PERSON, command.uid))]
        case commands.SetSlowMode():
            return [_value("slow mode", command.channel)]
        case commands.MuteInChannel():
            return [_value("mute", command.channel, command.uid)]
        case commands.UpdateConversation(op=op) if op == CONVERSATION_OP_DELETE:
            membership = _items([command.uid], "members", command.channel, is_changed=False)
            return [_value("conversation", command.channel, command.uid), membership]
        case commands.UpdateConversation() | commands.MarkConversation():
            return [_value("conversation", command.channel, command.uid), *_known([command.uid])]
        case commands.SetChat(channel=channel, uid=uid):
            names = [
                name for name, value in (("muted", command.muted), ("pinned", command.pinned)) if value is not None
            ]
            return [_items(names, "preferences", channel, uid), *_known([uid])]
        case commands.RememberSync() | commands.AcknowledgeSync():
            return [_value("sync", command.uid)]
        case commands.SetToken() | commands.ImportToken():
            return [_items([command.device_flag], "tokens", command.uid)]
        case commands.QuitDevices():
            return [_items(command.device_flags, "tokens", command.uid)]
        case commands.React():
            return [_value("reaction", command.channel, command.seq, command.uid), *_known([command.uid])]
        case commands.PinMessage():
            return [_value("pin", command.channel, command.seq)]
        case commands.ReportMessage(on=on):
            name = "complaints", command.channel, command.seq
            return [_items([command.uid], *name) if on else _value(*name)]
        case commands.EraseMessages():
            return [_items(command.seqs, "contents", command.channel, operation=_REMOVE)]
        case commands.RestoreMessages():
            return [_items([message.message_seq for message in command.messages], "contents", command.channel)]
        case commands.EraseStream():
            return [_items([command.client_msg_no], "contents", command.channel)]
        case commands.RestoreEvents():
            return [_value("contents", command.channel, is_changed=False)]
        case commands.TrimMessages():
            policy = _value("retention", command.channel, is_changed=False)
            return [_value("contents", command.channel, operation=_REMOVE), policy]
        case commands.PutRetention():
            return [_value("retention", command.channel)]
        case commands.ForgetUser(uid=uid):
            channels = state.channels_of(uid, limit=CHANNELS_PER_COMMAND)
            memberships = [_items([uid], "members", channel, operation=_REMOVE) for channel in channels]
            return [Subject(_FORGOTTEN_SCOPE, _hashes([uid])), _value("tokens", uid), *memberships]
        case commands.ForgetInChannel():
            return [_items([command.uid], "list", command.channel, kind) for kind in _LIST_KINDS]
        case commands.UpdateSystemUids(from_datasource=False):
            return [_items(command.uids, "system accounts")]
        case commands.BindBot():
            return [_value("bot", command.uid)]
        case commands.PutPlugin():
            return [_value("plugin", command.node, command.plugin)]
        case commands.PutSettings():
            return [_value("settings")]
    return []


def _join(channel: ChannelId, uids: list[str], operation: int) -> list[Subject]:
    return [_items(uids, "members", channel, operation=operation), *_known(uids)] if uids else []


def _known(uids: list[str]) -> list[Subject]:
    """The subject of a command that gives users rows: they must not have been forgotten meanwhile."""
    return [Subject(_FORGOTTEN_SCOPE, _hashes(uids), is_changed=False)]


def _any_known() -> Subject:
    """The same for a command that replaces a list. Most of its uids may have been staged, so it doesn't name them."""
    return Subject(_FORGOTTEN_SCOPE, None, is_changed=False)


def _value(*name: object, is_changed: bool = True, operation: int = 0) -> Subject:
    return Subject(_scope(name), None, is_changed, operation)


def _items(items: Iterable[str | int], *name: object, is_changed: bool = True, operation: int = 0) -> Subject:
    return Subject(_scope(name), _hashes(items), is_changed, operation)


def _scope(name: tuple[object, ...]) -> int:
    return int.from_bytes(blake2b(encode(name), digest_size=7).digest(), "big")


def _hashes(items: Iterable[str | int]) -> list[int] | None:
    hashes = [crc32(str(item).encode()) for item in items]
    return hashes if len(hashes) <= ITEMS_LIMIT_COUNT else None


_FORGOTTEN_SCOPE = _scope(("forgotten",))
