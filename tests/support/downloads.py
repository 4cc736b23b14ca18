"""Keeps the developer's proxy for downloads only.

Scripts import this module too, so it is separate from `isolation`, whose import activates the port guard.
"""

import json
import os

_PROXY_VARIABLES = {f"{scheme}_proxy" for scheme in ("http", "https", "ws", "wss", "grpc", "all", "no")}
# Passes the developer's proxy settings on to the test processes.
_SAVED_PROXIES = "TEST_DOWNLOAD_PROXIES"


def hide_proxy_variables() -> None:
    proxies = {name: os.environ.pop(name) for name in list(os.environ) if name.lower() in _PROXY_VARIABLES}
    os.environ.setdefault(_SAVED_PROXIES, json.dumps(proxies))


def download_environment() -> dict[str, str]:
    """Return the variables for a package manager such as npm, which may need the developer's proxy."""
    return {**os.environ, **json.loads(os.environ.get(_SAVED_PROXIES, "{}"))}
