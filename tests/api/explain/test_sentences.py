"""Sentences of /message/explain for every case."""

import re
from typing import Any

import msgspec
import pytest

from wukong.api.explain.delivery_facts import SessionFacts
from wukong.api.explain.explanation import Explanation, NodeShape, UserFacts
from wukong.api.explain.recipients import Membership, MessageFacts, Sync
from wukong.api.explain.sentences import END_REASONS, HOOK_OUTCOMES, REASONS, add_sentences, describe_change
from wukong.api.monitoring.pre_send_hook_log import HookRequestFacts
from wukong.api.monitoring.problem import Sentence
from wukong.channel.messages.messages import ERASED
from wukong.channel.schema.effects import Change, ChangedMessage
from wukong.constants import LOCKED
from wukong.static import CONSOLE_DIRECTORY

SENT_MS = 1_795_570_109_829
MEMBERSHIP = Membership(from_log_index=812, from_seq=3, from_ms=(SENT_MS - 9, SENT_MS - 9))
ENDED = msgspec.structs.replace(MEMBERSHIP, until_log_index=900, until_seq=7, until_ms=(SENT_MS - 5, SENT_MS - 1))
UNREAD = Sync(way="conversation", from_seq=4)
READ = Sync(way="conversation", from_seq=9, done=True)
PUSHED = {"pushed_ms": SENT_MS + 2}
ACKNOWLEDGED = {**PUSHED, "acknowledged_ms": SENT_MS + 29}


def session(**changes: Any) -> SessionFacts:
    return SessionFacts(**{"node": 2, "session": 5, "device_flag": 1, "opened_ms": SENT_MS - 1_000, **changes})


def explanation(message: MessageFacts, node: NodeShape, **fields: Any) -> Explanation:
    answer = Explanation(
        channel_id="g", channel_type=2, command=False, message=message, nodes=[node], counts=None, **fields
    )
    add_sentences(answer)
    return answer


def explain(*, stored: bool = True, covers: bool = True, **changes: Any) -> UserFacts:
    facts = {"uid": "bob", "recipient": True, "why": "member", "sync": UNREAD, **changes}
    message = MessageFacts(message_id=77, message_seq=8, stored=stored, sent_ms=SENT_MS)
    return explanation(message, NodeShape(node=1, covers=covers), users=[UserFacts(**facts)]).users[0]


RESULTS: list[tuple[dict[str, Any], str, str]] = [
    ({"sessions": [session(**ACKNOWLEDGED)]}, "good", "Delivered {first_at} to {devices}"),
    ({"sender": True}, "good", "Sent it"),
    ({"sync": READ}, "good", "Read or acknowledged"),
    ({"sessions": [session(**PUSHED)]}, "warning", "Pushed {first_at} to {devices}, not acknowledged"),
    ({"recipient": False, "why": "removed_before", "sync": None}, "", "Not delivered: {why}"),
    ({"recipient": None, "why": "joined_later", "sync": READ}, "", "Most likely not delivered: {why}"),
    ({"recipient": None, "why": "no_member", "sync": None, "covers": False}, "", "Unknown: {why}"),
    ({"covers": False}, "warning", "Unknown whether it was pushed; comes with the next sync"),
    ({"sessions": [session(known=False)], "sync": Sync(way="none")}, "warning", "Unknown whether it was pushed"),
    ({"sync": Sync(way="none"), "stored": False}, "error", "Not delivered: neither pushed nor stored"),
    (
        {"sync": Sync(way="history")},
        "error",
        "Not delivered: it was not pushed, and the channel is not in their chat list",
    ),
    ({"sessions": [session()]}, "warning", "Not delivered yet: comes with the next sync"),
    ({}, "warning", "Not delivered yet: was not connected; comes with the next sync"),
]
DETAILS: list[tuple[dict[str, Any], list[str]]] = [
    ({"membership": MEMBERSHIP}, [REASONS["member"], "added {added_ms}, after seq {seq} (log index {index})"]),
    ({"membership": ENDED}, ["removed {removed_ms}, after seq {seq}"]),
    ({"earlier": ENDED}, ["was a member before, until seq {seq}"]),
    ({"why": "no_member", "recipient": False}, ["it is a one-to-one chat between other users"]),
    ({"certain": False}, ["records of former members are kept for a limited time"]),
    ({"denied": True}, ["on the denylist now: cannot send, but still receives"]),
    ({"blocks_sender": True}, ["blocks the sender now: in groups, their app may hide the message"]),
    ({"system": True}, ["a system account: may send anywhere"]),
    (
        {"sessions": [session(**ACKNOWLEDGED)]},
        [
            "{device} on node {node}: pushed {pushed_ms}, acknowledged {acknowledged_ms}",
            "not read yet: the next sync also returns it, starting at seq {seq}",
        ],
    ),
    (
        {"sessions": [session(**PUSHED, repeated_ms=[SENT_MS + 60_002])]},
        [
            "{device} on node {node}: pushed {pushed_ms}, not acknowledged",
            "{device} on node {node}: repeated {repeated_count} times, last {last_ms}",
        ],
    ),
    ({"sessions": [session(**PUSHED)], "stored": False}, ["{device} on node {node}: pushed {pushed_ms}"]),
    (
        {"sessions": [session(known=False, state="lost", why="node_ended")]},
        [
            "{device} on node {node}: connected {opened_ms}; its pushes are no longer known",
            "{device} on node {node}: ended: {why}",
        ],
    ),
    (
        {"sessions": [session(**PUSHED, state="ended", why="slow", ended_ms=SENT_MS + 9)]},
        ["{device} on node {node}: ended {ended_ms}: {why}"],
    ),
    ({"sessions": [session()]}, ["{device} on node {node}: connected {opened_ms}; not pushed here"]),
    (
        {"sessions": [session()], "sender": True},
        ["{device} on node {node}: connected {opened_ms}; not pushed here: the sending session gets no push"],
    ),
    ({"sync": READ}, ["read or acknowledged"]),
    ({"sync": UNREAD}, ["the next sync returns it, starting at seq {seq}"]),
    ({"sync": Sync(way="none")}, ["not stored, so no sync contains it"]),
    ({"sync": Sync(way="history")}, ["only in the history: the channel is not in their chat list"]),
]


