"""A configuration that asks for a protection either gets it, or has a slip that says how to spell the setting."""

import json
import re
from pathlib import Path

import pytest

from tests.config.loading import BARE, errors_of, load
from tests.support.pages import ROOT, blocks_of
from wukong.cli.container.entrypoint import read_file_variables
from wukong.config import config_keys
from wukong.config.keys import environment_name
from wukong.config.reload import apply_reload
from wukong.config.slips import PROTECTIONS
from wukong.errors import ConfigError

SECRET = "s" * 40
LOCAL = {**BARE, "WK_CLUSTER_ADDR": "127.0.0.1:11110", "WK_ADDR": "127.0.0.1:1", "WK_WSADDR": "127.0.0.1:2"}
KEYS = {key.path: key for key in config_keys()}
# Setting -> a value that enables it, an unreadable value in YAML, and a value that means off.
VALUES = {
    "tokenAuthOn": ("true", "yes", "false"),
    "managerToken": (SECRET, f"#{SECRET}", '""'),
    "whitelistOffOfPerson": ("false", "nope", "true"),
    "wukong.clientChannelTypes": ("[]", "groups", ""),
    "wukong.tokenAudience": ("chat", "{aud: chat}", "[]"),
    "wukong.files.access": ("members", "private", "link"),
    "wukong.beforeSend": ("http://127.0.0.1:9/hook", "my hook", "[]"),
    "cluster.initNodes": ("1001@a:1 1002@b:1", "[a:1, b:1]", "1001@a:1"),
    "cluster.seed": ("1002@b:1", "b:1", "1001@a:1"),
}


def separate(path, separator):
    return re.sub(r"\.|(?=[A-Z])", separator, path)


def leaf(path):
    return path.rpartition(".")[2]


NAMES_IN_FILE = {
    "outdented or indented": lambda path: leaf(path) if "." in path else f"wukong.{path}",
    "in another section": lambda path: f"manager.{leaf(path)}",
    "in an ignored section": lambda path: f"db.{leaf(path)}",
    "with underscores": lambda path: separate(path, "_").lower(),
    "with dashes": lambda path: separate(path, "-").lower(),
    "split into sections": lambda path: "x." + separate(path, "."),
    "named like its variable": environment_name,
    "with a missing letter": lambda path: path[:-1],
    "with an added letter": lambda path: path + "z",
    "with a wrong letter": lambda path: path[:-3] + "x" + path[-2:],
    "with swapped letters": lambda path: path[:-4] + path[-3] + path[-4] + path[-2:],
}
VARIABLES = {
    "a variable with more separators": lambda path: "WK_" + separate(path, "__").upper(),
    "a variable in a section of v3": lambda path: "WK_API_" + leaf(path).upper(),
    "a variable with a typo": lambda path: environment_name(path) + "S",
}


def misspell(kind, path, value):
    """Return the file's content and the variables."""
    if kind in VARIABLES:
        return "", {VARIABLES[kind](path): value}
    return f"{NAMES_IN_FILE[kind](path)}: {json.dumps(value)}", {}


def slips_of(content, **variables):
    return [slip.text for slip in load(content, LOCAL, **variables)[0].slips]


@pytest.mark.parametrize("kind", [*NAMES_IN_FILE, *VARIABLES, "unreadable", "_FILE"])
@pytest.mark.parametrize("path", PROTECTIONS)
def test_a_protection_with_a_slip_is_in_effect_or_refused_with_its_correct_name(path, kind):
    enabling, unreadable, _ = VALUES[path]
    if kind == "unreadable":
        content, variables = f"{path}: {unreadable}", {}
    elif kind == "_FILE":
        content, variables = "", {f"{environment_name(path)}_FILE": "/run/secrets/value"}
    else:
        content, variables = misspell(kind, path, enabling)
    try:
        config, _ = load(content, LOCAL, **variables)
    except ConfigError as error:
        assert kind == "unreadable", "load_config only reports slips"
        text = error.errors[0]
    else:
        if KEYS[path].value_of(config) != KEYS[path].default:
            assert not config.slips
            return
        [(_, text, _)] = config.slips
    assert text.startswith(next(iter(variables), content.partition(":")[0]))
    assert path in text and SECRET not in text
    assert not variables or f"set {environment_name(path)} " in text


