import re
from pathlib import Path

import pytest
import yaml

from tests.cli.conftest import RunWukong, json_output
from tests.support.server import ServerProcess
from wukong.app.start_guard import record_site
from wukong.cli.doctor.check_result import ERROR
from wukong.cli.doctor.settings import read_config
from wukong.config import load_config
from wukong.constants import ALL_GRANTS
from wukong.store.datadir import SECOND_CLUSTER_FILE, DataDir

SAMPLE = Path(__file__).parents[2] / "config" / "wk.yaml"
NGINX = Path(__file__).parents[2] / "deploy" / "nginx.conf"

pytestmark = pytest.mark.usefixtures("probes_default_ports")


def test_valid_file_has_no_faults(wukong: RunWukong) -> None:
    result = wukong("config", "check", str(SAMPLE))
    assert result.exit_code == 0
    assert result.stdout.endswith("no faults\n")


@pytest.mark.parametrize("command", [("config", "check"), ("serve", "--config")], ids=" ".join)
def test_all_faults_are_listed_at_once(wukong: RunWukong, tmp_path: Path, command: tuple[str, ...]) -> None:
    path = tmp_path / "wk.yaml"
    path.write_text("httpAddr: nonsense\nconnIdleTime: soon\naddr: more nonsense\n")
    result = wukong(*command, str(path))
    assert result.exit_code == 2
    assert f"{path}:1: httpAddr: " in result.stderr
    assert f"{path}:3: addr: " in result.stderr
    assert (f"warning: {path}:2: connIdleTime: " in result.stderr) == (command[0] == "config")
    missing = wukong(*command, str(tmp_path / "missing.yaml"))
    assert (missing.exit_code, "missing.yaml" in missing.stderr) == (2, True)


def test_a_slip_fails_both_checks_even_if_the_upgraded_node_would_start(wukong, unused_address):
    DataDir(Path("root/data"), node_id=1001, slot_count=16).close()
    Path("wk.yaml").write_text(f"rootDir: root\nhttpAddr: {unused_address}\nwukong.clientChanelTypes: [1]\n")
    error = "wk.yaml:3: wukong.clientChanelTypes: is not a known setting, so"
    check = wukong("config", "check", "wk.yaml")
    assert check.exit_code == 2 and error in check.stderr
    assert [each.level for each in read_config(Path("wk.yaml"), {})[1] if error in each.text] == [ERROR]


def test_commands_in_the_home_of_a_public_site_name_its_file_instead_of_preparing_a_trial(wukong):
    assert wukong("config", "init", "--app", "--domain", "im.example.com").exit_code == 0
    config, _ = load_config("wk.yaml", {}, local_defaults=False)
    directory = DataDir(config.data_dir, node_id=1001, slot_count=16)
    record_site(config, directory)
    directory.close()
    file = str(Path("wk.yaml").resolve())
    for command in (["serve"], ["config", "check"]):
        result = wukong(*command)
        assert result.exit_code != 0 and file in result.stderr
    assert any(file in each.text for each in read_config(None, {})[1])


@pytest.mark.parametrize(
    ("file", "fault"),
    [
        (SECOND_CLUSTER_FILE, "the content of the file"),
        ("store/000001.sst", "CURRENT"),
        ("operator.token/file", "must be a file"),
    ],
)
def test_the_check_fails_on_a_data_directory_that_a_node_refuses(wukong, file, fault):
    DataDir(Path("data"), node_id=1001, slot_count=16).close()
    Path("data", file).parent.mkdir(exist_ok=True)
    Path("data", file).write_text("the content of the file")
    Path("wk.yaml").write_text("dataDir: data\n")
    check = wukong("config", "check", "wk.yaml")
    assert check.exit_code == 2 and "wk.yaml:1: dataDir: " in check.stderr and fault in check.stderr


def test_the_check_ignores_the_data_directory_of_a_front(wukong):
    cluster = f"{{role: proxy, nodeId: 901, seed: '1@127.0.0.1:1', secret: {'0a' * 16}}}"
    Path("wk.yaml").write_text(f"dataDir: wk.yaml/data\ncluster: {cluster}\n")
    check = wukong("config", "check", "wk.yaml")
    assert check.exit_code == 0, check.stderr


