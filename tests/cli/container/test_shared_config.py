"""How containers use a wk.yaml that `wukong config init` has written for a machine."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.kubernetes import IMAGE, Secrets, environment, mount_volumes, objects
from tests.support.server import ROOT
from wukong.cli.container import running_server
from wukong.cli.container.entrypoint import StartPlan, add_published_defaults, command_environment, plan_start
from wukong.config import Config, load_config
from wukong.util.mounts import Mount

OBJECTS = objects("kubernetes.yaml")
NODE = OBJECTS["StatefulSet", "wukong"]["template"]["spec"]
FRONT = objects("kubernetes-fronts.yaml")["StatefulSet", "wukong-front"]["template"]["spec"]
JOB = OBJECTS["CronJob", "wukong-backup"]["jobTemplate"]["spec"]["template"]["spec"]
RESTORE = objects("kubernetes-restore.yaml")["Pod", "wukong-restore"]
BUCKET = {"wukong-files": {"bucket": "chat", "access-key-id": "an-id", "secret-access-key": "a-key"}}


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The text of a configuration for production."""
    directory = tmp_path_factory.mktemp("machine")
    options = ["--app", "--private-files", "--domain", "im.example.com", "--webhook", "http://backend:5480/webhook"]
    subprocess.run([sys.executable, "-m", "wukong", "config", "init", *options], cwd=directory, check=True, timeout=60)
    return (directory / "wk.yaml").read_text()


def pod_environment(pod: dict[str, Any], root: Path, text: str, secrets: Secrets = BUCKET) -> dict[str, str]:
    secrets = {"wukong-config": {"wk.yaml": text}, **secrets}
    moved = mount_volumes(pod, root, secrets)
    return {name: moved(value) for name, value in environment(pod, 901 if pod is FRONT else 1, secrets).items()}


def plan(root: Path, environ: dict[str, str], *volumes: str) -> StartPlan:
    mounts = [Mount(Path("/"), "/", "overlay"), *(Mount(root / each, "/srv", "ext4") for each in ("data", *volumes))]
    return plan_start([], environ, mounts, root / "data")


def config_of(started: StartPlan) -> Config:
    file = started.command[3] if "--config" in started.command else None
    return load_config(file, started.environ, local_defaults=file is None)[0]


def keys_of(messages: Any) -> list[str]:
    return [message.partition(":")[0] for message in messages]


@pytest.mark.slow
@pytest.mark.parametrize("pod", [NODE, FRONT], ids=["node", "front"])
def test_a_pod_takes_its_addresses_from_the_image_and_the_rest_from_the_file(
    pod: dict[str, Any], written: str, tmp_path: Path
) -> None:
    started = plan(tmp_path, pod_environment(pod, tmp_path, written))
    config, file = config_of(started), yaml.safe_load(written)
    listeners = {address.port for address in config.listeners().values() if address.is_wildcard}
    assert listeners >= {each["containerPort"] for each in pod["containers"][0]["ports"]}
    assert (list(started.faults), config.demo.on) == ([], False)
    assert (config.backend_token, config.cluster.secret) == (file["backendToken"], file["cluster"]["secret"])
    assert (list(config.user_call_grants), config.wukong.client_channel_types) == (file["wukong"]["userCalls"], (1, 2))
    assert config.external_addresses().ws_addr == "wss://im.example.com/ws"


def test_a_pod_grants_no_calls_that_its_file_omits(written: str, tmp_path: Path) -> None:
    """An app that forwards calls relies on that, because direct calls bypass the rules of its back end."""
    environ = pod_environment(NODE, tmp_path, re.sub(".*userCalls:.*", "", written))
    assert config_of(plan(tmp_path, environ)).user_call_grants == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    "setting",
    [
        "webhook.httpAddr: http://127.0.0.1:5480/webhook",
        "webhook.grpcAddr: localhost:6970",
        "agent.webhook.httpAddr: http://[::1]:5480/",
        "datasource.addr: http://localhost/",
        "wukong.beforeSend: [http://backend/check, http://127.0.0.1:5480/check]",
        "wukong.files.s3.endpoint: http://127.0.0.1:9000",
    ],
)
def test_a_loopback_target_is_refused_unless_a_variable_names_it(setting: str, written: str, tmp_path: Path) -> None:
    key, _, value = setting.partition(": ")
    environ = pod_environment(NODE, tmp_path, re.sub(r"\nwebhook:\n.*", f"\n{setting}", written))
    (fault,) = plan(tmp_path, environ).faults
    assert fault.startswith(f"{key}: a loopback address")
    (variable,) = re.findall(r"set (WK_\w+) instead", fault)
    assert not plan(tmp_path, environ | {variable: value}).faults


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "volume", "is_refused"),
    [("", "other", True), ("", "data/files", False), ("/files", "other", True), ("/files", "files", False)],
)
def test_nodes_refuse_a_directory_of_files_that_is_no_volume_of_its_own(
    setting: str, volume: str, is_refused: bool, written: str, tmp_path: Path
) -> None:
    text = written + (setting and f"wukong.files.dir: {tmp_path}{setting}")
    started = plan(tmp_path, pod_environment(NODE, tmp_path, text, {}), volume)
    assert keys_of(started.faults) == (["wukong.files"] if is_refused else [])


