"""The deadline for content that an erasure deletes with ordinary commands, such as reactions and dead letters."""

from wukong.api.data.slots import Slots
from wukong.channel.commands import EraseMessages
from wukong.channel.schema.ids import ChannelId


async def start_erasure_deadline(slots: Slots, channel: ChannelId) -> None:
    """Make all nodes purge the rows that were deleted in a channel's slot. It changes no row."""
    await slots.execute(channel.id, EraseMessages(channel, False, "", []))
