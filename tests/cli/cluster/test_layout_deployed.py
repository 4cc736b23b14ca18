"""Checks that the clusters in docker-compose.yml and deploy/kubernetes.yaml can start and that their nodes find each
other."""

import re
import time
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.cluster import NodeProcess
from tests.support.kubernetes import IMAGE, environment, objects
from wukong.cli.container.entrypoint import add_published_defaults
from wukong.config import Config, load_config

pytestmark = pytest.mark.slow


ROOT = Path(__file__).parents[3]


def services() -> dict[str, Any]:  # any: YAML
    # Replace unset variables by their defaults, as Compose does.
    text = re.sub(r"\$\{\w+(?::-([^}]*)|:\+[^}]*)?\}", r"\1", (ROOT / "docker-compose.yml").read_text())
    return yaml.safe_load(text)["services"]


NODES = [name for name in services() if name.startswith("node")]
FRONTS = [name for name in services() if name.startswith("front")]


def config_of(name: str) -> tuple[Config, list[str]]:
    """Load a service's configuration, with the image's defaults and the secret that its entry point reads from a
    file."""
    environment = add_published_defaults(services()[name]["environment"])
    assert environment.pop("WK_CLUSTER_SECRET_FILE") == "/secrets/cluster"
    return load_config(None, {**IMAGE, **environment, "WK_CLUSTER_SECRET": "s" * 16}, local_defaults=True)


@pytest.mark.parametrize("name", NODES)
def test_compose_node_configuration_is_valid(name: str) -> None:
    config, warnings = config_of(name)
    assert warnings == []
    assert config.root_dir == Path("/data")
    assert str(config.cluster.server_addr) == f"{name}:{config.cluster.addr.port}"
    assert config.cluster.api_url == f"http://{name}:{config.http_addr.port}"


def test_three_nodes_form_the_cluster_and_two_join_it() -> None:
    clusters = [config_of(name)[0].cluster for name in NODES]
    assert [cluster.node_id for cluster in clusters] == [1001, 1002, 1003, 1004, 1005]
    assert [len(cluster.init_nodes) for cluster in clusters] == [3, 3, 3, 0, 0]
    members = {str(cluster.server_addr): cluster.node_id for cluster in clusters[:3]}
    for cluster in clusters[:3]:
        assert {f"{node.host}:{node.port}": node.node_id for node in cluster.init_nodes} == members
    for cluster in clusters[3:]:
        (seed,) = cluster.seeds
        assert members[f"{seed.host}:{seed.port}"] == seed.node_id


@pytest.mark.parametrize("name", NODES)
def test_compose_announces_the_published_ports(name: str) -> None:
    config, _ = config_of(name)
    published = {}
    for entry in services()[name]["ports"]:
        host, outside, inside = entry.split(":")
        assert host == "127.0.0.1"
        published[int(inside)] = outside
    shown = config.external_addresses()
    assert shown.tcp_addr == f"127.0.0.1:{published[config.tcp_addr.port]}"
    assert shown.ws_addr == f"ws://127.0.0.1:{published[config.ws_addr.port]}"
    assert shown.api_url == f"http://127.0.0.1:{published[config.http_addr.port]}"
    assert config.manager.url == f"http://127.0.0.1:{published[config.manager.addr.port]}"
    assert config.wukong.files.url == f"http://127.0.0.1:{published[config.wukong.files.addr.port]}"


@pytest.mark.parametrize("name", NODES)
def test_compose_nodes_share_a_volume_of_files_that_their_user_owns(name: str) -> None:
    directory = config_of(name)[0].files_dir
    assert f"files:{directory}" in services()[name]["volumes"]
    assert re.search(rf"install -d -o 10001 .* {directory} ", (ROOT / "Dockerfile").read_text())


def test_no_port_is_published_twice() -> None:
    ports = [entry.rpartition(":")[0] for service in services().values() for entry in service.get("ports", [])]
    assert len(ports) == len(set(ports))


