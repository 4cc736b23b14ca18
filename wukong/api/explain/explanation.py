"""The response to /message/explain."""

from typing import Annotated

import msgspec

from wukong.api.explain.delivery_facts import SessionFacts
from wukong.api.explain.recipients import Membership, MessageFacts, Sync
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.monitoring.pre_send_hook_log import HookRequestFacts
from wukong.api.monitoring.problem import Sentence

EMPTY = Sentence("")


class UserFacts(msgspec.Struct, kw_only=True):
    """Whether a user is a recipient of the message, and how it was delivered to their devices.

    `why` is one of:

    member           a member when the message was sent
    implicit         a member by the channel's id: in a chat of two, a visitor, an agent's user
    named            the sender named the recipients, including this user; not_named: without this user
    joined_later     became a member after the message; an earlier membership may have been discarded
    removed_before   no longer a member when the message was sent
    removed_after    removed after the message; it is unknown since when they were a member
    no_member        no membership is known: never a member, or a membership that was discarded
    pushed           a node pushed the message to the user; their membership at that time was discarded
    not_kept         the message is not stored, so the members at that time are unknown
    root_hidden      a member, but the chat's rules, a forgetting or an import now hide the reply's root from them
    system_account   the system account, which gets no pushes

    A membership that has ended is kept while commands of its time are unacknowledged or webhook records wait, and then
    discarded. So the user may have been a member although none is known: `recipient` is then null.
    """

    uid: Annotated[str, "The user's uid"]
    recipient: Annotated[bool | None, "Whether the user is a recipient of the message; null if that is no longer known"]
    why: Annotated[str, "Keyword for the reason, as listed in the description of this object"]
    certain: Annotated[bool, "false if `recipient` is null: an old membership may have been discarded"] = True
    sender: Annotated[bool, "Whether the user sent the message; the sending session gets no push"] = False
    denied: Annotated[bool, "Whether the user is on the denylist now: they cannot send, but still receive"] = False
    blocks_sender: Annotated[bool, "Whether the user blocks the sender now: in groups, apps hide the message"] = False
    moderator: Annotated[bool, "Whether the user is a moderator of the chat now"] = False
    hidden: Annotated[
        bool,
        "Whether the channel's rules now hide the message from the user, because it was not sent during their current "
        "membership. For a reply, that concerns its root",
    ] = False
    hidden_by_import: Annotated[bool, "Whether the old server had hidden the imported message from the user"] = False
    system: Annotated[bool, "Whether the user is a system account"] = False
    connected: Annotated[bool, "Whether the user is online now"] = False
    membership: Annotated[Membership | None, "The membership that decides whether the user is a recipient"] = None
    earlier: Annotated[Membership | None, "With joined_later: the previous membership, if it is known"] = None
    sessions: Annotated[list[SessionFacts], "The user's devices, and the delivery of the message to each"] = []
    sync: Annotated[Sync | None, "How devices without a push get the message"] = None
    result: Annotated[Sentence, "Whether the user received the message"] = EMPTY
    details: Annotated[list[Sentence], "The facts above in sentences"] = []
    other_sessions: Annotated[list[Sentence], "Sessions that were not connected when the message was sent"] = []


class RecipientCounts(msgspec.Struct, kw_only=True):
    """How many recipients a message has, and how many of them got a push or acknowledged it. The sender is not
    counted."""

    recipients: Annotated[int, "All recipients of the message"]
    pushed: Annotated[int, "Users to whom a node pushed the message"]
    acknowledged: Annotated[int, "Users with a device that acknowledged the message"]
    by_sync: Annotated[int, "Users without a push, who get it with the next sync; an upper bound if `exact` is false"]
    exact: Annotated[bool, "Whether all nodes still know what they pushed"]


class NodeShape(msgspec.Struct, kw_only=True):
    node: Annotated[int, "Id of the node"]
    answered: Annotated[bool, "Whether the node responded in time"] = True
    recording: Annotated[bool, "Whether the node records its pushes at all"] = True
    covers: Annotated[bool, "Whether its records still cover the time of the message"] = False
    since_ms: Annotated[int, "When its process started, in unix ms"] = 0
    forgotten_ms: Annotated[int, "Its records up to this time were discarded, in unix ms; 0: none were"] = 0
    pushed: Annotated[bool, "Whether the node pushed this message to any session"] = False
    nameless: Annotated[int, "Number of sessions that received the message, but whose users are no longer known"] = 0


class Explanation(msgspec.Struct, kw_only=True):
    channel_id: Annotated[str, STORED_ID]
    channel_type: Annotated[int, CHANNEL_TYPE]
    thread_root_message_id: Annotated[
        str | msgspec.UnsetType, "Only for a reply: the id of its root. `channel_id` is then the thread's"
    ] = msgspec.UNSET
    command: Annotated[bool, "Whether it is a command message"]
    message: Annotated[MessageFacts, "What is known about the message"]
    nodes: Annotated[list[NodeShape], "The records of each node"]
    counts: Annotated[RecipientCounts | None, "Only on the first page"]
    users: Annotated[list[UserFacts], "One page of users"]
    next: Annotated[str, "`start` of the next page; empty on the last one"] = ""
    questions: Annotated[
        list[HookRequestFacts], "Requests to pre-send hooks for this message, as far as nodes remember them"
    ] = []
    notes: Annotated[
        list[Sentence], "Edits and recalls, results of pre-send hooks, and why deliveries are unknown"
    ] = []
