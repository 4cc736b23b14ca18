"""The guide's app on the pods of deploy/kubernetes.yaml, without Kubernetes: their commands, environment and mounts."""

import asyncio
import re
from contextlib import ExitStack
from pathlib import Path
from subprocess import Popen
from typing import Any

import pytest
from playwright.async_api import Browser

from tests.cli.cluster.dev_process import free_base_port
from tests.scenarios.guide_app import BUILDING, chat_in_lunch_club
from tests.support.kubernetes import environment, objects, start_pod
from tests.support.pages import blocks_of, ports_of, sandbox
from tests.support.ports import free_port
from tests.support.s3 import ACCESS_KEY, SECRET_KEY
from tests.support.seaweed import Seaweed
from wukong.cli.cluster import probe

OBJECTS = objects("kubernetes.yaml")
NODE = OBJECTS["StatefulSet", "wukong"]["template"]["spec"]
JOB = OBJECTS["CronJob", "wukong-backup"]["jobTemplate"]["spec"]["template"]["spec"]
NUMBERS = (1, 2, 3)


@pytest.mark.cluster
@pytest.mark.timeout(300)
async def test_three_pods_with_the_guides_configuration_serve_its_app_and_are_backed_up(
    tmp_path: Path, browser: Browser, seaweed: Seaweed
) -> None:
    base_port = free_base_port(1, ports_of(BUILDING))
    init, _, *app = [block for block in blocks_of(BUILDING) if block.words]
    # Free ports take the place of the pods' addresses. The app's API, WebSocket and files are on different pods.
    ports = {(number, port): base_port + port - 5000 for number, port in zip(NUMBERS, (5001, 5200, 5400), strict=True)}

    def port_of(number: int, port: int) -> int:
        return ports.setdefault((number, port), free_port())

    with sandbox(tmp_path, base_port) as place, ExitStack() as pods:
        await asyncio.to_thread(place.do, init)
        bucket = {"bucket": seaweed.name, "endpoint": seaweed.endpoint}
        secrets = {
            "wukong-config": {"wk.yaml": (tmp_path / "wk.yaml").read_text()},
            "wukong-files": bucket | {"access-key-id": ACCESS_KEY, "secret-access-key": SECRET_KEY},
        }
        (webhook,) = re.findall(r'httpAddr: "(http.*)"', secrets["wukong-config"]["wk.yaml"])
        # Here the back end shares the pods' network, and other tests share the bucket.
        local = {"WK_WEBHOOK_HTTPADDR": webhook, "WK_WUKONG_FILES_S3_PREFIX": "pods"}

        def start(pod: dict[str, Any], number: int, **more: str) -> Popen[bytes]:
            def move(found: re.Match[str]) -> str:
                return f"127.0.0.1:{port_of(int(found[1] or number), int(found[2]))}"

            address = re.compile(r"(?:0\.0\.0\.0|wukong-(\d+)\.wukong-nodes):(\d+)")
            variables = {name: address.sub(move, text) for name, text in environment(pod, number, secrets).items()}
            process = pods.enter_context(start_pod(pod, tmp_path / f"pod{number}", variables | more, secrets))
            pods.callback(process.kill)
            return process

        def log_of(number: int) -> str:
            return (tmp_path / f"pod{number}/log").read_text()

        nodes = {number: start(NODE, number, **local) for number in NUMBERS}
        for number in NUMBERS:
            # The readiness probe.
            while await asyncio.to_thread(probe.ask, "127.0.0.1", ports[number, 5300]):
                assert [log_of(each) for each, node in nodes.items() if node.poll() is not None] == []
                await asyncio.sleep(0.1)
        for block in app:
            await asyncio.to_thread(place.do, block)
        await chat_in_lunch_club(browser, place.moved("http://127.0.0.1:5480/"), place.logs)

        assert all((tmp_path / f"pod{number}/data/data/node.json").exists() for number in NUMBERS)
        assert await asyncio.to_thread(start(JOB, 0).wait) == 0, log_of(0)
        assert list((tmp_path / "pod0/backups").iterdir())
