"""Finds the seq up to which a backup and the running cluster have had the same messages in a channel.

After a restore to an earlier time or a rollback of its disks, a cluster gives the lost seqs to new messages. The two
histories agree up to one seq, and differ from there on.
"""

from collections.abc import Callable
from typing import NamedTuple

from wukong.channel.messages.messages import stored_message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.cli.backup.restore_client import RestoreClient


class SharedHistory(NamedTuple):
    last_seq: int
    is_exact: bool = True
    """False if the cluster may also have had some later messages, which retention has deleted."""


async def find_shared_history(
    admin: RestoreClient,
    saved: State,
    channel: ChannelId,
    last_seq: int,
    read_fork: Callable[[], SharedHistory | None],
) -> SharedHistory:
    """Compare a backup's messages with those of the cluster, up to the last seq that both have reached.

    read_fork: returns what is known to be shared by the lineage of the backups, or None if it shows no fork.
    """
    stored_seq, low, high, seq = 0, 0, last_seq, last_seq
    # A binary search for the seq before the first difference. It starts at the end, because normally there is none.
    while low < high:
        stored = await admin.read_newest_message(channel, seq)
        twin = stored_message(saved, channel_part(channel), False, stored.message_seq) if stored else None
        if stored and twin and str(twin.message_id) != stored.message_id:
            high = stored.message_seq - 1
        else:
            low, stored_seq = seq, stored.message_seq if stored else 0
        seq = (low + high + 1) // 2
    if stored_seq == high:
        return SharedHistory(high)
    # Retention has deleted the messages that would show where the histories part.
    if (fork := read_fork()) is not None:
        return SharedHistory(max(stored_seq, min(fork.last_seq, high)), fork.is_exact or fork.last_seq >= high)
    return SharedHistory(high) if high == last_seq else SharedHistory(stored_seq, is_exact=False)
