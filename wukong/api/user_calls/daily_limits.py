"""The refusal of a call that exceeds one of the user's limits per day."""

from math import ceil

from wukong.channel.schema.replies import DAILY_LIMIT, Reply
from wukong.errors import RequestRefused
from wukong.limits import CALL_RETRY_AFTER_MS, MINUTE_MS


def refuse_at_daily_limit(reply: Reply, allowed: str) -> None:
    """Raise RequestRefused if apply has refused a command for a daily limit. allowed: such as "block 100 users"."""
    if reply.reason == DAILY_LIMIT:
        wait_ms = max(reply.retry_after_ms, CALL_RETRY_AFTER_MS)
        hours, minutes = divmod(ceil(wait_ms / MINUTE_MS), 60)
        text = f"daily limit reached: you can {allowed} in 24 hours; try again in {hours} h {minutes} min"
        raise RequestRefused(text, status=429, error_code="daily_limit", retry_after_ms=wait_ms)
