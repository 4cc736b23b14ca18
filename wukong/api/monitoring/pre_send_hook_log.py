"""Recent results and current state of this node's pre-send hooks, for /message/explain and the health checks."""

from collections.abc import Iterable
from typing import Annotated

import msgspec

from wukong.api.http.fields import CLIENT_MSG_NO
from wukong.channel.schema.ids import ChannelId
from wukong.config.pre_send_hooks import PreSendHookConfig
from wukong.pre_send_hooks.hook import OUTCOMES
from wukong.pre_send_hooks.pipeline import HookRecord, PreSendHooks
from wukong.util.metrics import quantile


class HookRequestFacts(msgspec.Struct, kw_only=True):
    """A request to a pre-send hook, and its result."""

    node: Annotated[int, "The node that sent the request"]
    by: Annotated[
        str,
        "The hook's entry in wukong.beforeSend, or the rule that rejected the message, such as "
        "wukong.clientChannelTypes",
    ]
    outcome: Annotated[
        str,
        "stored, changed, refused, failed (the hook did not respond) or unasked (the hook was skipped because it had "
        "not responded to earlier requests)",
    ]
    reason: Annotated[int, "Reason code if the message was rejected, as in the sender's SENDACK; otherwise 0"]
    took_ms: Annotated[int, "How long the hook took to respond"]
    at_ms: Annotated[int, "Time of the request, in unix ms"]
    from_uid: Annotated[str, "The uid of the sender"]
    client_msg_no: Annotated[str, CLIENT_MSG_NO]
    message_id: Annotated[int, "The id in the sender's SENDACK"]


class HookStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Health of a pre-send hook, as one node sees it."""

    name: str
    counts: dict[str, int]
    """Requests by outcome."""
    answer_ms: int
    """Median response time."""
    error: str
    """The last failure."""
    failing: bool
    """The node has stopped calling the hook for a while."""
    refuses: bool
    """Messages are refused while the hook fails."""


def hook_requests_of(
    records: Iterable[HookRecord], node: int, channel: ChannelId, message_id: int, client_msg_no: str
) -> list[HookRequestFacts]:
    """Find this node's recorded hook requests for a message, by its client_msg_no or id, for /message/explain.

    A refused message has an id too.
    """
    return [
        HookRequestFacts(
            node=node,
            by=record.hook,
            outcome=record.outcome,
            reason=record.reason,
            took_ms=record.took_ms,
            at_ms=record.at_ms,
            from_uid=record.from_uid,
            client_msg_no=record.client_msg_no,
            message_id=record.message_id,
        )
        for record in records
        if (
            (client_msg_no and record.client_msg_no == client_msg_no)
            or (message_id and record.message_id == message_id)
        )
        and record.channel == channel
    ]


def hook_statuses(hooks: PreSendHooks) -> list[HookStatus]:
    return [
        HookStatus(
            name=hook.name,
            counts={outcome: hook.counts[outcome] for outcome in OUTCOMES},
            answer_ms=round(1000 * (quantile(hook.response_s.bounds, hook.response_s.counts, 0.5) or 0)),
            error=hook.last_error,
            failing=hook.is_failing,
            refuses=hook.refuses_on_failure,
        )
        for hook in hooks.hooks
    ]


def find_absent_plugins(hooks: PreSendHooks, entries: Iterable[PreSendHookConfig]) -> dict[str, bool]:
    """The plugins that should check messages but don't, each with whether it holds messages back."""
    names = {hook.name for hook in hooks.hooks}
    return (
        {each.plugin: False for each in entries if each.plugin and each.plugin not in names}
        | {hook.name: hook.refuses_on_failure for hook in hooks.hooks if not hook.is_connected.is_set()}
        | dict.fromkeys(hooks.awaited_programs, True)
    )
