"""The list of keys, masked settings and the settings of a cluster."""

import json
from collections import Counter

from tests.config.loading import without_file
from wukong.config import Config, cluster_settings, config_keys, masked_settings
from wukong.config.keys import CLUSTER_SETTING_PATHS, environment_name


def test_paths_and_environment_names_are_unique() -> None:
    paths = [path for key in config_keys() for path in (key.path, key.fallback_path) if path]
    assert [path for path, count in Counter(path.lower() for path in paths).items() if count > 1] == []
    assert [name for name, count in Counter(map(environment_name, paths)).items() if count > 1] == []


def test_defaults_survive_formatting_and_parsing() -> None:
    for key in config_keys():
        shown = "" if key.default is None else key.value_type.show(key.default)
        if shown in ("", [], 0, False) or key.value_type.sensitive:
            continue
        raw = str(shown).lower() if isinstance(shown, bool) else shown if isinstance(shown, list) else str(shown)
        assert key.value_type.read(raw) == key.default, key.path


def test_environment_names_are_wukongims() -> None:
    assert environment_name("external.ip") == "WK_EXTERNAL_IP"
    assert environment_name("cluster.nodeId") == "WK_CLUSTER_NODEID"
    assert environment_name("webhook.grpcAddr") == "WK_WEBHOOK_GRPCADDR"


def test_masked_settings_have_no_secrets_and_are_json() -> None:
    config = without_file(
        WK_MANAGERTOKEN="hunter2-manager",
        WK_BACKENDTOKEN="hunter2-back-end",
        WK_OLDBACKENDTOKEN="hunter2-old",
        WK_JWT_SECRET="hunter2-jwt-secret",
        WK_CLUSTER_SECRET="hunter2-cluster-secret",
        WK_AUTH_USERS="boss:hunter2:*",
        WK_AUTH_MODERATORS="mia:hunter2",
        WK_WEBHOOK_HTTPADDR="http://u:hunter2@127.0.0.1:1/x?k=hunter2",
    )
    shown = masked_settings(config)
    assert "hunter2" not in json.dumps(shown)
    assert shown["managerToken"] == shown["jwt.secret"] == shown["cluster.secret"] == "***"
    assert shown["auth.users"] == ["boss:***:[*:rw]"]
    assert shown["auth.moderators"] == ["mia:***"]
    assert masked_settings(without_file())["managerToken"] == ""


def test_repr_has_no_secrets() -> None:
    config = without_file(
        WK_MANAGERTOKEN="hunter2", WK_AUTH_USERS="boss:hunter2:*", WK_DATASOURCE_ADDR="http://u:hunter2@h/"
    )
    assert "hunter2" not in repr(config)


def test_masked_settings_are_formatted_as_in_a_file() -> None:
    shown = masked_settings(without_file(WK_WUKONG_WALSEGMENTBYTES="2097152"))
    assert shown["connIdleTime"] == "3m"
    assert shown["wukong.walSegmentBytes"] == "2MiB"
    assert shown["addr"] == "tcp://127.0.0.1:5100"
    assert shown["wssAddr"] == ""
    assert shown["external.tcpAddr"] == "127.0.0.1:5100"
    assert set(shown) == {key.path for key in config_keys()}


# Settings on which applying log entries depends: variable, text, default, parsed value.
SETTINGS: dict[str, tuple[str, str, object, object]] = {
    "token_auth_on": ("TOKENAUTHON", "true", False, True),
    "whitelist_off_of_person": ("WHITELISTOFFOFPERSON", "false", True, False),
    "system_uid": ("", "", "____system", "____system"),
    "manager_uid": ("MANAGERUID", "boss", "____manager", "boss"),
    "cmd_suffix": ("", "", "____cmd", "____cmd"),
    "visitors_suffix": ("CUSTOMERSERVICE_VISITORSSUFFIX", "-visitor", "___vstr", "-visitor"),
    "visitors_on": ("CUSTOMERSERVICE_VISITORSON", "true", False, True),
    "online_cmd_channel_id": ("CHANNEL_ONLINECMDCHANNELID", "online", "systemcmdonline", "online"),
    "idempotency_retention_ms": ("WUKONG_IDEMPOTENCYRETENTION", "1d", 604_800_000, 86_400_000),
    "no_persist_idempotency_retention_ms": ("WUKONG_NOPERSISTIDEMPOTENCYRETENTION", "1m", 600_000, 60_000),
    "members_per_command": ("WUKONG_MEMBERSPERCOMMAND", "10", 1_000, 10),
    "conversation_on": ("CONVERSATION_ON", "false", True, False),
    "webhook_on": ("WEBHOOK_GRPCADDR", "127.0.0.1:6979", False, True),
    "webhook_events": ("WEBHOOK_FOCUSEVENTS", "msg.offline a", [], ["msg.offline", "a"]),
    # per slot
    "slot_count": ("", "", 16, 16),
}


def test_every_cluster_setting_has_its_name_in_the_configuration_file() -> None:
    assert set(cluster_settings(Config(), 16)) - set(CLUSTER_SETTING_PATHS) == {
        "system_uid",
        "cmd_suffix",
        "slot_count",
    }
    paths = {path for text in CLUSTER_SETTING_PATHS.values() for path in text.split(" or ")}
    assert paths <= {key.path for key in config_keys()}


def test_cluster_settings_follow_the_configuration() -> None:
    assert cluster_settings(without_file(), 16) == {name: default for name, (_, _, default, _) in SETTINGS.items()}
    environ = {f"WK_{variable}": text for variable, text, _, _ in SETTINGS.values() if variable}
    assert cluster_settings(without_file(**environ), 16) == {name: value for name, (*_, value) in SETTINGS.items()}


def test_external_addresses_follow_the_bound_ports() -> None:
    config = without_file(
        WK_EXTERNAL_IP="203.0.113.7", WK_ADDR="tcp://0.0.0.0:0", WK_EXTERNAL_WSADDR="wss://im.example/ws"
    )
    addresses = config.external_addresses(tcp_port=41_000, ws_port=41_001)
    assert addresses == ("203.0.113.7:41000", "wss://im.example/ws", "", "http://203.0.113.7:5001")


def test_log_level_follows_the_mode_unless_set() -> None:
    assert without_file().log_level == "DEBUG"
    assert without_file(WK_MODE="release").log_level == "INFO"
    assert without_file(WK_MODE="release", WK_LOGGER_LEVEL="4").log_level == "ERROR"