def test_the_check_and_the_server_name_the_data_of_a_moved_checkout(wukong, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("wukong.app.run.run", lambda *arguments: 0)
    monkeypatch.setattr("wukong.app.logs.configure_logging", lambda **options: None)
    old, new = tmp_path / "old", tmp_path / "new"
    DataDir(old / "wukongdata" / "data", node_id=1001, slot_count=16).close()
    (old / "wk.yaml").write_text(f"rootDir: {old}/wukongdata\n")
    assert "starts empty" not in wukong("config", "check", f"{old}/wk.yaml").output
    old.rename(new)
    advice = f"set rootDir to {new}/wukongdata in"
    check = wukong("config", "check", f"{new}/wk.yaml")
    assert check.exit_code == 0 and advice in check.stdout
    assert wukong("serve", "--config", f"{new}/wk.yaml", "--data", "chosen").exit_code == 0
    assert advice not in caplog.text
    assert wukong("serve", "--config", f"{new}/wk.yaml").exit_code == 0
    assert advice in caplog.text


def test_problems_of_this_machine_are_found(wukong: RunWukong, tmp_path: Path) -> None:
    (tmp_path / "old" / "db" / "wukongimdb").mkdir(parents=True)
    path = tmp_path / "wk.yaml"
    for text, fault in [
        (f"dataDir: {tmp_path}/old", ":1: dataDir: "),
        (f"dataDir: {path}/data", " is not a directory that this user may write to"),
        ("addr: 192.0.2.77:5100", ":1: addr: cannot listen on 192.0.2.77:5100"),
    ]:
        path.write_text(f"{text}\nhttpAddr: 127.0.0.1:5001\n")
        result = wukong("config", "check", str(path))
        assert result.exit_code == 2
        assert f"{path}{fault}" in result.stderr


def test_json_output(wukong: RunWukong, tmp_path: Path) -> None:
    assert json_output(wukong("config", "check", str(SAMPLE), "--json"))["faults"] == []
    assert "missing.yaml" in wukong("config", "check", str(tmp_path / "missing.yaml"), "--json").stdout


def test_environment_is_checked_without_a_file(wukong: RunWukong) -> None:
    assert wukong("config", "check").exit_code == 0


@pytest.mark.parametrize("options", [[], ["--public"]], ids=["for this machine", "for clients elsewhere"])
def test_init_keeps_the_data_and_opens_the_requested_ports(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str]
) -> None:
    folder = tmp_path / 'our "chat": 聊天 #1'
    folder.mkdir()
    monkeypatch.chdir(folder)
    without_file, _ = load_config(None, {}, local_defaults=True)
    result_text = wukong("config", "init", *options)
    assert result_text.exit_code == 0, result_text.output
    assert "next: wukong serve --config wk.yaml" in result_text.stdout
    config, warnings = load_config("wk.yaml", {}, local_defaults=False)
    assert warnings == []
    assert config.data_dir == without_file.data_dir.absolute()
    assert min(len(config.backend_token), len(config.manager_token), len(config.cluster.secret)) >= 32
    assert config.manager_token != config.cluster.secret
    is_open = {key for key, address in config.listeners().items() if not address.is_loopback}
    assert is_open == ({"addr", "wsAddr"} if options else set())
    assert config.token_auth_on == bool(options)
    assert (config.user_call_grants, config.trusts_local_clients) == (ALL_GRANTS, False)
    assert config.wukong.client_channel_types == (1, 2, 4, 5, 7, 8, 9, 10, 12)
    assert ("set tokenAuthOn: true" in result_text.stdout) == (not options)
    assert Path("wk.yaml").stat().st_mode & 0o777 == 0o600
    assert wukong("config", "check", "wk.yaml").stdout.endswith("no faults\n")
    assert (config.wukong.files.on, "set wukong.files.url" in result_text.stdout) == (False, True)
    Path("wk.yaml").write_text(Path("wk.yaml").read_text().replace("#url:", "url:"))
    config, warnings = load_config("wk.yaml", {}, local_defaults=False)
    assert (config.files_dir, warnings) == (without_file.wukong.files.dir.absolute(), [])
    assert config.wukong.files.addr.is_loopback == (not options)


