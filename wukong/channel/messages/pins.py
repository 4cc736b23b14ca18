"""Pins and unpins messages (docs/reactions.md). A pin is a change of its message that keeps the version."""

from wukong.channel import row_keys
from wukong.channel.commands import PinMessage
from wukong.channel.effects import ExtraChanged
from wukong.channel.guards import subjects
from wukong.channel.integrations.webhooks import add_change_event
from wukong.channel.messages.access import Action, action_in_apply, check_command
from wukong.channel.messages.changes import Pin, check_target, read_pins, store_pinned
from wukong.channel.replies import TOO_MANY_PINS, Reply
from wukong.channel.row_keys import channel_part, seq_part
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import rule
from wukong.channel.state import State
from wukong.limits import MAX_PINS_PER_CHANNEL


def _pin_bound(state: State, c: PinMessage) -> Bound:
    part = channel_part(c.channel)
    pins = bounds.stored_row(state, row_keys.CHANGES + part + row_keys.PINS)
    return pins + bounds.stored_row(state, row_keys.MESSAGE + part + seq_part(c.seq))


@rule(PinMessage, bound=_pin_bound, subjects=lambda state, c: [subjects.value("pin", c.channel, c.seq)])
def pin_message(state: State, command: PinMessage) -> Reply:
    """Add a message to its channel's pins, or remove it from them."""
    part = channel_part(command.channel)
    message = check_target(state, part, command.seq, command.message_id)
    if isinstance(message, Reply):
        return message
    action = action_in_apply(state, Action.PIN, as_moderator=command.as_moderator)
    if refusal := check_command(state, command.channel, command.uid, command.check, action, message):
        return refusal
    if command.on == message.is_pinned:
        return Reply(duplicate=True)
    if command.on and len(read_pins(state, part)) >= MAX_PINS_PER_CHANNEL:
        return Reply(TOO_MANY_PINS)
    changed = store_pinned(state, part, message, Pin(command.seq, command.uid, state.now_ms) if command.on else None)
    state.effects.append(ExtraChanged(command.channel, "pin", changed))
    change = "pin" if command.on else "unpin"
    add_change_event(state, command.channel, change, command.uid, command.seq, message.message_id)
    return Reply()
