"""Invariant checkers: one class per property, and their shared list of violations.

The checkers receive observations from nodes and clients, and do not depend on server internals. A client's guarantees
follow only from the times of requests and responses, as in tests/scenarios/judge.py.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.scenarios.judge import Change, History, Sent
from tests.scenarios.judge import _possible as possible_memberships

_KEPT = 200


class Violation(NamedTuple):
    rule: str
    text: str
    at: float


class Violations:
    """now: returns the simulated time. stop: called after each violation."""

    def __init__(self, now: Callable[[], float] = lambda: 0.0, stop: Callable[[], None] = lambda: None) -> None:
        self.found: list[Violation] = []
        self._now = now
        self._stop = stop
        self._seen: set[tuple[str, str]] = set()

    def report(self, rule: str, text: str) -> None:
        if (rule, text) not in self._seen and len(self.found) < _KEPT:
            self._seen.add((rule, text))
            self.found.append(Violation(rule, text, self._now()))
            self._stop()

    @property
    def rules(self) -> list[str]:
        return sorted({violation.rule for violation in self.found})


class Checker:
    rule = ""

    def __init__(self, violations: Violations) -> None:
        self._violations = violations

    def report(self, text: str) -> None:
        self._violations.report(self.rule, text)


# -- the logs


class LogMatching(Checker):
    """At one index of one group every node applies the same entry; equal (index, term) in two logs means equal entries
    before."""

    rule = "log matching"

    def __init__(self, violations: Violations) -> None:
        super().__init__(violations)
        self.committed: dict[tuple[int, int], tuple[int, bytes]] = {}
        self.newest: dict[int, int] = {}
        self.newest_in: dict[int, dict[int, int]] = {}  # group -> node's term -> last index first applied in it

    def applied(self, node: int, group: int, index: int, term: int, data: bytes, now_term: int = 0) -> bool:
        """Return whether this node is the first to apply the entry. now_term: the node's term, an upper bound for the
        term of the commit."""
        first = self.committed.setdefault((group, index), (term, data))
        if first != (term, data):
            self.report(
                f"node {node} applies another entry at index {index} of group {group} (terms {first[0]}, {term})"
            )
        fresh = index > self.newest.get(group, 0)
        if fresh:
            self.newest[group] = index
            self.newest_in.setdefault(group, {})[max(now_term, term)] = index
        return fresh

    def logs(self, group: int, logs: Mapping[int, Sequence[tuple[bytes, int, int]]]) -> None:
        """logs: maps each node to its entries (command, index, term) after the base index."""
        seen: dict[tuple[int, int], tuple[int, bytes, int]] = {}  # (index, term) -> term before, command, node
        for node, entries in sorted(logs.items()):
            for at in range(1, len(entries)):
                command, index, term = entries[at]
                before = entries[at - 1][2]
                first = seen.setdefault((index, term), (before, command, node))
                if first[:2] != (before, command):
                    self.report(
                        f"logs of nodes {first[2]} and {node} differ at index {index}, term {term}, group {group}"
                    )


class LeaderCompleteness(Checker):
    """One leader per term, and its log holds everything that was committed before."""

    rule = "leader completeness"

    def __init__(self, violations: Violations, matching: LogMatching) -> None:
        super().__init__(violations)
        self._matching = matching
        self._leaders: dict[tuple[int, int], int] = {}
        self.changes = 0

    def leads(self, node: int, group: int, term: int, term_at: Callable[[int], int | None], base: int) -> None:
        first = self._leaders.setdefault((group, term), node)
        if first != node:
            self.report(f"nodes {first} and {node} both lead group {group} in term {term}")
            return
        self.changes += 1
        # Only earlier terms count: a node may be notified of its leadership after a newer leader was elected.
        before = self._matching.newest_in.get(group, {})
        newest = max((index for at, index in before.items() if at < term), default=0)
        if newest <= base:
            return
        expected = self._matching.committed[group, newest][0]
        if term_at(newest) != expected:
            self.report(
                f"node {node} leads group {group} in term {term} without the committed entry {newest}, term {expected}"
            )


class CommitRule(Checker):
    """A committed entry is durable on a majority of the voters, by the membership at that entry or the current one."""

    rule = "commit rule"

    def check(
        self, group: int, index: int, term: int, voters: Sequence[Sequence[int]], holds: Callable[[int], bool | None]
    ) -> None:
        """voters: the nodes of each membership that may apply. holds: returns None if unknown."""
        for nodes in voters:
            if 2 * sum(holds(node) is not False for node in nodes) > len(nodes):
                return
        self.report(
            f"entry {index} of term {term} of group {group} is committed without a majority of {list(voters[0])}"
        )


class Durability(Checker):
    """Terms, votes and acknowledgements that a node has sent survive its restart. Acknowledgements count only in the
    node's latest term. State is tracked per disk."""

    rule = "kept promises"

    def __init__(self, violations: Violations) -> None:
        super().__init__(violations)
        self._terms: dict[tuple[int, int], int] = {}
        self._votes: dict[tuple[int, int], tuple[int, int]] = {}  # (term, for whom)
        self._entries: dict[tuple[int, int], tuple[int, int]] = {}  # (term, index)

    def message_sent(self, disk: int, group: int, to: int, message: Mapping[str, object]) -> None:
        """Record an outgoing Raft message."""
        term = message.get("term")
        if type(term) is not int:
            return
        key = disk, group
        kind = message["type"]
        self._terms[key] = max(term, self._terms.get(key, 0))
        if kind == "response_vote":
            self._votes[key] = max((term, to), self._votes.get(key, (0, 0)))
        elif kind == "next_node_idx" and message["success"]:
            index = message["next_node_idx"]
            assert type(index) is int
            self._entries[key] = max((term, index - 1), self._entries.get(key, (0, 0)))

    def restarts(self, disk: int, group: int, term: int, vote: int, last_index: int) -> None:
        """Check the state that a node has loaded from disk."""
        key = disk, group
        if term < self._terms.get(key, 0):
            self.report(f"group {group}: term {self._terms[key]} was sent, after the restart it is {term}")
        voted_term, voted_for = self._votes.get(key, (0, 0))
        if voted_term == term and vote != voted_for:
            self.report(
                f"group {group}: in term {term} node {voted_for} got the vote, after the restart {vote or 'nobody'}"
            )
        acknowledged_term, index = self._entries.get(key, (0, 0))
        if acknowledged_term == term and last_index < index:
            self.report(f"group {group}: entry {index} was acknowledged in term {term}, the log ends at {last_index}")


