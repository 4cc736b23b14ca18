"""Filtering of peers' messages, with a stub core that records the messages it receives."""

from typing import Any

import pytest

from tests.raft.manual_cluster import voters
from wukong.errors import DataError
from wukong.raft.filter import Message, MessageFilter
from wukong.raft.log import GroupLog, Member
from wukong.raft.reads import ReadRounds


class StubCore:
    """A core whose state never advances. delivered: the messages that passed the filter."""

    disk, cannot_lead = 0, False

    def __init__(self, *, term: int = 3, leader: bool = False, last: int = 8) -> None:
        self.node_id = 1
        self.log = GroupLog(0)
        self.log.set_members(voters(1, 2, 3))
        for index in range(2, last + 1):
            self.log.add(b"\x00", index, 1 if index < 6 else 2)
        self.log.pop_records()
        self.log.mark_durable(self.log.seq)
        self.is_leader = leader
        self.leader_id: int | None = 1 if leader else None
        self.term = term
        self.commit_index = 4
        self.peers: dict[int, Any] = {2: None, 3: None}
        self.learners: dict[int, Any] = {}
        self.may_vote = self.is_voter = True
        self.next: dict[int, int] = {2: 9, 3: 9}
        self.delivered: list[tuple[int, Message]] = []
        self.windows: list[tuple[str, int]] = []

    def next_index(self, node: int) -> int | None:
        return self.next.get(node)

    def deliver(self, node: int, message: Message, now: float) -> None:
        self.delivered.append((node, message))

    def acknowledge(self, node: int, index: int) -> None:
        self.windows.append(("answered", index))

    def restart_window(self, node: int) -> None:
        self.windows.append(("restart", node))

    def record_voter_match(self, node: int, index: int, now: float) -> None:
        self.delivered.append((node, {"next_node_idx": index + 1}))
        self.next[node] = max(self.next[node], index + 1)

    def postpone_election(self, after_s: float, now: float) -> None:
        self.windows.append(("postpone", round(after_s * 1000)))

    def record_learner_match(self, node: int, index: int) -> None:
        self.windows.append(("learner match", index))

    def reset_learner(self, node: int, index: int) -> None:
        self.windows.append(("learner reset", index))


class Harness:
    def __init__(self, **options: Any) -> None:
        self.core = StubCore(**options)
        self.sent: list[tuple[int, Message]] = []
        self.filter = MessageFilter(
            self.core,
            lambda node, message: self.sent.append((node, message)),
            ReadRounds(limit_count=10, timeout_s=1.0, first_id=1),
            election_min_s=0.5,
            now=100.0,
        )

    def receive(self, node: int, **message: Any) -> None:
        self.filter.incoming(node, message)

    @property
    def reached(self) -> list[Message]:
        return [message for _, message in self.core.delivered]


def append(prev: int, prev_term: int, *entries: tuple[bytes, int, int], **more: Any) -> Message:
    message = {
        "type": "append_entries",
        "term": 3,
        "commit_index": 99,
        "rid": 7,
        "prevLogIdx": prev,
        "prevLogTerm": prev_term,
        "entries": [list(entry) for entry in entries],
    }
    return message | more


# -- shape


MALFORMED: list[Message] = [
    {},
    {"type": None},
    {"type": ["append_entries"]},
    {"type": "apply_command", "command": b""},
    {"type": "status"},
    {"type": "append_entries"},
    {"type": "append_entries", "term": "3", "commit_index": 1, "rid": 0},
    {"type": "append_entries", "term": 3, "commit_index": 1},
    {"type": "append_entries", "term": True, "commit_index": 1, "rid": 0},
    append(8, 2) | {"entries": None},
    append(8, 2) | {"entries": [None]},
    append(8, 2) | {"entries": [[b"\x00", 9]]},
    append(8, 2) | {"prevLogTerm": None},
    append(8, 2, (b"", 9, 3)),
    append(8, 2, (b"\x00", 10, 3)),
    append(8, 2, (b"\x00", 9, 1)),
    append(8, 2, (b"\x00", 9, 4)),
    append(8, 2, (b"\x00", 9, 3), (b"\x00", 9, 3)),
    append(8, 2) | {"entries": [["text", 9, 3]]},
    {"type": "response_vote", "term": 3.0},
    {"type": "next_node_idx", "term": 3, "next_node_idx": 4, "success": 1, "reset": False, "rid": 0},
    {"type": "request_vote", "term": 4, "last_log_index": 4, "last_log_term": 1},
    {"type": "read_round", "term": 3, "id": "x"},
]


