"""Describes the facts of /message/explain in sentences, which the command line and the console fill and translate."""

from collections.abc import Iterator

from wukong.api.explain.delivery_facts import SessionFacts
from wukong.api.explain.explanation import Explanation, NodeShape, UserFacts
from wukong.api.explain.recipients import Membership, MessageFacts, Sync
from wukong.api.monitoring.pre_send_hook_log import HookRequestFacts
from wukong.api.monitoring.problem import ERROR, GOOD, WARNING, Sentence, Value, sentence
from wukong.channel.messages.messages import is_erased
from wukong.channel.schema.effects import Message
from wukong.constants import LOCKED

_DEVICES = {0: "App", 1: "Web", 2: "PC"}
REASONS = {
    "member": "a member when it was sent",
    "implicit": "a member, because the channel id contains their uid",
    "named": "the sender named them as a recipient",
    "not_named": "the sender named other recipients",
    "joined_later": "added after the message",
    "removed_before": "removed before the message",
    "removed_after": "removed after the message; it is unknown since when they were a member",
    "no_member": "removed, or never a member",
    "pushed": "a node pushed it to them; their membership at that time is no longer on record",
    "not_kept": "the message is not stored, so the members at that time are unknown",
    "root_hidden": "the message that began this thread is hidden from them",
    "system_account": "the system account gets no pushes",
}
END_REASONS = {
    "slow": "it read too slowly",
    "idle": "it was idle for too long",
    "client_closed": "the client closed it",
    "connection_lost": "the connection was lost",
    "protocol_error": "it violated the protocol",
    "kicked": "it was logged out",
    "replaced": "the same device logged in again",
    "let_go": "the node asked it to reconnect",
    "token_ended": "its token expired",
    "fenced": "the node lost the connection to the cluster",
    "stopped": "the node was stopped",
    "node_ended": "its node stopped or restarted",
}
HOOK_OUTCOMES = {
    "stored": "{by} accepted it in {took} ms",
    "changed": "{by} changed it in {took} ms",
    "refused": "{by} refused it with reason {reason} in {took} ms",
    "failed": "{by} did not answer in {took} ms",
    "unasked": "{by} was skipped, because it had stopped responding",
}


def add_sentences(answer: Explanation) -> None:
    """Fill in the readable sentences (`notes`, each user's `result` and `details`) from an explanation's facts."""
    message, covers = answer.message, all(node.covers for node in answer.nodes)
    answer.notes += [_describe_hook(request) for request in answer.questions]
    answer.notes += [_describe_gap(node) for node in answer.nodes if not node.covers]
    if answer.thread_root_message_id:
        template = (
            "A reply to message {root}. Members, and the seqs of their joining and leaving, are those of its chat."
        )
        answer.notes.append(sentence(template, root=answer.thread_root_message_id))
    for user in answer.users:
        user.result = _result(user, message, covers=covers)
        connected = [session for session in user.sessions if _was_connected(session, message.sent_ms)]
        others = [session for session in user.sessions if session not in connected]
        user.details = [line for session in connected for line in _describe_session(session, user, message)]
        user.details += _describe_user(user)
        if user.sync is not None and (user.recipient or not user.sync.done):
            user.details.append(_describe_sync(user.sync, was_pushed=any(each.pushed_ms for each in user.sessions)))
        user.other_sessions = [line for session in others for line in _describe_session(session, user, message)]


def describe_change(message: Message) -> Iterator[Sentence]:
    """Write the sentences that say whether a stored message is locked, and was edited, recalled or erased."""
    if message.flags & LOCKED:
        yield sentence("Locked: its sender cannot edit or recall it.")
    if is_erased(message):
        yield sentence("Its content was erased.")
    elif (change := message.change) is None or not change.version:
        return
    elif change.revoker:
        yield sentence("Recalled {recalled_at} by {uid}.", recalled_at=change.at_ms, uid=change.revoker)
    elif change.version == 1:
        yield sentence("Edited once, {last_at}.", last_at=change.at_ms)
    else:
        yield sentence("Edited {edit_count} times, last {last_at}.", edit_count=change.version, last_at=change.at_ms)


def _describe_hook(request: HookRequestFacts) -> Sentence:
    level = WARNING if request.outcome in ("refused", "failed") else ""
    template = HOOK_OUTCOMES.get(request.outcome, request.outcome)
    return sentence(template, level, by=request.by, took=request.took_ms, reason=request.reason)


def _describe_gap(node: NodeShape) -> Sentence:
    """Write the sentence that says why the pushes of a node are unknown."""
    if not node.answered:
        return sentence("Node {node} is not responding, so its pushes are unknown.", WARNING, node=node.node)
    if not node.recording:
        return sentence("Node {node} does not record its pushes.", WARNING, node=node.node)
    return sentence("Node {node} no longer has all of its delivery records from that time.", WARNING, node=node.node)