class ApplyOrder(Checker):
    """A node applies consecutive indexes. Only a snapshot skips indexes, and only forward."""

    rule = "apply order"

    def __init__(self, violations: Violations) -> None:
        super().__init__(violations)
        self._at: dict[tuple[int, int], int] = {}

    def starts(self, node: int, group: int, index: int) -> None:
        self._at[node, group] = index

    def applied(self, node: int, group: int, index: int) -> None:
        before = self._at.get((node, group), 0)
        if index != before + 1:
            self.report(f"node {node} applies index {index} of group {group} after {before}")
        self._at[node, group] = index

    def installed(self, node: int, group: int, index: int) -> None:
        before = self._at.get((node, group), 0)
        if index <= before:
            self.report(f"node {node} installs a snapshot of index {index} of group {group} over index {before}")
        self._at[node, group] = index


class EqualRows(Checker):
    """Replicas at the same applied index have byte-identical rows."""

    rule = "equal rows"

    def __init__(self, violations: Violations) -> None:
        super().__init__(violations)
        self._digests: dict[tuple[int, int], tuple[bytes, int]] = {}
        self.compared = 0

    def digest(self, node: int, slot: int, index: int, digest: bytes, details: Callable[[], str] = lambda: "") -> None:
        first = self._digests.setdefault((slot, index), (digest, node))
        self.compared += first[1] != node
        if first[0] != digest:
            self.report(f"rows of slot {slot} at index {index} differ on nodes {first[1]} and {node}{details()}")


