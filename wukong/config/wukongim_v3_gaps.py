"""Finds what a configuration of WuKongIM v3 asks for and this server does not do."""

import glob
import os
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from wukong.config.values import parse_duration_ms
from wukong.config.wukongim_v3_keys import (
    FIXED_NAMES,
    HOOK,
    LISTENER_KEYS,
    MAX_AGE,
    WITHOUT_CONSEQUENCE,
    Values,
    account_rights,
    has_hook,
    hook_failure_rule,
    is_on,
    read_list,
    read_tables,
)
from wukong.limits import SECOND_MS, WEBHOOK_RESPONSE_TIMEOUT_S

# More settings without consequence are only counted by section.
_NAMED_LIMIT_COUNT: Final = 12


def find_obstacles(values: Values) -> Iterator[tuple[str, str]]:
    """Yield v3's keys whose loss would harm users or data, each with the reason and what to do."""
    if is_on(values.get("mqtt.enable", False)):
        yield "mqtt.enable", "this server has no MQTT; move those clients to TCP or WebSocket, then set this to false"
    if not is_on(values.get("delivery.enable", True)):
        yield (
            "delivery.enable",
            "this server always delivers messages to connected clients; to accept that, remove this setting",
        )
    for key, (name, remedy) in FIXED_NAMES.items():
        if str(values.get(key, name)).strip() != name:
            yield key, f"this server always uses {name}; {remedy}, then remove this setting"
    if (
        "webhook.http_addr" in values
        and duration_ms(values, "webhook.request_timeout") > WEBHOOK_RESPONSE_TIMEOUT_S * SECOND_MS
    ):
        yield (
            "webhook.request_timeout",
            (
                f"this server repeats a request without a response after {WEBHOOK_RESPONSE_TIMEOUT_S:g} s; "
                "make your backend respond sooner, then remove this setting"
            ),
        )
    if "agent.loop_limit" in read_list(values.get("webhook.focus_events")):
        yield (
            "webhook.focus_events",
            "this server has no agent groups; if you can do without them, remove agent.loop_limit",
        )
    free = set(LISTENER_KEYS)
    for listener in read_tables(values.get("gateway.listeners")):
        network, address = str(listener.get("network")), listener.get("address")
        if listener.get("protocol") == "mqtt":
            yield (
                "gateway.listeners",
                f"this server has no MQTT; move the clients of {address} elsewhere, then remove that listener",
            )
        elif network in free:
            free.remove(network)
        elif address:
            yield (
                "gateway.listeners",
                (
                    "this server has one listener for tcp and one for websocket, each for WKProto and JSON-RPC; "
                    f"move or forward the clients of {address} there, then remove that listener"
                ),
            )


def duration_ms(values: Values, key: str) -> int:
    """A duration of v3; 0 if it is missing or invalid."""
    with suppress(ValueError):
        return parse_duration_ms(str(values.get(key, "0s")).strip())
    return 0


def describe_differences(values: Values) -> Iterator[str]:
    """Yield sentences about what works differently after the conversion, and what the operator should check."""
    if duration_ms(values, MAX_AGE) and not is_on(values.get("channel.message_retention_physical_gc_enable", False)):
        yield "Expired messages are deleted from the disk. v3 only hid them (message_retention_physical_gc_enable)."
    if not has_hook(values) and f"{HOOK}.http_addr" in values:
        yield f"Not carried over: {HOOK}, which is not enabled."
    rules = [str(values.get(f"{HOOK}.{name}")).strip() for name in ("on_timeout", "on_error")]
    if has_hook(values) and "allow" in rules and hook_failure_rule(values) == "refuse":
        yield f"onFailure covers on_timeout and on_error of {HOOK}. One of them denies, so both cases refuse."
    listeners = read_tables(values.get("gateway.listeners"))
    yield from (f"The listener {each.get('address')} accepts every path." for each in listeners if each.get("path"))
    if not any(each.get("proxy_protocol_trusted_cidrs") for each in listeners):
        yield "If a load balancer sends PROXY headers, add its network to wukong.trustedProxies."
    for user in read_tables(values.get("manager.users")):
        if not account_rights(user):
            yield f"Not carried over: {user.get('username')} of manager.users (an account here can read everything)."
    nodes_count = len(read_list(values.get("cluster.nodes")))
    for key in ("cluster.slot_replica_n", "cluster.channel_replica_n"):
        if str(values.get(key)).strip() in map(str, range(1, nodes_count)):
            yield f"Not carried over: {key}. Every node stores all data, so check the size of its disk."
    if is_on(values.get("bench.api_enable", False)):
        yield "Not carried over: bench.api_enable. Use `wukong bench`."
    if is_on(values.get("prometheus.enable", False)):
        yield "Not carried over: prometheus.enable. Run your own Prometheus, and let it read /metrics."
    yield from _describe_plugins(values)
    harmless = [key for key in values if key in WITHOUT_CONSEQUENCE]
    if len(harmless) > _NAMED_LIMIT_COUNT:
        sections = Counter(key.partition(".")[0] for key in harmless)
        counts = ", ".join(f"{section} ({count})" for section, count in sections.items())
        yield f"Without consequence here (docs/compatibility.md): the other settings of {counts}."
    elif harmless:
        yield f"Without consequence here: {', '.join(harmless)}."


def _describe_plugins(values: Values) -> Iterator[str]:
    data_dir = str(values.get("node.data_dir", "DATA_DIR"))
    folder = str(values.get("plugin.dir", os.path.join(data_dir, "plugins")))
    # On another machine than v3's, the folder is missing although there may be plugins.
    is_empty = os.access(folder, os.R_OK) and not glob.glob("*.wkp", root_dir=folder)  # ignores errors: see access
    if is_empty or not is_on(values.get("plugin.enable", True)):
        return
    sandbox = values.get("plugin.sandbox_dir", os.path.join(data_dir, "plugin-sandbox"))
    yield (
        f"If you use plugins, copy them from {folder} to plugins in rootDir, and their data from {sandbox} to "
        "plugins/plugindata. Then configure them again (docs/plugins.md)."
    )
    if is_on(values.get("plugin.fail_open", False)):
        yield "For plugin.fail_open, add {plugin: NAME, onFailure: store, from: all} to wukong.beforeSend."