@pytest.mark.parametrize("kind", ["with underscores", "a variable with a typo"])
@pytest.mark.parametrize("path", PROTECTIONS)
def test_a_mistake_is_no_slip_if_it_means_off_or_the_protection_is_on(path, kind):
    enabling, _, disabling = VALUES[path]
    content, variables = misspell(kind, path, disabling)
    assert slips_of(content, **variables) == []
    content, variables = misspell(kind, path, enabling)
    assert slips_of(content, **variables, **{environment_name(path): enabling}) == []


@pytest.mark.parametrize(
    ("content", "variables"),
    [
        ("tokenAuthOn: ${NEED_TOKENS}", {}),
        ("tokenAuth: true", {}),
        ("mode: release\n---\nstress: false\n---\ntokenAuthOn: true", {}),
        ("managerToken: $manager_token", {}),
        ("managerToken: <your token>", {}),
        ("", {"WK_MANAGERTOKEN": '""'}),
        ("", {"WK_TOKENAUTHON": '"true"'}),
        ("", {"DEFAULT_WK_TOKENAUTHON": "on"}),
        ("tokenAuthOn: false", {"WK_TOKEN_AUTH_ON": "true"}),
        ("tokenAuthOn: true", {"WK_TOKENAUTHON": "yes"}),
        ("manager: {token: no-one-knows}", {}),
        ("managerToken: #abc\r\n", {}),
        ("managerTokenFile: /etc/token", {}),
        ("wukong:\n  files:\n    access=members", {}),
        ("cluster:\n  - seed: 1002@b:1", {}),
        ("cluster: {initNodes: [1001@a:1, b:1]}", {}),
        ("raft: {initNodes: [1002@b:1]}", {}),
        ("beforeSend: {url: 'http://127.0.0.1:9', timeout: 1s}", {}),
        ("beforeSend: [{url: 'http://127.0.0.1:9'}]", {}),
    ],
)
def test_other_ways_of_asking_for_a_protection_are_slips_too(content, variables):
    assert len(slips_of(content, **variables)) == 1


@pytest.mark.parametrize(
    ("content", "variables"),
    [
        ("tokenAuthOn: yes", {"WK_TOKENAUTHON": "false"}),
        ("token_auth_on: true", {"WK_TOKENAUTHON": "false"}),
        ("", {"WK_TOKENAUTHON": '"false" # for now'}),
        ("tokenAuthOn: disabled", {}),
        ("tokenAuthOff: true", {}),
        ("tokenAuthOn: true\nstress: true", {}),
        ("tokenAuthOn: yes\ncluster: {role: proxy, seed: 1002@b:1}", {}),
        ("managerToken: ${TOKEN}", {"WK_MANAGERTOKEN": SECRET}),
        ("managerToken: #管理员的token", {}),
        ("old_manager_token: abc\nmanagerTokenOn: true", {}),
        ("conversation: {on: yes}\nlogger: {access: true}\ndb: {seed: 42}", {}),
        ("speed: 1\nfeed: http://127.0.0.1:9/news", {}),
        ("cluster: {initNodes: [a:1]}", {}),
    ],
)
def test_overridden_values_and_unrelated_mistakes_are_no_slips(content, variables):
    assert slips_of(content, **variables) == []


HOOK, STRICT_HOOK = "{url: 'http://127.0.0.1:9/a'}", "{url: 'http://127.0.0.1:9/b', from: all}"
HOOKS, CLIENT_HOOKS = f"wukong.beforeSend: [{HOOK}]\n", "wukong.beforeSend: [{plugin: a, from: clients}]\n"


@pytest.mark.parametrize(
    ("content", "variables"),
    [
        (f"wukong: {{beforeSend: [{HOOK}], from: all}}", {}),
        (f"wukong: {{beforeSend: [{STRICT_HOOK}, {HOOK}], from: all}}", {}),
        (HOOKS + "from: all", {}),
        (HOOKS + "wukong.From: All", {}),
        (HOOKS + "webhook.form: [all]", {}),
        (HOOKS + "---\nfrom: all", {}),
        (HOOKS + "wukong.from: all", {}),
        (HOOKS, {"WK_WUKONG_BEFORESEND_FROM": "all"}),
        (HOOKS, {"WK_WUKONG_BEFORESEND_0_FROM": '"ALL" # strict'}),
        (CLIENT_HOOKS, {"WK_WUKONG_FROM": "all"}),
        ("wukong.from: all", {"WK_WUKONG_BEFORESEND": "http://127.0.0.1:9/a"}),
        ("plugin: {install: 'http://127.0.0.1:9/a.wkp#sha256=0', from: all}", {}),
    ],
)
def test_a_strict_field_outside_the_entry_of_its_hook_is_a_slip(content, variables):
    [text] = slips_of(content, **variables)
    assert "move it into the hook's entry in wukong.beforeSend" in text


