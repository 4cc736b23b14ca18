"""One slot on an in-memory store, for tests that apply single commands."""

from tests.channel.steps import START_MS
from tests.support.memory_store import MemoryStore
from wukong.channel.commands import Command, Pack, PutSettings, decode_entry, encode_entry, encode_pack
from wukong.channel.machine import Outcome, apply_pack
from wukong.channel.messages.messages import messages_between
from wukong.channel.schema.effects import Effect, FanOut, Propagate
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import Settings, encode
from wukong.channel.state import State
from wukong.store.overlay import Overlay


class Slot:
    """One slot and one origin (node 1) with the clock now_ms.

    Its first two commands store the settings, with the newest log format unless `format` is given. With
    `has_settings=False` it is empty and in format 1, like a slot of a cluster that is being created."""

    def __init__(self, slot: int = 1, *, has_settings: bool = True, **settings: object) -> None:
        self.slot = slot
        self.store = MemoryStore()
        self.overlay = Overlay(self.store)
        self.state = State(slot, self.overlay.view(b"slot"))
        self.index = 0
        self.now_ms = START_MS
        self._counters: dict[tuple[int, int], int] = {}
        if has_settings:
            settings.setdefault("format", NEWEST_FORMAT)
            self.do(PutSettings(encode(Settings(**settings))))  # type: ignore[arg-type]
            self.deliver()

    def apply(self, pack: Pack) -> Outcome:
        self.index += 1
        return apply_pack(self.state, self.index, pack)

    def do(self, command: Command, *, node: int = 1, incarnation: int = 1) -> Reply:
        """Apply one command and return its reply."""
        counter = self._counters.get((node, incarnation), 0) + 1
        self._counters[node, incarnation] = counter
        (reply,) = self.apply(Pack(node, incarnation, counter, counter - 1, self.now_ms, [command])).replies
        return reply

    def effects(self) -> list[Effect]:
        effects = list(self.state.effects)
        self.state.effects.clear()
        return effects

    def deliver(self) -> list[Effect]:
        """Apply the copies requested by the effects to this slot, which stands for every other. Returns the other
        effects."""
        others: list[Effect] = []
        for effect in self.effects():
            if isinstance(effect, Propagate):
                (pack,) = decode_entry(encode_entry([encode_pack(1, 1, 1, 0, 0, [effect.command])]))
                self.do(pack.commands[0])
            else:
                others.append(effect)
        return others

    def restart(self) -> None:
        self.overlay.commit()
        self.state = State(self.slot, self.overlay.view(b"slot"))

    def rows(self) -> dict[bytes, bytes]:
        return dict(self.state.view.scan(b""))

    def pushed(self) -> list[str]:
        """Payloads of all fan-outs so far."""
        return [effect.message.payload.decode() for effect in self.state.effects if isinstance(effect, FanOut)]

    def texts(self, channel: ChannelId, *, is_cmd: bool = False) -> list[str]:
        """Payloads of the stored messages."""
        part = channel_part(channel)
        found = messages_between(self.state, part, is_cmd=is_cmd, first=1, last=1 << 40, limit=10_000)
        return [message.payload.decode() for message in found]
