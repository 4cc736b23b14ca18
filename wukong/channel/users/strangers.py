"""The flag `allow_stranger` of users, which lets anybody write to them although allowlists are on. Format 16.

A one-to-one chat can be in any slot, so each slot has a copy. Many users may set the flag, so the copies are not kept
in memory. They stay after a user is forgotten, and therefore have a digest in place of the uid.
"""

from wukong.channel.commands import PutCopy
from wukong.channel.copies import ALL_SLOTS, COPY_STRANGERS, propagate
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import V3_SENDERS_FORMAT
from wukong.channel.state import State


def set_allows_strangers(state: State, uid: str, *, on: bool, version: int = 0) -> int:
    """In the user's slot, store the flag and copy it, unless it was never on.

    version: that of the command's other copies. Returns the version of all its copies, or 0 if there are none."""
    if state.settings.format < V3_SENDERS_FORMAT:
        return version
    part = row_keys.routed_digest(uid)
    if not on and state.get(row_keys.STRANGERS + part) is None:
        return version
    value = bytes((on,))
    state.put(row_keys.STRANGERS + part, value)
    # Repeated requests copy again, because the first copies may still be on their way.
    version = version or state.next_version()
    propagate(state, version, ALL_SLOTS, PutCopy(COPY_STRANGERS, version, [], value + part))
    return version