def test_init_does_not_replace_a_file(wukong: RunWukong, tmp_path: Path) -> None:
    existing_file = tmp_path / "wk.yaml"
    existing_file.write_text("mode: release\n")
    for file, result_text in [
        (existing_file, "was not changed"),
        (tmp_path, "was not changed"),
        (tmp_path / "no/wk.yaml", "create it first"),
    ]:
        result = wukong("config", "init", str(file))
        assert (result.exit_code, result_text in result.stderr) == (1, True), result.output
    assert wukong("config", "init", str(tmp_path / "wk.toml")).exit_code == 2
    assert [each.read_text() for each in tmp_path.iterdir()] == ["mode: release\n"]


def test_init_for_an_app_needs_no_further_setting(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    webhook = 'http://127.0.0.1:8080/{聊天}/?key="a"#'
    result = wukong("config", "init", "--app", "--webhook", webhook)
    assert result.exit_code == 0, result.output
    config, warnings = load_config("wk.yaml", {}, local_defaults=False)
    assert warnings == []
    assert (config.token_auth_on, config.user_call_grants) == (True, ALL_GRANTS)
    assert config.wukong.client_channel_types == (1, 2)
    assert config.wukong.files.url == f"http://{config.wukong.files.addr}"
    assert config.webhook.http_addr == webhook
    assert all(address.is_loopback for address in config.listeners().values())


@pytest.mark.parametrize(("options", "access"), [((), "link"), (("--private-files",), "members")])
def test_init_makes_files_private_only_on_request(
    wukong: RunWukong, tmp_path: Path, options: tuple[str, ...], access: str
) -> None:
    path = tmp_path / "wk.yaml"
    assert wukong("config", "init", "--app", *options, str(path)).exit_code == 0
    assert load_config(str(path), {}, local_defaults=False)[0].wukong.files.access == access
    path.write_text(re.sub("#?access: members", "access: member", path.read_text()))
    assert "use one of: link, members" in wukong("config", "check", str(path)).output


def test_init_gives_the_back_end_only_its_own_secrets(wukong: RunWukong, tmp_path: Path) -> None:
    file, backend_file = tmp_path / "wk.yaml", tmp_path / "backend.env"
    result = wukong("config", "init", "--app", str(file), "--json")
    assert json_output(result)["backend_file"] == str(backend_file)
    config, _ = load_config(file, {}, local_defaults=False)
    variables = dict(line.split("=") for line in backend_file.read_text().splitlines())
    assert variables == {
        "WK_BACKENDTOKEN": config.backend_token,
        "WK_WUKONG_TOKENSECRET": config.wukong.token_secrets[0],
        "WK_WUKONG_WEBHOOKSECRET": config.wukong.webhook_secret,
    }
    secrets = {*variables.values(), config.manager_token, config.cluster.secret}
    assert len(secrets) == 5
    assert all(len(each) >= 32 and each not in result.output for each in secrets)
    assert {each.stat().st_mode & 0o777 for each in (file, backend_file)} == {0o600}
    assert not config.webhook.on
    assert config.wukong.backend_may_erase
    # A server that is started in the back end's shell reads these variables too.
    assert load_config(file, variables, local_defaults=False) == (config, [])


def test_init_with_a_domain_has_the_settings_that_nginx_expects(wukong: RunWukong, tmp_path: Path) -> None:
    file = tmp_path / "wk.yaml"
    assert wukong("config", "init", "--app", "--domain", "im.example.com", str(file)).exit_code == 0
    written = yaml.safe_load(file.read_text())
    expected = yaml.safe_load("\n".join(re.findall(r"^#   (\w+: .*)$", NGINX.read_text(), re.MULTILINE)))
    for key, value in expected.items():
        assert written[key] == (written[key] | value if isinstance(value, dict) else value)
    config, warnings = load_config(file, {}, local_defaults=False)
    assert (config.mode, warnings) == ("release", [])
    assert config.wukong.backup_overdue_after_ms == 3 * 3_600_000
    assert all(address.is_loopback for address in config.listeners().values())


def test_init_for_a_public_app_does_not_guess_the_address_of_files(wukong: RunWukong, tmp_path: Path) -> None:
    result = wukong("config", "init", "--app", "--public", str(tmp_path / "wk.yaml"))
    config, _ = load_config(tmp_path / "wk.yaml", {}, local_defaults=False)
    assert (config.wukong.files.on, "set wukong.files.url" in result.stdout) == (False, True)


@pytest.mark.parametrize("name", ["wk.yaml", "backend.env"])
def test_init_for_an_app_writes_both_files_or_none(wukong: RunWukong, tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text("mine")
    result = wukong("config", "init", "--app", str(tmp_path / "wk.yaml"))
    assert (result.exit_code, f"{name} exists and was not changed" in result.stderr) == (1, True)
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == {name: "mine"}


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--webhook http://127.0.0.1:8080/", "requires --app"),
        ("--domain im.example.com", "requires --app"),
        ("--private-files", "requires --app"),
        ("--app --public --domain im.example.com", "behind nginx"),
        ("--app --webhook 127.0.0.1:8080", "a complete URL"),
        ("--app --webhook http:///webhook", "a complete URL"),
        ("--app --domain https://im.example.com", "plain ASCII host name"),
        ("--app --domain=", "plain ASCII host name"),
    ],
)
def test_init_refuses_options_that_give_no_working_file(
    wukong: RunWukong, tmp_path: Path, options: str, advice: str
) -> None:
    result = wukong("config", "init", *options.split(), str(tmp_path / "wk.yaml"))
    assert (result.exit_code, advice in result.stderr) == (2, True), result.output
    assert list(tmp_path.iterdir()) == []


