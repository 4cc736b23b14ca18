"""Refuses a start that would turn a protection off by accident, judging by what earlier starts recorded in node.json.

It never consults replicated state, because the decision must precede any contact with other nodes or clients.
"""

from pathlib import Path

from wukong.config import Config
from wukong.errors import DataError
from wukong.store.datadir import DataDir, read_info

# The number of the last start without slips. Earlier versions count their starts but leave this field unchanged, so it
# no longer matches after a rollback, during which a slip may have been added.
_CLEAN_START = "clean_start"
# The resolved paths of the data directory and the configuration file with which a public site last started.
_SITE = "site"


def find_refusals(config: Config) -> list[str]:
    """Return the reasons why a server must not start. Changes nothing, so that the next attempt is refused too."""
    if config.cluster.is_front:
        return []
    if refusal := explain_refused_trial(config):
        return [refusal]
    try:
        info = read_info(config.data_dir)
    except (DataError, OSError):
        return []  # opening the directory fails too, with better advice
    # Any other directory may belong to a site that is being upgraded. A restored one has had no start.
    is_strict = info is None or info.fields.get(_CLEAN_START, 0) == info.starts
    return [slip.text for slip in config.slips] if is_strict else []


def explain_refused_trial(config: Config) -> str:
    """Return an error text if this configuration would open a public site's data to anyone, and otherwise ""."""
    if config.file or config.token_auth_on or config.is_token_auth_specified or not config.cluster.is_single_node:
        return ""
    site = describe_public_site(config.data_dir)
    return site and (
        f"{site}. Without that configuration, anyone could log in as any user. Start the site's service or container "
        "instead, for example with `systemctl start wukong`"
    )


def describe_public_site(data_dir: Path) -> str:
    """Return a sentence about the public site that uses a data directory, or "" if there is none."""
    try:
        info = read_info(data_dir)
    except (DataError, OSError):
        return ""
    site = info.fields.get(_SITE) if info else None
    if not isinstance(site, dict) or site.get("data") != str(data_dir.resolve()):
        return ""
    source = f"the configuration file {site['file']}" if site.get("file") else "environment variables"
    return f"{site['data']} contains the data of a public site, which last started with {source}"


def record_clean_start(config: Config, directory: DataDir) -> None:
    """Make later starts refuse slips, if this one has none. Blocks for two fsyncs."""
    if not config.slips:
        directory.update(**{_CLEAN_START: directory.starts})


def record_site(config: Config, directory: DataDir) -> None:
    """Record whether a public site uses the directory. Blocks for two fsyncs if that has changed."""
    if config.token_auth_on and (config.wukong.trusted_proxies or config.public_client_addresses()):
        file = str(config.file.resolve()) if config.file else ""
        directory.update(**{_SITE: {"data": str(config.data_dir.resolve()), "file": file}})
    elif config.file:
        directory.update(**{_SITE: None})
