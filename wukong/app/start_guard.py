"""Refuses a start that would turn a protection off by accident, judging by what earlier starts recorded in node.json.

It never consults replicated state, because the decision must precede any contact with other nodes or clients.
"""

from wukong.config import Config
from wukong.errors import DataError
from wukong.store.datadir import DataDir, DataDirInfo, read_info

# The number of the last start without slips. Earlier versions count their starts but leave this field unchanged, so it
# no longer matches after a rollback, during which a slip may have been added.
_CLEAN_START = "clean_start"
# The resolved paths of the data directory and the configuration file with which a public site last started.
_SITE = "site"


def find_refusals(config: Config) -> list[str]:
    """Return the reasons why a server must not start. Changes nothing, so that the next attempt is refused too."""
    if config.cluster.is_front:
        return []
    try:
        info = read_info(config.data_dir)
    except (DataError, OSError):
        return []  # opening the directory fails too, with better advice
    if info is not None and (refusal := explain_refused_trial(config, info)):
        return [refusal]
    # Any other directory may belong to a site that is being upgraded. A restored one has had no start.
    is_strict = info is None or info.fields.get(_CLEAN_START, 0) == info.starts
    return [slip.text for slip in config.slips] if is_strict else []


def explain_refused_trial(config: Config, info: DataDirInfo) -> str:
    """Return an error text if this configuration would open a public site's data to anyone, and otherwise ""."""
    if config.file or config.token_auth_on or config.is_token_auth_specified or not config.cluster.is_single_node:
        return ""
    site = info.fields.get(_SITE)
    if not isinstance(site, dict) or site.get("data") != str(config.data_dir.resolve()):
        return ""
    source = f"the configuration file {site['file']}" if site.get("file") else "environment variables"
    return (
        f"{site['data']} contains the data of a public site, which last started with {source}. Without that "
        "configuration, anyone could log in as any user. Start the site's service or container instead, for example "
        "with `systemctl start wukong`"
    )


def record_start(config: Config, directory: DataDir) -> None:
    """Record what `find_refusals` needs at the next start. Blocks for two fsyncs."""
    fields: dict[str, object] = {} if config.slips else {_CLEAN_START: directory.starts}
    if config.token_auth_on and (config.wukong.trusted_proxies or config.public_client_addresses()):
        file = str(config.file.resolve()) if config.file else ""
        fields[_SITE] = {"data": str(config.data_dir.resolve()), "file": file}
    elif config.file:
        fields[_SITE] = None
    directory.update(**fields)