@pytest.mark.parametrize("name", FRONTS)
def test_compose_front_configuration(name: str) -> None:
    config, warnings = config_of(name)
    assert warnings == []
    assert config.cluster.is_front and config.cluster.node_id not in (1001, 1002, 1003, 1004, 1005)
    assert config.cluster.seeds == config_of("node1")[0].cluster.init_nodes
    assert services()[name]["volumes"] == ["secret:/secrets:ro"]
    shown = config.external_addresses()
    published = {entry.split(":")[2]: entry.rpartition(":")[0] for entry in services()[name]["ports"]}
    assert published == {"5100": shown.tcp_addr, "5200": shown.ws_addr.removeprefix("ws://")}


@pytest.mark.parametrize("name", [*NODES, *FRONTS, "secret", "config"])
def test_containers_run_without_privileges(name: str) -> None:
    service = services()[name]
    assert service["read_only"] is True
    assert service["cap_drop"] == ["ALL"]
    assert service["security_opt"] == ["no-new-privileges:true"]


# -- deploy/kubernetes.yaml --

# A cluster without a wk.yaml. tests/cli/container/test_shared_config.py has pods with one.
SECRETS = {"wukong": {key: f"a-secret-of-this-test-{key}" for key in ("cluster", "manager-token", "backend-token")}}
OBJECTS = objects("kubernetes.yaml")
POD = OBJECTS["StatefulSet", "wukong"]["template"]["spec"]
(CONTAINER,) = POD["containers"]


def config_of_pod(number: int) -> tuple[Config, list[str]]:
    return load_config(None, environment(POD, number, SECRETS), local_defaults=True)


@pytest.mark.parametrize("number", [1, 3, 12])
def test_pod_configuration_is_valid(number: int) -> None:
    config, warnings = config_of_pod(number)
    assert warnings == []
    assert config.cluster.node_id == number
    assert str(config.cluster.server_addr) == f"wukong-{number}.wukong-nodes:{config.cluster.addr.port}"
    assert config.cluster.founders == ({1, 2, 3} if number <= 3 else set())


def test_pods_have_files_only_with_the_secret_that_the_manual_describes() -> None:
    assert not config_of_pod(1)[0].wukong.files.on
    secret = {"url": "https://chat.example.com"}
    secret |= dict(re.findall(r"^([a-z-]+)=(.*)", (ROOT / "docs/kubernetes.md").read_text(), re.MULTILINE))
    environ = environment(POD, 1, SECRETS | {"wukong-files": secret})
    config, warnings = load_config(None, environ, local_defaults=True)
    files, s3 = config.wukong.files, config.wukong.files.s3
    found = [files.url, s3.endpoint, s3.region, s3.bucket, s3.access_key_id, s3.secret_access_key]
    assert (found, warnings, files.addr.is_wildcard) == (list(secret.values()), [], True)


