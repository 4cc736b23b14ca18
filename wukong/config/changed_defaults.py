"""Forecast of `wukong config check`: what the upgrade from the previous release changes for one site.

Each function in `_CHANGES` yields a line for each change that concerns the site, in the form "setting: what changes.
The step that keeps or settles it". It says nothing about settings that the configuration states (`Config.states`), or
about features that the site doesn't use. It may read files, but writes nothing and locks nothing, because the previous
release may be running.
"""

import glob
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from wukong.config.keys import Config

PREVIOUS_RELEASE: Final = "0.16"


class Site(NamedTuple):
    """A node that this release has not run yet."""

    config: Config
    requires_tokens: bool = False
    """Whether the data is known to require login tokens."""
    unadopted_paths: Sequence[str] | None = None
    """The keys whose values the cluster would adopt from this node. None if its stored settings cannot be read."""


_CHANGES: Final[list[Callable[[Site], Iterator[str]]]] = []


def _change(describe: Callable[[Site], Iterator[str]]) -> Callable[[Site], Iterator[str]]:
    _CHANGES.append(describe)
    return describe


def forecast_changes(site: Site) -> list[str]:
    return [line for describe in _CHANGES for line in describe(site)]


@_change
def _signed_tokens(site: Site) -> Iterator[str]:
    if site.config.wukong.token_secrets or site.config.wukong.token_public_keys:
        yield (
            "signed tokens: forgetting or erasing a user revokes their tokens, so a reused uid needs the claim `iat`. "
            "Sign that claim, as the SDKs do"
        )


@_change
def _missing_data(site: Site) -> Iterator[str]:
    if site.config.is_site and not site.config.cluster.is_front and not site.config.is_trial:
        yield (
            "dataDir: a node that has had data no longer starts empty, but waits for its data. If you empty a site on "
            "purpose, for example between tests, create the file START_EMPTY in the data directory"
        )


@_change
def _closed_site(site: Site) -> Iterator[str]:
    config = site.config
    if config.cluster.is_front:
        return
    if config.is_token_auth_derived and config.token_auth_on and not site.requires_tokens:
        yield (
            "tokenAuthOn: is now true by default on this server, which doesn't start if its data has run without "
            "tokens. Set it to true if all users get tokens from your backend, or else to false"
        )
    elif config.is_local_only and not site.requires_tokens:
        yield (
            "tokenAuthOn: unless the data requires tokens, logins from other machines, through proxies or fronts, and "
            "from pages that aren't served from localhost are refused. If you have such clients, set it"
        )
    if not config.manager_token:
        yield (
            "managerToken: without it, the API refuses callers on the internet and foreign web pages, and nobody can "
            "log in as managerUID where tokens are checked. If you need either, set managerToken and backendToken"
        )
    if config.manager.on and not config.manager.addr.is_loopback:
        yield "manager.addr: /metrics now needs a token from callers on the internet. Scrape it from a private network"


@_change
def _agreed_settings(site: Site) -> Iterator[str]:
    if not site.config.cluster.is_single_node and site.unadopted_paths != []:
        yield (
            f"{', '.join(site.unadopted_paths or ['cluster settings'])}: values on which all nodes agree take effect "
            "when the last node is upgraded, even if you never adopted them. Run `wukong cluster settings` now, and "
            "correct the files if it lists a difference that you don't want"
        )


@_change
def _webhook_queues(site: Site) -> Iterator[str]:
    limits = {"wukong.webhookBacklogBytes": "1GiB", "wukong.webhookRefusedBytes": "64MiB"}
    for path, old_limit in limits.items() if site.config.webhook.on else ():
        if not site.config.states(path):
            yield (
                f"{path}: events are no longer dropped above {old_limit}, so a long outage of the backend can fill the "
                f"disk. To keep the limit, set this to {old_limit} on every node"
            )


@_change
def _failing_checks(site: Site) -> Iterator[str]:
    config = site.config
    if config.cluster.is_front:
        return
    if config.wukong.pre_send_hooks and not config.states("wukong.beforeSend.onFailure"):
        yield (
            "wukong.beforeSend: while a hook fails, messages now wait instead of being stored unchecked. To keep "
            "storing them, add onFailure: store to the hook's entry"
        )
    programs = [*config.plugin.install, *glob.glob("*.wkp", root_dir=config.plugins_dir)]  # ignores errors: a forecast
    others = [each for each in programs if "wk.plugin.search" not in each]
    if others or any(each.plugin for each in config.wukong.pre_send_hooks):
        yield (
            "plugins: messages now wait on every node where a plugin with Send is missing, broken or starting. Install "
            "it on all nodes, and correct or remove entries of wukong.beforeSend that name no installed plugin"
        )
    if others != programs:
        step = "Delete its file and its index" if config.wukong.search_on else "Set wukong.searchOn to true"
        yield f"wk.plugin.search: the plugin is no longer started, and the server answers its endpoints. {step}"


@_change
def _recvack_timeout(site: Site) -> Iterator[str]:
    webhook = site.config.webhook
    has_event = webhook.on and (not webhook.focus_events or "msg.offline" in webhook.focus_events)
    if has_event and not site.config.states("wukong.recvackTimeout"):
        yield (
            "wukong.recvackTimeout: msg.offline also names a connected user who has not acknowledged a message for "
            "15s. If your clients acknowledge later than that, set a longer time"
        )


@_change
def _first_backup(site: Site) -> Iterator[str]:
    if site.config.is_site and not site.config.states("wukong.backupOverdueAfter"):
        yield (
            "wukong.backupOverdueAfter: the status also warns if this site has never had a backup. Install the backup "
            "job, or set it to off if you back up in another way"
        )