def test_misspelt_key_is_shown_with_its_line_and_a_suggestion(wukong: RunWukong, tmp_path: Path) -> None:
    path = tmp_path / "wk.yaml"
    path.write_text(
        "managerToken: very-secret\nwebhook:\n  httpAdr: http://h\nmanager:\n  managerToken: x\nnonsense: 1\n"
        "connIdleTime: 5m\n"
    )
    output = wukong("config", "check", str(path)).output
    assert "connIdleTime = 5m" in output
    assert "very-secret" not in output
    warnings = json_output(wukong("config", "check", str(path), "--json"))["warnings"]
    assert any(f"{path}:3: webhook.httpAdr" in each and "did you mean webhook.httpAddr?" in each for each in warnings)
    assert any(f"{path}:5: manager.managerToken" in each and "did you mean managerToken?" in each for each in warnings)
    assert any(f"{path}:6: nonsense" in each and "did you mean" not in each for each in warnings)


def test_misspelt_variable_is_shown_with_a_suggestion(wukong: RunWukong, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WK_HTTPADR", "127.0.0.1:1")
    assert "did you mean WK_HTTPADDR?" in wukong("config", "check").stdout


@pytest.mark.slow
def test_server_logs_warnings_with_line_numbers(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"nonsense": 1})
    server.start()
    server.stop()
    assert re.search(r"WARNING wukong: \S+/wk.yaml:\d+: nonsense", server.log_path.read_text())


@pytest.mark.parametrize("is_in_image", [False, True], ids=["on a machine", "in the container image"])
def test_init_suggests_the_next_steps_for_the_place_where_it_runs(
    wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_in_image: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    if is_in_image:
        monkeypatch.setenv("WUKONG_SHARED_CONFIG", "/config/wk.yaml")
    output = wukong("config", "init", "--app", "--domain", "chat.example.com").stdout
    for_machines = ["nginx", f"next: wukong setup --config {tmp_path / 'wk.yaml'}", "wukongdata"]
    for_containers = ["Ingress", "docs/containers.md"]
    found = [word for word in [*for_machines, *for_containers, "wukong serve"] if word in output]
    assert found == (for_containers if is_in_image else for_machines)
