"""Every setting of WuKongIM v3.4.6 with what becomes of it here, and readers for their values."""

import json
from collections.abc import Mapping
from typing import Final

from wukong.config.keys import environment_name
from wukong.constants import CMD_SUFFIX, SYSTEM_UID

HOOK: Final = "webhook.before_send"
MAX_AGE: Final = "channel.message_retention_max_age"

# v3's key -> ours, where the value has the same form.
RENAMED: Final = {
    "node.id": "cluster.nodeId",
    "api.listen_addr": "httpAddr",
    "api.external_tcp_addr": "external.tcpAddr",
    "api.external_ws_addr": "external.wsAddr",
    "api.external_wss_addr": "external.wssAddr",
    "cluster.listen_addr": "cluster.addr",
    "cluster.advertise_addr": "cluster.serverAddr",
    "manager.listen_addr": "manager.addr",
    "manager.jwt_issuer": "jwt.issuer",
    "message.system_device_id": "wukong.systemDeviceId",
    "webhook.http_addr": "webhook.httpAddr",
    "webhook.msg_notify_batch_max_items": "webhook.msgNotifyEventCountPerPush",
    MAX_AGE: "wukong.retentionMaxAge",
}
# Durations for which the nearest value that we allow is good enough: v3's key -> ours.
TIMEOUTS: Final = {
    "manager.jwt_expire": "jwt.expire",
    "webhook.msg_notify_batch_max_wait": "webhook.msgNotifyEventPushInterval",
    "channel.message_retention_scan_interval": "wukong.retentionInterval",
    "plugin.timeout": "plugin.timeout",
}
SECRETS: Final = {
    "cluster.join_token": "cluster.secret",
    "manager.jwt_secret": "jwt.secret",
    "webhook.secret": "webhook.secret",
}
_CONVERTED: Final = {
    "node.data_dir": "rootDir",
    "cluster.nodes": "cluster.initNodes",
    "cluster.seeds": "cluster.seed",
    "gateway.listeners": "addr",
    "gateway.token_auth_on": "tokenAuthOn",
    "manager.users": "auth.users",
    "message.person_whitelist_enabled": "whitelistOffOfPerson",
    "webhook.focus_events": "webhook.focusEvents",
    "log.level": "logger.level",
    "log.dir": "logger.dir",
    "log.format": "logger.format",
    **{
        f"{HOOK}.{name}": "wukong.beforeSend"
        for name in ("enabled", "http_addr", "secret", "timeout", "on_timeout", "on_error")
    },
}
OUR_KEYS: Final = RENAMED | TIMEOUTS | SECRETS | _CONVERTED

# Names that this server cannot change: v3's key -> the name, and what to do about another one.
FIXED_NAMES: Final = {
    "message.system_uid": (SYSTEM_UID, "register your account with /user/systemuids_add, and specify it as from_uid"),
    "message.cmd_channel_suffix": (CMD_SUFFIX, "change your backends and apps to use this suffix"),
}
# wukongim_v3_gaps.py refuses or explains some values of these. The others are without consequence.
_CHECKED: Final = """
    mqtt.enable delivery.enable webhook.request_timeout channel.message_retention_physical_gc_enable
    cluster.slot_replica_n cluster.channel_replica_n bench.api_enable prometheus.enable
    plugin.enable plugin.dir plugin.sandbox_dir plugin.fail_open
"""
# By section. They tune or observe parts of v3 that this server does not have, or sizes that it chooses itself.
_WITHOUT_CONSEQUENCE: Final = {
    "mqtt": """
        listen_addr namespace max_connections max_subscriptions workers max_packet_bytes session_expiry_limit_sec
        quota_messages quota_bytes storage_node_bytes storage_cluster_bytes window_limit
    """,
    "cluster": """
        start_timeout id initial_slot_count hash_slot_count slot_tick_interval slot_election_tick slot_heartbeat_tick
        slot_log_compaction_enabled slot_log_compaction_trigger_entries slot_log_compaction_check_interval
        channel_reactor_count channel_store_append_workers channel_store_append_batch_max_wait
        channel_store_apply_workers channel_rpc_workers channel_rpc_batch_max_items max_channels
        channel_append_batch_max_records channel_append_batch_max_wait channel_append_batch_adaptive_flush
        channel_append_batch_cold_max_wait channel_follower_recovery_probe_interval
        channel_follower_recovery_probe_jitter node_health_report_interval node_health_report_ttl
        commit_coordinator_sync commit_coordinator_flush_window commit_coordinator_max_requests
        commit_coordinator_max_records commit_coordinator_max_bytes commit_coordinator_shards
        storage_disk_slow_threshold
    """,
    "channel_migration": "enable scan_interval scan_limit max_pages_per_tick max_tasks_per_tick task_limit",
    "channel": """
        message_retention_channel_batch_size message_retention_max_trim_messages message_retention_max_trim_bytes
        large_group_subscriber_threshold
    """,
    "manager": "auth_on",
    "bench": "api_token api_max_batch_size api_max_payload_bytes",
    "observability": "metrics_enable debug_api_enable",
    "prometheus": """
        query_base_url binary_path listen_addr data_dir retention_time retention_size scrape_interval scrape_targets
    """,
    "top": "api_enable collect_interval history_window",
    "diagnostics": """
        enable attempt_link_enable rpc_sample_every buffer_size sample_rate slow_threshold_ms error_sample_rate
        deep_sample_rate deep_slow_threshold_ms deep_max_items_per_batch debug_matches
    """,
    "gateway": """
        gnet_multicore gnet_num_event_loop runtime_async_send_workers runtime_async_send_queue_capacity
        runtime_async_auth_workers runtime_async_auth_queue_capacity runtime_async_pool_release_timeout
        default_session_async_send_batch_max_wait default_session_async_send_batch_max_records
        default_session_async_send_batch_max_bytes send_timeout
    """,
    "message": "permission_cache_ttl",
    "presence": "activation_timeout touch_flush_interval touch_batch_size touch_max_routes_per_flush route_ttl",
    "channel_append": "shard_count advance_pool_size effect_pool_size recipient_authority_dispatch_concurrency",
    "delivery": """
        fanout_page_size push_batch_size pending_ack_ttl pending_ack_max_per_session event_queue_size
        recipient_worker_concurrency
    """,
    "webhook": """
        queue_size workers online_status_batch_max_items online_status_batch_max_wait offline_uid_batch_size
        retry_max_attempts before_send.max_in_flight
    """,
    "plugin": "socket_path state_dir hot_reload persist_after_queue_size persist_after_workers",
    "log": "max_size max_age max_backups compress console",
}
WITHOUT_CONSEQUENCE: Final = frozenset(
    f"{section}.{name}" for section, names in _WITHOUT_CONSEQUENCE.items() for name in names.split()
)
ALL_KEYS: Final = frozenset((*OUR_KEYS, *FIXED_NAMES, *_CHECKED.split(), *WITHOUT_CONSEQUENCE))

