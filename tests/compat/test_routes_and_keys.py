"""A server started with a wk.yaml in which every key of WuKongIM v2.2.5 is set, and every route of that version."""

import json
import re
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from typing import Any

import pytest
import yaml

from tests.compat.routes import ABSENT, SERVED
from tests.support.server import ServerProcess, free_ports
from wukong.config.wukongim_keys import UNSUPPORTED_KEYS

PLAIN_404 = "404 page not found"


# Every key that v2.2.5 reads, with its default where one can be written; addresses and folders are put in by the test.
EVERY_KEY = """
mode: debug
rootDir: {root}
dataDir: {root}/data
ginMode: release
httpAddr: 127.0.0.1:{http}
addr: tcp://127.0.0.1:{tcp}
wsAddr: ws://127.0.0.1:{ws}
wssAddr: ""
wssConfig: {{certFile: "", keyFile: ""}}
managerToken: ""
managerUID: ____manager
tokenAuthOn: false
whitelistOffOfPerson: true
disableEncryption: false
connIdleTime: 3m
timingWheelTick: 10ms
timingWheelSize: 100
disableJSONRPC: false
disableCMDMessageSync: false
stress: false
violent: false
pprofOn: false
deadlockCheck: false
oldV1Api: ""
migrateStartStep: message
eventPoolSize: 1024
unitTest: false
external:
  ip: 127.0.0.1
  autoGetExternalIP: false
  tcpAddr: 127.0.0.1:{tcp}
  wsAddr: ws://127.0.0.1:{ws}
  wssAddr: ""
  managerAddr: 127.0.0.1:{manager}
  apiUrl: http://127.0.0.1:{http}
intranet: {{tcpAddr: 127.0.0.1:{tcp}}}
manager: {{on: true, addr: 127.0.0.1:{manager}}}
demo: {{on: true, addr: 127.0.0.1:{demo}}}
webhook:
  httpAddr: http://127.0.0.1:{unused}/v2/webhook
  grpcAddr: ""
  msgNotifyEventPushInterval: 500ms
  msgNotifyEventCountPerPush: 100
  msgNotifyEventRetryMaxCount: 5
  focusEvents: [msg.offline, msg.notify, user.onlinestatus]
agent: {{webhook: {{httpAddr: "", maxPushCount: 50}}}}
datasource: {{addr: "http://127.0.0.1:{unused}/v1/datasource", channelInfoOn: false}}
channel: {{subscriberCompressOfCount: 0, cacheCount: 1000, createIfNoExist: true, onlineCmdChannelId: systemcmdonline}}
tmpChannel: {{suffix: "@tmp", cacheCount: 500}}
conversation:
  {{on: true, syncInterval: 1m, syncOnce: 100, userMaxCount: 1000, cacheExpire: 2h, bytesPerSave: 5242880,
   savePoolSize: 100, workerNum: 10, workerScanInterval: 5m}}
messageRetry: {{interval: 60s, scanInterval: 30s, maxCount: 5, workerCount: 128}}
tag: {{expire: 20m}}
customerService: {{visitorsSuffix: ___vstr, visitorsOn: false}}
userMsgQueueMaxSize: 0
cluster:
  nodeId: 1001
  addr: tcp://127.0.0.1:{cluster}
  serverAddr: ""
  apiUrl: ""
  initNodes: []
  seed: ""
  role: replica
  slotCount: 64
  slotReplicaCount: 3
  channelReplicaCount: 3
  reqTimeout: 10s
  tickInterval: 150ms
  pongMaxTick: 30
  channelDestoryAfterIdleTick: 3600
  heartbeatIntervalTick: 1
  electionIntervalTick: 10
  channelReactorSubCount: 128
  slotReactorSubCount: 16
db: {{shardNum: 8, slotShardNum: 8, memTableSize: 16777216}}
logger:
  level: 0
  dir: logs
  lineNum: false
  traceOn: false
  traceMaxMsgCount: 100
  loki: {{url: "", username: "", password: ""}}
auth: {{on: true, kind: jwt, superToken: "", users: ["guest:guest:[*:r]"]}}
jwt: {{secret: secret_wukongim, expire: 30d, issuer: wukongim}}
plugin: {{socketPath: /run/wukongim.sock, timeout: 1s, install: []}}
trace: {{serviceName: wukongim, serviceHostName: "wukongim[1001]", prometheusApiUrl: ""}}
deliveryMsgPoolSize: 10240
handlePoolSize: 2048
goPool: {{userProcess: 4096, channelProcess: 4096, pushProcess: 4096}}
deliver: {{deliverrCount: 32, maxRetry: 10, maxDeliverSizePerNode: 5242880}}
reactor:
  channel:
    {{subCount: 64, processIntervalTick: 50, processPoolSize: 4096, deadlineTick: 1200, tagCheckIntervalTick: 20,
     tickInterval: 200ms}}
  user:
    {{subCount: 64, processIntervalTick: 50, processPoolSize: 4096, nodePingTick: 1000, nodePongTimeoutTick: 500,
     tickInterval: 200ms}}
  checkUserLeaderIntervalTick: 20
  stream: {{subCount: 64, tickInterval: 200ms, processIntervalTick: 50, idleTimeoutTick: 10}}
coreReactor: {{channelMessageQueueSize: 100000, coreMessageQueueSize: 2000, messageQueueMaxMemorySize: 0}}
streamCache:
  {{maxMemorySize: 104857600, maxStreams: 10000, maxChunksPerStream: 10000, streamTimeout: 30m,
   chunkInactivityTimeout: 30s, cleanupInterval: 5m}}
"""