class KeptRows(Checker):
    """A row that a process keeps in memory equals the row in its store."""

    rule = "kept rows"

    def check(self, node: int, slot: int, kept: Mapping[bytes, bytes | None], rows: Mapping[bytes, bytes]) -> None:
        for key, value in kept.items():
            if value != rows.get(key):
                self.report(f"node {node} keeps {value!r} as row {key!r} of slot {slot}, which is {rows.get(key)!r}")


# -- messages


@dataclass
class Post:
    """A sent message. sent: the time before the first attempt. acked: the time of the successful response, which
    contains seq and message_id. refused: the reason code of a refusal."""

    channel: str
    is_cmd: bool
    sender: str
    payload: bytes
    client_msg_no: str
    sent: float
    trusted: bool = False
    acked: float | None = None
    refused: int = 0
    answered_at: float = 0.0
    seq: int = 0
    message_id: int = 0


@dataclass(kw_only=True)
class ThreadHistory(History):
    """The replies of a thread, with the changes of its chat. is_limited: the chat has the rule `history: joined`."""

    root: Post
    is_limited: bool
    ids: dict[int, int] = field(default_factory=dict)
    """Each reply's message id, by its seq."""


def possible_access(history: History, concerning: list[tuple[bool, Change]], began: float, ended: float) -> set[bool]:
    """Whether a user may have been a recipient between two times, and whether not.

    Under the rule on history, a thread's recipients are those who have been members ever since its root."""
    possible = possible_memberships(concerning, began, ended)
    if not isinstance(history, ThreadHistory) or not history.is_limited:
        return possible
    root = history.root
    between = (change for joins, change in concerning if not joins and root.acked < change.began and change.ok < began)
    # A user who is added while a list is replaced in slices may never leave.
    has_left = any(
        not any(joins and other.began < change.ok and change.began < other.ok for joins, other in concerning)
        for change in between
    )
    if has_left or True not in possible_memberships(concerning, root.sent, root.acked):
        return {False}
    return possible | possible_memberships(concerning, root.sent, ended) - {True}


def may_have_left(concerning: list[tuple[bool, Change]], message: Sent) -> bool:
    return any(not joins and change.ok >= message.sent for joins, change in concerning)


class Stored(NamedTuple):
    """A message as a replica has it."""

    seq: int
    message_id: int
    client_msg_no: str
    payload: bytes


class NoLoss(Checker):
    """Every acknowledged message is stored with its payload and the acknowledged seq."""

    rule = "acknowledged loss"

    def check(self, node: int, posts: Iterable[Post], stored: Callable[[str, bool], Mapping[int, Stored]]) -> None:
        for post in posts:
            if post.acked is None:
                continue
            found = stored(post.channel, post.is_cmd).get(post.seq)
            if found is None:
                self.report(f"node {node} lost seq {post.seq} of {post.channel} (cmd {post.is_cmd}), acknowledged")
            elif (found.payload, found.message_id) != (post.payload, post.message_id):
                self.report(
                    f"node {node} has {found.payload!r} under seq {post.seq} of {post.channel}, "
                    f"{post.payload!r} was acknowledged"
                )


class SeqOrder(Checker):
    """A channel's seqs are consecutive from 1, its IDs increase, and each client_msg_no is stored once."""

    rule = "sequence"

    def check(self, node: int, channel: str, messages: Sequence[Stored]) -> None:
        numbers: dict[str, int] = {}
        last_id = 0
        for expected, message in enumerate(messages, start=1):
            if message.seq != expected:
                self.report(f"node {node}: seq {message.seq} follows {expected - 1} in {channel}")
                return
            if message.message_id <= last_id:
                self.report(f"node {node}: the id of seq {message.seq} in {channel} does not rise")
            last_id = message.message_id
            twice = numbers.setdefault(message.client_msg_no, message.seq)
            if twice != message.seq:
                self.report(
                    f"node {node}: {message.client_msg_no} is stored as seq {twice} and {message.seq} of {channel}"
                )