_IRREGULAR_VARIABLES: Final = {
    "api.external_tcp_addr": "WK_EXTERNAL_TCPADDR",
    "api.external_ws_addr": "WK_EXTERNAL_WSADDR",
    "api.external_wss_addr": "WK_EXTERNAL_WSSADDR",
    "observability.metrics_enable": "WK_METRICS_ENABLE",
    "observability.debug_api_enable": "WK_DEBUG_API_ENABLE",
}
KEYS_BY_VARIABLE: Final = {_IRREGULAR_VARIABLES.get(key, environment_name(key)): key for key in sorted(ALL_KEYS)}
# The network of a listener of v3 -> our key, and the scheme and default port of its address.
LISTENER_KEYS: Final = {"tcp": ("addr", "tcp", 5100), "websocket": ("wsAddr", "ws", 5200)}

type Values = Mapping[str, object]
"""Raw values by v3's key."""


def is_on(raw: object) -> bool:
    """Whether a boolean of v3 turns a check on. A value that v3 would refuse counts as on."""
    return str(raw).strip().lower() not in ("0", "f", "false")


def has_hook(values: Values) -> bool:
    """Whether v3 would call a pre-send hook."""
    return is_on(values.get(f"{HOOK}.enabled", False))


def hook_failure_rule(values: Values) -> str:
    """Our `onFailure` for v3's two rules, which refuse by default."""
    allows = (str(values.get(f"{HOOK}.{name}")).strip() == "allow" for name in ("on_timeout", "on_error"))
    return "store" if all(allows) else "refuse"


def parse_list(raw: object) -> list[object] | None:
    """A list of v3, which a variable or the file may also give as a text in JSON. None for anything else."""
    try:
        items = json.loads(raw) if isinstance(raw, str) else raw
    except ValueError, RecursionError:
        return None
    if items is None:
        return []
    return items if isinstance(items, list) else None


def read_list(raw: object) -> list[object]:
    """The items of a list of v3; none if it is invalid."""
    return parse_list(raw) or []


def read_tables(raw: object) -> list[dict[str, object]]:
    """The objects of a list of v3, with their names in lower case, because v3 ignores their case."""
    tables = (item for item in read_list(raw) if isinstance(item, dict))
    return [{name.lower(): value for name, value in table.items()} for table in tables]


def account_rights(user: Mapping[str, object]) -> str:
    """An account's rights in our form. Empty unless it may read everything, as each of our accounts can."""
    general = [each for each in read_tables(user.get("permissions")) if each.get("resource") == "*"]
    actions = {str(action) for each in general for action in read_list(each.get("actions"))}
    if "*" in actions or actions >= {"r", "w"}:
        return "*"
    return "[*:r]" if "r" in actions else ""