def flat(tree: Mapping[Any, Any], prefix: str = "") -> Iterator[str]:
    for name, value in tree.items():
        if isinstance(value, Mapping):
            yield from flat(value, f"{prefix}{name}.")
        else:
            # By YAML 1.1 the key `on` is true.
            yield prefix + ("on" if name is True else name)


KEYS = sorted(
    flat(
        yaml.safe_load(
            EVERY_KEY.format_map(
                dict.fromkeys(("root", "http", "tcp", "ws", "manager", "demo", "cluster", "unused"), 0)
            )
        )
    )
)


@pytest.fixture(scope="module")
def server(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A process with the file above, as it is."""
    found = ServerProcess(tmp_path_factory.mktemp("every-key"))
    found.http_port, found.tcp_port, found.ws_port, manager, demo, cluster, unused = free_ports(7)
    config = found.directory / "wk.yaml"
    config.write_text(
        EVERY_KEY.format(
            root=found.directory,
            http=found.http_port,
            tcp=found.tcp_port,
            ws=found.ws_port,
            manager=manager,
            demo=demo,
            cluster=cluster,
            unused=unused,
        )
    )
    found.run_with(config)
    found.wait_ready()
    yield found
    assert found.stop() == 0, found.log_tail()


def fetch(server: ServerProcess, method: str, path: str) -> tuple[int, str]:
    data = b"{}" if method == "POST" else None
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(server.http_url + path, data=data, method=method, headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refusal:
        with refusal:
            return refusal.code, refusal.read().decode()


def sample(path: str) -> str:
    """Fill each parameter of a path with a sample value."""
    values = {"channel_type": "2", "id": "1", "channel_id": "g", "plugin": "wk.plugin.x"}
    return re.sub(r"[:*](\w+)", lambda part: values.get(part[1], "x"), path)


def fetch_route(server: ServerProcess, route: str) -> tuple[int, str]:
    method, path = route.split()
    return fetch(server, "GET" if method == "ANY" else method, sample(path))


@pytest.mark.parametrize("route", SERVED)
def test_a_route_of_wukongim_is_served(server: ServerProcess, route: str) -> None:
    status, body = fetch_route(server, route)
    assert status != 500 and (status, body) != (404, PLAIN_404), (status, body[:200])


@pytest.mark.parametrize("route", ABSENT)
def test_a_route_that_is_left_out_is_not_found(server: ServerProcess, route: str) -> None:
    assert fetch_route(server, route) == (404, PLAIN_404)


def test_the_misspelt_field_is_there(server: ServerProcess) -> None:
    request = urllib.request.Request(f"{server.http_url}/channel", b'{"channel_id":"misspelt","channel_type":2}')
    urllib.request.urlopen(request, timeout=20).close()
    path = "/cluster/channels/misspelt/2/config?node_id=1001"
    assert "learder_id" in json.loads(fetch(server, "GET", path)[1])


def test_the_openapi_document_has_every_route(server: ServerProcess) -> None:
    paths = json.loads(fetch(server, "GET", "/docs/openapi.json")[1])["paths"]
    plain = {re.sub(r"\{[^}]*\}", "{}", path) for path in paths}
    assert {re.sub(r"[:*]\w+", "{}", route.split()[1]) for route in SERVED} - plain == set()


def test_a_file_with_every_key_causes_only_expected_warnings(server: ServerProcess) -> None:
    log = server.log_path.read_text()
    assert "unknown key" not in log
    logged = [
        key
        for key in KEYS
        if key not in UNSERVED_KEYS and f"{key}: " in log and f"{key}: nothing listens there" not in log
    ]
    assert set(logged) <= SAFETY_WARNINGS, log
    assert [each for each in server.complaints() if "webhook" not in each] == []


UNSERVED_KEYS = {each.partition(":")[0] for each in UNSUPPORTED_KEYS.values()}
# Keys that get a safety warning, whichever server the file was written for.
SAFETY_WARNINGS = {"managerToken", "auth.users", "jwt.secret"}
