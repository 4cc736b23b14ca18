"""Recorded responses of WuKongIM v2.2.5 and v3.4.6, replayed against Wukong (http/*.json; the cases name deviations).

Each mode has one server, which runs its independent cases concurrently. One test per case reports the outcome. The same
cases then run round-robin on three nodes, with one test per mode.
"""

import json
import random
from collections.abc import Callable, Container, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from tests.compat.replay import PATIENCE_S, Case, Run, Target
from tests.support.cluster import merged, running_cluster
from tests.support.server import ServerProcess, changed
from tests.support.webhooks import WebhookReceiver, webhook_receiver

CASES_AT_ONCE = 12
RUN_TIMEOUT_S = 300

# A case's configuration need -> the mode that provides it. All modes have a WebSocket listener and webhooks.
NEEDS: dict[str, str] = {
    "token_auth": "tokens",
    "short_times": "short times",
    **dict.fromkeys(("person_allowlist", "no_cmd_sync", "no_jsonrpc", "plaintext"), "switches"),
    "api_v3": "v3",
    "api_v3_tokens": "v3 with tokens",
    "no_encryption": "no encryption",
    "manager_token": "manager's token",
}
MODES: dict[str, dict[str, Any]] = {
    "default": {},
    "tokens": {"tokenAuthOn": True},
    "short times": {
        "connIdleTime": "4s",
        "messageRetry": {"interval": "2s", "scanInterval": "1s", "maxCount": 3},
        "conversation": {"syncInterval": "1s"},
    },
    "switches": {
        "whitelistOffOfPerson": False,
        "disableCMDMessageSync": True,
        "disableJSONRPC": True,
        "wukong": {"allowPlaintextSetting": True},
    },
    "v3": {"wukong": {"apiVersion": 3}},
    "v3 with tokens": {
        "wukong": {"apiVersion": 3},
        "tokenAuthOn": True,
        "webhook": {"focusEvents": ["user.session.status"]},
    },
    "no encryption": {"disableEncryption": True},
    "manager's token": {"managerToken": "secret-manager-token"},
}
# The last two modes affect only the connection between a caller and one node.
CLUSTER_MODES = [*MODES][:-2]

FILES = sorted((Path(__file__).parent / "http").glob("*.json"))
CASES: list[Case] = [case for path in FILES for case in json.loads(path.read_text())["cases"]]
Outcomes = dict[str, list[str]]


def mode_of(case: Case) -> str:
    return next((NEEDS[need] for need in case["needs"] if need in NEEDS), "default")


@pytest.fixture(scope="module")
def outcomes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Outcomes]:
    """Return a function from a mode to its failures by case name. The first call runs the mode's selected cases."""
    selected = {
        item.callspec.params["case"]["name"]
        for item in request.session.items
        if item.path == request.path and hasattr(item, "callspec") and "case" in item.callspec.params
    }

    @cache
    def of(mode: str) -> Outcomes:
        with webhook_receiver() as webhooks:
            server = ServerProcess(tmp_path_factory.mktemp("server"), settings_of(mode, webhooks))
            # The receiver shares this process with all cases. A slow response must not cause a duplicate webhook.
            for limit in ("HEADERS_TIMEOUT_S", "TOTAL_TIMEOUT_S"):
                server.before += changed(f"wukong.webhook.transport.{limit}", PATIENCE_S)
            server.start()
            try:
                return run_cases(mode, selected, [server], webhooks)
            finally:
                assert server.stop() == 0, server.log_tail()

    return of


def settings_of(mode: str, webhooks: WebhookReceiver) -> dict[str, Any]:
    return merged(MODES[mode], {"webhook": {"httpAddr": webhooks.address}})


def run_cases(
    mode: str, selected: Container[str], servers: Iterable[ServerProcess], webhooks: WebhookReceiver
) -> Outcomes:
    chosen = [case for case in CASES if mode_of(case) == mode and case["name"] in selected]
    targets = [
        Target("127.0.0.1", server.http_port, f"127.0.0.1:{server.tcp_port}", f"127.0.0.1:{server.ws_port}")
        for server in servers
    ]
    seed = random.randrange(2**32)
    print(f"{mode}, {len(targets)} nodes, seed {seed}")
    runs = [
        Run(case, targets[:1] if needs_single_node(case) else targets, seed + n, webhooks)
        for n, case in enumerate(chosen)
    ]
    with ThreadPoolExecutor(CASES_AT_ONCE) as pool:
        return dict(zip((case["name"] for case in chosen), pool.map(Run.run, runs), strict=True))


def needs_single_node(case: Case) -> bool:
    """Whether the case lists a node's local connections, and so must use only that node."""
    return '"/connz"' in json.dumps(case["steps"])


@pytest.mark.slow
@pytest.mark.timeout(RUN_TIMEOUT_S)
@pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
def test_the_server_answers_as_recorded(case: Case, outcomes: Callable[[str], Outcomes]) -> None:
    lines = outcomes(mode_of(case))[case["name"]]
    assert lines == [], "\n".join(lines)


@pytest.mark.cluster
@pytest.mark.timeout(RUN_TIMEOUT_S)
@pytest.mark.parametrize("mode", CLUSTER_MODES)
def test_three_nodes_answer_like_one(mode: str, tmp_path: Path) -> None:
    with (
        webhook_receiver() as webhooks,
        running_cluster(tmp_path, settings=settings_of(mode, webhooks), proxied=False) as cluster,
    ):
        outcomes = run_cases(mode, {case["name"] for case in CASES}, cluster, webhooks)
        assert cluster.stop() == [0, 0, 0], cluster.log_tails()
    assert cluster.complaints() == []
    failed = [f"{name}\n" + "\n".join(lines) for name, lines in outcomes.items() if lines]
    assert not failed, f"{len(failed)} of {len(outcomes)} cases:\n" + "\n".join(failed)