@pytest.mark.parametrize("message", MALFORMED, ids=[str(message)[:60] for message in MALFORMED])
def test_malformed_messages_are_dropped(message: Message) -> None:
    harness = Harness()
    harness.filter.incoming(2, message)
    assert (harness.core.delivered, harness.sent) == ([], [])


# -- entries


def test_known_entries_never_reach_the_core() -> None:
    harness = Harness()
    harness.receive(2, **append(3, 1, (b"\x00", 4, 1), (b"\x00", 5, 1)))
    (beat,) = harness.reached
    assert "prevLogIdx" not in beat
    assert beat["commit_index"] == 5
    ((_, answer),) = harness.sent
    assert (answer["next_node_idx"], answer["success"], answer["rid"]) == (6, True, 7)


def test_only_the_new_part_of_overlapping_entries_reaches_the_core() -> None:
    harness = Harness()
    harness.receive(2, **append(6, 2, (b"\x00", 7, 2), (b"\x00", 8, 2), (b"new", 9, 3)))
    (message,) = harness.reached
    assert (message["prevLogIdx"], message["prevLogTerm"], message["entries"]) == (8, 2, [(b"new", 9, 3)])
    assert message["commit_index"] == 9


def test_entries_that_conflict_replace_from_the_first_that_differs() -> None:
    harness = Harness()
    harness.receive(2, **append(4, 1, (b"\x00", 5, 1), (b"other", 6, 3)))
    (message,) = harness.reached
    assert (message["prevLogIdx"], message["prevLogTerm"], message["entries"]) == (5, 1, [(b"other", 6, 3)])


def test_replacing_a_committed_entry_stops_the_process() -> None:
    harness = Harness()
    with pytest.raises(DataError, match=r"committed up to 4.* rolled back .* save a copy of its data directory"):
        harness.receive(2, **append(2, 1, (b"other", 3, 2)))


@pytest.mark.parametrize(
    ("prev", "prev_term", "expected"),
    [(12, 3, 9), (8, 3, 6), (5, 2, 5)],
    ids=["log too short", "start of the conflicting term", "not below the commit index"],
)
def test_a_mismatch_is_answered_with_the_index_to_resume_from(prev: int, prev_term: int, expected: int) -> None:
    harness = Harness()
    harness.receive(2, **append(prev, prev_term))
    (beat,) = harness.reached
    assert beat["commit_index"] == 0
    ((_, answer),) = harness.sent
    assert (answer["reset"], answer["success"], answer["next_node_idx"]) == (True, False, expected)


def test_entries_before_the_base_count_as_known() -> None:
    harness = Harness()
    harness.core.log.trim(4)
    harness.receive(2, **append(1, 0, (b"\x00", 2, 1), (b"\x00", 3, 1)))
    harness.receive(2, **append(2, 1, (b"\x00", 3, 1), (b"\x00", 4, 1), (b"\x00", 5, 1)))
    assert [answer["next_node_idx"] for _, answer in harness.sent] == [4, 6]
    assert all("prevLogIdx" not in message for message in harness.reached)


def test_a_second_leader_of_the_term_stops_the_process() -> None:
    harness = Harness(leader=True)
    with pytest.raises(DataError, match=r"two leaders in term 3.* rolled back"):
        harness.receive(2, **append(8, 2))


# -- answers


def answer(next_index: int, *, term: int = 3, success: bool = True, reset: bool = False, rid: int = 0) -> Message:
    return {
        "type": "next_node_idx", "term": term, "next_node_idx": next_index,
        "success": success, "reset": reset, "rid": rid,
    }  # fmt: skip