class Push(NamedTuple):
    channel: str
    is_cmd: bool
    seq: int
    message_id: int
    payload: bytes
    at: float


@dataclass
class Connected:
    """A connection as its client saw it. began, opened: the times of the CONNECT and the CONNACK. closed: None while it
    is open. own: the payloads sent on it, which are not pushed back to it."""

    uid: str
    node: int
    number: int
    incarnation: int = 0
    opened: float | None = None
    closed: float | None = None
    pushes: list[Push] = field(default_factory=list)
    own: set[bytes] = field(default_factory=set)
    acknowledged: dict[int, float] = field(default_factory=dict)
    began: float | None = None

    def queued_at(self, push: Push) -> float:
        """The earliest time at which the server began to wait for a push's RECVACK. During a login, pushes are held."""
        was_held = self.began is not None and self.opened is not None and push.at < self.opened + 0.1
        return self.began if was_held else push.at

    @property
    def label(self) -> str:
        return f"{self.uid} on node {self.node}, session {self.number}"


class ConnectionOrder(Checker):
    """A connection receives each message once, in seq order per channel. Only a message that was not acknowledged in
    time may be redelivered, unchanged."""

    rule = "order"

    def __init__(self, violations: Violations, *, repeat_after_s: float) -> None:
        super().__init__(violations)
        self._repeat_after_s = repeat_after_s

    def check(self, connection: Connected) -> None:
        newest: dict[tuple[str, bool], int] = {}
        seen: dict[int, Push] = {}
        for push in connection.pushes:
            first = seen.setdefault(push.message_id, push)
            if first is not push:
                confirmed = connection.acknowledged.get(push.message_id)
                if push._replace(at=0.0) != first._replace(at=0.0):
                    self.report(f"{connection.label} got {push.message_id} again, changed")
                elif push.at - connection.queued_at(first) < self._repeat_after_s or (
                    confirmed is not None and push.at - confirmed > self._repeat_after_s
                ):
                    self.report(f"{connection.label} got seq {push.seq} of {push.channel} twice")
                continue
            key = push.channel, push.is_cmd
            if push.seq and push.seq <= newest.get(key, 0):
                self.report(f"{connection.label} got seq {push.seq} of {push.channel} after {newest[key]}")
            newest[key] = max(newest.get(key, 0), push.seq)


