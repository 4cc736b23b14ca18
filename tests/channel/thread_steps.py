"""The random step `threads`. The id of a thread contains that of a message, so its commands follow the model's state.

In formats before 16, the same commands make ordinary channels with such ids."""

from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from tests.channel.model_state import PERSON, stored_pair_id
from tests.channel.steps import (
    CHANNELS,
    FILE_IDS,
    MENTIONS,
    NUMBERS,
    UIDS,
    naming,
    random_check,
    random_rules,
)
from tests.channel.thread_checks import check_threads
from wukong.channel import commands
from wukong.channel.commands import Command
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, Thread

if TYPE_CHECKING:
    from tests.channel.environment import ChannelEnvironment

_PAIRS = [ChannelId(PERSON, stored_pair_id("alice", peer)) for peer in ("a", "plumless", "alice")]
_PARENTS = (CHANNELS[0], CHANNELS[3], CHANNELS[3], CHANNELS[-1], *_PAIRS)
_USERS = ("a", "alice", "plumless", "用户甲")


class ThreadSteps:
    """Lets some things happen in the threads of one chat, and to that chat."""

    def __init__(self, environment: ChannelEnvironment, node: int, random: Random) -> None:
        self._environment, self._model, self._node, self._random = environment, environment.model, node, random
        self._parent = self._model.channel(random.choice(_PARENTS))

    def run(self) -> None:
        random, parent = self._random, self._parent
        if parent.id.type != PERSON:
            # Other steps leave most groups banned or closed by a list.
            cleared = [commands.UpdateList(parent.id, which, commands.OP_CLEAR) for which in (0, 1)]
            join = commands.PutChannel(parent.id, commands.ChannelInfo(), random.sample(_USERS, 2))
            self._do(*cleared if random.random() < 0.5 else (), join)
        actions = self._reply, self._mark, self._change_reply, self._change_chat, self._add_root
        for _ in range(14 if self._model.settings.format >= 16 else 4):
            action = random.choices(actions, (10, 4, 4, 4, 1))[0] if parent.kept(False) else self._add_root
            action(self._thread(), self._user())
        for channel in (parent, *parent.threads[-3:]):
            check_threads(self._environment.state, self._model, channel)

    def _do(self, *some: Command) -> None:
        for command in some:
            self._environment.propose(self._node, command)

    def _user(self) -> str:
        members = sorted(self._model.audience(self._parent))
        return self._random.choice(self._random.choice((members or _USERS, members or _USERS, _USERS, UIDS)))

    def _thread(self) -> ChannelId:
        """Mostly one that has messages already. Some have a deleted root, or one that never existed."""
        random, parent = self._random, self._parent
        threads = [Thread(parent.id, each.message.message_id).channel for each in parent.chat]
        used = [each for each in threads if each in self._model.channels and self._model.channels[each].chat]
        unknown = [Thread(parent.id, 7).channel]
        return random.choice(random.choices((used[-3:], threads[-2:], threads, unknown), (14, 4, 1, 1))[0] or unknown)

    def _add_root(self, thread: ChannelId, uid: str) -> None:
        self._do(commands.SendMessage(self._parent.id, False, uid, b"root", trusted=True))

    def _reply(self, thread: ChannelId, uid: str) -> None:
        random = self._random
        file_id = random.choice(FILE_IDS)
        payload = random.choice((b"hi", b"ho", random.choice(MENTIONS), random.choice(MENTIONS), naming(file_id)))
        if payload == naming(file_id) and file_id not in self._model.files:
            reserve = commands.ReserveFile(file_id, self._parent.id, uid, 7, "")
            self._do(reserve, commands.BeginUpload(file_id), commands.FinishUpload(file_id))
        flags, is_trusted = int(random.random() < 0.1), random.random() < 0.3
        reply = commands.SendMessage(thread, False, uid, payload, random.choice(NUMBERS), flags, trusted=is_trusted)
        if self._model.settings.format < 16:
            self._do(commands.PutChannel(thread, None, [uid, random.choice(_USERS)]))
        variants = [reply], [reply, reply], [replace(reply, is_cmd=True)], [replace(reply, recipients=["alice"])]
        self._do(*random.choices(variants, (30, 4, 1, 1))[0])

    def _mark(self, thread: ChannelId, uid: str) -> None:
        follows, read_seq = self._random.choice((None, None, True, False)), self._random.choice((0, 1, 3, 6, 1000))
        self._do(commands.MarkThread(thread, uid, follows, read_seq, lowers=self._random.random() < 0.3))

    def _change_reply(self, thread: ChannelId, uid: str) -> None:
        random, stored = self._random, self._model.channel(thread).chat[-4:]
        message = random.choice(stored).message if stored else Message(1, 1, 0, 0, uid, "", 0, b"")
        seq, author, check = message.message_seq, message.from_uid, random_check(random)
        target, as_moderator = (thread, seq, message.message_id), random.random() < 0.3
        edit = message.version, str(random.random()), bytes(8), random.choice(MENTIONS), check, author
        choices = (
            commands.EditMessage(*target, *edit),
            commands.RecallMessage(*target, uid if as_moderator else author, check, as_moderator),
            commands.React(*target, uid, random.choice(("", "x")), check, is_text=as_moderator),
            commands.PinMessage(*target, uid, random.random() < 0.8, check, as_moderator),
            commands.EraseMessages(thread, False, author, [seq]),
            commands.TrimMessages(thread, False, seq),
            commands.PostEvent(thread, "n1", "main", "d", "stream.delta", 2, thread.id, uid, text="x", is_checked=True),
            commands.ReportMessage(thread, seq, uid, content=commands.ReportedContent(b"copy"), check=check),
            commands.ReportMessage(thread, seq, on=False),
            commands.DismissReports(thread, seq, uid),
        )
        self._do(*random.choices(choices, (4, 3, 2, 4, 1, 2, 1, 2, 1, 1)))

    def _change_chat(self, thread: ChannelId, uid: str) -> None:
        random, where = self._random, self._parent.id
        seen_ids = [each.message.message_id for each in self._model.channel(thread).chat[-2:]]
        reply_id = random.choice((*seen_ids, 1 << 62))
        delete = commands.UpdateConversation(where, uid, commands.CONVERSATION_OP_DELETE, upto_reply_id=reply_id)
        reply = commands.SendMessage(thread, False, "ab", b"meanwhile", trusted=True)
        leave = random.choice((*[commands.RemoveMembers(where, [uid])] * 3, commands.RemoveAllMembers(where)))
        join = random.choice((*[commands.PutChannel(where, None, [uid])] * 3, commands.ImportMembers(where, [uid])))
        choices: list[list[Command]] = [
            [delete],
            [commands.TrimMessages(where, False, len(self._parent.chat) - 1)],
            [commands.SetSlowMode(where, random.choice((0, 0, 1)))],
            [commands.MuteInChannel(where, uid, True, self._environment.now_ms + 3_000)],
            [leave],
            [leave, reply, join],
            [commands.SetChatRules(where, history_from_joining=random.random() < 0.5)],
            [random_rules(random, where)],
            [commands.SetModerators(where, [uid], random.random() < 0.7)],
        ]
        weights = (3, 1, 1, 1) + (0,) * 5 if where.type == PERSON else (3, 1, 1, 1, 4, 6, 4, 2, 2)
        self._do(*random.choices(choices, weights)[0])