def test_a_stray_scope_is_a_slip_for_a_plugin_without_an_entry():
    Path("plugins").mkdir()
    assert slips_of("rootDir: .\nfrom: all") == []
    Path("plugins/filter.wkp").touch()
    [text] = slips_of("rootDir: .\nfrom: all")
    assert text.endswith("[{plugin: NAME, from: all}]")


@pytest.mark.parametrize("item", ["{from: all}", "from=all", "'from: all'"])
def test_a_field_as_its_own_list_item_is_an_error(item):
    assert errors_of(f"wukong.beforeSend: [{HOOK}, {item}]")[0].startswith("wukong.beforeSend[2]")


@pytest.mark.parametrize(
    "content",
    [
        HOOKS + "from: clients",
        HOOKS + "onFailure: refuse",
        CLIENT_HOOKS + "from: all",
        f"wukong: {{beforeSend: [{STRICT_HOOK}], from: all}}",
        f"strict: &strict {{from: all}}\nwukong.beforeSend: [{{<<: *strict, plugin: a}}, {HOOK}]",
        HOOKS + "from: all\ncluster: {role: proxy, seed: 1002@b:1}",
    ],
)
def test_a_stray_field_is_no_slip_if_the_hooks_do_what_was_asked(content):
    assert slips_of(content) == []


FIRST_NODE = '[{"id": 1, "addr": "a:7000"}]'
TWO_NODES = '[{"id":1,"addr":"a:7000"},{"addr":"b:7000","ID":2}]'


@pytest.mark.parametrize(
    ("content", "variables"),
    [
        ("", {"WK_CLUSTER_NODES": TWO_NODES}),
        ("", {"WK_CLUSTER_NODES": f"'{TWO_NODES}'"}),
        ("", {"WK_CLUSTER_NODES": json.dumps(TWO_NODES)}),
        ("", {"WK_CLUSTER_NODES": TWO_NODES.replace('"', "")}),
        ("", {"WK_CLUSTER_NODES": "a:7000,b:7000"}),
        ("", {"WK_CLUSTER_NODES": FIRST_NODE, "WK_NODE_ID": "2"}),
        (f"cluster.nodes: '{TWO_NODES}'", {}),
        ("cluster:\n  nodes:\n    - {id: 1, addr: 'a:1'}\n    - {id: 2, addr: 'b:1'}", {}),
        ("cluster: {nodes: [1@a, 2@b]}", {}),
        ("", {"WK_CLUSTER_SEEDS": '["a:7000"]'}),
        ("cluster: {seeds: ['[::1]:7000']}", {}),
    ],
)
def test_the_other_nodes_of_a_v3_cluster_are_a_slip_until_they_are_configured(content, variables):
    [text] = slips_of(content, **variables)
    assert "configured to run alone" in text
    assert slips_of(content, **variables, WK_CLUSTER_INITNODES="1001@a:1 1002@b:1") == []


@pytest.mark.parametrize("own_id", ["", "1"])
@pytest.mark.parametrize("nodes", [FIRST_NODE, f"'{FIRST_NODE}'", FIRST_NODE.replace('"', ""), "1@a:1", "[]", "null"])
def test_a_v3_list_without_other_nodes_is_no_slip(nodes, own_id):
    assert slips_of("", WK_CLUSTER_NODES=nodes, WK_NODE_ID=own_id) == []


LONG_NAME = "A_VERY_LONG_NAME_OF_THE_SECRET_VARIABLE"
SECRET_SETTINGS = {
    **dict.fromkeys(["managerToken", "backendToken", "manager.readonlyToken", "cluster.secret"], "%s"),
    **dict.fromkeys(["wukong.tokenSecret", "wukong.webhookSecret"], "%s"),
    "auth.users": "ann:%s:*",
    "auth.moderators": "ann:%s",
}


@pytest.mark.parametrize("form", ["${%s}", "$%s", "$(cat %s)", "`cat %s`", "{{ %s }}", '"${%s}"'])
@pytest.mark.parametrize("path", SECRET_SETTINGS)
def test_a_placeholder_is_not_a_secret(path, form):
    value = SECRET_SETTINGS[path] % (form % LONG_NAME)
    [text] = slips_of(f"{path}: {json.dumps([value])}", DEFAULT_WK_MANAGERTOKEN=SECRET)
    assert text.startswith(f"{path}: is a placeholder") and LONG_NAME not in text


