"""Which versions can share a cluster with this one, and what an operator does about older ones."""

import re
from typing import Final

OLDEST_PEER: Final = "0.16"
"""The previous release. A cluster is upgraded node by node only from that one."""
FULL_STOP_STEPS: Final = (
    "back up, stop all nodes, upgrade them and start them again (docs/upgrading.md#upgrade-from-015-or-older)"
)
OUTDATED_FRONT_ADVICE: Final = f"upgrade that front; if nodes are that old too, {FULL_STOP_STEPS}"


def version_order(version: str) -> tuple[list[int], bool, str]:
    """Sort key that puts 0.9.0 before 0.10.0.dev0, and that before 0.10.0."""
    release, development, _ = version.partition(".dev")
    return [int(number) for number in re.findall(r"\d+", release)], not development, version


def is_outdated(version: str) -> bool:
    """Whether a node or front of this version is refused."""
    return version_order(version) < version_order(f"{OLDEST_PEER}.0")
