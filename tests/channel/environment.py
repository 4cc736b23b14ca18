"""Runs random steps on a slot and its model, compares them after each step, and shrinks failing runs."""

from collections.abc import Callable
from copy import copy
from random import Random

import msgspec

from tests.channel.checks import Comparison, check_chat_lists, decode_command, same
from tests.channel.file_steps import FileSteps
from tests.channel.markers import Markers
from tests.channel.model import Model
from tests.channel.model_state import EffectTuple, as_sent, digest_of
from tests.channel.steps import (
    LIVE_ROOM,
    MENTIONS,
    NODES,
    NUMBERS,
    START_MS,
    SYSTEM,
    UIDS,
    Step,
    random_attachments,
    random_channel,
    random_check,
    random_conversation_command,
    random_pair,
    random_rules,
    random_uids,
)
from tests.channel.thread_steps import ThreadSteps
from tests.support.conversations import read_conversation
from tests.support.memory_store import MemoryStore
from wukong.channel import commands
from wukong.channel.commands import decode_entry, encode_command, encode_entry, encode_pack
from wukong.channel.homes import home_in
from wukong.channel.integrations.webhooks import EVENT_NAMES, OFFLINE, UNREAD, cursor
from wukong.channel.machine import Outcome, apply_pack
from wukong.channel.messages.edits import request_digest
from wukong.channel.messages.forgotten_marks import forgotten_seqs
from wukong.channel.permissions import SUCCESS, is_denied
from wukong.channel.queries import channels_with_rows
from wukong.channel.schema.effects import (
    AnswerStateShown,
    BlocksChanged,
    Effect,
    EventPush,
    ExtraChanged,
    FanOut,
    HistoryHidden,
    IncarnationEnded,
    MembersChanged,
    Message,
    MessageChanged,
    MessageCompleted,
    MessageRestored,
    MessagesRemoved,
    Propagate,
    QuestionAdded,
    QuestionStopped,
    SessionEnded,
    SessionStarted,
    ThreadReach,
    WebhookAdded,
    WebhookDelivered,
)
from wukong.channel.schema.ids import ChannelId, implicit_members
from wukong.channel.schema.replies import LIST_BUSY, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Replacement, UserRow
from wukong.channel.state import KeyValue, State
from wukong.channel.users.command_messages import pending_commands
from wukong.constants import CUSTOMER_SERVICE, PERSON, THREAD, TYPES_WITHOUT_CONVERSATIONS
from wukong.limits import CHAT_ROWS_BYTES, MAX_CLOCK_AHEAD_MS
from wukong.store.overlay import Overlay

SLOT = 5
PREFIX = b"\x00\x05\x00\x00\x00\x00"


class Origin:
    """The sending side of one node's commands.

    over: this incarnation was ended. The node starts its next one after `down` steps in which other nodes act for
    it."""

    def __init__(self, incarnation: int) -> None:
        self.incarnation = incarnation
        self.last = 0
        self.over = False
        self.down = 6
        self.sent: list[tuple[commands.Pack, Outcome]] = []


class Reset:
    """A reset in parts that a node is sending."""

    def __init__(self, channel: ChannelId, number: int, parts: int) -> None:
        self.channel = channel
        self.number = number
        self.parts = parts
        self.staged = 0


class Observed(State):
    """Records what each command changed in a list replacement, because the machine decides how much one command
    does."""

    def __init__(self, view: KeyValue, head_limit: int) -> None:
        self.choices: dict[tuple[int, int, int], Replacement | None] = {}
        self.imported_since: dict[tuple[int, bytes, str], tuple[int, int]] = {}
        super().__init__(SLOT, view, head_limit=head_limit)

    def put_user(self, part: bytes, uid: str, row: UserRow, *, is_new: bool) -> None:
        super().put_user(part, uid, row, is_new=is_new)
        if row.is_member and (last := row.intervals[-1]).from_index == self.index:
            self.imported_since[self.index, part, uid] = last.from_seq, last.from_cmd

    def put_replacement(self, key: bytes, row: Replacement | None) -> None:
        super().put_replacement(key, row)
        counter = self.origins[self.node].last + 1
        self.choices[self.node, self.incarnation, counter] = None if row is None else copy(row)


