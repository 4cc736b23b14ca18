"""The configuration file and the variables of WuKongIM v3."""

from pathlib import Path

import pytest

from tests.config.loading import BARE, errors_of, load
from wukong.config import Config
from wukong.config.keys import environment_name
from wukong.config.pre_send_hooks import PreSendHookConfig
from wukong.config.wukongim_v3 import unread_v3_files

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


@pytest.mark.parametrize(
    "text",
    [
        "[cluster]\nnodes = 5\nseeds = 1979-05-27\n[gateway]\nlisteners = [[1], {}]",
        "[webhook]\nhttp_addr = 'http://user:secret-of-hook@host'",
        "[node]\nid = 1\n[wukong]\napiVersion = 3",
    ],
)
def test_parts_of_a_file_and_invalid_values_are_recognized_too(text: str) -> None:
    advice, *lines = errors_of(text, name="v3.toml")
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
        ("WK_MESSAGE_SYSTEM_UID", "notices", "", "/user/systemuids_add"),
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
    keys = ["message.system_uid", "message.cmd_channel_suffix", "bench.api_token", "of.a_later_version"]
    listeners = """[
        {network = "tcp", address = ":1", proxy_protocol_trusted_cidrs = ["10.0.0.0/8"]},
        {network = "tcp", address = ":2"}, {network = "websocket", address = ":3", path = "/ws"}]"""
    text = "".join(f"{key} = 'secret-of-it'\n" for key in keys) + f"gateway.listeners = {listeners}\n"
    text += HOOK.replace("true", "false")
    proposal, config = propose(text), convert(text)
    names = (*keys, "webhook.before_send", "listener :2", "path of the listener :3")
    assert [name for name in names if name not in proposal] == [] and "secret-of" not in proposal
    assert (config.tcp_addr.port, list(map(str, config.wukong.trusted_proxies))) == (1, ["10.0.0.0/8"])


@pytest.mark.parametrize("is_variable", [True, False])
@pytest.mark.parametrize(
    ("key", "weaker", "equal"),
    [
        ("gateway.token_auth_on", "tokenAuthOn: true\nstress: true", "tokenAuthOn: true"),
        ("message.person_whitelist_enabled", "", "whitelistOffOfPerson: false"),
        (
            "webhook.before_send.enabled",
            "wukong.beforeSend: [{url: 'http://host', from: all}]",
            "wukong.beforeSend: [{url: 'http://host', from: all, onFailure: refuse}]",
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