@pytest.mark.parametrize("path", SECRET_SETTINGS)
def test_the_error_about_a_placeholder_explains_its_rotation(path):
    old_paths = {
        "managerToken": "oldManagerToken",
        "backendToken": "oldBackendToken",
        "manager.readonlyToken": "manager.oldReadonlyToken",
        "cluster.secret": "cluster.oldSecret",
    }
    value = SECRET_SETTINGS[path] % f"${LONG_NAME}"
    [text] = slips_of(f"{path}: {json.dumps([value])}", DEFAULT_WK_MANAGERTOKEN=SECRET)
    assert text.endswith("rotate the secret: docs/security.md#change-a-secret-or-a-token")
    assert re.findall(r"keep it in (\S+)", text) == ([old_paths[path]] if path in old_paths else [])


@pytest.mark.parametrize("secret", ["$2b$12$abcdef", "$K7Q2ZP9X", "a${b}c", "${PREFIX}x81kd", "x:${B}:y"])
def test_a_secret_may_contain_what_looks_like_a_placeholder(secret):
    assert slips_of("", WK_MANAGERTOKEN=secret) == []


@pytest.mark.parametrize("path", [path for path in KEYS if leaf(path).startswith("old")])
def test_the_old_value_of_a_secret_may_be_a_placeholder(path):
    assert slips_of(f"{path}: ${{{LONG_NAME}}}") == []


@pytest.mark.parametrize("content", ["", "\r\n", " \n"])
def test_an_empty_secret_file_is_a_slip_if_the_api_has_no_other_token(content):
    Path("token").write_text(content)
    variables = read_file_variables({"WK_MANAGERTOKEN_FILE": "token", "WK_BACKENDTOKEN_FILE": "token"})
    [text] = slips_of("", **variables)
    assert text.startswith("managerToken (from WK_MANAGERTOKEN_FILE): token is empty")
    config, _ = load(f"managerToken: {SECRET}", LOCAL, **variables)
    assert bool(config.slips) != bool(config.manager_token)


@pytest.mark.parametrize("character", "!*")
def test_a_secret_that_needs_quotes_is_not_printed(character):
    [error] = errors_of(f"managerToken: {character}{SECRET}")
    assert f"starts with {character}" in error and SECRET not in error


def test_an_empty_variable_from_a_file_with_windows_line_endings_is_unset():
    assert load(f"managerToken: {SECRET}", WK_MANAGERTOKEN="\r")[0].manager_token == SECRET
    assert read_file_variables({"WK_MANAGERTOKEN": "\r", "WK_BACKENDTOKEN_FILE": "\r"}) == {}


def test_a_reload_cannot_remove_the_token_of_the_api():
    with pytest.raises(ConfigError, match="managerToken: is now empty"):
        apply_reload(load(f"managerToken: {SECRET}")[0], load(f"oldManagerToken: {SECRET}")[0])


def test_a_corrected_slip_remains_after_a_reload_if_its_setting_needs_a_restart():
    running, _ = load("tokenAuthOn: yes\nmanagerToken: ${TOKEN}", LOCAL)
    config, _ = apply_reload(running, load(f"tokenAuthOn: true\nmanagerToken: {SECRET}")[0])
    assert [slip.key_path for slip in config.slips] == ["tokenAuthOn"]


def test_the_variables_that_kubernetes_sets_for_services_are_no_slips():
    variables = {}
    for service in ("WK", "WK_SEED", "WK_MANAGER"):
        variables |= {f"{service}_{name}": "tcp://10.0.0.9:5001" for name in ("PORT", "PORT_5001_TCP")}
        variables |= {f"{service}_{name}": "10.0.0.9" for name in ("SERVICE_HOST", "PORT_5001_TCP_ADDR")}
        variables |= {f"{service}_SERVICE_PORT{name}": "5001" for name in ("", "_SEED", "_ACCESS", "_MANAGER")}
    assert slips_of("", **variables) == []


@pytest.mark.slow
def test_the_configurations_in_the_manual_have_no_slips():
    blocks = [block for page in (ROOT / "docs").glob("*.md") for block in blocks_of(page.read_text())]
    loaded_count = 0
    for text in [(ROOT / "config/wk.yaml").read_text(), *(each.text for each in blocks if each.language == "yaml")]:
        if text.startswith("services:"):
            continue
        try:
            assert slips_of(text) == [], text
        except ConfigError:
            continue  # an excerpt that needs other settings
        loaded_count += 1
    assert loaded_count > 10
