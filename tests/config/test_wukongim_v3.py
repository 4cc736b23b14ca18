"""The configuration file and the variables of WuKongIM v3."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from tests.config.loading import BARE, errors_of, load
from wukong.cli.main import app
from wukong.config import Config
from wukong.config.keys import environment_name, masked_settings
from wukong.config.pre_send_hooks import PreSendHookConfig
from wukong.config.wukongim_v3 import unread_v3_files
from wukong.limits import DAY_MS

V3_FILE = """
[node]
id = 2
data_dir = "./data/"
[cluster]
listen_addr = "127.0.0.1:7002"
join_token = "secret-of-nodes"
nodes = [{ id = 1, addr = "127.0.0.1:7001" }, { id = 2, addr = "127.0.0.1:7002" }]
[api]
listen_addr = "127.0.0.1:5011"
external_ws_addr = "ws://im.example:80"
[manager]
listen_addr = "127.0.0.1:5301"
jwt_secret = "secret-of-logins"
jwt_expire = "24h"
users = [{ username = "admin", password = "secret-of-admin" }]
[gateway]
listeners = [{ network = "tcp", address = "0.0.0.0:5110" }, { network = "websocket", address = "0.0.0.0:5210" }]
[message]
person_whitelist_enabled = true
[webhook]
http_addr = "http://127.0.0.1:8080/hook"
focus_events = ["msg.notify"]
[plugin]
timeout = "5s"
"""


def test_the_file_is_refused_with_a_wk_yaml_that_loads_and_shows_no_secret() -> None:
    advice, *lines = errors_of(V3_FILE, name="wukongim.toml")
    text = "\n".join(lines)
    assert "WuKongIM v3" in advice
    assert "secret-of" not in text and "cluster.join_token" in text and "manager.jwt_secret" in text
    config, warnings = load(text, BARE)
    assert not any("unknown" in warning for warning in warnings)
    assert {key: str(address) for key, address in config.listeners().items()} == {
        "httpAddr": "127.0.0.1:5011",
        "addr": "0.0.0.0:5110",
        "wsAddr": "0.0.0.0:5210",
        "manager.addr": "127.0.0.1:5301",
        "cluster.addr": "127.0.0.1:7002",
    }
    assert (config.cluster.node_id, config.cluster.founders, config.root_dir) == (2, {1, 2}, Path("data-wukong"))
    assert (config.webhook.http_addr, config.webhook.focus_events) == ("http://127.0.0.1:8080/hook", ("msg.notify",))
    assert (config.wukong.api_version, config.whitelist_off_of_person) == (3, False)


def test_a_part_of_a_file_is_recognized_too() -> None:
    advice, *lines = errors_of("[webhook]\nhttp_addr = 'http://user:secret-of-hook@host'", name="v3.toml.example")
    assert "WuKongIM v3" in advice and "secret-of" not in "".join(lines)
    assert load("\n".join(lines), BARE)[0].http_addr.is_loopback


def test_our_own_file_with_a_misspelt_key_still_loads() -> None:
    _, warnings = load("mode = 'release'\n[webhook]\nhttp_addr = 'http://host'", name="wk.toml")
    assert [warning.partition(";")[0] for warning in warnings] == ["webhook.http_addr: unknown key, ignored"]


def test_a_file_that_v3_would_find_by_itself_gets_a_warning() -> None:
    before = len(unread_v3_files())
    Path("wukongim.toml").touch()
    assert len(unread_v3_files()) == before + 1


PUBLIC_TCP = '{"network": "tcp", "address": ":5100"}'
PUBLIC_CLIENTS = f'[{PUBLIC_TCP}, {{"network": "websocket", "address": ":5200"}}]'
LOOPBACK_CLIENTS = PUBLIC_CLIENTS.replace(":5100", "127.0.0.1:5100")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "value", "text", "advice"),
    [
        ("WK_API_LISTEN_ADDR", "127.0.0.1:5011", "httpAddr: 127.0.0.1:5001", "set WK_HTTPADDR instead"),
        ("WK_API_LISTEN_ADDR", "0.0.0.0:5011", "", "set WK_HTTPADDR instead"),
        ("WK_API_LISTEN_ADDR", ":5011", "", "set WK_HTTPADDR instead"),
        ("WK_CLUSTER_LISTEN_ADDR", "127.0.0.1:7001", "", "set WK_CLUSTER_ADDR instead"),
        ("WK_WEBHOOK_HTTP_ADDR", "http://host", "", "set WK_WEBHOOK_HTTPADDR instead"),
        ("WK_GATEWAY_LISTENERS", PUBLIC_CLIENTS, "", "set WK_ADDR instead"),
        ("WK_GATEWAY_SEND_TIMEOUT", "5s", "", "remove it"),
        ("WK_GATEWAY_LISTENERS", "[", "addr: 127.0.0.1:1\nwsAddr: 127.0.0.1:2", "set WK_ADDR instead"),
        ("WK_GATEWAY_TOKEN_AUTH_ON", "false", "", "set WK_TOKENAUTHON instead"),
        ("WK_GATEWAY_TOKEN_AUTH_ON", "true", "tokenAuthOn: true", "set WK_TOKENAUTHON instead"),
        ("WK_MESSAGE_PERSON_WHITELIST_ENABLED", "0", "", "to the opposite value instead"),
        ("WK_MESSAGE_SYSTEM_UID", "____system", "", "remove it"),
    ],
)
def test_a_variable_that_opens_nothing_gets_one_warning(name: str, value: str, text: str, advice: str) -> None:
    [warning] = [each for each in load(text, BARE, **{name: value})[1] if name in each]
    assert "WuKongIM v3" in warning and warning.endswith(advice)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("WK_API_LISTEN_ADDR", "127.0.0.1:5011"),
        ("WK_API_LISTEN_ADDR", "10.0.0.1:5001"),
        ("WK_GATEWAY_LISTENERS", LOOPBACK_CLIENTS),
        ("WK_GATEWAY_LISTENERS", f"[{PUBLIC_TCP}]"),
    ],
)
def test_a_variable_stops_the_start_if_ignoring_it_would_open_an_address(name: str, value: str) -> None:
    [error] = errors_of("", BARE, **{name: value})
    assert error.startswith(name) and "would listen on 0.0.0.0" in error


def test_a_cluster_without_a_join_token_is_told_to_fill_in_a_secret() -> None:
    lines = errors_of(V3_FILE.replace('join_token = "secret-of-nodes"', ""), name="wukongim.toml")
    assert any("wukong cluster secret" in line for line in lines)


def propose(text: str) -> str:
    return "\n".join(errors_of(f"node.id = 1\n{text}", name="wukongim.toml")[1:])


def convert(text: str) -> Config:
    return load(propose(text), BARE)[0]


def test_the_stricter_defaults_of_v3_are_written_out() -> None:
    config = convert("")
    assert (config.token_auth_on, config.jwt.expire_ms) == (True, 24 * 3_600_000)
    assert not convert("gateway.token_auth_on = false").token_auth_on


HOOK = "[webhook.before_send]\nenabled = true\nhttp_addr = 'http://host/check'\n"


@pytest.mark.parametrize(
    ("rules", "on_failure"),
    [("", "refuse"), ("on_timeout = 'allow'", "refuse"), ("on_timeout = 'allow'\non_error = 'allow'", "store")],
)
def test_the_hook_checks_all_messages_and_stores_none_that_v3_would_refuse(rules: str, on_failure: str) -> None:
    expected = PreSendHookConfig("http://host/check", "", 500, on_failure, (), "all", "v3")
    assert convert(HOOK + rules).wukong.pre_send_hooks == (expected,)


def test_a_hook_whose_url_may_have_a_secret_has_to_be_filled_in_before_the_start() -> None:
    proposal = propose(HOOK.replace("check", "check?key=secret-of-hook"))
    assert "secret-of" not in proposal and "has no url" in errors_of(proposal, BARE)[0]


@pytest.mark.parametrize(
    "listeners",
    ["[]", "[{network = 'tcp', address = '127.0.0.1:1'}]", """'[{"network": "tcp", "address": "127.0.0.1:1"}]'"""],
)
def test_no_listener_is_opened_that_v3_would_keep_closed(listeners: str) -> None:
    config = convert(f"gateway.listeners = {listeners}")
    assert config.tcp_addr.is_loopback and config.ws_addr.is_loopback
    assert config.tcp_addr.port == (5100 if listeners == "[]" else 1)


def test_no_account_gains_rights() -> None:
    rights = {"admin": ("*", "*"), "reader": ("*", "r"), "nodes": ("cluster.node", "*")}
    proposal = propose(
        "".join(
            f"[[manager.users]]\nusername = '{name}'\npermissions = [{{resource = '{what}', actions = ['{action}']}}]\n"
            for name, (what, action) in rights.items()
        )
    )
    assert '["admin:PASSWORD:*", "reader:PASSWORD:[*:r]"]' in proposal
    assert "Not carried over: nodes" in proposal


def test_everything_that_is_left_out_is_named_without_its_value() -> None:
    listeners = """[
        {Network = "tcp", Address = ":1", proxy_protocol_trusted_cidrs = ["10.0.0.0/8"]},
        {network = "websocket", address = ":3", path = "/ws"}]"""
    text = f"bench.api_token = 'secret-of-it'\nprometheus.enable = true\ngateway.listeners = {listeners}\n"
    text += HOOK.replace("true", "false")
    proposal, config = propose(text), convert(text)
    names = ("bench.api_token", "prometheus.enable", "webhook.before_send", "listener :3 accepts every path")
    assert [name for name in names if name not in proposal] == [] and "secret-of" not in proposal
    assert (config.tcp_addr.port, list(map(str, config.wukong.trusted_proxies))) == (1, ["10.0.0.0/8"])


OBSTACLES = [
    ("mqtt.enable", "true"),
    ("delivery.enable", "false"),
    ("message.system_uid", "notices"),
    ("message.cmd_channel_suffix", "_cmd"),
    ("webhook.request_timeout", "30s"),
    ("webhook.focus_events", '["agent.loop_limit"]'),
    ("gateway.listeners", '[{"network": "tcp", "address": ":1883", "protocol": "mqtt"}]'),
    ("gateway.listeners", f"[{PUBLIC_TCP}, {PUBLIC_TCP}]"),
]
INVALID = [
    ("gateway.listeners", "[{}]"),
    ("cluster.nodes", "5"),
    ("cluster.listen_addr", "host:99999"),
    ("channel.message_retention_max_age", "a month"),
    ("plugin.timeout", "soon"),
    ("gateway.of_a_later_version", "1"),
]


@pytest.mark.parametrize("is_variable", [True, False])
@pytest.mark.parametrize(("key", "value"), OBSTACLES + INVALID)
def test_a_setting_that_cannot_be_honored_stops_the_conversion(key: str, value: str, is_variable: bool) -> None:
    name = environment_name(key) if is_variable else key
    variables, line = ({name: value}, "") if is_variable else ({}, f"{key} = '{value}'")
    text = f"node.id = 1\nwebhook.http_addr = 'http://host'\n{line}"
    problem, verdict = errors_of(text, name="wukongim.toml", **variables)
    assert problem.startswith(f"{name}: ") and "was not converted" in verdict


def test_the_command_prints_the_converted_file_or_else_names_the_line() -> None:
    Path("wukongim.toml").write_text(V3_FILE + "[mqtt]\nenable = false")
    done = CliRunner().invoke(app, ["config", "check", "wukongim.toml"])
    assert (done.exit_code, load(done.stdout, BARE)[0].wukong.api_version) == (0, 3)
    Path("wukongim.toml").write_text("node.id = 1\n[mqtt]\nenable = true")
    done = CliRunner().invoke(app, ["config", "check", "wukongim.toml"])
    assert (done.exit_code, done.stdout) == (2, "") and "wukongim.toml:3: mqtt.enable" in done.stderr


def test_variables_override_the_file_that_is_converted() -> None:
    variables = {"WK_MQTT_ENABLE": "false", "WK_WEBHOOK_HTTP_ADDR": "", "WK_EXTERNAL_TCPADDR": "im.example:1"}
    lines = errors_of(V3_FILE + "[mqtt]\nenable = true", name="wukongim.toml", **variables)[1:]
    config = load("\n".join(lines), BARE)[0]
    assert (config.webhook.on, config.external.tcp_addr) == (False, "im.example:1")


@pytest.mark.parametrize(("age", "age_ms"), [("720h", 30 * DAY_MS), ("1h30m", 5_400_000), ("0s", 0), ("0", 0)])
def test_the_retention_is_carried_over(age: str, age_ms: int) -> None:
    assert convert(f"channel.message_retention_max_age = '{age}'").wukong.retention_max_age_ms == age_ms


def test_a_timeout_gets_the_nearest_possible_value_and_zero_means_the_default_of_v3() -> None:
    config = convert(f"plugin.timeout = '0s'\nwebhook.msg_notify_batch_max_wait = '1ms'\n{HOOK}timeout = '0s'")
    [hook] = config.wukong.pre_send_hooks
    assert (config.plugin.timeout_ms, config.webhook.push_interval_ms, hook.timeout_ms) == (5_000, 10, 500)


def test_the_secrets_of_signatures_must_be_filled_in_and_may_be_short() -> None:
    proposal = propose(f"webhook.secret = 'secret-of-events'\n{HOOK}secret = 'secret-of-hook'")
    assert "secret-of" not in proposal
    [error] = errors_of(proposal, BARE)
    [slip] = load(proposal.replace('secret: ""', "secret: abc", 1), BARE)[0].slips
    assert "[1].secret: is empty" in error and slip.text.startswith("webhook.secret: is empty")
    config = load(proposal.replace('secret: ""', "secret: abc"), BARE)[0]
    assert (config.webhook.v3_secret, config.wukong.pre_send_hooks[0].v3_secret) == ("abc", "abc")
    assert "abc" not in str(masked_settings(config))


@pytest.mark.parametrize(
    ("name", "value", "equal"),
    [
        ("WK_MQTT_ENABLE", "true", None),
        ("WK_MESSAGE_SYSTEM_UID", "notices", None),
        ("WK_CHANNEL_MESSAGE_RETENTION_MAX_AGE", "720h", "wukong.retentionMaxAge: 30d"),
        ("WK_WEBHOOK_BEFORE_SEND_SECRET", "secret-of-hook", "webhook.secret: secret-of-hook"),
    ],
)
def test_a_variable_whose_loss_would_do_harm_is_a_slip(name: str, value: str, equal: str | None) -> None:
    text = "wukong.beforeSend: http://host\n"
    [slip] = load(text, BARE, **{name: value})[0].slips
    assert slip.text.startswith(name) and "secret-of" not in slip.text
    assert equal is None or not load(text + equal, BARE, **{name: value})[0].slips


@pytest.mark.parametrize("is_variable", [True, False])
@pytest.mark.parametrize(
    ("key", "weaker", "equal"),
    [
        ("gateway.token_auth_on", "tokenAuthOn: false", "tokenAuthOn: true"),
        ("message.person_whitelist_enabled", "", "whitelistOffOfPerson: false"),
        (
            "webhook.before_send.enabled",
            "wukong.beforeSend: [{url: 'http://host', from: all, onFailure: store}]",
            "wukong.beforeSend: [{url: 'http://host', from: all}]",
        ),
    ],
)
def test_a_setting_of_v3_stops_the_start_until_its_check_is_on(
    key: str, weaker: str, equal: str, is_variable: bool
) -> None:
    name = environment_name(key)
    variables, line = ({name: "True\r"}, "") if is_variable else ({}, f"{key}: true\n")
    [error] = errors_of(line + weaker, BARE, **variables)
    assert error.startswith(name if is_variable else key)
    load(line + equal, BARE, **variables)


def test_an_environment_made_for_v3_has_to_say_whether_tokens_are_checked() -> None:
    variables = {"WK_NODE_ID": "1", "WK_NODE_DATA_DIR": "/data"}
    [error] = errors_of("", BARE, **variables)
    assert error.startswith("tokenAuthOn: not set")
    assert not load("tokenAuthOn: false", BARE, **variables)[0].token_auth_on
