"""Validates Raft messages before they reach pysyncobj (the core), and adds PreVote and ReadIndex to it.

The core matches logs and counts votes and replies in ways that lose acknowledged entries (docs/design/raft.md). So it
only receives what it handles correctly: new entries directly after a prefix that was verified here; replies of the
present term, from voters, for entries that are durable here too; and one vote per voter and term. The filter itself
replies to duplicates, mismatches and heartbeats, and implements PreVote, term hints and ReadIndex.

The links authenticate the nodes of the cluster. Requests are processed for all of them, because a node may not know the
present voters yet (Raft dissertation, section 4.1.1); otherwise some clusters could never elect a leader again after a
membership change. Replies count only from voters. A node votes only if the log lists it with its present disk.

The filter does no I/O and has no clock: it passes outgoing messages to `emit`.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from wukong.errors import DataError
from wukong.raft.core import Message, RaftGroup
from wukong.raft.log import Entry
from wukong.raft.reads import ReadRounds

_NEVER = float("-inf")
_ANSWERS = frozenset(("next_node_idx", "response_vote", "pre_vote_answer", "read_round_answer"))
"""Messages that add up to majorities."""
_ROLLBACK_ADVICE = (
    "Nodes were probably rolled back to snapshots, or started from copies of their data directories. This node may "
    "have the only copy of acknowledged messages, so do not empty or replace it. Stop its service, save a copy of its "
    "data directory, and see docs/disk-snapshots.md#a-node-exits-after-a-rollback"
)


@dataclass(slots=True)
class _PreVote:
    """A running PreVote: a poll whether this node could win an election in the next term. Changes no durable state."""

    term: int
    started_at: float
    is_first: bool
    """Not a retry in the same term."""
    granted: set[int] = field(default_factory=set)


def committed_append(term: int, entries: list[Entry]) -> Message:
    """Build the message in which a term's leader sends committed entries. The first is only their predecessor."""
    _, index, entry_term = entries[0]
    return {
        "type": "append_entries",
        "term": term,
        "commit_index": entries[-1][1],
        "entries": entries[1:],
        "prevLogIdx": index,
        "prevLogTerm": entry_term,
        "rid": -1,  # none of the leader's probes, so a refusal resets nothing
    }


