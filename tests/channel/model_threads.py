"""Model: who may reply in a thread, who gets the reply, and who follows."""

from tests.channel.model_calls import Calls
from tests.channel.model_state import EVERYTHING, PERSON, Channel, mention_in
from wukong.channel import commands
from wukong.channel.schema.effects import Message
from wukong.channel.schema.replies import NOT_A_MEMBER, NOT_FOUND, Reply


class Threads(Calls):
    """A thread is a channel of the model whose `home` is another one."""

    def is_left_out(self, channel: Channel, uid: str) -> bool:
        """Whether a member gets no replies in a thread."""
        home = self.home(channel)
        if home is channel:
            return False
        if home.id.type == PERSON:
            return self.unseen_upto(channel, uid) == EVERYTHING
        joined = home.before_membership[uid][False] if "history_from_joining" in home.rules else 0
        hidden = home.conversations[uid].hidden if uid in home.conversations else 0
        return 0 < self.root_seq(channel) <= max(joined, hidden)

    def takes_reply(self, thread: Channel, command: commands.SendMessage, *, was_member: bool) -> bool:
        if command.is_cmd or command.recipients is not None or not self.root_seq(thread):
            return False
        is_judged = not (command.trusted or was_member)
        return not is_judged or self.unseen_upto(thread, command.from_uid) != EVERYTHING

    def note_reply(self, thread: Channel, reply: Message) -> None:
        """Before a reply is stored, its author, those whom it mentions and the root's author begin to follow."""
        parent, uids = self.home(thread), [reply.from_uid, *mention_in(reply.payload).get("uids", ())]
        if thread.parent is None:
            thread.parent, thread.root_seq, thread.foreign_seq = parent, self.root_seq(thread), len(thread.chat)
            author = parent.chat[thread.root_seq - 1].message.from_uid
            if author not in thread.follows and thread.root_seq > parent.forgotten_after.get(author, 0):
                uids.append(author)
        parent.threads = [*(each for each in parent.threads if each is not thread), thread]
        self._add_followers(thread, uids, len(thread.chat))

    def note_new_mentions(self, channel: Channel, old: Message, payload: bytes) -> None:
        """Add as followers the users whom only a reply's new payload mentions. That reply is unread for them."""
        if channel.parent is not None and old.message_seq > channel.foreign_seq:
            earlier = old.from_uid, *mention_in(old.payload).get("uids", ())
            uids = [uid for uid in mention_in(payload).get("uids", ()) if uid not in earlier]
            self._add_followers(channel, uids, old.message_seq - 1)

    def _add_followers(self, thread: Channel, uids: list[str], read: int) -> None:
        for uid in uids:
            is_following = thread.follows.get(uid, (False, 0))[0]
            if not is_following and self.home(thread).has_member(uid) and self.unseen_upto(thread, uid) != EVERYTHING:
                self._mark(thread, uid, True, read)

    def _on_MarkThread(self, command: commands.MarkThread) -> Reply:
        thread, uid = self.channel(command.channel), command.uid
        if not self.home(thread).has_member(uid):
            return Reply(NOT_A_MEMBER)
        if self.unseen_upto(thread, uid) == EVERYTHING:
            return Reply(NOT_FOUND)
        is_following, read, marked_at = thread.follows.get(uid, (None, 0, 0))
        last = len(thread.chat) if thread.parent else 0
        if command.follows not in (None, is_following):
            self._mark(thread, uid, command.follows, last)
        elif is_following and command.lowers:
            if (read, marked_at) != (min(command.read_seq, last), last):
                self._mark(thread, uid, True, min(command.read_seq, last), last)
        elif is_following and read < min(command.read_seq, last):
            self._mark(thread, uid, True, min(command.read_seq, last), marked_at)
        return Reply()

    def _mark(self, thread: Channel, uid: str, is_following: bool, read: int, marked_at: int = 0) -> None:
        thread.follows[uid] = is_following, read, marked_at
        self.home(thread).thread_marks[uid] += 1
