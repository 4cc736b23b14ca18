"""Pins and unpins messages (docs/reactions.md). A pin is a change of its message that keeps the version."""

from wukong.channel.commands import PinMessage
from wukong.channel.guards import subjects
from wukong.channel.integrations.webhooks import add_change_event
from wukong.channel.messages.changes import Pin, check_target, read_pins, store_pinned
from wukong.channel.messages.messages import stored_message
from wukong.channel.messages.views.access import Action, access_of, action_in_apply, check_command
from wukong.channel.permissions import is_moderator
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import ExtraChanged, Message
from wukong.channel.schema.formats import FAIR_LIMITS_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import TOO_MANY_PINS, Reply
from wukong.channel.schema.row_keys import channel_part, seq_part
from wukong.channel.state import State
from wukong.limits import MAX_PINS_PER_CHANNEL


def _pin_bound(state: State, c: PinMessage) -> Bound:
    part = channel_part(c.channel)
    pins = bounds.stored_row(state, row_keys.CHANGES + part + row_keys.PINS)
    seqs = [c.seq] if (hidden := _displaced_message(state, c)) is None else [c.seq, hidden.message_seq]
    return bounds.total(pins + bounds.stored_row(state, row_keys.MESSAGE + part + seq_part(seq)) for seq in seqs)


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
    if (hidden := _displaced_message(state, command)) is not None:
        _set_pin(state, command.channel, hidden, "", on=False)
    elif command.on and len(read_pins(state, part)) >= MAX_PINS_PER_CHANNEL:
        return Reply(TOO_MANY_PINS)
    _set_pin(state, command.channel, message, command.uid, on=command.on)
    return Reply()


def _displaced_message(state: State, command: PinMessage) -> Message | None:
    """The message that loses its pin to a new one if the list is full: the first that is hidden from the user."""
    part = channel_part(command.channel)
    pins = read_pins(state, part)
    if not command.on or len(pins) < MAX_PINS_PER_CHANNEL or state.settings.format < FAIR_LIMITS_FORMAT:
        return None
    view = access_of(state, command.channel, command.uid)
    # Only calls hide the messages from before the user deleted the chat.
    first_seq, home_part = view.undeleted_seq if command.check else view.oldest_seq, view.home.part
    for pin in pins:
        # Otherwise a new account could push out the chat's rules by pinning its own messages.
        if pin.seq < first_seq <= command.seq and (view.is_moderator or not is_moderator(state, home_part, pin.uid)):
            return stored_message(state, part, False, pin.seq)
    return None


def _set_pin(state: State, channel: ChannelId, message: Message, uid: str, *, on: bool) -> None:
    seq = message.message_seq
    changed = store_pinned(state, channel_part(channel), message, Pin(seq, uid, state.now_ms) if on else None)
    state.effects.append(ExtraChanged(channel, "pin", changed))
    add_change_event(state, channel, "pin" if on else "unpin", uid, seq, message.message_id)