def test_an_answer_of_a_higher_term_ends_the_leadership() -> None:
    harness = Harness(leader=True)
    harness.receive(2, **answer(9, term=5))
    (message,) = harness.reached
    assert (message["type"], message["term"], message["last_log_index"]) == ("request_vote", 5, -1)


def test_an_answer_does_not_claim_more_than_the_log_holds() -> None:
    harness = Harness(leader=True)
    harness.receive(2, **answer(500))
    assert [message["next_node_idx"] for message in harness.reached] == [9]


# -- elections


def vote_request(term: int, *, transfer: bool = False) -> Message:
    return {"type": "request_vote", "term": term, "last_log_index": 99, "last_log_term": 9, "transfer": transfer}


def test_during_a_leader_lease_only_a_transfer_gets_a_vote_in_a_new_term() -> None:
    harness = Harness()
    harness.receive(2, **append(8, 2))
    harness.core.delivered.clear()
    harness.filter.now += 0.4
    harness.receive(3, **vote_request(4))
    assert harness.reached == []
    harness.receive(3, **vote_request(4, transfer=True))
    harness.filter.now += 0.2
    harness.receive(3, **vote_request(4))
    assert len(harness.reached) == 2


@pytest.mark.parametrize(
    ("term", "last", "has_lease", "granted"),
    [
        (3, (2, 8), False, True),
        (3, (2, 7), False, False),
        (3, (1, 99), False, False),
        (2, (2, 8), False, False),
        (3, (2, 8), True, False),
    ],
)
def test_a_pre_vote_is_granted_like_a_vote_but_never_during_a_leader_lease(
    term: int, last: tuple[int, int], has_lease: bool, granted: bool
) -> None:
    harness = Harness()
    if has_lease:
        harness.receive(2, **append(8, 2))
        harness.sent.clear()
    harness.receive(3, type="pre_vote", term=term, last_log_term=last[0], last_log_index=last[1])
    (response,) = harness.sent
    assert response == (3, {"type": "pre_vote_answer", "asked_term": term, "granted": granted, "term": 3, "disk": 0})


def test_an_election_needs_a_majority_of_pre_votes_for_the_current_request() -> None:
    harness = Harness()
    assert not harness.filter.may_campaign()
    assert [node for node, _ in harness.sent] == [2, 3]
    harness.receive(2, type="pre_vote_answer", asked_term=3, granted=False, term=3)
    harness.receive(3, type="pre_vote_answer", asked_term=2, granted=True, term=3)
    harness.receive(9, type="pre_vote_answer", asked_term=3, granted=True, term=3)
    assert not harness.filter.may_campaign()
    harness.receive(3, type="pre_vote_answer", asked_term=3, granted=True, term=3)
    assert harness.filter.may_campaign()
    assert not harness.filter.may_campaign()  # the next election needs new pre-votes
    assert len(harness.sent) == 4


def test_pre_votes_of_half_of_the_voters_start_no_election() -> None:
    harness = Harness()
    harness.core.log.set_members(voters(1, 2, 3, 4))
    harness.core.peers[4] = None
    for node in (2, 3):
        assert not harness.filter.may_campaign()
        harness.receive(node, type="pre_vote_answer", asked_term=3, granted=True, term=3)
    assert harness.filter.may_campaign()


def test_unanswered_pre_votes_are_resent_after_half_an_election_timeout() -> None:
    harness = Harness()
    harness.filter.may_campaign()
    harness.filter.now += 0.2
    harness.filter.may_campaign()
    assert len(harness.sent) == 2
    harness.filter.now += 0.1
    harness.filter.may_campaign()
    assert len(harness.sent) == 4


def test_hints_of_a_higher_term_are_adopted_and_lower_ones_ignored() -> None:
    harness = Harness()
    harness.receive(2, type="term_hint", term=3)
    assert harness.reached == []
    harness.receive(2, type="term_hint", term=6)
    harness.receive(2, type="pre_vote_answer", asked_term=3, granted=False, term=7)
    assert [message["term"] for message in harness.reached] == [6, 7]