class Delivery(Checker):
    """Delivery guarantee. A user who was certainly a member at send time receives the message, by push on each open
    connection or by sync. A certain non-member is not pushed the message."""

    rule = "promise"

    def connection(self, connection: Connected, histories: Mapping[tuple[str, bool], History], *, alive: bool) -> None:
        """Check the pushes of a connection. alive: it is still open, and all pushes have had time to arrive."""
        if connection.opened is None:
            return
        got: dict[tuple[str, bool], dict[int, bytes]] = defaultdict(dict)
        for push in connection.pushes:
            got[push.channel, push.is_cmd][push.seq] = push.payload
        for key, history in histories.items():
            seqs = got.get(key, {})
            newest = max(seqs, default=0)
            concerning = history.changes_of(connection.uid)
            sent = {message.seq: message for message in history.messages}
            for seq, payload in seqs.items():
                message = sent.get(seq)
                if message is None:
                    continue  # of an earlier episode, pushed again
                if payload != message.payload:
                    self.report(f"{connection.label} got {payload!r} as seq {seq} of {key}, it is {message.payload!r}")
                if possible_access(history, concerning, message.sent, message.acked) == {False}:
                    self.report(f"{connection.label} got seq {seq} of {key} as a stranger")
            for message in history.messages:
                if message.seq in seqs or message.sent < connection.opened or message.payload in connection.own:
                    continue
                if (alive or message.seq < newest) and possible_access(
                    history, concerning, message.sent, message.acked
                ) == {True}:
                    self.report(
                        f"{connection.label} MISSED seq {message.seq} of {key}, sent by {message.sender} at "
                        f"{message.sent:.3f}, acknowledged at {message.acked:.3f}; connected at {connection.opened:.3f}"
                    )

    def user(
        self, uid: str, got: Mapping[tuple[str, bool], set[int]], histories: Mapping[tuple[str, bool], History]
    ) -> None:
        """Check that a user has all messages (from the final sync) and all commands (from pushes and syncs)."""
        for key, history in histories.items():
            seqs = got.get(key, set())
            concerning = history.changes_of(uid)
            for message in history.messages:
                if message.seq in seqs:
                    continue
                if possible_memberships(concerning, message.sent, message.acked) != {True}:
                    continue
                # A user who has left since cannot sync the conversation, so only a push could have delivered the
                # message.
                if may_have_left(concerning, message):
                    continue
                self.report(
                    f"{uid} has not got seq {message.seq} of {key}, sent by {message.sender} at {message.sent:.3f}, "
                    f"acknowledged at {message.acked:.3f}, {'neither pushed nor ' if key[1] else ''}by sync"
                )

    def replies(self, uid: str, delivered: set[int], own: set[bytes], name: str, history: ThreadHistory) -> None:
        """Check the replies that a device has delivered, without a final sync. own: the payloads that it has sent.

        Former members catch up too, unless the chat hides its history from them."""
        concerning = history.changes_of(uid)
        for reply in history.messages:
            is_delivered = history.ids[reply.seq] in delivered
            is_excused = reply.payload in own or (history.is_limited and may_have_left(concerning, reply))
            if is_delivered in possible_access(history, concerning, reply.sent, reply.acked):
                continue
            if is_delivered:
                self.report(f"{uid} got reply {reply.seq} of {name} as a stranger")
            elif not is_excused:
                self.report(f"{uid} MISSED reply {reply.seq} of {name}, sent at {reply.sent:.3f}")

    def commands(self, uid: str, channel: str, seqs: Iterable[int], history: History) -> None:
        """Check that a sync returned no command from a time when the user was not a member."""
        sent = {message.seq: message for message in history.messages}
        concerning = history.changes_of(uid)
        for seq in seqs:
            message = sent.get(seq)
            if message and possible_memberships(concerning, message.sent, message.acked) == {False}:
                self.report(f"{uid} got command {seq} of {channel} by sync as a stranger")


class Refusals(Checker):
    """A user who is certainly an unbanned member may send. A non-member or a banned user may not."""

    rule = "permission"

    def check(self, post: Post, history: History, bans: History, ban_reason: int) -> None:
        if post.trusted:
            return
        member = possible_access(history, history.changes_of(post.sender), post.sent, post.answered_at)
        banned = possible_memberships(bans.changes_of(post.sender), post.sent, post.answered_at)
        if post.refused == ban_reason:
            if True not in banned:
                self.report(f"{post.sender} was refused in {post.channel} as banned, and is not")
        elif post.refused and False not in member:
            self.report(f"{post.sender} was refused in {post.channel} with reason {post.refused}, being a member")
        if post.acked is not None and True not in member:
            self.report(f"{post.sender} sent to {post.channel} as a stranger")
        if post.acked is not None and False not in banned:
            self.report(f"{post.sender} sent to {post.channel} while banned")


# -- reads


