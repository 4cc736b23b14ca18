"""The `coverage` of /conversation/list, which tells whether `deletes` can bring a client's list up to date.

Removals leave a trace only while the settings are those of v3, and a restore or a forgotten user loses chats without
one. So a coverage has a time in seconds, and in its microseconds a stamp of these circumstances. A client with another
stamp, such as one from WuKongIM, has to replace its list. The nanoseconds are unused, because JavaScript rounds them.
"""

from hashlib import blake2b
from typing import Final

from wukong.api.data.slots import Slots
from wukong.channel.copies import settings_version
from wukong.channel.messages.changes import content_epoch
from wukong.channel.users.forgetting import forgotten_users
from wukong.limits import SECOND_MS

_STAMPS_COUNT: Final = 1_000_000
_NS_PER_STAMP: Final = 1_000


def present_stamp(slots: Slots) -> int:
    """The stamp of lists that are read after a barrier over all slots; 0 if some slot keeps no trace of removals."""
    states = slots.local_states
    if not all(state.settings.keeps_v3_lists for state in states):
        return 0
    facts = settings_version(states[0]), content_epoch(states[0]), forgotten_users(states[0]).last
    return 1 + int.from_bytes(blake2b(b"%d %d %d" % facts, digest_size=8).digest()) % (_STAMPS_COUNT - 1)


def build_coverage(complete_before_ms: int, stamp: int) -> int:
    """The coverage of a listing that has every change before a time."""
    return (complete_before_ms // SECOND_MS * _STAMPS_COUNT + stamp) * _NS_PER_STAMP


def covered_ms(coverage: int, stamp: int) -> int | None:
    """The time before which a client has every change; None unless its coverage has the present stamp."""
    seconds, its_stamp = divmod((coverage + _NS_PER_STAMP // 2) // _NS_PER_STAMP, _STAMPS_COUNT)
    return seconds * SECOND_MS if stamp and its_stamp == stamp and seconds >= 0 else None
