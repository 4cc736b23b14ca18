"""Binary search in a chat's history. No request finds a message by its id, but ids rise within a chat."""

from collections.abc import Awaitable, Callable, Sequence

from wukong.client.message import Message

Pull = Callable[[int, int], Awaitable[Sequence[Message]]]
"""Returns the messages after a seq, up to a limit."""


async def find_first_newer(pull: Pull, seqs: range, message_id: int) -> Message | None:
    """Return the first message among these seqs whose id is above `message_id`, or unknown."""
    # Often all messages are newer, so the first one is read first.
    found, low, high, seq = None, seqs.start, seqs.stop, seqs.start
    while low < high:
        rows = await pull(seq - 1, 1)
        if not rows or rows[0].message_seq >= high:
            high = seq
        elif 0 < rows[0].message_id <= message_id:
            low = max(seq, rows[0].message_seq) + 1
        else:
            found, high = rows[0], seq
        seq = (low + high) // 2
    return found