class Reads(Checker):
    """A read reflects every write that was acknowledged before the read began."""

    rule = "linearizable reads"

    def members(self, history: History, uids: Iterable[str], seen: set[str], began: float, ended: float) -> None:
        for uid in uids:
            possible = possible_memberships(history.changes_of(uid), began, ended)
            if possible == {True} and uid not in seen:
                self.report(f"a read of members begun at {began:.3f} misses {uid}")
            if possible == {False} and uid in seen:
                self.report(f"a read of members begun at {began:.3f} shows {uid}, who is none")

    def newest(self, channel: str, must: int, seen: int, began: float) -> None:
        """must: the highest seq acknowledged before the read began."""
        if seen < must:
            self.report(f"a read of {channel} begun at {began:.3f} shows seq {seen}, {must} was acknowledged before")

    def history(self, channel: str, first: int, must: int, seqs: list[int], began: float) -> None:
        """seqs: of the messages that a read from seq `first` on has returned. must: as in `newest`."""
        if seqs != list(range(first, first + len(seqs))):
            self.report(f"a read of {channel} from seq {first} on, begun at {began:.3f}, shows {seqs}")
        self.newest(channel, must, max(seqs, default=0), began)


class Membership(Checker):
    """In a quiescent cluster, the stored members match the API responses."""

    rule = "membership"

    def check(
        self, node: int, channel: str, history: History, uids: Iterable[str], members: set[str], now: float
    ) -> None:
        for uid in uids:
            possible = possible_memberships(history.changes_of(uid), now, float("inf"))
            if (uid in members) not in possible:
                self.report(
                    f"node {node}: {uid} is{'' if uid in members else ' not'} a member of {channel}, unexpectedly"
                )


class Copies(Checker):
    """In a quiescent cluster, every slot's copy of a value equals the value in the owning slot."""

    rule = "copies"

    def check(self, node: int, what: str, home: object, copied: Sequence[object]) -> None:
        for slot, copy in enumerate(copied):
            if copy != home:
                self.report(f"node {node}, slot {slot}: {what} is {copy!r}, but the owning slot has {home!r}")


class Unread(Checker):
    """A conversation's unread count equals the count computed from the message log."""

    rule = "unread"

    def check(
        self, uid: str, channel: str, reported: int, read: int, last: int, own: Iterable[int], newest_own: bool
    ) -> None:
        """own: seqs that the user sent; newest_own: the newest message is theirs."""
        mine = max((seq for seq in own if seq <= last), default=0)
        expected = 0 if newest_own else max(0, last - max(read, mine))
        if reported != expected:
            self.report(
                f"{uid} has {reported} unread in {channel}, {expected} are (read {read}, own {mine}, last {last})"
            )


# -- sessions


class Presence(Checker):
    """In a quiescent cluster, the sessions in the log are those of the connected clients."""

    rule = "presence"

    def check(self, node: int, in_log: set[tuple[str, int, int]], held: set[tuple[str, int, int]]) -> None:
        """Each (uid, node, session number), of live incarnations."""
        for ghost in sorted(in_log - held):
            self.report(f"node {node} has the session {ghost}, whose client is not connected")
        for lost in sorted(held - in_log):
            self.report(f"node {node} does not know the session {lost}, whose client is connected")


class AudienceFits(Checker):
    """A node's audience of a channel consists of the members who are connected to that node."""

    rule = "audience"

    def check(self, node: int, uid: str, audience: set[str], members_of: set[str]) -> None:
        for channel in sorted(audience - members_of):
            self.report(f"node {node} would push {channel} to {uid}, who is no member")
        for channel in sorted(members_of - audience):
            self.report(f"node {node} would not push {channel} to {uid}, a member who is connected there")


class IsolatedNode(Checker):
    """A node that has been isolated for long has disconnected all its clients."""

    rule = "deaf"

    def check(self, node: int, alone_s: float, connected: Sequence[str]) -> None:
        for who in connected:
            self.report(f"{who} is still connected to node {node}, which was alone for {alone_s:.0f} s")


class Liveness(Checker):
    """After all faults are healed, the cluster makes progress within a time limit."""

    rule = "liveness"

    def waited(self, what: str, seconds: float) -> None:
        self.report(f"{what} not within {seconds:.0f} s after healing")
