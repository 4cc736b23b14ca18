"""The shared configuration: a wk.yaml that was written for one machine, and that all containers of a cluster mount.

The image replaces the file's root directory and listen addresses. Other values that cannot work in a container stop the
start. Variables are not checked, because the operator sets them for this container.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from wukong.config import Config
from wukong.config.keys import environment_name
from wukong.config.sources import DEFAULT_PREFIX, collect_settings
from wukong.config.values import is_loopback_url
from wukong.errors import ConfigError
from wukong.util import paths
from wukong.util.mounts import Mount, data_loss_reason, find_mount

PATH_VARIABLE: Final = "WUKONG_SHARED_CONFIG"
_REPLACED_KEYS: Final = ("rootDir", "httpAddr", "addr", "wsAddr", "manager.addr", "wukong.files.addr")


def find_file(environ: Mapping[str, str]) -> Path | None:
    """Return the shared configuration; None if it is missing or empty, as Compose leaves it without WUKONG_CONFIG."""
    path = environ.get(PATH_VARIABLE, "")
    try:
        # The server reports a directory, which Docker creates in place of a file that is missing on the host.
        is_in_use = paths.is_dir(path) or (paths.is_file(path) and os.path.getsize(path) > 0)
    except OSError:
        is_in_use = True  # the start reports that it cannot read the file
    return Path(path) if is_in_use else None


def adapt_environment(file: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment with which a server or a command in this container uses the file."""
    adapted = dict(environ)
    for name in map(environment_name, _REPLACED_KEYS):
        adapted[name] = environ.get(name) or environ.get(DEFAULT_PREFIX + name, "")
    # The chat demo bypasses tokens, so only the file may turn it on.
    adapted.pop(DEFAULT_PREFIX + environment_name("demo.on"), None)
    # A backup job needs the token even if it lacks other parts of the configuration, such as the keys of a bucket.
    adapted["WUKONG_TOKEN"] = environ.get("WK_MANAGERTOKEN") or _read_value(file, "managerToken")
    return adapted


def _read_value(file: Path, key: str) -> str:
    """Return a key's text in the file; "" if it has none, or has errors, which the server reports."""
    try:
        setting = collect_settings(file, {}, [], []).get(key.lower())
    except ConfigError:
        return ""
    return setting.raw.strip() if setting and isinstance(setting.raw, str) else ""


def find_faults(config: Config, environ: Mapping[str, str], mounts: Sequence[Mount]) -> Iterator[str]:
    """Yield the values of the file that work only on a single machine, each with what to change."""
    if config.cluster.is_front:
        return
    targets = {
        "webhook.httpAddr": [config.webhook.http_addr],
        "webhook.grpcAddr": [config.webhook.grpc_addr],
        "agent.webhook.httpAddr": [config.agent.webhook_http_addr],
        "datasource.addr": [config.datasource.addr],
        "wukong.beforeSend": [hook.url for hook in config.wukong.pre_send_hooks],
        "wukong.files.s3.endpoint": [config.wukong.files.s3.endpoint],
    }
    for key, urls in targets.items():
        if any(map(is_loopback_url, filter(None, urls))) and not environ.get(environment_name(key)):
            yield (
                f"{key}: a loopback address leads to this container itself. In wk.yaml, specify a host that "
                "containers can reach: the name of a service, or host.docker.internal for the machine that runs "
                f"Docker. If the program does share this container's network, set {environment_name(key)} instead"
            )
    directory = config.files_dir
    if directory is None or config.cluster.is_single_node or environ.get("WK_WUKONG_FILES_DIR"):
        return
    if data_loss_reason(directory, mounts) or find_mount(directory, mounts) == find_mount(config.data_dir, mounts):
        yield (
            f"wukong.files: the other nodes cannot read {directory}, but all nodes need the same file store. Configure "
            "a bucket (on Kubernetes, the Secret wukong-files), or mount a shared volume there: docs/kubernetes.md. To "
            "run without files, remove wukong.files.url"
        )


def find_warnings(file: Path, config: Config, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield the values of the file that have no effect in this container, each with what to change."""
    for key in ("managerToken", "backendToken"):
        variable = environment_name(key)
        if environ.get(variable) and _read_value(file, key) not in ("", environ[variable].strip()):
            yield (
                f"{key}: {variable} overrides the token in wk.yaml, so requests with the token from wk.yaml get 401. "
                "Remove the token from .env or from the Secret wukong, or put the same token into wk.yaml"
            )
    proxies = config.wukong.trusted_proxies
    if proxies and all(each.is_loopback for each in proxies) and not environ.get("WK_WUKONG_TRUSTEDPROXIES"):
        yield (
            "wukong.trustedProxies: a loopback address does not match a proxy outside this container, so all clients "
            "appear with the proxy's address. In wk.yaml, add the network from which your proxy or Ingress connects"
        )