class ChannelEnvironment:
    """The state machine on an in-memory store, with the model beside it. Every method raises AssertionError if they
    differ."""

    def __init__(self, *, head_limit: int) -> None:
        self.head_limit = head_limit
        self.store = MemoryStore()
        self.overlay = Overlay(self.store)
        self.state = Observed(self.overlay.view(PREFIX, kept_limit_bytes=CHAT_ROWS_BYTES), head_limit)
        self.model = Model(SLOT)
        self.markers = Markers(self)
        self.origins: dict[int, Origin] = {}
        self.audience: dict[ChannelId, set[str]] = {}
        self.joined_seqs: dict[tuple[ChannelId, str], int] = {}
        self.hidden_seqs: dict[tuple[ChannelId, str], int] = {}
        # Users who were added with a conversation, one command at a time.
        self.added: dict[ChannelId, set[str]] = {}
        self.copies: list[commands.Command] = []
        self.late: list[commands.Pack] = []
        self.resets: dict[int, Reset] = {}
        self.reset_number = 2
        self.index = 0
        self.now_ms = START_MS

    # -- steps --

    def run(self, steps: list[Step]) -> None:
        for at, step in enumerate(steps):
            # The model doesn't know the correction of a wrong clock, which test_machine_clock.py tests.
            self.now_ms = max(self.now_ms + step.tick_ms, self.model.now_ms - MAX_CLOCK_AHEAD_MS)
            try:
                getattr(self, "_" + step.kind)(step)
            except AssertionError as error:
                raise AssertionError(f"step {at}, {step}: {error}") from error
        self.check(Random(len(steps)))

    def _do(self, step: Step) -> None:
        assert step.command is not None
        self.propose(step.node, step.command)

    def propose(self, node: int, command: commands.Command) -> Reply:
        """Apply one command like a committed entry (encoded, decoded, applied), and compare the result with the
        model."""
        ((outcome, _),) = self._propose(((node, (command,)),))
        (reply,) = outcome.replies
        if self.model.settings.format >= 4 and reply.reason == SUCCESS:
            self._check_lists(command, reply)
        if isinstance(command, commands.RestoreMessages | commands.UndeleteMessages):
            self._adopt_forgotten_marks(command.channel)
        return reply

    def _adopt_forgotten_marks(self, channel_id: ChannelId) -> None:
        """The machine tells by the age of a user's row whether a restored reply is that of a forgotten holder."""
        thread = self.model.channel(channel_id)
        for uid in thread.parent.forgotten_after if thread.parent else ():
            if (mark := forgotten_seqs(self.state, channel_part(channel_id), uid)) is not None:
                thread.forgotten_after[uid] = max(mark[0], thread.forgotten_after.get(uid, 0))

    def _check_lists(self, command: commands.Command, reply: Reply) -> None:
        """After every message each recipient's list shows the channel, whatever was done to it before."""
        for channel_id, uids in self.added.items():
            uids &= self.audience.get(channel_id, set())
        if isinstance(command, commands.PutChannel) and command.create_conversations and not command.reset:
            self.added.setdefault(command.channel, set()).update(uid for uid in command.add if uid.strip())
        if not isinstance(command, commands.SendMessage) or command.is_cmd or not reply.message_seq or reply.duplicate:
            return
        channel = command.channel
        recipients = self.added.get(channel, set()) if home_in(self.state, channel) == channel else set()
        if channel.type in (PERSON, CUSTOMER_SERVICE):
            recipients = recipients.union(implicit_members(channel)) - {SYSTEM}
        for uid in recipients if channel.type not in TYPES_WITHOUT_CONVERSATIONS else ():
            found = read_conversation(self.state, channel, uid, after_seq=0, unread_only=False, count=1)
            is_listed = found is not None and found.messages[0].message_seq == reply.message_seq
            assert is_listed or is_denied(self.state, channel, uid), f"{uid} does not see {channel} after a message"

    def _entry(self, step: Step) -> None:
        self.added.clear()
        self._propose(tuple((node, tuple(map(self._of_now, some))) for node, some in step.packs))

    def _of_now(self, command: commands.Command) -> commands.Command:
        """Replace incarnation 0 by the node's present one."""
        if isinstance(command, commands.EndIncarnation) and command.incarnation == 0 and command.node in self.origins:
            return commands.EndIncarnation(command.node, self.origins[command.node].incarnation)
        return command

    def _propose(
        self, packs: tuple[tuple[int, tuple[commands.Command, ...]], ...]
    ) -> list[tuple[Outcome, commands.Pack]]:
        """Apply one entry. Packs of nodes that an earlier pack has ended are rejected, and so is what follows a node's
        own end."""
        made: list[commands.Pack] = []
        packs = tuple((self._who_acts(node), some) for node, some in packs)
        for node, some in packs:
            origin = self.origins[node]
            first = origin.last + 1 + sum(len(pack.commands) for pack in made if pack.node == node)
            settled = max(0, origin.last - 3)
            made.append(commands.Pack(node, origin.incarnation, first, settled, self.now_ms, list(some)))
        committed = self._commit(*made)
        for pack, (outcome, effects) in zip(made, committed, strict=True):
            self._compare(pack, outcome, effects)
        return [(outcome, pack) for pack, (outcome, _) in zip(made, committed, strict=True)]

    def _who_acts(self, node: int) -> int:
        """The node in a valid incarnation, or another node while it is down."""
        origin = self.origins.get(node)
        up = [other for other, its in self.origins.items() if not its.over]
        if origin is not None and origin.over and origin.down > 0 and up:
            origin.down -= 1
            return up[0]
        if origin is None or origin.over:
            self._take_incarnation(node)
        return node

    def _compare(self, pack: commands.Pack, outcome: Outcome, effects: list[Effect]) -> None:
        origin = self.origins[pack.node]
        assert (outcome.first, outcome.resend_from, outcome.invalid) == (pack.first, 0, False), outcome
        expected_effects: list[EffectTuple] = []
        replies = list(outcome.replies)
        self.model.imported_since = self.state.imported_since
        for command in pack.commands:
            if origin.over:
                break
            assert replies, f"{command} is not applied: {outcome}"
            reply = replies.pop(0)
            choice = self.state.choices.get((pack.node, pack.incarnation, origin.last + 1))
            expected, seen = self.model.apply(self.index, pack.node, self.now_ms, command, reply, choice)
            assert reply == expected, f"\n  replied  {reply}\n  expected {expected}"
            expected_effects += seen
            origin.last += 1
            if isinstance(command, commands.EndIncarnation):
                self._note_gone(command)
        assert not replies, f"replies of what is fenced: {replies}"
        assert outcome.fenced == (len(outcome.replies) < len(pack.commands)), outcome
        compare_effects(self.seen(effects), expected_effects)
        woken = sorted(effect.kind for effect in effects if isinstance(effect, WebhookAdded))
        same(woken, sorted(self.model.woken))
        self.model.woken.clear()
        if origin.over:
            self.late = [*self.late, pack][-8:]
        else:
            origin.sent.append((pack, outcome))
            del origin.sent[:-4]

    def _note_gone(self, command: commands.EndIncarnation) -> None:
        origin = self.origins.get(command.node)
        if origin is not None and origin.incarnation == command.incarnation:
            origin.over = True
            self.late = [*self.late, *(pack for pack, _ in origin.sent)][-8:]
            found = self.state.origins[command.node]
            assert found.ended and found.acked == found.last and not found.replies, "nobody is left to repeat them to"

    def _commit(self, *packs: commands.Pack) -> list[tuple[Outcome, list[Effect]]]:
        """Apply one entry with these packs."""
        self.index += 1
        encoded = [
            encode_pack(p.node, p.incarnation, p.first, p.acked, p.now_ms, [encode_command(c) for c in p.commands])
            for p in packs
        ]
        decoded = decode_entry(encode_entry(encoded))
        assert decoded == list(packs)
        done = []
        for pack in decoded:
            outcome = apply_pack(self.state, self.index, pack)
            done.append((outcome, list(self.state.effects)))
            self.state.effects.clear()
        return done

    def _take_incarnation(self, node: int) -> None:
        old = self.origins.get(node)
        incarnation = 1 if old is None else old.incarnation + 3
        if old is not None:
            self.late = [*self.late, *(pack for pack, _ in old.sent)][-8:]
        self.origins[node] = Origin(incarnation)
        self.model.take_incarnation(node, incarnation, self.now_ms)
        self.propose(node, commands.StartIncarnation())

    def _reborn(self, step: Step) -> None:
        self._take_incarnation(step.node)

    def _gone(self, step: Step) -> None:
        node = NODES[step.number % len(NODES)]
        origin = self.origins.get(node)
        incarnation = 1 if origin is None else origin.incarnation
        # Mostly its present incarnation, sometimes the one before or after.
        incarnation += {5: -1, 6: 1}.get(step.number % 7, 0)
        self.propose(step.node, commands.EndIncarnation(node, max(0, incarnation)))

    def _again(self, step: Step) -> None:
        origin = self.origins.get(step.node)
        if origin is None or origin.over:
            return
        pack, first = origin.sent[-1 - step.number % len(origin.sent)]
        ((outcome, effects),) = self._commit(pack)
        assert not effects, f"a repeat has effects: {effects}"
        # Replies that the origin has acknowledged may be forgotten: reason 0.
        for counter, reply, known in zip(range(pack.first, 1 << 63), outcome.replies, first.replies, strict=False):
            settled = counter <= origin.last - 1 - 3
            assert reply == known or (settled and reply == Reply(0)), f"{outcome.replies} for {first.replies}"
        assert len(outcome.replies) == len(first.replies)

    def _ghost(self, step: Step) -> None:
        origin = self.origins.get(step.node)
        if origin is not None and step.command is not None:
            self._fenced(commands.Pack(step.node, origin.incarnation - 1, 1, 0, self.now_ms, [step.command]))

    def _late(self, step: Step) -> None:
        if self.late:
            pack = self.late[step.number % len(self.late)]
            if step.number % 2:
                first = pack.first + len(pack.commands) + step.number % 3
                pack = msgspec.structs.replace(pack, first=first)
            self._fenced(pack)

    def _fenced(self, pack: commands.Pack) -> None:
        ((outcome, effects),) = self._commit(pack)
        assert outcome.fenced and not outcome.replies and not effects, f"{outcome} {effects}"

    def _gap(self, step: Step) -> None:
        origin = self.origins.get(step.node) or Origin(1)
        # A gap at the start of a new incarnation, of which nothing is applied.
        incarnation, last = (origin.incarnation, origin.last) if step.number % 2 else (origin.incarnation + 1, 0)
        if step.command is not None:
            pack = commands.Pack(step.node, incarnation, last + 2 + step.number, last, self.now_ms, [step.command])
            ((outcome, effects),) = self._commit(pack)
            if origin.over and incarnation == origin.incarnation:
                assert outcome.fenced and not outcome.resend_from, outcome
                return
            assert outcome.resend_from == last + 1 and not outcome.replies and not effects, f"{outcome} {effects}"

    def _deliver(self, step: Step) -> None:
        if self.copies:
            self.propose(step.node, self.copies[step.number % len(self.copies)])

    def _forget(self, step: Step) -> None:
        ids = sorted(self.model.pending_copies)
        if ids:
            self.propose(step.node, commands.DeleteOutboxRecords([ids[step.number % len(ids)]]))

    def _close(self, step: Step) -> None:
        mine = [device for device in self.model.devices if device.node == step.node]
        if mine:
            device = mine[step.number % len(mine)]
            close = commands.CloseSession(device.uid, device.session, "idle_timeout")
            by_id = commands.QuitSession(device.uid, [device.flag], device.session, 200, "bye")
            self.propose(step.node, close if step.number else by_id)

    def _reset(self, step: Step) -> None:
        assert isinstance(step.command, commands.PutChannel)
        reset = self.resets.get(step.node)
        if reset is None:
            self.reset_number += 1
            reset = Reset(step.command.channel, self.reset_number, 1 + step.number % 2)
            self.resets[step.node] = reset
        uids = step.command.add
        if reset.staged and step.number == 3:
            # A retry after an unknown outcome.
            self.propose(step.node, commands.StageMembers(reset.channel, reset.number, uids, reset.staged))
        elif reset.staged < reset.parts:
            reset.staged += 1
            self.propose(step.node, commands.StageMembers(reset.channel, reset.number, uids, reset.staged))
        else:
            info = step.command.info
            del self.resets[step.node]
            if reset.number % 3 or self.model.settings.format < 2:
                self.propose(
                    step.node, commands.PutChannel(reset.channel, info, uids, True, reset.number, True, reset.parts)
                )
            else:
                which = reset.number % 2
                self.propose(step.node, commands.UpdateList(reset.channel, which, 2, uids, reset.number, reset.parts))

    def _work(self, step: Step) -> None:
        for _ in range(step.number):
            if self.state.replacements:
                self.propose(step.node, commands.ContinueReplacement(next(iter(self.state.replacements))))

    def _import(self, step: Step) -> None:
        random = Random(step.number)
        channel = random_pair(random) if random.random() < 0.3 else random_channel(random)
        is_cmd = random.random() < 0.3
        log = [as_sent(stored.message) for stored in self.model.channel(channel).log(is_cmd)]
        first = max(1, len(log) + 1 - random.choice((0, 0, 0, 1, 3, -1)))
        # The other server has no erased messages.
        messages = [
            msgspec.structs.replace(message, recipients=None, flags=message.flags & 15)
            for message in log[first - 1 : first + 1]
        ]
        while len(messages) < random.randint(1, 5):
            # Ids of other nodes that do not rise, and timestamps that go backwards or ahead of the log's time.
            milliseconds = START_MS - 1_288_834_974_657 + random.randint(-9_000_000, 30_000)
            message_id = milliseconds << 22 | random.choice((1, SLOT, 600)) << 12 | random.randrange(4096)
            second = START_MS // 1000 + random.randint(-9_000, 40)
            uid, number = random.choice(UIDS), random.choice(NUMBERS)
            seq = first + len(messages)
            flags, setting, topic = random.choice((0, 2, 4)), random.choice((0, 128)), random.choice(("", "old"))
            payload = random.choice((b"old", MENTIONS[0], random_attachments(random)))
            messages.append(Message(message_id, seq, flags, setting, uid, number, second, payload, 60, topic))
        if random.random() < 0.1:
            messages[0] = msgspec.structs.replace(messages[0], payload=b"another")
        if random.random() < 0.5:
            self.propose(step.node, commands.ImportMessages(channel, is_cmd, messages))
            return
        deleted = [msgspec.structs.replace(each, payload=digest_of(each.payload)) for each in messages]
        kept_share = random.choice((0, 0.7, 0.7, 0.7))
        messages = [message for message in messages if random.random() < kept_share]
        edited = [message.message_seq for message in messages if not is_cmd and random.random() < 0.3]
        edits = [commands.ImportedEdit(seq, random.randint(1, 3), START_MS - random.randrange(5_000)) for seq in edited]
        edits[:1] = [msgspec.structs.replace(edit, digest=deleted[0].payload) for edit in edits[:1]]
        deleted_seq = 0 if messages else first + 1
        self.propose(step.node, commands.ImportHistory(channel, is_cmd, messages, first - 1, edits, deleted_seq))
        self.propose(step.node, commands.ImportTombstones(channel, is_cmd, deleted))

    def _restore(self, step: Step) -> None:
        random = Random(step.number)
        lacking = [each.id for each in self.model.channels.values() if len(each.kept(False)) < len(each.chat)]
        channel = random.choice(lacking) if lacking and random.random() < 0.7 else random_channel(random)
        said = [random.choice(stored.versions) for stored in self.model.channel(channel).chat]
        first = random.randrange(len(said) + 1)
        some = [message for message in said[first : first + 6] if random.random() < 0.8]
        # No backup has a message at a seq that an import has skipped.
        skipped = self.model.channel(channel).skipped
        some = [message for message in some if (False, message.message_seq) not in skipped]
        if random.random() < 0.3:
            trim_count = self.model.channel(channel).trim_count + (random.random() < 0.1)
            changes = [message.change for message in some]
            self.propose(step.node, commands.UndeleteMessages(channel, list(map(as_sent, some)), changes, trim_count))
            return
        if some and random.random() < 0.2 and not skipped and channel.type != THREAD:
            # From a log that diverged.
            message_id, seq = some[-1].message_id + 1, some[-1].message_seq + 1
            other = msgspec.structs.replace(some[-1], payload=b"other", recipients=["alice"])
            some.append(msgspec.structs.replace(other, message_id=message_id, message_seq=seq))
        changes = [message.change for message in some] if any(message.change for message in some) else []
        self.propose(step.node, commands.RestoreMessages(channel, list(map(as_sent, some)), changes))

    def _change(self, step: Step) -> None:
        random = Random(step.number)
        stored = [(channel.id, each) for channel in self.model.channels.values() for each in channel.chat[-4:]]
        for channel, each in random.sample(stored, min(len(stored), 2)):
            sent, seq = each.versions[0], each.message.message_seq
            for _ in range(random.randint(1, 3)):
                message_id = each.message.message_id + (random.random() < 0.05)
                version = max(0, each.message.version - (random.random() < 0.15))
                payload = random.choice((b"hi", b"new", random.choice(MENTIONS), random_attachments(random)))
                request = version, random.choice(("r1", "r2", "r3", "r4")), request_digest(version, payload), payload
                uid, check = random.choice((sent.from_uid, sent.from_uid, random.choice(UIDS))), random_check(random)
                edit = commands.EditMessage(channel, seq, message_id, *request, check, uid)
                recall = commands.RecallMessage(channel, seq, message_id, uid, check)
                command = recall if random.random() < 0.15 else edit
                for _ in range(random.choice((1, 1, 2))):
                    self.propose(step.node, command)
            if random.random() < 0.5:
                # The sender has missed the SENDACK.
                self.propose(
                    step.node, commands.SendMessage(channel, False, sent.from_uid, sent.payload, sent.client_msg_no)
                )
            elif random.random() < 0.2:
                self.propose(step.node, commands.EraseMessages(channel, False, sent.from_uid, [seq]))

    def _extras(self, step: Step) -> None:
        random = Random(step.number)
        stored = [channel for channel in self.model.channels.values() for _ in channel.chat]
        if not stored:
            return
        channel = random.choice(stored)
        uid, home = random.choice(sorted(self.model.audience(channel)) or UIDS), self.model.home(channel).id
        say = commands.SendMessage(channel.id, False, "ab", random.choice(MENTIONS), trusted=True)
        for _ in range(8 if self.model.settings.format >= 6 else 1):
            message = random.choice(channel.chat[-5:]).message
            target = channel.id, message.message_seq, message.message_id + (random.random() < 0.05)
            leave = random.choice((commands.RemoveMembers(home, [uid]), commands.RemoveAllMembers(home)))
            join = commands.PutChannel(home, None, [uid], create_conversations=random.random() < 0.7)
            choices: list[list[commands.Command]] = [
                [
                    commands.React(*target, who, random.choice(("", "👍", "x")), random_check(random))
                    for who in random.choices(UIDS[-3:], k=3)
                ],
                [commands.PinMessage(*target, uid, random.random() < 0.75, random_check(random))],
                [say, random_conversation_command(random, home, uid)],
                [leave, say, join] if home.type != PERSON else [],
                [commands.TrimMessages(channel.id, False, message.message_seq)],
                [commands.React(*target, who, emoji) for who in UIDS[-4:] for emoji in ("x", "")],
            ]
            for command in random.choices(choices, (6, 8, 10, 3, 1, 1))[0]:
                self.propose(step.node, command)

    def _roles(self, step: Step) -> None:
        random = Random(step.number)
        channel, users = self.model.channel(random_channel(random)), random.sample(UIDS, 3)
        where = channel.id
        self.propose(step.node, commands.PutChannel(where, None, users))
        self.propose(step.node, commands.SetModerators(where, users[: random.randint(1, 2)], True))
        for _ in range(12 if self.model.settings.format >= 10 else 2):
            uid, other = random.choice(users), random.choice(users)
            say = commands.SendMessage(where, random.random() < 0.2, uid, random.choice(MENTIONS[:2]))
            message = random.choice(channel.chat[-4:]).message if channel.chat else Message(1, 1, 0, 0, uid, "", 0, b"")
            target, author = (where, message.message_seq, message.message_id), message.from_uid or uid
            check, as_moderator = random.choice((commands.CHECK_USER, random_check(random))), random.random() < 0.6
            until_ms = random.choice((0, self.now_ms + 3_000, self.now_ms + 3_000))
            edit = message.version, str(random.random()), bytes(8), MENTIONS[0], check, author
            choices: list[list[commands.Command]] = [
                [say],
                [random_rules(random, where)],
                [commands.SetModerators(where, [uid], random.random() < 0.5)],
                [commands.RemoveMembers(where, [uid]), say, commands.PutChannel(where, None, [uid])],
                [commands.PutChannel(where, None, [uid, other], reset=True)],
                [commands.RecallMessage(*target, uid if as_moderator else author, check, as_moderator)],
                [commands.PinMessage(*target, uid, random.random() < 0.7, check, as_moderator)],
                [commands.EditMessage(*target, *edit)],
                [commands.React(*target, uid, "x", check, is_text=as_moderator)],
                [commands.MuteAsModerator(where, other, users[0], random.choice((0, 1, 5))) for _ in range(2)],
                [commands.MuteInChannel(where, other, random.random() < 0.6, until_ms)],
                [
                    commands.ReportMessage(
                        *target[:2], each, content=commands.ReportedContent(each.encode()), check=check
                    )
                    for each in users
                ],
                [commands.DismissReports(*target[:2], users[0])],
                [commands.ReportMessage(*target[:2], on=False)],
            ]
            for command in random.choices(choices, (10, 4, 2, 2, 1, 4, 3, 3, 2, 4, 2, 3, 3, 1))[0]:
                self.propose(step.node, command)
        if random.random() < 0.5:
            # Otherwise most channels would refuse the messages of the other steps.
            self.propose(step.node, commands.SetChatRules(where, only_moderators_post=False))

    def _markers(self, step: Step) -> None:
        self.markers.step(step.node, Random(step.number))

    def _files(self, step: Step) -> None:
        FileSteps(self, step.node, Random(step.number)).run()

    def _threads(self, step: Step) -> None:
        ThreadSteps(self, step.node, Random(step.number)).run()

    def _room(self, step: Step) -> None:
        random = Random(step.number)
        channel, uids = self.model.channel(LIVE_ROOM), random_uids(random)
        seen = list(channel.temporary.items())
        self.propose(step.node, commands.AddTemporaryMembers(LIVE_ROOM, uids))
        for uid in random.choices(sorted(channel.members()) or UIDS, k=4):
            self.propose(step.node, commands.SendMessage(LIVE_ROOM, False, uid, b"hi", flags=random.randrange(2)))
        self.propose(step.node, commands.ExpireMembers(LIVE_ROOM, seen[: random.randrange(4)] * 2))

    def _forget_user(self, step: Step) -> None:
        uid = step.uid
        while self.propose(step.node, commands.ForgetUser(uid)).count:
            pass
        for channel in channels_with_rows(self.state, uid, limit=1_000)[0]:
            while self.propose(step.node, commands.ForgetInChannel(channel, uid)).reason == LIST_BUSY:
                self._work(step._replace(number=1))
        assert self.model.settings.format < 7 or not self.state.parts_of(uid)
        for channel in [each.id for each in self.model.channels.values() if each.forgotten]:
            self.propose(step.node, commands.PutChannel(channel, commands.ChannelInfo()))
            self.propose(step.node, commands.SendMessage(channel, bool(step.number % 2), "ab", b"again", trusted=True))

    def _answer(self, step: Step) -> None:
        random = Random(step.number)
        asked = [(uid, number) for uid, some in self.model.questions.items() for number in some]
        for uid, number in random.sample(asked, min(len(asked), random.choice((1, 1, 5)))):
            _, channel, question = self.model.questions[uid][number]
            payload, goes_on = random.choice((None, b"yes", random.choice(MENTIONS))), random.random() < 0.4
            if payload is None:
                goes_on = False
            answer = commands.AnswerQuestion(uid, number, payload, random.choice(("n1", "n2", "n3")), goes_on)
            control = Random(step.number + number)
            if control.random() < 0.15:
                self._control_answer(step, control, answer, question.from_uid, channel)
            for _ in range(random.choice((1, 1, 2))):
                self.propose(step.node, answer)
            if control.random() < (0.6 if goes_on else 0.1):
                self._control_answer(step, control, answer, question.from_uid, channel)
            if goes_on and random.random() < 0.5:
                if self.model.settings.format >= 3 and random.random() < 0.3:
                    self.propose(step.node, commands.MuteInChannel(channel, uid, True, self.now_ms + 3_000))
                end = {"payload": MENTIONS[0], "is_partial": False, "is_cut_off": random.random() < 0.3}
                self.propose(step.node, msgspec.structs.replace(answer, **end))

    def _control_answer(
        self, step: Step, random: Random, answer: commands.AnswerQuestion, asker: str, channel: ChannelId
    ) -> None:
        """Show an answer's state and stop it, between two pieces of its text."""
        uid, number = answer.uid, answer.client_msg_no
        delta = commands.PostEvent(channel, number, "main", "d", "stream.delta", 2, channel.id, uid, text='"é"\n')
        self.propose(step.node, delta)
        named = channel if random.random() < 0.9 else LIVE_ROOM
        self.propose(step.node, commands.ShowAnswerState(named, uid, answer.id, asker, random.randrange(4)))
        stopper = asker if random.random() < 0.7 else random.choice(("alice", "bob"))
        self.propose(step.node, commands.StopAnswer(named, uid, answer.id, stopper, random.choice((1, 1, 2))))
        self.propose(step.node, msgspec.structs.replace(delta, kind=random.choice((2, 3, 4)), is_checked=True))

    def _send_reminders(self, step: Step) -> None:
        random = Random(step.number + 1)
        for event in self.model.waiting(UNREAD)[: random.randrange(4)]:
            seen_seq, is_mention = event.change.seq + (random.random() < 0.2), random.random() < 0.3
            self.propose(step.node, commands.StartReminder(event.id, seen_seq, is_mention))
            if random.random() < 0.5:
                self.propose(step.node, commands.FinishReminder(event.id, seen_seq, random.random() < 0.7, is_mention))

    def _tell(self, step: Step) -> None:
        random = Random(step.number)
        if random.random() < 0.3:
            Comparison(self.state, self.model, self.audience).webhooks(random)
        if random.random() < 0.2:
            self.propose(step.node, commands.DeleteEndedSessions())
            return
        for *check, last_seq in self.model.waiting_checks()[: random.randrange(4)]:
            seen_seq, is_last = last_seq + (random.random() < 0.2), random.random() < 0.8
            self.propose(step.node, commands.AddUnreadEvents(*check, seen_seq, random_uids(random), is_last))
        self._send_reminders(step)
        kind = random.choice(list(EVENT_NAMES))
        ids = [event.id for event in self.model.waiting(kind)][: random.choice((1, 3, 9, 1_000))]
        if kind == OFFLINE and random.random() < 0.4:
            ids = random.sample(ids, random.randint(0, len(ids)))
            self.propose(step.node, commands.RecordOnlineRecipients([*ids, random.randint(1, 99)], random_uids(random)))
        elif random.random() < 0.3:
            refused_ids = [number for number, of in self.model.dead_letters if of == kind]
            if refused_ids and random.random() < 0.5:
                some = random.sample(refused_ids, random.randint(1, min(3, len(refused_ids))))
                self.propose(step.node, commands.ReleaseDeadLetters(kind, [*some, 1, some[0]], random.random() < 0.7))
            else:
                number = random.choice([*ids, 1])
                self.propose(
                    step.node,
                    commands.AddDeadLetter(
                        kind, number, number % 7, f"HTTP {400 + number % 3}", random.choice((0, *[1 << 40] * 2))
                    ),
                )
        elif ids:
            command = commands.AdvanceWebhooks(kind, random.choice(ids), random.random() < 0.2, random.random() < 0.5)
            self.propose(step.node, command)
            # One command processes a limited number of records.
            while cursor(self.state, kind) < command.upto and random.random() < 0.9:
                self.propose(step.node, command)

    def _sync(self, step: Step) -> None:
        before = self.model.pending(step.uid)
        found = pending_commands(self.state, step.uid, limit=step.number)
        positions = [(channel, messages[-1].message_seq) for channel, messages in found]
        self.propose(step.node, commands.RememberSync(step.uid, positions))
        taken = self.propose(step.node, commands.AcknowledgeSync(step.uid)).positions
        assert taken == positions
        for channel, seq in positions:
            self.propose(step.node, commands.AcknowledgeCommands(channel, step.uid, seq))
        if step.uid != SYSTEM:
            for channel, messages in found:
                assert before[channel][: len(messages)] == messages, "fetched in order, without a hole"
                before[channel] = before[channel][len(messages) :]
            left = {channel: messages for channel, messages in before.items() if messages}
            assert self.model.pending(step.uid) == left, "a confirmation takes what was handed out and nothing else"

    def _restart(self, step: Step) -> None:
        self.overlay.commit()
        self.store = self.store.reopen()
        self.overlay = Overlay(self.store)
        self.state = Observed(self.overlay.view(PREFIX, kept_limit_bytes=CHAT_ROWS_BYTES), self.head_limit)

    def _check(self, step: Step) -> None:
        self.check(Random(step.number))

    # -- comparisons --

    def check(self, random: Random) -> None:
        """Compare everything that can be read with the model."""
        for node, sender in self.origins.items():
            origin = self.state.origins[node]
            same((origin.incarnation, origin.last, origin.ended), (sender.incarnation, sender.last, sender.over))
        Comparison(self.state, self.model, self.audience).everything(random)
        check_chat_lists(self.overlay, self.state)
        self.markers.check()

    def _reached(self, reach: ThreadReach) -> frozenset[str]:
        channel, limit_seq = reach.parent, reach.joined_before_seq or 1 << 62
        members = (uid for uid in self.audience.get(channel, ()) if self.joined_seqs[channel, uid] < limit_seq)
        if reach.root_seq:
            members = (uid for uid in members if self.hidden_seqs[channel, uid] < reach.root_seq)
        return frozenset([*members, *implicit_members(channel)]).difference(reach.hidden_uids)

    def seen(self, effects: list[Effect]) -> list[EffectTuple]:
        """Effects in the model's form. Recipients are computed as a node does: from the MembersChanged effects and the
        implicit members."""
        seen: list[EffectTuple] = []
        for effect in effects:
            match effect:
                case FanOut(channel=channel, message=message):
                    to = message.recipients
                    if to is None:
                        to = self._reached(effect.reach or ThreadReach(channel))
                    seen.append(("push", channel, effect.is_cmd, message, frozenset(to), effect.node, effect.session))
                case EventPush(channel=channel):
                    to = self._reached(ThreadReach(home_in(self.state, channel)))
                    names = ("client_msg_no", "event_key", "event_id", "event_type", "from_uid", "message_id", "seq")
                    names = (*names, "status", "shown_id", "visibility", "occurred_at", "payload")
                    seen.append(("event", channel, to, *(getattr(effect, name) for name in names)))
                case MembersChanged(channel=channel):
                    before = self.audience.setdefault(channel, set())
                    removed = frozenset(before if effect.cleared else effect.removed)
                    assert removed <= before, "who leaves was in"
                    assert len(effect.added) == len(set(effect.added) - before), "who joins was not in, and joins once"
                    before -= removed
                    before |= set(effect.added)
                    self.joined_seqs |= {(channel, uid): effect.last_seq for uid in effect.added}
                    for uid in effect.added:
                        row = self.state.user(channel_part(channel), uid)
                        self.hidden_seqs[channel, uid] = 0 if row is None else row.hidden_seq
                    if effect.added or removed:
                        seen.append(("members", channel, frozenset(effect.added), removed))
                case HistoryHidden():
                    self.hidden_seqs[effect.channel, effect.uid] = effect.seq
                case BlocksChanged():
                    seen.append(("blocks", effect.uid))
                case SessionStarted():
                    seen.append(("started", *msgspec.structs.astuple(effect)))
                case SessionEnded():
                    seen.append(("ended", *msgspec.structs.astuple(effect)))
                case MessagesRemoved():
                    seen.append(("freed", *msgspec.structs.astuple(effect)))
                case MessageCompleted():
                    seen.append(("completed", effect.channel, effect.message))
                case MessageChanged():
                    seen.append(("changed", effect.channel, effect.message))
                case MessageRestored():
                    seen.append(("restored", effect.channel, effect.message))
                case ExtraChanged():
                    seen.append(("extra", effect.channel, effect.extra, effect.message))
                case QuestionAdded():
                    seen.append(("asked", effect.uid))
                case QuestionStopped():
                    seen.append(("stopped", *msgspec.structs.astuple(effect)))
                case AnswerStateShown():
                    seen.append(("state", *msgspec.structs.astuple(effect)))
                case WebhookDelivered():
                    seen.append(("taken", effect.kind, effect.sent_ms))
                case IncarnationEnded():
                    seen.append(("gone", effect.node, effect.incarnation))
                case Propagate():
                    command = decode_command(effect.command)
                    self.copies.append(command)
                    seen.append(("copy", effect.version, effect.target, command))
        return seen


