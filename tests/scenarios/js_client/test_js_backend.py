"""The back-end part of the JavaScript package, installed as users install it, against a real server."""

import asyncio
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from scripts.lib.api_docs import all_operations, the_document
from scripts.lib.js_client import PACKAGE, Generator, method_name
from tests.compat import js_client
from tests.scenarios.backups import started
from tests.support.cluster import running_cluster
from tests.support.node import run
from tests.support.server import ServerProcess
from tests.support.webhooks import webhook_receiver
from wukong.client import AdminClient, ChannelType, text_payload, verify_webhook

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
TOKEN, SECRET = "a-back-end-s-token", "s" * 32


@pytest.fixture
def project(tmp_path: Path) -> Path:
    js_client.install()
    (tmp_path / "node_modules").symlink_to(js_client.HERE / "node_modules")
    folder = Path(shutil.copytree(Path(__file__).parents[1] / "js", tmp_path / "project"))
    shutil.copytree(PACKAGE, folder / "node_modules/wukong-im-client", ignore=shutil.ignore_patterns("src"))
    return folder


def test_the_handler_forwards_calls_applies_rules_and_issues_tokens(project: Path) -> None:
    wukong = {"slotCount": 2, "tokenSecret": SECRET, "tokenAudience": "chat"}
    settings = {"tokenAuthOn": True, "managerToken": TOKEN, "external": {"ip": "127.0.0.1"}, "wukong": wukong}
    with started(server := ServerProcess(project / "server", settings)):
        run(project, "node", "backend.test.mjs", WUKONG_API=server.http_url, WUKONG_TOKEN=TOKEN, WUKONG_SECRET=SECRET)


def test_a_client_survives_the_mistakes_of_its_program(project: Path) -> None:
    settings = {"tokenAuthOn": True, "wukong": {"slotCount": 2, "tokenSecret": SECRET, "userCalls": ["read", "write"]}}
    with started(server := ServerProcess(project / "server", settings | {"external": {"ip": "127.0.0.1"}})):
        run(project, "node", "mistakes.test.mjs", WUKONG_API=server.http_url, WUKONG_SECRET=SECRET)


@pytest.mark.cluster
def test_backends_and_clients_leave_a_node_that_is_partitioned_frozen_or_killed(project: Path) -> None:
    wukong = {"slotCount": 2, "tokenSecret": SECRET, "userCalls": ["read"]}
    settings = {"tokenAuthOn": True, "external": {"ip": "127.0.0.1"}, "wukong": wukong}
    with running_cluster(project / "cluster", settings=settings) as cluster:
        first, *others = cluster
        variables = {"WUKONG_API": ",".join(node.http_url for node in cluster), "WUKONG_SECRET": SECRET}
        for fail in (lambda: cluster.links.block(cluster.links.around(1)), first.pause, first.kill):
            cluster.links.heal()
            first.resume()
            cluster.wait_healthy()
            with subprocess.Popen(
                ["node", "failing-node.mjs"],
                cwd=project,
                env=os.environ | variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            ) as program:
                assert program.stdout is not None and program.stdout.readline() == b"connected\n"
                fail()
                cluster.wait_healthy(nodes=others)
                program.communicate(b"failed\n")
            assert program.returncode == 0


def test_both_sdks_accept_what_a_server_sends_to_a_webhook_a_hook_and_a_bot(project: Path) -> None:
    async def ask_bot() -> None:
        async with AdminClient(server.http_url, TOKEN) as admin:
            await admin.set_bot("helper", f"{receiver.address}/bot")
            await admin.send_message("helper", ChannelType.PERSON, text_payload("why?"), from_uid="小明")

    with webhook_receiver() as receiver:
        hook = {"url": f"{receiver.address}/check", "from": "all", "timeout": "10s"}
        wukong = {"slotCount": 2, "webhookSecret": SECRET, "beforeSend": [hook]}
        webhook = {"httpAddr": receiver.address, "focusEvents": ["msg.notify"]}
        settings = {"managerToken": TOKEN, "webhook": webhook, "wukong": wukong}
        with started(server := ServerProcess(project / "server", settings)):
            asyncio.run(ask_bot())
            assert receiver.wait(lambda: len({each.path for each in receiver.requests}) == 3)

    requests = []
    for request in receiver.requests:
        content = verify_webhook(SECRET, request.headers, request.body)
        assert content == json.loads(request.body)
        headers = {name: value for name, value in request.headers.items() if name.startswith(("x-", "content-type"))}
        expected = with_text_ids(content, {"message_id": "id"})
        requests.append({"headers": headers, "body": request.body.decode(), "expected": expected})
    run(
        project, "node", "webhooks.mjs", WUKONG_API=server.http_url, WUKONG_SECRET=SECRET, REQUESTS=json.dumps(requests)
    )


def with_text_ids(value: object, kinds: object) -> object:
    """An example of the HTTP API as a JavaScript program writes it."""
    if isinstance(value, list):
        return [with_text_ids(each, kinds) for each in value]
    if isinstance(value, dict) and isinstance(kinds, dict):
        return {name: with_text_ids(each, kinds.get(name)) for name, each in value.items()}
    return str(value) if kinds == "id" else value


def test_documented_calls_and_the_examples_of_all_routes_compile_with_the_strictest_settings(project: Path) -> None:
    routes = {name: entry for name, entry, _ in Generator(the_document()).routes()}
    examples = {method_name(each.method.lower(), each.path): each.example for each in all_operations() if each.example}
    lines = [
        f"await api.{name}({json.dumps(with_text_ids(example, routes[name].get('request')))});\n"
        for name, example in examples.items()
        if name in routes and "{" not in routes[name]["path"]
    ]
    assert len(lines) > 50
    with (project / "backend-types.mts").open("a") as program:
        program.writelines(lines)
    options = ["--strict", "--exactOptionalPropertyTypes", "--noUncheckedIndexedAccess", "--module", "nodenext"]
    run(project, "../node_modules/.bin/tsc", *options, "--noEmit", "--types", "node", "backend-types.mts")