def test_each_node_has_its_own_host_and_the_memory_that_it_may_use() -> None:
    (rule,) = POD["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    nodes = OBJECTS["StatefulSet", "wukong"]["selector"]
    assert rule == {"topologyKey": "kubernetes.io/hostname", "labelSelector": nodes}
    assert CONTAINER["resources"]["limits"]["memory"] == CONTAINER["resources"]["requests"]["memory"]


def test_backups_and_restores_have_the_token_the_volume_and_temporary_space() -> None:
    job = OBJECTS["CronJob", "wukong-backup"]["jobTemplate"]["spec"]["template"]["spec"]
    (data,) = OBJECTS["StatefulSet", "wukong"]["volumeClaimTemplates"]
    for pod in (job, objects("kubernetes-restore.yaml")["Pod", "wukong-restore"]):
        backups, temporary, _ = pod["volumes"]
        assert ("PersistentVolumeClaim", backups["persistentVolumeClaim"]["claimName"]) in OBJECTS
        assert temporary["emptyDir"] == {"sizeLimit": data["spec"]["resources"]["requests"]["storage"]}
        assert environment(pod, 0, SECRETS)["WUKONG_TOKEN"] == config_of_pod(1)[0].manager_token
    urls = environment(job, 0, SECRETS)["WUKONG_API"].split(",")
    assert urls == [environment(POD, number, SECRETS)["WK_CLUSTER_APIURL"] for number in (1, 2, 3)]


def test_front_pods_connect_to_the_nodes() -> None:
    made = objects("kubernetes-fronts.yaml")
    front = made["StatefulSet", "wukong-front"]
    (container,) = front["template"]["spec"]["containers"]
    config, warnings = load_config(None, environment(front["template"]["spec"], 901, SECRETS), local_defaults=True)
    assert warnings == []
    assert config.cluster.is_front and config.cluster.seeds == config_of_pod(1)[0].cluster.init_nodes
    assert {each["name"]: each["containerPort"] for each in container["ports"]} == {
        "http": config.http_addr.port,
        "tcp": config.tcp_addr.port,
        "websocket": config.ws_addr.port,
    }
    nodes, fronts = OBJECTS["Service", "wukong-clients"], made["Service", "wukong-clients"]
    assert fronts == {**nodes, "selector": front["template"]["metadata"]["labels"]}


def test_services_and_probes_use_listening_ports() -> None:
    config, _ = config_of_pod(1)
    ports = {each["name"]: each["containerPort"] for each in CONTAINER["ports"]}
    assert ports == {
        "api": config.http_addr.port,
        "tcp": config.tcp_addr.port,
        "websocket": config.ws_addr.port,
        "console": config.manager.addr.port,
        "files": config.wukong.files.addr.port,
        "cluster": config.cluster.addr.port,
    }
    assert CONTAINER["readinessProbe"]["httpGet"] == {"path": "/health", "port": "console"}
    for (kind, _), spec in OBJECTS.items():
        if kind == "Service":
            assert all(ports[each["name"]] == each["port"] for each in spec["ports"])


def test_the_ingress_leads_only_to_the_ports_of_websockets_and_files_and_has_tls() -> None:
    ingress = OBJECTS["Ingress", "wukong-public"]
    (rule,), (tls,) = ingress["rules"], ingress["tls"]
    assert (tls["hosts"], "defaultBackend" in ingress) == ([rule["host"]], False)
    reached = {}
    for path in rule["http"]["paths"]:
        service = path["backend"]["service"]
        ports = {each["name"]: each["port"] for each in OBJECTS["Service", service["name"]]["ports"]}
        reached[path["path"]] = ports[service["port"]["name"]]
    config, _ = config_of_pod(1)
    assert reached == {"/ws": config.ws_addr.port, "/wukong-files/": config.wukong.files.addr.port}


def test_traefik_logs_no_request_of_the_ingress_and_prefers_it_to_that_of_the_app() -> None:
    documents = yaml.safe_load_all((ROOT / "deploy/kubernetes.yaml").read_text())
    (annotations,) = [each["metadata"]["annotations"] for each in documents if each["kind"] == "Ingress"]
    router = {name.removeprefix("traefik.ingress.kubernetes.io/router."): text for name, text in annotations.items()}
    assert (router["observability.accesslogs"], router["observability.tracing"]) == ("false", "false")
    # Without a priority, a route has that of its rule's length.
    assert int(router["priority"]) > len(f"Host(`{'a' * 253}`) && PathPrefix(`/`)")


def test_pods_form_one_cluster_of_any_size(tmp_path: Path) -> None:
    nodes = {number: NodeProcess(tmp_path / str(number), number) for number in (1, 2, 3, 4)}

    def here(text: str) -> str:
        """Replace the pods' host names by ports, to use them on one machine."""

        def place(name: re.Match[str]) -> str:
            node = nodes[int(name[1])]
            return f"127.0.0.1:{node.cluster_port if name[2] == '11110' else node.http_port}"

        return re.sub(r"wukong-(\d+)\.wukong-nodes:(\d+)", place, text)

    try:
        for number, node in nodes.items():
            variables = environment(POD, number, SECRETS)
            node.settings["cluster"] = {
                "nodeId": int(variables["WK_CLUSTER_NODEID"]),
                "addr": f"tcp://127.0.0.1:{node.cluster_port}",
                "apiUrl": here(variables["WK_CLUSTER_APIURL"]),
                "initNodes": here(variables["WK_CLUSTER_INITNODES"]).split(),
                "secret": variables["WK_CLUSTER_SECRET"],
            }
            node.launch()
        for node in nodes.values():
            node.wait_ready(90)
        deadline = time.monotonic() + 60
        for node in nodes.values():
            while [each["id"] for each in node.ask("/cluster/status")["nodes"]] != [1, 2, 3, 4]:
                assert time.monotonic() < deadline, node.log_tail()
                time.sleep(0.05)
    finally:
        for node in nodes.values():
            node.kill()
