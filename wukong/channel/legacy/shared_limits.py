"""The limits of mutes and open reports in formats 3 to 10, which some users could use up for all others."""

from wukong.channel.schema import row_keys
from wukong.channel.schema.row_keys import read_channel_part
from wukong.channel.state import State, scan_page

MUTES_PER_CHANNEL = 10_000
REPORTS_PER_SLOT = 1_000
REPORTS_PER_CHANNEL = 250
REPORTS_PER_USER = 50
REPORTS_WHEN_CROWDED = 3
"""The second half of a slot's reports, and of a channel's, is for the calls of users who have fewer than this there."""


def has_room_for_report(state: State, part: bytes, uid: str, *, is_call: bool) -> bool:
    """Whether a user may add a report, with their own call or through the back end."""
    keys = [key for key, _ in scan_page(state, row_keys.COMPLAINT, b"\x00", REPORTS_PER_SLOT)[0]]
    raw, prefix = uid.encode(), row_keys.COMPLAINT + part
    own = [key for key in keys if key.endswith(raw) and read_channel_part(key, 1)[1] + 8 + len(raw) == len(key)]
    in_channel, own_in_channel = (sum(key.startswith(prefix) for key in some) for some in (keys, own))
    if len(own) >= REPORTS_PER_USER:
        return False
    if not is_call:
        return in_channel < REPORTS_PER_CHANNEL
    fits_slot = _is_within_share(len(keys), len(own), REPORTS_PER_SLOT)
    return fits_slot and _is_within_share(in_channel, own_in_channel, REPORTS_PER_CHANNEL)


def _is_within_share(count: int, own_count: int, limit_count: int) -> bool:
    return count < (limit_count if own_count < REPORTS_WHEN_CROWDED else limit_count // 2)