@pytest.mark.parametrize(("facts", "level", "template"), RESULTS)
def test_the_result_describes_the_outcome_of_the_delivery(facts: dict[str, Any], level: str, template: str) -> None:
    result = explain(**facts).result
    assert (result.level, result.template) == (level, template)


@pytest.mark.parametrize(("facts", "templates"), DETAILS)
def test_details_have_a_sentence_for_every_fact(facts: dict[str, Any], templates: list[str]) -> None:
    details = explain(**facts).details
    assert set(templates) <= {each.template for each in details}
    for each in details:
        assert set(re.findall(r"\{(\w+)\}", each.template)) == set(each.values), each


def test_sessions_at_other_times_are_apart() -> None:
    user = explain(sessions=[session(state="ended", ended_ms=SENT_MS - 9, why="idle")])
    assert [each.template.partition(": ")[2] for each in user.other_sessions] == [
        "connected {opened_ms}; not pushed here",
        "ended {ended_ms}: {why}",
    ]
    assert user.result.template == "Not delivered yet: was not connected; comes with the next sync"


def notes(node: NodeShape, *outcomes: str) -> list[Sentence]:
    question = {"node": 1, "by": "http://a/", "reason": 13, "took_ms": 12, "at_ms": 0, "from_uid": "", "message_id": 1}
    questions = [HookRequestFacts(**question, outcome=outcome, client_msg_no="") for outcome in outcomes]
    message = MessageFacts(message_id=77, message_seq=0, stored=False, sent_ms=SENT_MS)
    return explanation(message, node, users=[], questions=questions).notes


NODES = [NodeShape(node=1, answered=False), NodeShape(node=1, recording=False), NodeShape(node=1)]


def test_notes_have_the_results_of_hooks_and_the_gaps_in_the_records() -> None:
    assert [each.template for each in notes(NODES[0], *HOOK_OUTCOMES)[:-1]] == list(HOOK_OUTCOMES.values())
    gaps = [notes(node)[-1].template for node in NODES]
    assert len(set(gaps)) == len(NODES)
    assert notes(NodeShape(node=1, covers=True)) == []


CHANGES = {
    "Edited once, {last_at}.": (0, Change(7, 1, SENT_MS)),
    "Edited {edit_count} times, last {last_at}.": (0, Change(7, 2, SENT_MS)),
    "Recalled {recalled_at} by {uid}.": (ERASED, Change(7, 2, SENT_MS, "bob")),
    "Locked: its sender cannot edit or recall it.": (LOCKED, Change()),
    "Its content was erased.": (ERASED, Change(7, 2, SENT_MS)),
}


@pytest.mark.parametrize("template", CHANGES)
def test_a_changed_message_has_one_sentence_about_its_last_change(template: str) -> None:
    flags, change = CHANGES[template]
    fields: dict[str, Any] = dict.fromkeys(ChangedMessage.__struct_fields__, 0) | {"flags": flags, "change": change}
    assert [each.template for each in describe_change(ChangedMessage(**fields))] == [template]


def test_every_sentence_is_translated() -> None:
    folder = CONSOLE_DIRECTORY
    known = set(re.findall(r'^  "(.*?)": "', (folder / "zh.js").read_text(), re.MULTILINE))
    templates = {template for _, _, template in RESULTS} | {text for _, texts in DETAILS for text in texts}
    templates |= {each.template for node in NODES for each in notes(node, *HOOK_OUTCOMES)}
    assert (templates | {*REASONS.values(), *END_REASONS.values(), *CHANGES}) - known == set()
