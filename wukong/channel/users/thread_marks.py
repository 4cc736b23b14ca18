"""The rule by which a user follows, unfollows or reads a thread. Format 16."""

from wukong.channel.commands import MarkThread
from wukong.channel.guards import subjects
from wukong.channel.guards.subjects import Subject
from wukong.channel.members.read_positions import announce_chat_change
from wukong.channel.messages.threads.follows import Follow, put_follow, read_follow
from wukong.channel.messages.views.access import Action, access_of
from wukong.channel.permissions import SUCCESS
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import rule
from wukong.channel.schema.ids import thread_of
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.state import State


def _subjects(state: State, c: MarkThread) -> list[Subject]:
    following = [] if c.follows is None else [subjects.value("following", c.channel, c.uid)]
    return [*following, subjects.known_users([c.uid])]


@rule(MarkThread, bound=bounds.only_own_rows, subjects=_subjects, is_valid=lambda c: thread_of(c.channel) is not None)
def mark_thread(state: State, command: MarkThread) -> Reply:
    """Change a member's mark in a thread. A new follower has read the earlier replies, and others have no position."""
    thread, uid = thread_of(command.channel), command.uid
    assert thread is not None
    access = access_of(state, command.channel, uid)
    if (reason := access.check(Action.READ)) != SUCCESS:
        return Reply(reason)
    parent_part = access.home.part
    new = old = read_follow(state, parent_part, thread.root_id, uid)
    if command.follows is not None and (old is None or old.is_on != command.follows):
        new = Follow(command.follows, access.last_seq)
    elif old is not None and old.is_on and command.lowers:
        new = Follow(True, min(command.read_seq, access.last_seq), access.last_seq)
    elif old is not None and old.is_on:
        new = Follow(True, max(old.read_seq, min(command.read_seq, access.last_seq)), old.marked_at_seq)
    if new is not None and new != old:
        put_follow(state, parent_part, thread.root_id, uid, new)
        announce_chat_change(state, thread.parent, [uid])
    return DONE
