"""Refuses or warns at a start if a node's data or users' files would be lost with the container."""

from collections.abc import Mapping
from pathlib import Path

from wukong.cli.container.storage import IMAGE_ROOT, WUKONGIM_ROOT, has_server_files
from wukong.config import Address, Config
from wukong.config.values import is_loopback_url
from wukong.util.mounts import current_mounts, data_loss_reason, is_server_container, is_temporary_by_choice


def data_loss_refusals(config: Config, environ: Mapping[str, str]) -> list[str]:
    """Return why a site must not start: it would put new data or files where they are lost with the container."""
    if config.cluster.is_front or config.is_trial or not _has_site_settings(config):
        return []
    mounts = current_mounts()
    warnings = {config.data_dir: data_loss_warnings(config.data_dir, config.root_dir, environ)}
    if config.files_dir is not None:
        warnings.setdefault(config.files_dir, file_loss_warnings(config.files_dir, config.data_dir, environ))
    # A directory that is in use only gets the warning, because its server has to run while the data is saved.
    return [
        f"{warning}. For a test whose data may be lost, mount a tmpfs there"
        for directory, found in warnings.items()
        for warning in found
        if not is_temporary_by_choice(directory, mounts) and not has_server_files(directory)
    ]


def _has_site_settings(config: Config) -> bool:
    """Whether the operator has set up more than a trial. `is_site` holds for a bare `docker run` too."""
    external = config.external
    announced = filter(None, (external.tcp_addr, external.ws_addr, external.wss_addr))
    has_public_ip = not (external.is_ip_detected or Address(external.ip, 0).is_loopback)
    is_public = has_public_ip or config.wukong.trusted_proxies or not all(map(is_loopback_url, announced))
    has_tokens = (
        config.manager_token or config.has_token_keys or (config.token_auth_on and config.states("tokenAuthOn"))
    )
    return bool(config.file or has_tokens or is_public)


def data_loss_warnings(data_dir: Path, root_dir: Path, environ: Mapping[str, str]) -> list[str]:
    """At a node's start, return a warning for its log if its data would be lost with the container, else nothing."""
    mounts = current_mounts()
    if not is_server_container(environ) or not (reason := data_loss_reason(data_dir, mounts)):
        return []
    volume = root_dir if data_dir.is_relative_to(root_dir) else data_dir
    text = f"THE DATA WILL BE LOST: {data_dir} is {reason}, which `docker compose down` or an upgrade deletes. "
    if volume == IMAGE_ROOT and not data_loss_reason(WUKONGIM_ROOT, mounts):
        return [
            f"{text}A volume is mounted at {WUKONGIM_ROOT}: stop this container, copy the data there with `docker cp "
            f"CONTAINER:{data_dir} DIRECTORY`, and start it again"
        ]
    return [f"{text}Mount a directory or a named volume at {volume}, for example `-v wukong:{volume}`"]


def file_loss_warnings(files_dir: Path, data_dir: Path, environ: Mapping[str, str]) -> list[str]:
    """At a node's start, return a warning if users' files would be lost with the container, although its data stays."""
    mounts = current_mounts()
    reason = data_loss_reason(files_dir, mounts)
    if not is_server_container(environ) or not reason or data_loss_reason(data_dir, mounts):
        return []
    return [
        f"THE FILES WILL BE LOST: {files_dir} is {reason}, which `docker compose down` or an upgrade deletes. Mount a "
        "directory or a named volume there, or change wukong.files.dir"
    ]
