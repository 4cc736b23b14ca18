"""Changes the cluster's settings when the configurations of all nodes agree on new values."""

import logging

import msgspec

from wukong.channel.commands import PutSettings
from wukong.channel.copies import decided_settings, settings_version
from wukong.cluster.configured_settings import Changes, ConfiguredSettings, find_agreed_changes
from wukong.cluster.reconciler import Context, Reconciler

log = logging.getLogger(__name__)

_RETRY_INTERVAL_S = 1.0


class SettingsAdoption(Reconciler):
    """Adopts the values on which all nodes agree, each setting for itself. Only the leader of slot 0 acts.

    An operator's `adopt` stores the values of one node, so it is never undone while that node keeps them."""

    def __init__(self, context: Context, own: ConfiguredSettings | None) -> None:
        super().__init__(context)
        self._own = own

    def step(self) -> None:
        if not self._groups.is_leader(0) or not (changes := self.expected_changes()):
            return
        state, peers = self._replica.states[0], self._peers
        # An unreachable node may return with any configuration.
        if not all(peers.is_reachable(node) and node in peers.node_infos for node in self._other_nodes()):
            return
        if decided_settings(state)[0] != settings_version(state):
            return  # an earlier change is still being copied
        settings = msgspec.structs.replace(state.settings, **changes, slot_count=len(self._replica.states))
        command = PutSettings(msgspec.msgpack.encode(settings))
        if self._proposer.propose("settings", 0, command, pause_s=_RETRY_INTERVAL_S):
            log.info("the cluster adopts the settings that all nodes now have: %s", ", ".join(changes))

    def expected_changes(self, slot: int = 0) -> Changes:
        """The changes of a slot's settings that this node asks for, and that no other node is known to oppose."""
        state = self._replica.states[slot]
        if self._own is None or not self._own.changes(state.settings) or not settings_version(state):
            return {}
        infos = filter(None, map(self._peers.node_infos.get, self._other_nodes()))
        others = [info.settings for info in infos]
        return {} if None in others else find_agreed_changes(state.settings, self._own, filter(None, others))

    def _other_nodes(self) -> set[int]:
        return self._nodes() - {self._peers.node_id}