def compare_effects(seen: list[EffectTuple], expected: list[EffectTuple]) -> None:
    """Compare effects in order. Only the order of copies does not matter."""

    def split(effects: list[EffectTuple]) -> tuple[list[EffectTuple], list[str]]:
        copies = [repr(effect) for effect in effects if effect[0] == "copy"]
        return [effect for effect in effects if effect[0] != "copy"], sorted(copies)

    same(split(seen), split(expected))


# -- shrinking --


def failure_of(steps: list[Step], *, head_limit: int) -> Exception | None:
    """The error that running the steps causes, or None."""
    try:
        ChannelEnvironment(head_limit=head_limit).run(steps)
    except Exception as error:
        return error
    return None


def shrink(steps: list[Step], fails: Callable[[list[Step]], bool]) -> list[Step]:
    """A smaller list that still fails, from which no single step can be removed (delta debugging)."""
    size = max(1, len(steps) // 2)
    while True:
        at, smaller = 0, False
        while at < len(steps):
            rest = steps[:at] + steps[at + size :]
            if fails(rest):
                steps, smaller = rest, True
            else:
                at += size
        if size == 1 and not smaller:
            return steps
        size = max(1, size // 2)


def run_or_shrink(steps: list[Step], *, head_limit: int) -> None:
    """Run the steps. If they fail, raise AssertionError with a minimal list of steps."""
    if failure_of(steps, head_limit=head_limit) is None:
        return
    steps = shrink(steps, lambda some: failure_of(some, head_limit=head_limit) is not None)
    trace = "\n".join(f"  {step}" for step in steps)
    error = failure_of(steps, head_limit=head_limit)
    raise AssertionError(f"machine and model differ after\n{trace}\nhead_limit {head_limit}\n{error!r}") from error
