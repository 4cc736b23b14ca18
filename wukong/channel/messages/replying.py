"""The steps that a reply needs besides those of any message (sending.py). Format 16."""

from wukong.channel.commands import SendMessage
from wukong.channel.members.read_positions import announce_chat_change
from wukong.channel.messages.forgotten_marks import forgotten_seqs
from wukong.channel.messages.mention_parser import EVERYBODY
from wukong.channel.messages.mentions import indexed_names
from wukong.channel.messages.messages import has_own_messages, stored_message
from wukong.channel.messages.threads.feeds import record_reply
from wukong.channel.messages.threads.follows import Follow, put_follow, read_follow
from wukong.channel.messages.threads.reply_changes import thread_of_reply
from wukong.channel.messages.threads.roots import root_seq_of
from wukong.channel.messages.views.visibility import visibility_of
from wukong.channel.schema.effects import Message, ThreadReach
from wukong.channel.schema.ids import Thread, implicit_members
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Head
from wukong.channel.state import State
from wukong.constants import PERSON


def reach_of(state: State, thread: Thread, parent: Head, root_seq: int) -> ThreadReach:
    """The members of the parent for whom a thread exists, because its root does."""
    channel = thread.parent
    if channel.type != PERSON:
        return ThreadReach(channel, root_seq if parent.limits_history else 0, root_seq=root_seq)
    hidden = (uid for uid in implicit_members(channel) if visibility_of(state, channel, uid).first_seq > root_seq)
    return ThreadReach(channel, 0, tuple(hidden))


def admit_reply(
    state: State, command: SendMessage, thread: Thread, parent: Head | None, root_seq: int, *, was_member: bool
) -> ThreadReach | None:
    """The reach of a reply. None if there is no such thread for its sender, or no thread can have such a message.

    was_member: the reply is a bot's answer, and the thread existed for the bot when it got the question."""
    if parent is None or not root_seq or command.is_cmd or command.recipients is not None:
        return None
    is_judged = not (command.trusted or was_member)
    if is_judged and visibility_of(state, thread.parent, command.from_uid, head=parent).first_seq > root_seq:
        return None
    return reach_of(state, thread, parent, root_seq)


def index_reply(
    state: State, command: SendMessage, thread: Thread, parent_part: bytes, parent: Head, head: Head, message_id: int
) -> list[str]:
    """Index a reply that is about to be stored. Its author, those whom it mentions and the root's author follow.

    Returns the new followers other than its author."""
    sender, root_id = command.from_uid, thread.root_id
    uids = [sender, *indexed_names(state, command.payload)]
    is_first = not head.reply_id or (head.has_exact_joinings and not has_own_messages(state, thread.channel))
    if is_first and (author := _author_of_root(state, parent_part, head)):
        # An author who has unfollowed before the first reply on this server is left alone.
        uids += [author] if read_follow(state, parent_part, root_id, author) is None else []
    followers = _add_followers(state, thread, parent_part, parent, head.root_seq, uids, head.last_seq)
    record_reply(state, parent_part, parent, root_id, head, message_id, head.last_seq + 1)
    return [uid for uid in followers if uid != sender]


def follow_new_mentions(state: State, part: bytes, old: Message, new: Message) -> None:
    """If an edited or completed message is a reply, the members whom only its new payload mentions follow."""
    if (thread := thread_of_reply(state, part, new)) is None:
        return
    earlier = {new.from_uid, *indexed_names(state, old.payload)}
    uids = [uid for uid in indexed_names(state, new.payload) if uid not in earlier]
    parent_part, root_seq = channel_part(thread.parent), root_seq_of(state, thread, state.peek_head(part))
    followers = _add_followers(state, thread, parent_part, None, root_seq, uids, new.message_seq - 1)
    announce_chat_change(state, thread.parent, followers)


def _add_followers(
    state: State, thread: Thread, parent_part: bytes, parent: Head | None, root_seq: int, uids: list[str], read_seq: int
) -> list[str]:
    """Make those users follow who are members and see the root. Returns the new followers. parent: if it was read."""
    added = []
    for uid in uids:
        follow = read_follow(state, parent_part, thread.root_id, uid)
        if (follow is None or not follow.is_on) and uid != EVERYBODY:
            visibility = visibility_of(state, thread.parent, uid, head=parent, part=parent_part)
            if visibility.is_member and visibility.first_seq <= root_seq:
                put_follow(state, parent_part, thread.root_id, uid, Follow(True, read_seq))
                added.append(uid)
    return added


def _author_of_root(state: State, parent_part: bytes, head: Head) -> str:
    """The uid of the root's author. Empty if the root is deleted, or its uid has had a later holder."""
    if (root := stored_message(state, parent_part, False, head.root_seq)) is None:
        return ""
    forgotten = forgotten_seqs(state, parent_part, root.from_uid)
    return root.from_uid if forgotten is None or forgotten[0] < head.root_seq else ""