class MessageFilter:
    """Checks and answers the Raft messages of one group, and passes to pysyncobj only those it handles correctly.

    The owner sets `now`, in monotonic seconds, before each call."""

    def __init__(
        self,
        core: RaftGroup,
        emit: Callable[[int, Message], None],
        reads: ReadRounds,
        election_min_s: float,
        now: float,
    ) -> None:
        self.now = now
        self.last_contact_at = _NEVER
        """Time of the last message from a leader; minus infinity if there was none."""
        self.installing = False
        """Whether a snapshot is being installed. Meanwhile, no entries are accepted."""
        self.accepts_entries = True
        """False while the disk is full."""
        self._core = core
        self._emit = emit
        self._reads = reads
        self._election_min_s = election_min_s
        self._is_leader_disconnected = False  # the link broke after the leader's last message
        self._pre_vote: _PreVote | None = None
        self._votes: set[tuple[int, int]] = set()  # (term, node)
        self._probe_ids: dict[int, int] = {}  # leader: node -> how often its next index was reset
        self._acked: dict[int, int] = {}  # leader: node -> last index that it has and that may not be durable here
        self._current_probe_id = 0
        self._transfer_term = -1
        self._handlers: dict[str, tuple[Callable[[int, Message], None], dict[str, type]]] = {
            "append_entries": (self._on_append_entries, {"term": int, "commit_index": int}),
            "next_node_idx": (
                self._on_append_reply,
                {"term": int, "next_node_idx": int, "success": bool, "reset": bool, "rid": int},
            ),
            "request_vote": (
                self._on_vote_request,
                {"term": int, "last_log_index": int, "last_log_term": int, "transfer": bool},
            ),
            "response_vote": (self._on_vote, {"term": int}),
            "timeout_now": (self._on_timeout_now, {"term": int}),
            "pre_vote": (self._on_pre_vote, {"term": int, "last_log_index": int, "last_log_term": int}),
            "pre_vote_answer": (self._on_pre_vote_answer, {"asked_term": int, "granted": bool, "term": int}),
            "term_hint": (self._on_term_hint, {"term": int}),
            "read_round": (self._on_read_round, {"term": int, "id": int}),
            "read_round_answer": (self._on_read_round_answer, {"term": int, "id": int}),
            "read": (self._on_read, {"id": int}),
            "read_answer": (self._on_read_answer, {"id": int, "index": int}),
        }

    # -- messages of this node

    def outgoing(self, node: int, message: Message) -> None:
        """Send a Raft message that pysyncobj has created, after adding term, disk or probe id as its type needs."""
        kind = message["type"]
        if kind == "append_entries":
            message["rid"] = self._probe_ids.get(node, 0)
        elif kind == "next_node_idx":
            message["term"] = self._core.term
            message["rid"] = self._current_probe_id
            message["disk"] = self._core.disk
        elif kind == "response_vote":
            message["disk"] = self._core.disk
        elif kind == "request_vote":
            self._votes.clear()
            self._probe_ids.clear()
            self._acked.clear()
            message["transfer"] = self._transfer_term == message["term"]
        self._emit(node, message)

    def may_campaign(self) -> bool:
        """Run a PreVote after the election timeout: poll the voters, and return True once a majority would elect us."""
        core, running = self._core, self._pre_vote
        if running and running.term == core.term and self.now - running.started_at < self._election_min_s / 2:
            if not self._is_majority(len(running.granted)):
                return False
            self._pre_vote = None
            return True
        self._pre_vote = _PreVote(core.term, self.now, is_first=running is None or running.term != core.term)
        request = {
            "type": "pre_vote",
            "term": core.term,
            "last_log_index": core.log.last_index,
            "last_log_term": core.log.last_term,
        }
        for node in sorted(core.peers):
            self._emit(node, dict(request))
        return False

    def leader_disconnected(self) -> None:
        """Allow votes for other candidates at once, because the link to the leader has broken."""
        self._is_leader_disconnected = True

    def on_log_durable(self) -> None:
        """After a write to the leader's disk, count the followers' acknowledgements that had arrived before it."""
        core = self._core
        if core.is_leader:
            for node in list(self._acked):
                self._count_acknowledged(node)

    def start_reads(self) -> None:
        """Start a ReadIndex round for the waiting reads, or fail them if this node is no longer the leader.

        A leader starts a round only once it has committed an entry of its own term."""
        core = self._core
        if not core.is_leader:
            self._reads.fail_own_rounds()
            return
        commit = core.commit_index
        if core.log.term_at(commit) == core.term:
            round_id = self._reads.start_round(core.term, commit, self.now)
            for node in sorted(core.peers):
                self._emit(node, {"type": "read_round", "term": core.term, "id": round_id})
            if not core.peers:
                self._reads.confirm_round(core.node_id, round_id, core.term, self._is_majority)

    def expire_reads(self) -> None:
        """In each tick with waiting reads, fail those that timed out or whose leader has changed."""
        core = self._core
        self._reads.expire(core.term if core.is_leader else None, core.leader_id, self.now)

    # -- messages of other nodes

    def incoming(self, node: int, message: Message) -> None:
        """Validate a Raft message from another node, and run the handler of its type.

        Malformed messages are dropped."""
        kind = message.get("type")
        if type(kind) is not str or kind not in self._handlers:
            return
        if kind in _ANSWERS and not self._is_from_member(node, kind, message.get("disk", 0)):
            return
        handler, fields = self._handlers[kind]
        for name, field_type in fields.items():
            if type(message.get(name)) is not field_type:
                return
        handler(node, message)

    def _is_from_member(self, node: int, kind: str, disk: object) -> bool:
        """Whether a reply comes from a member with the disk that the log lists.

        Replies of a node with a new disk do not count until the log lists that disk: the node has forgotten its earlier
        votes, and a leader that was deposed by such a vote could commit with these replies."""
        core = self._core
        if node not in core.peers and not (kind == "next_node_idx" and node in core.learners):
            return False
        return type(disk) is int and core.log.member(node, disk) is not None

    def _is_majority(self, others: int) -> bool:
        """Whether this node and this number of other voters form a majority."""
        return 2 * (others + 1) > len(self._core.peers) + 1

    def _deliver(self, node: int, message: Message) -> None:
        self._core.deliver(node, message, self.now)

    def _send_append_reply(
        self, node: int, next_index: int, rid: int, *, success: bool = False, reset: bool = False
    ) -> None:
        if success and not self._core.cannot_lead:
            # Entries are acknowledged when they are on disk. Meanwhile, the reply shows the leader that this node is
            # alive, unless the disk has stopped responding: a majority that cannot store entries is useless.
            next_index = min(next_index, self._core.log.durable_index + 1)
        answer = {
            "type": "next_node_idx",
            "next_node_idx": next_index,
            "success": success,
            "reset": reset,
            "term": self._core.term,
            "rid": rid,
            "disk": self._core.disk,
        }
        self._emit(node, answer)

    def acknowledge_snapshot(self, node: int, index: int) -> None:
        """Tell the leader that this node has everything up to a snapshot's index, by installing it or from its log."""
        self._send_append_reply(node, index + 1, 0, success=True)

    def _send_term_hint(self, node: int) -> None:
        """Tell a node the present term, because its message had an older one. The core would ignore it silently."""
        self._emit(node, {"type": "term_hint", "term": self._core.term})

    def _advance_term(self, node: int, term: int) -> None:
        """Adopt a higher term seen in another node's message, by giving pysyncobj a vote request it cannot grant."""
        if term > self._core.term:
            self._deliver(node, {"type": "request_vote", "term": term, "last_log_index": -1, "last_log_term": -1})

    def _leader_is_alive(self) -> bool:
        """Whether a leader was heard within the minimum election timeout, so that this node grants no votes.

        Always true on the leader itself, which steps down without contact to a majority."""
        if self._core.is_leader:
            return True
        return not self._is_leader_disconnected and self.now - self.last_contact_at < self._election_min_s

    # Leader: replies to entries

    def _on_append_reply(self, node: int, message: Message) -> None:
        core = self._core
        term = message["term"]
        if term != core.term or not core.is_leader:
            self._advance_term(node, term)  # a reply to a leader of an earlier term does not count
            return
        next_index = min(message["next_node_idx"], core.log.last_index + 1)
        learner = node in core.learners
        if message["success"]:
            core.acknowledge(node, next_index - 1)
            if learner:
                core.record_learner_match(node, next_index - 1)
                return
            self._acked[node] = max(self._acked.get(node, 0), next_index - 1)
            self._count_acknowledged(node)
        elif message["reset"] and message["rid"] == self._probe_ids.get(node, 0):
            self._probe_ids[node] = message["rid"] + 1
            core.restart_window(node)
            if learner:
                core.reset_learner(node, max(next_index, 1))
            else:
                self._deliver_append_reply(node, max(next_index, 1), reset=True)
        elif not learner:
            # A reply to an earlier probe or to a heartbeat only shows that the node is alive.
            self._deliver_append_reply(node, next_index, reset=False)

    def _count_acknowledged(self, node: int) -> None:
        core = self._core
        if node not in core.peers:
            del self._acked[node]
            return
        index = min(self._acked[node], core.log.durable_index)
        core.record_voter_match(node, index, self.now)
        if self._acked[node] == index:
            del self._acked[node]

    def _deliver_append_reply(self, node: int, next_index: int, *, reset: bool) -> None:
        message = {"type": "next_node_idx", "next_node_idx": next_index, "success": False, "reset": reset}
        self._deliver(node, message)

    # Follower: entries

    def _on_append_entries(self, node: int, message: Message) -> None:
        core = self._core
        term = message["term"]
        if term < core.term:
            self._send_term_hint(node)
            return
        if term == core.term and core.is_leader:
            raise DataError(
                f"slot {core.log.group} has two leaders in term {term}: this node and node {node}. {_ROLLBACK_ADVICE}"
            )
        entries = self._checked_entries(message)
        if entries is None:
            return
        self.last_contact_at = self.now
        self._is_leader_disconnected = False
        self._pre_vote = None
        if self.installing or not self.accepts_entries:
            self._deliver_heartbeat(node, term, 0)
            self._send_append_reply(node, 0, message["rid"])
            return
        if "prevLogIdx" not in message:
            # The leader announces a snapshot. It may be installed already, and only the reply was lost: repeat it.
            self._deliver_heartbeat(node, term, 0)
            self._send_append_reply(node, core.commit_index + 1, message["rid"], success=True)
            return
        self._append_new_entries(node, message, entries)

    def _checked_entries(self, message: Message) -> list[Entry] | None:
        """Validate and return the entries of an append_entries message; None if they are malformed.

        Malformed entries have gaps, falling terms or empty commands."""
        if type(message.get("rid")) is not int:
            return None
        if "prevLogIdx" not in message:
            return []
        index, term, raw = message["prevLogIdx"], message.get("prevLogTerm"), message.get("entries")
        if type(index) is not int or type(term) is not int or not isinstance(raw, list):
            return None
        entries: list[Entry] = []
        for item in raw:
            if not isinstance(item, (list, tuple)) or len(item) != 3:
                return None
            command, entry_index, entry_term = item
            index += 1
            if type(command) is not bytes or not command or entry_index != index or type(entry_term) is not int:
                return None
            if not term <= entry_term <= message["term"]:
                return None
            term = entry_term
            entries.append((command, entry_index, entry_term))
        return entries

    def _deliver_heartbeat(self, node: int, term: int, commit: int) -> None:
        """Pass pysyncobj only a heartbeat, in place of an append_entries message from which no entry is appended.

        It shows that the leader is alive and which index is committed.
        The commit index must not exceed the verified part of the log."""
        message = {"type": "append_entries", "term": term, "commit_index": commit, "serialized": None}
        self._deliver(node, message)

    def _append_new_entries(self, node: int, message: Message, entries: list[Entry]) -> None:
        core, log = self._core, self._core.log
        term, commit, rid = message["term"], message["commit_index"], message["rid"]
        prev, prev_term = message["prevLogIdx"], message["prevLogTerm"]
        base = log.base_index
        if prev < base:
            # Trimmed entries were committed, so they match the leader's.
            end = prev + len(entries)
            if end <= base:
                self._deliver_heartbeat(node, term, min(commit, end))
                self._send_append_reply(node, end + 1, rid, success=True)
                return
            entries = entries[base - prev :]
            prev, prev_term = base, log[0][2]
        if log.term_at(prev) != prev_term:
            self._deliver_heartbeat(node, term, 0)
            self._send_append_reply(node, self._conflict_start(prev), rid, reset=True)
            return
        known = 0
        for _, index, entry_term in entries:
            if log.term_at(index) != entry_term:
                break
            known += 1
        matched = prev + known
        fresh = entries[known:]
        if not fresh:
            # The core would truncate its log after entries that it already has.
            self._deliver_heartbeat(node, term, min(commit, matched))
            if message.get("quiet") is not True or entries:
                self._send_append_reply(node, matched + 1, rid, success=True)
            return
        if matched < core.commit_index:
            raise DataError(
                f"slot {log.group}: log entry {matched + 1} from node {node} conflicts with this node's log, which is "
                f"committed up to {core.commit_index}. {_ROLLBACK_ADVICE}"
            )
        self._current_probe_id = rid
        append = {
            "type": "append_entries",
            "term": term,
            "commit_index": min(commit, fresh[-1][1]),
            "entries": fresh,
            "prevLogIdx": matched,
            "prevLogTerm": log.term_at(matched),
        }
        self._deliver(node, append)

    def _conflict_start(self, prev: int) -> int:
        """After a log mismatch, the index to resend from: the end of this log, or the start of the mismatching term."""
        log = self._core.log
        if prev > log.last_index:
            return log.last_index + 1
        bad, index = log.term_at(prev), prev
        floor = max(log.base_index, self._core.commit_index)
        while index - 1 > floor and log.term_at(index - 1) == bad:
            index -= 1
        return index

    # Elections

    def _on_vote_request(self, node: int, message: Message) -> None:
        core = self._core
        term = message["term"]
        if term < core.term:
            self._send_term_hint(node)
        elif core.may_vote and (term == core.term or message["transfer"] or not self._leader_is_alive()):
            self._deliver(node, message)

    def _on_vote(self, node: int, message: Message) -> None:
        vote = (message["term"], node)
        if message["term"] == self._core.term and vote not in self._votes:
            self._votes.add(vote)
            self._deliver(node, message)

    def _on_timeout_now(self, node: int, message: Message) -> None:
        core = self._core
        if message["term"] == core.term and node == core.leader_id and core.is_voter:
            self._transfer_term = core.term + 1
            self._deliver(node, message)

    def _on_pre_vote(self, node: int, message: Message) -> None:
        core = self._core
        last = (core.log.last_term, core.log.last_index)
        granted = (
            core.may_vote
            and message["term"] >= core.term
            and (message["last_log_term"], message["last_log_index"]) >= last
            and not self._leader_is_alive()
            and not self._takes_precedence(node, (message["last_log_term"], message["last_log_index"]))
        )
        if granted:
            self._pre_vote = None
            core.postpone_election(self._election_min_s / 4, self.now)
        answer = {"type": "pre_vote_answer", "asked_term": message["term"], "granted": granted, "term": core.term}
        answer["disk"] = core.disk
        self._emit(node, answer)

    def _takes_precedence(self, node: int, last: tuple[int, int]) -> bool:
        """Whether to refuse another node's PreVote because this node runs its own, with a newer log or a higher id.

        When a leader fails, all nodes notice at once. Without an order, two nodes would both win their PreVote, split
        the votes and lose an election timeout. Applies only to the first PreVote of a term, because the preferred node
        may not reach a majority."""
        core, own = self._core, self._pre_vote
        if own is None or not own.is_first or self.now - own.started_at >= self._election_min_s / 2:
            return False
        return (core.log.last_term, core.log.last_index, core.node_id) > (*last, node)

    def _on_pre_vote_answer(self, node: int, message: Message) -> None:
        pre_vote = self._pre_vote
        if message["term"] > self._core.term:
            self._advance_term(node, message["term"])
        elif message["granted"] and pre_vote is not None and message["asked_term"] == pre_vote.term == self._core.term:
            pre_vote.granted.add(node)

    def _on_term_hint(self, node: int, message: Message) -> None:
        self._advance_term(node, message["term"])

    # Reads

    def _on_read_round(self, node: int, message: Message) -> None:
        answer = {"type": "read_round_answer", "term": self._core.term, "id": message["id"], "disk": self._core.disk}
        self._emit(node, answer)

    def _on_read_round_answer(self, node: int, message: Message) -> None:
        core = self._core
        if message["term"] > core.term:
            self._advance_term(node, message["term"])
        elif message["term"] == core.term and core.is_leader:
            self._reads.confirm_round(node, message["id"], core.term, self._is_majority)

    def _on_read(self, node: int, message: Message) -> None:
        """Answer a follower's ReadIndex request after the next round has confirmed the leadership; 0 if that fails."""

        def reply(index: int | None) -> None:
            self._emit(node, {"type": "read_answer", "id": message["id"], "index": index or 0})

        self._reads.join_next_round(reply)

    def _on_read_answer(self, node: int, message: Message) -> None:
        self._reads.complete_forwarded(node, message["id"], message["index"] or None)