def _result(user: UserFacts, message: MessageFacts, *, covers: bool) -> Sentence:
    """Write the sentence that says whether a user received the message.

    covers: all nodes still have their records of that time.
    """
    sync = user.sync
    if acknowledged := [session for session in user.sessions if session.acknowledged_ms]:
        first = min(session.acknowledged_ms for session in acknowledged)
        return sentence("Delivered {first_at} to {devices}", GOOD, first_at=first, devices=_devices(acknowledged))
    if user.hidden_by_import:
        return sentence("Will not be synced: it was hidden from them on the server that it was imported from")
    if user.sender:
        return sentence("Sent it", GOOD)
    if user.recipient and sync is not None and sync.done:
        return sentence("Read or acknowledged", GOOD)
    if pushed := [session for session in user.sessions if session.pushed_ms]:
        first = min(session.pushed_ms for session in pushed)
        template = "Pushed {first_at} to {devices}, not acknowledged"
        return sentence(template, WARNING, first_at=first, devices=_devices(pushed))
    if user.recipient is False:
        return sentence("Not delivered: {why}", why=_reason(user))
    # For a new member, all earlier messages count as read.
    if user.recipient is None and (sync is None or sync.done):
        is_likely = covers or user.why == "joined_later"
        return sentence("Most likely not delivered: {why}" if is_likely else "Unknown: {why}", why=_reason(user))
    if user.hidden:
        return sentence("Will not be synced: the chat's rules hide it from them", WARNING)
    connected = [session for session in user.sessions if _was_connected(session, message.sent_ms)]
    is_stored = sync is not None and sync.way != "none"
    if sync is not None and sync.way == "thread":
        if covers and all(session.known for session in connected):
            return sentence("Not delivered: it was not pushed, and no sync returns it", WARNING)
        is_stored = False
    if not covers or not all(session.known for session in connected):
        after = "; comes with the next sync" if is_stored else ""
        return sentence(f"Unknown whether it was pushed{after}", WARNING)
    if not is_stored:
        return sentence("Not delivered: neither pushed nor stored", ERROR)
    if sync is not None and sync.way == "history":
        return sentence("Not delivered: it was not pushed, and the channel is not in their chat list", ERROR)
    before = "" if connected else "was not connected; "
    return sentence(f"Not delivered yet: {before}comes with the next sync", WARNING)


def _reason(user: UserFacts) -> str:
    if user.why == "no_member" and user.recipient is False:
        return "it is a one-to-one chat between other users"
    return REASONS.get(user.why, user.why)


def _describe_user(user: UserFacts) -> Iterator[Sentence]:
    yield sentence(_reason(user))
    if user.membership is not None:
        yield from _describe_membership(user.membership)
    if user.earlier is not None and isinstance(user.earlier.until_seq, int):
        yield sentence("was a member before, until seq {seq}", seq=user.earlier.until_seq)
    if not user.certain:
        yield sentence("records of former members are kept for a limited time")
    if user.denied:
        yield sentence("on the denylist now: cannot send, but still receives")
    if user.blocks_sender:
        yield sentence("blocks the sender now: in groups, their app may hide the message")
    if user.moderator:
        yield sentence("a moderator of the chat now")
    if user.hidden and user.why != "root_hidden":
        yield sentence("cannot read it: the chat shows members only the messages since they last joined")
    if user.system:
        yield sentence("a system account: may send anywhere")


def _describe_membership(membership: Membership) -> Iterator[Sentence]:
    if membership.from_log_index:
        template = "added {added_ms}, after seq {seq} (log index {index})"
        added_ms = list(membership.from_ms)
        yield sentence(template, added_ms=added_ms, seq=membership.from_seq, index=membership.from_log_index)
    if isinstance(membership.until_ms, tuple) and isinstance(membership.until_seq, int):
        removed_ms = list(membership.until_ms)
        yield sentence("removed {removed_ms}, after seq {seq}", removed_ms=removed_ms, seq=membership.until_seq)


def _describe_session(session: SessionFacts, user: UserFacts, message: MessageFacts) -> Iterator[Sentence]:
    place: dict[str, Value] = {"device": _device(session), "node": session.node}
    if session.acknowledged_ms:
        what = "pushed {pushed_ms}, acknowledged {acknowledged_ms}"
    elif session.pushed_ms:
        what = "pushed {pushed_ms}, not acknowledged" if message.stored else "pushed {pushed_ms}"
    elif not session.known:
        what = "connected {opened_ms}; its pushes are no longer known"
    elif user.sender:
        what = "connected {opened_ms}; not pushed here: the sending session gets no push"
    else:
        what = "connected {opened_ms}; not pushed here"
    times = {name: getattr(session, name) for name in ("opened_ms", "pushed_ms", "acknowledged_ms") if name in what}
    yield Sentence(f"{{device}} on node {{node}}: {what}", {**place, **times})
    if session.repeated_ms:
        template = "{device} on node {node}: repeated {repeated_count} times, last {last_ms}"
        repeated = {"repeated_count": len(session.repeated_ms), "last_ms": session.repeated_ms[-1]}
        yield Sentence(template, {**place, **repeated})
    if session.state != "connected":
        why = END_REASONS.get(session.why, session.why)
        when = " {ended_ms}" if session.ended_ms else ""
        ended: dict[str, Value] = {"ended_ms": session.ended_ms} if session.ended_ms else {}
        yield Sentence(f"{{device}} on node {{node}}: ended{when}: {{why}}", {**place, **ended, "why": why})


def _describe_sync(sync: Sync, *, was_pushed: bool) -> Sentence:
    if sync.way == "none":
        return sentence("not stored, so no sync contains it")
    if sync.done:
        return sentence("read or acknowledged")
    if sync.way == "history":
        return sentence("only in the history: the channel is not in their chat list")
    if sync.way == "thread":
        return sentence("only in the thread's history")
    if sync.way == "replies":
        return sentence("Wukong's SDKs fetch it when they reconnect; other apps must open the thread")
    if was_pushed:
        return sentence("not read yet: the next sync also returns it, starting at seq {seq}", seq=sync.from_seq)
    return sentence("the next sync returns it, starting at seq {seq}", seq=sync.from_seq)


def _was_connected(session: SessionFacts, sent_ms: int) -> bool:
    """Whether the session was open when the message was sent, or received it later."""
    return session.pushed_ms > 0 or session.opened_ms <= sent_ms <= (session.ended_ms or sent_ms)


def _device(session: SessionFacts) -> str:
    return _DEVICES.get(session.device_flag, f"device {session.device_flag}")


def _devices(sessions: list[SessionFacts]) -> str:
    return ", ".join(dict.fromkeys(map(_device, sessions)))
