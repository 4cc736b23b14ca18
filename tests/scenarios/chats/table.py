"""Every kind of chat that a user can have, and the manual's sentences about those that don't support something."""

from typing import NamedTuple

from wukong.constants import AGENT, CUSTOMER_SERVICE, GROUP, LIVE, PERSON, SYSTEM_UID, TEMP, VISITORS

ODD_IDS = ("team:42", "auth0|77", "77", "007", "7", "张三", "a/b, 100%", "__proto__")


class Limit(NamedTuple):
    """A sentence on a page of the manual."""

    page: str
    sentence: str


NO_PROVIDER = Limit("python-reference.md", "Without a provider, the client skips the messages")
NEVER_LISTED = Limit("channels.md", "Live and temporary channels are listed only for")
LISTED_ONCE_READ = Limit("channels.md", "a chat with an agent only after the user has marked it as read")
OWN_ARE_READ = Limit("channels.md", "It also advances when your backend sends a message on the user's behalf.")
AGENT_IS_LIVE = Limit("channels.md", "An agent has no chat list for these chats, and doesn't catch up")
AGENT_NAMES_USER = Limit("channels.md", "To reply, the agent must send to `USER@AGENT`")
SYSTEM_NOT_SYNCED = Limit("channels.md", "`/conversation/sync` omits this chat.")
LIMITS = [value for value in list(globals().values()) if isinstance(value, Limit)]


class Chat(NamedTuple):
    """A chat of one user, to whom `sender` writes."""

    type: int
    id: str
    """The id under which our SDKs give the user its messages."""
    sender: str
    sent_to: str
    """The id to which the sender writes."""
    subscribers: tuple[str, ...] = ()
    unlisted: Limit | None = None
    """Why /conversation/sync omits the chat, at least while it is unread."""

    @property
    def is_of_agent(self) -> bool:
        return self.unlisted is AGENT_IS_LIVE

    @property
    def request_id(self) -> str:
        """The id by which the user's requests name the chat."""
        return f"{self.sender}@{self.id}" if self.is_of_agent else self.id or SYSTEM_UID


def chats_of(uid: str) -> dict[str, Chat]:
    """Return a user's chats by the names of their rows. No other user's table has any of these chats."""
    both, visitor, room = ("ann", uid), f"guest-{uid}", f"room-{uid}"
    chats = {
        "person": Chat(PERSON, "ann", "ann", uid),
        "system account": Chat(PERSON, "", SYSTEM_UID, uid, unlisted=SYSTEM_NOT_SYNCED),
        "oneself": Chat(PERSON, uid, uid, uid),
        "customer": Chat(CUSTOMER_SERVICE, f"{uid}|sales", "ann", f"{uid}|sales", ("ann",)),
        "customer's staff": Chat(CUSTOMER_SERVICE, f"{visitor}|sales", visitor, f"{visitor}|sales", (uid,)),
        "visitor": Chat(VISITORS, uid, "ann", uid, ("ann",), LISTED_ONCE_READ),
        "visitor's staff": Chat(VISITORS, visitor, visitor, visitor, (uid,)),
        "agent's user": Chat(AGENT, "ann", "ann", f"{uid}@ann", unlisted=LISTED_ONCE_READ),
        "agent": Chat(AGENT, uid, "ann", uid, unlisted=AGENT_IS_LIVE),
        "agent with a second user": Chat(AGENT, uid, "bob", uid, unlisted=AGENT_IS_LIVE),
        "group with the user's id": Chat(GROUP, uid, "ann", uid, both),
        "group with notices": Chat(GROUP, f"news-{uid}", SYSTEM_UID, f"news-{uid}", both),
    }
    for kind in (2, 4, 5, 6, 7, 8, 9, 14):
        chats[f"type {kind}"] = Chat(kind, room, "ann", room, both, NEVER_LISTED if kind in (TEMP, LIVE) else None)
    for odd in ODD_IDS:
        chats[f"person {odd}"] = Chat(PERSON, odd, odd, uid)
        chats[f"group {odd}"] = Chat(GROUP, uid + odd, "ann", uid + odd, both)
    return chats
