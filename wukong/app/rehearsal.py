"""Recognizes a trial on a site's data, such as a rehearsed restore, which must not call the site's bots.

Only bots have their addresses in the data. Webhooks, hooks and plugins come from the configuration.
"""

from typing import Final

from wukong.channel.cluster.last_backup import was_restored
from wukong.channel.state import State
from wukong.config import Config

WARNING: Final = (
    "bots are off, because this server runs a site's data without its configuration, as in a rehearsed restore. If "
    "this is the real server, set managerToken or tokenAuthOn: true, and restart it"
)


def is_rehearsal(config: Config, slot_0: State) -> bool:
    """Whether the data is restored or has required tokens, while nothing in the configuration suggests real users."""
    if config.is_site or config.manager_token or config.token_auth_on or not config.cluster.is_single_node:
        return False
    return slot_0.settings.token_auth_on or (was_restored(slot_0) and not config.file)
