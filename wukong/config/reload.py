"""Configuration reload: decides which changed keys a running server applies at once."""

from wukong.config.keys import Config, config_keys


def apply_reload(running: Config, loaded: Config) -> tuple[Config, list[str]]:
    """After SIGHUP, return the running configuration with the new values of reloadable keys. Changes no component.

    Returns the new effective configuration, and a log line for each changed key.
    """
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
    return config, messages
