"""Decides which of the cluster's settings a node's configuration may change without an operator's `adopt`.

An omitted key stands for its default, unless that would end a protection. There is no I/O here.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Self

import msgspec

from wukong.channel.integrations import webhooks
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.config import Config, cluster_settings, config_keys
from wukong.config.keys import CLUSTER_SETTING_PATHS

Changes = dict[str, Any]  # any: the values of `Settings` by their field names

# Key -> whether its value is compared too. Secrets differ during a rotation, and URLs may name the node's own machine.
_NODE_PROTECTIONS = {
    "managerToken": False,
    "agent.webhook.httpAddr": False,
    "webhook.secret": False,
    "wukong.beforeSend": False,
    "wukong.clientChannelTypes": True,
    "wukong.retentionMaxAge": True,
    "wukong.sendsPerSecond": False,
    "wukong.tokenAudience": False,
    "wukong.webhookSecret": False,
}


class ConfiguredSettings(msgspec.Struct, frozen=True):
    """The cluster's settings as one node's configuration has them. The field names are sent to other nodes."""

    values: Settings
    omitted: tuple[str, ...] = ()
    """The fields of `values` that the configuration doesn't state."""

    @classmethod
    def of(cls, config: Config, slot_count: int) -> Self:
        # `tokenAuthOn: yes` is read as false, which nobody has asked for.
        stated = config.stated_paths - {slip.key_path for slip in config.slips}
        omitted = [name for name, paths in CLUSTER_SETTING_PATHS.items() if stated.isdisjoint(paths.split(" or "))]
        return cls(msgspec.convert(cluster_settings(config, slot_count), Settings), tuple(omitted))

    def differences(self, stored: Settings) -> Changes:
        """This configuration's values where they differ from the stored ones."""
        own = {name: getattr(self.values, name) for name in CLUSTER_SETTING_PATHS}
        return {name: value for name, value in own.items() if value != getattr(stored, name)}

    def changes(self, stored: Settings) -> Changes:
        """The differences that take effect by themselves."""
        kept = set(self.omitted_protections(stored))
        # A default must not lock out the users of data that has run without tokens either.
        kept |= {"token_auth_on"}.intersection(self.omitted)
        return {name: value for name, value in self.differences(stored).items() if name not in kept}

    def omitted_protections(self, other: Settings) -> Changes:
        """The values of `other` that protect more than the defaults of the keys that this configuration omits."""
        return {name: getattr(other, name) for name in self._find_weaker(other) if name in self.omitted}

    def _find_weaker(self, other: Settings) -> Iterator[str]:
        own = self.values
        keeps_webhook = own.webhook_on or "webhook_on" in self.omitted
        if keeps_webhook and other.webhook_on and _enabled_events(other) - _enabled_events(own):
            yield "webhook_events"
        if own.whitelist_off_of_person and not other.whitelist_off_of_person:
            yield "whitelist_off_of_person"
        if other.api_version == 3 != own.api_version:
            yield "api_version"
        for name in ("token_auth_on", "webhook_on", "idempotency_retention_ms", "no_persist_idempotency_retention_ms"):
            if getattr(own, name) < getattr(other, name):
                yield name


def _enabled_events(settings: Settings) -> set[int]:
    settings = msgspec.structs.replace(settings, webhook_on=True, format=NEWEST_FORMAT)
    return {kind for kind in webhooks.EVENT_NAMES if webhooks.is_enabled(settings, kind)}


def find_agreed_changes(stored: Settings, own: ConfiguredSettings, others: Iterable[ConfiguredSettings]) -> Changes:
    """Return the changes of the stored settings that all of these configurations ask for."""
    agreed = own.changes(stored)
    for other in others if agreed else ():
        wanted = other.changes(stored).items()
        agreed = {name: value for name, value in agreed.items() if (name, value) in wanted}
    return agreed


def node_protections(config: Config) -> tuple[str, ...]:
    """Name the protections that a node has. The cluster doesn't store these, so every node needs them."""
    names = []
    for key in config_keys():
        if key.path in _NODE_PROTECTIONS and (value := key.value_of(config)) != key.default:
            if _NODE_PROTECTIONS[key.path]:
                shown = sorted(set(value)) if isinstance(value, tuple) else key.value_type.show(value)
                names.append(f"{key.path}: {shown}")
            else:
                names.append(key.path)
    return tuple(names)