def test_a_single_container_keeps_data_and_files_in_its_volume(written: str, tmp_path: Path) -> None:
    (tmp_path / "wk.yaml").write_text(written)
    environ = IMAGE | {"WUKONG_SHARED_CONFIG": f"{tmp_path}/wk.yaml", "DEFAULT_WK_ROOTDIR": f"{tmp_path}/data"}
    started = plan(tmp_path, environ)
    assert (started.data_dir, started.files_dir) == (tmp_path / "data/data", tmp_path / "data/files")
    assert (list(started.faults), config_of(started).demo.on) == ([], False)
    named = plan_start(["--config", f"{tmp_path}/wk.yaml"], environ, [], tmp_path)
    assert named.data_dir == Path(yaml.safe_load(written)["rootDir"], "data"), "a file that --config names still wins"


def test_values_without_an_effect_get_a_warning(written: str, tmp_path: Path) -> None:
    tokens = {"manager-token": yaml.safe_load(written)["managerToken"], "backend-token": "an earlier token"}
    environ = pod_environment(NODE, tmp_path / "1", written, {**BUCKET, "wukong": tokens})
    assert keys_of(plan(tmp_path, environ).warnings) == ["backendToken", "wukong.trustedProxies"]
    environ = pod_environment(NODE, tmp_path / "2", written.replace("[127.0.0.1]", "[127.0.0.1, 10.42.0.0/16]"))
    assert not plan(tmp_path, environ).warnings


@pytest.mark.slow
@pytest.mark.parametrize("pod", [JOB, RESTORE], ids=["job", "restore"])
@pytest.mark.parametrize("secret", [{}, {"manager-token": "an earlier token"}])
def test_backups_and_restores_have_the_token_of_the_nodes_without_the_keys_of_their_bucket(
    pod: dict[str, Any], secret: dict[str, str], written: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(running_server, "server_environment", dict)
    text, secrets = f"{written}wukong.files.s3.bucket: chat", {**BUCKET, "wukong": secret}
    node = config_of(plan(tmp_path, pod_environment(NODE, tmp_path / "node", text, secrets)))
    environ = command_environment(pod_environment(pod, tmp_path / "job", text, secrets), [])
    assert (environ["WUKONG_TOKEN"], "127.0.0.1" in environ["WUKONG_API"]) == (node.manager_token, False)


@pytest.mark.slow
@pytest.mark.parametrize("has_file", [True, False])
def test_a_node_of_compose_uses_the_copy_of_the_file_unless_it_is_empty(
    has_file: bool, written: str, tmp_path: Path
) -> None:
    text = re.sub(r"\$\{\w+:-([^}]*)\}", r"\1", (ROOT / "docker-compose.yml").read_text())
    services = yaml.safe_load(text)["services"]
    environ = add_published_defaults(IMAGE | services["node2"]["environment"])
    assert services["config"]["command"][-1].rstrip().endswith(environ["WUKONG_SHARED_CONFIG"])
    (tmp_path / "wk.yaml").write_text(written if has_file else "")
    environ |= {"WUKONG_SHARED_CONFIG": f"{tmp_path}/wk.yaml", "WK_CLUSTER_SECRET": "s" * 32}
    started = plan(tmp_path, environ)
    config = config_of(started)
    assert (list(started.faults), config.root_dir, config.files_dir) == ([], Path("/data"), Path("/files"))
    assert (config.token_auth_on, config.has_local_defaults) == (has_file, not has_file)
    assert config.external_addresses().ws_addr == ("wss://im.example.com/ws" if has_file else "ws://127.0.0.1:5201")
