"""The three dialects in which a user reaches their chats, and the table of their differences (docs/compatibility.md).

V2 and V3 are the back end's routes with `wukong.apiVersion` 2 and 3. CALLS are the user's own calls.
"""

from enum import Enum, auto
from typing import Any, Final, NamedTuple


class Checks(Enum):
    """What the server checks before a user reads or changes something."""

    NOTHING = auto()
    """The back end has to. Only a former member's history ends where they left."""
    MEMBERSHIP = auto()
    """The user is a member, and the channel is not disbanded."""
    PERMISSIONS = auto()
    """The table in access.py."""


class HistoryStart(Enum):
    """Where a chat's history begins for a user."""

    OLDEST = auto()
    """At the oldest stored message."""
    DELETION = auto()
    """After the user last deleted the chat."""
    JOINING = auto()
    """After the user last joined or deleted the chat."""


class ListedBy(Enum):
    """What puts a chat into a user's list."""

    CONVERSATION = auto()
    """A stored conversation. Former members may keep theirs, and messages create none for visitors."""
    MEMBERSHIP = auto()


class EmptyChats(Enum):
    """Which chats are listed although the user sees no message in them."""

    ALL = auto()
    NONE = auto()
    JOINED = auto()
    """Those to which the user has subscribed."""


class Dialect(NamedTuple):
    """A column of the table."""

    checks: Checks
    history_start: HistoryStart
    listed_by: ListedBy
    empty_chats: EmptyChats
    lists_opened_chats: bool
    """An empty or deleted chat is listed once the user has opened it."""
    lists_system_chat: bool
    lists_denied: bool
    """A group stays in the list of a member who is on its denylist."""
    names_system_account: bool
    """The history and the lists have its uid as the sender, not an empty text."""
    names_peer: bool
    """In a chat of two, a message's `channel_id` is the other user's uid without the request asking for that."""
    accepts_both_uids: bool
    """A request may name a chat of two `alice@bob`."""
    counts_removed: bool
    """Erased and recalled messages count as unread."""
    lists_rooms: bool
    """Live rooms and temporary channels are listed for members who have a conversation."""
    refuses_strangers: bool = False
    """With `Checks.NOTHING`: only members, former members and system accounts may read."""


# apply judges a user's commands by the first seven rows of CALLS, so a change there needs a new log format.
# fmt: off
_TABLE: Final[dict[str, tuple[Any, Any, Any]]] = {
    #                        V2                     V3                     CALLS
    "checks":               (Checks.NOTHING,        Checks.MEMBERSHIP,     Checks.PERMISSIONS),
    "history_start":        (HistoryStart.OLDEST,   HistoryStart.JOINING,  HistoryStart.DELETION),
    "listed_by":            (ListedBy.CONVERSATION, ListedBy.CONVERSATION, ListedBy.MEMBERSHIP),
    "empty_chats":          (EmptyChats.ALL,        EmptyChats.NONE,       EmptyChats.JOINED),
    "lists_opened_chats":   (True,                  True,                  False),
    "lists_system_chat":    (False,                 True,                  True),
    "lists_denied":         (False,                 True,                  False),
    "names_system_account": (False,                 True,                  False),
    "names_peer":           (False,                 True,                  False),
    "accepts_both_uids":    (False,                 True,                  False),
    "counts_removed":       (True,                  True,                  False),
    "lists_rooms":          (False,                 True,                  False),
}
# fmt: on

V2, V3, CALLS = (Dialect(**dict(zip(_TABLE, column, strict=True))) for column in zip(*_TABLE.values(), strict=True))

V2_FOR_MEMBERS: Final = V2._replace(refuses_strangers=True)
"""V2 for a request that asks for the membership check, as our SDKs do."""

STORED: Final = V2._replace(lists_system_chat=True, lists_opened_chats=False)
"""V2 for operators and plugins, whose lists have the conversations as they are stored."""