def test_timeout_now_is_accepted_only_from_the_leader() -> None:
    harness = Harness()
    harness.core.leader_id = 2
    harness.receive(3, type="timeout_now", term=3)
    harness.receive(2, type="timeout_now", term=2)
    assert harness.reached == []
    harness.receive(2, type="timeout_now", term=3)
    assert len(harness.reached) == 1
    harness.filter.outgoing(3, {"type": "request_vote", "term": 4})
    assert harness.sent[-1][1]["transfer"]
    harness.filter.outgoing(3, {"type": "request_vote", "term": 5})
    assert not harness.sent[-1][1]["transfer"]


# -- members


def test_answers_of_a_learner_move_its_own_position_and_do_not_reach_the_core() -> None:
    harness = Harness(leader=True)
    harness.core.learners = {4: None}
    harness.core.log.set_members((*voters(1, 2, 3), Member(4, 0, False)))
    harness.receive(4, **answer(7))
    harness.receive(4, **answer(3, success=False, reset=True))
    harness.receive(4, **answer(3, success=False, reset=True))  # response to the previous probe
    harness.receive(4, **answer(9, term=2))
    assert harness.core.windows == [("answered", 6), ("learner match", 6), ("restart", 4), ("learner reset", 3)]
    assert harness.reached == []


def test_answers_of_a_removed_learner_are_ignored() -> None:
    harness = Harness(leader=True)
    harness.receive(4, **answer(7))
    assert (harness.core.windows, harness.reached) == ([], [])


def test_a_non_voter_ignores_timeout_now() -> None:
    harness = Harness()
    harness.core.leader_id = 2
    harness.core.is_voter = False
    harness.receive(2, type="timeout_now", term=3)
    assert harness.reached == []


# -- simultaneous pre-votes


def pre_vote(last_index: int = 8, term: int = 3) -> Message:
    return {"type": "pre_vote", "term": term, "last_log_term": 2, "last_log_index": last_index}


def test_of_two_pre_candidates_the_longer_log_or_the_higher_id_takes_precedence() -> None:
    harness = Harness()
    harness.filter.may_campaign()
    harness.sent.clear()
    harness.core.node_id = 3
    harness.receive(2, **pre_vote())
    assert not harness.sent[-1][1]["granted"]
    harness.receive(2, **pre_vote(last_index=9))
    assert harness.sent[-1][1]["granted"]


def test_a_node_that_grants_a_pre_vote_postpones_its_own_election() -> None:
    harness = Harness()
    harness.filter.may_campaign()
    harness.receive(3, **pre_vote())
    assert harness.sent[-1][1]["granted"]
    assert harness.core.windows == [("postpone", 125)]
    harness.receive(2, type="pre_vote_answer", asked_term=3, granted=True, term=3)
    assert not harness.filter.may_campaign()  # the node has withdrawn its request


def test_a_node_that_repeats_its_pre_vote_request_gives_others_precedence() -> None:
    harness = Harness()
    harness.core.node_id = 9
    harness.filter.may_campaign()
    harness.filter.now += 0.3
    harness.filter.may_campaign()  # the first request got no response: the node may lack a majority
    harness.receive(2, **pre_vote())
    assert harness.sent[-1][1]["granted"]


def test_a_commit_notification_gets_no_response() -> None:
    harness = Harness()
    harness.receive(2, **append(8, 2), quiet=True)
    assert harness.sent == []
    harness.receive(2, **append(8, 2))
    assert len(harness.sent) == 1


def test_a_heartbeat_that_announces_a_snapshot_is_answered_with_the_local_commit_index() -> None:
    harness = Harness()
    message = append(8, 2)
    del message["prevLogIdx"]
    harness.receive(2, **message)
    _, response = harness.sent[-1]
    assert (response["success"], response["next_node_idx"]) == (True, harness.core.commit_index + 1)
