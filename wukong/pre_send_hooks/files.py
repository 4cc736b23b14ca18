"""Finds the uploaded files that a message would publish, so that a hook can scan them wherever the payload has them."""

from typing import Final

from wukong.channel.messages.files.binding import is_upload_for
from wukong.channel.messages.files.ids import named_files, slot_of_file
from wukong.channel.messages.files.rows import FileState, read_file
from wukong.channel.schema.row_keys import channel_part
from wukong.errors import Unavailable
from wukong.node.node import Node
from wukong.pre_send_hooks.messages import HookFailed, HookRequest, NewFile

_UNSENT_STATES: Final = (FileState.RESERVED, FileState.RECEIVING, FileState.UNSENT)
"""An upload may end between the hook's response and the message's log entry."""


async def find_new_files(node: Node, request: HookRequest) -> list[NewFile]:
    """The files that storing a message would bind. Links to other messages' files are left out. Raises HookFailed."""
    if request.no_persist or request.is_cmd or request.reaction is True:
        return []
    slot = node.state_of(request.channel.id).slot
    if not (file_ids := [each for each in named_files(request.payload) if slot_of_file(each) == slot]):
        return []
    try:
        # Another node may have taken the upload.
        await node.barrier((slot,))
    except Unavailable:
        raise HookFailed("the message's attached files cannot be looked up right now; try again") from None
    part, rows = channel_part(request.channel), ((each, read_file(node.states[slot], each)) for each in file_ids)
    return [
        NewFile(file_id, row.size_bytes, row.media_type)
        for file_id, row in rows
        if row is not None and is_upload_for(row, part, request.from_uid)
        if row.state in _UNSENT_STATES or (row.state is FileState.RELEASED and row.seq == request.edited_seq)
    ]
