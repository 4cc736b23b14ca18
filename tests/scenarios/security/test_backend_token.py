"""The backendToken at all ports of a real server with a worker."""

import asyncio
import json
import signal
from collections.abc import Callable
from typing import Any

import aiohttp
import pytest

from tests.support.binary_client import connect
from tests.support.routes import DECLARED_OPERATIONS
from tests.support.server import ServerProcess, free_ports
from wukong.client import LoginRefused
from wukong.constants import MANAGER_UID

MANAGER, BACK_END, NEXT = "secret-of-operators", "secret-of-back-ends", "secret-of-tomorrow"
GROUP = {"channel_id": "lunch", "channel_type": 2}


async def call(url: str, token: str, body: Any = None, **headers: str) -> tuple[int, str]:
    method = "GET" if body is None else "POST"
    async with aiohttp.request(method, url, json=body, headers={"token": token, **headers}) as answer:
        return answer.status, await answer.text()


@pytest.fixture
def node(starts_server: None, own_server: Callable[..., ServerProcess]) -> ServerProcess:
    node = own_server(
        managerToken=MANAGER,
        backendToken=BACK_END,
        tokenAuthOn=True,
        manager={"on": True, "addr": f"127.0.0.1:{free_ports(1)[0]}"},
        wukong={"workers": 1, "slotCount": 2},
    )
    node.start()
    return node


async def test_a_back_end_gets_no_powers_or_secrets_of_operators(node: ServerProcess) -> None:
    api, console = node.http_url, f"http://{node.settings['manager']['addr']}"
    # On one connection, which the worker hands to the core for the second request.
    async with aiohttp.ClientSession(api, headers={"token": BACK_END}) as session:
        for path, status in (("/channel", 200), ("/retention/clear", 403), ("/manager/link", 403)):
            async with session.post(path, json=GROUP) as answer:
                assert answer.status == status, await answer.text()

    own_page = {"X-Wukong-Console": "1", "Origin": console}
    for token in (MANAGER, BACK_END):
        login, _ = await call(f"{console}/web/login", "", {"token": token}, **own_page)
        config, _ = await call(f"{console}/manager/config", token)
        assert (login == 200) == (config == 200) == (token == MANAGER)

    await call(f"{api}/user/token", BACK_END, {"uid": MANAGER_UID, "token": BACK_END})
    with pytest.raises(LoginRefused):
        async with connect(node.ws_url, MANAGER_UID, token=BACK_END):
            pass

    local_token = (node.data_dir / "operator.token").read_text().strip()
    for path in {each.path for each in DECLARED_OPERATIONS if each.method == "GET" and "{" not in each.path}:
        _, text = await call(api + path, BACK_END if path != "/manager/config" else MANAGER)
        assert not any(secret in text for secret in (MANAGER, BACK_END, local_token)), path


async def test_the_token_changes_with_a_reload_and_the_audit_log_names_it(node: ServerProcess) -> None:
    async def statuses(token: str) -> set[int]:
        in_worker, _ = await call(f"{node.http_url}/channel/slow_mode", token, {**GROUP, "seconds": 5})
        in_core, _ = await call(f"{node.http_url}/user/ban", token, {"uid": "troll"})
        return {in_worker, in_core}

    async def reload_until(token: str, status: int, **settings: str) -> None:
        node.settings |= settings
        node.write_config()
        node.signal(signal.SIGHUP)
        async with asyncio.timeout(30):
            while await statuses(token) != {status}:
                await asyncio.sleep(0.02)

    await call(f"{node.http_url}/channel", BACK_END, GROUP)
    await reload_until(NEXT, 200, backendToken=NEXT, oldBackendToken=BACK_END)
    assert await statuses(BACK_END) == {200}
    await reload_until(BACK_END, 401, oldBackendToken="")
    with node.open("/manager/changes", 30) as answer:
        recorded = {(each["who"], each["what"]) for each in json.load(answer)["changes"]}
    assert recorded == {("backendToken", "/channel/slow_mode"), ("backendToken", "/user/ban")}
