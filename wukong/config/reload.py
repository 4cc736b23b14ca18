"""Configuration reload: decides which changed keys a running server applies at once."""

from dataclasses import replace

from wukong.config.keys import Config, config_keys
from wukong.errors import ConfigError


def apply_reload(running: Config, loaded: Config) -> tuple[Config, list[str]]:
    """After SIGHUP, return the running configuration with the new values of reloadable keys. Changes no component.

    Returns the new effective configuration, and a log line for each changed key. Raises ConfigError.
    """
    if running.manager_token and not loaded.manager_token and not running.cluster.is_front:
        raise ConfigError(["managerToken: is now empty, so the API would need no token; set it, and reload again"])
    slips = list(loaded.slips)
    messages = []
    config = running
    for key in config_keys():
        old, new = key.value_of(running), key.value_of(loaded)
        if old == new:
            continue
        # Setting or removing cluster.secret changes where the node listens, which needs a restart.
        if key.is_reloadable and (key.path != "cluster.secret" or (old and new)):
            config = key.replace_value(config, new)
            messages.append(f"{key.path}: new value applied")
        else:
            messages.append(f"{key.path}: new value takes effect after a restart")
            slips += [slip for slip in running.slips if slip.key_path == key.path and slip not in slips]
    return replace(config, slips=tuple(slips)), messages
