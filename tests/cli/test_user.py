from asyncio import get_running_loop, run_coroutine_threadsafe, to_thread
from contextlib import AsyncExitStack
from pathlib import Path
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.binary_client import connect
from tests.support.cluster import ClusterProcesses
from tests.support.released import NEWEST, released_program
from tests.support.server import ServerProcess
from tests.support.wire import Client, Kind, unique
from wukong.cli.common.output import run
from wukong.client import AdminClient, DeviceFlag, Kicked


async def log_in(stack: AsyncExitStack, server: ServerProcess, uid: str) -> Client:
    client = await Client(uid, Kind.TCP, device_id=unique("device")).open("127.0.0.1", server.tcp_port)
    stack.push_async_callback(client.close)
    return client


async def wait_closed(client: Client) -> None:
    await client.until(lambda: not client.is_open)


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wukong.client.admin._CONNECTIONS_PAGE_COUNT", 4)
    monkeypatch.setattr("wukong.client.admin._CONNECTIONS_OFFSETS", range(0, 1_000, 3))


async def check_only_ann_is_affected(wukong: RunWukong, gateways: list[ServerProcess], count: int) -> None:
    """Connect Ann `count` times to each gateway, after users with similar uids. Then look her up and kick her."""
    url = gateways[0].http_url
    async with AsyncExitStack() as stack, AdminClient(url) as admin:
        others = [await log_in(stack, each, f"joanna{number}") for each in gateways for number in range(6)]
        assert (await to_thread(wukong, "user", "ann", "--api", url)).stdout.startswith("ann is offline\n")
        own = [await log_in(stack, each, "ann") for each in gateways for _ in range(count)]
        assert [each.uid for each in await admin.connections(uid="ann", limit=2)] == ["ann", "ann"]
        shown = json_output(await to_thread(wukong, "user", "ann", "--json", "--api", url))["connections"]
        assert sorted(each["device_id"] for each in shown) == sorted(each.device_id for each in own)
        kicked = json_output(await to_thread(wukong, "user", "ann", "--kick", "--json", "--api", url))
        assert kicked == {"uid": "ann", "kicked": len(own), "nodes_not_asked": []}
        for client in own:
            await wait_closed(client)
        assert all(client.is_open for client in others)


async def test_all_connections_of_only_that_user_are_shown_and_closed(wukong: RunWukong, node: ServerProcess) -> None:
    await check_only_ann_is_affected(wukong, [node], 105)


async def test_revoking_tokens_ends_the_sessions_and_warns_of_what_remains(
    wukong: RunWukong, node: ServerProcess, caplog: pytest.LogCaptureFixture
) -> None:
    async with AsyncExitStack() as stack:
        client = await log_in(stack, node, uid := unique("ann"))
        result = await to_thread(wukong, "user", uid, "--revoke-tokens", "--api", node.http_url)
        await wait_closed(client)
    assert result.exit_code == 0 and "need the claim `iat`" in result.stdout
    assert "needs no token" in caplog.text


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
async def test_only_that_user_is_affected_on_a_released_server(wukong: RunWukong, tmp_path: Path) -> None:
    server = ServerProcess(tmp_path)
    server.program = released_program(NEWEST)
    server.start()
    try:
        await check_only_ann_is_affected(wukong, [server], 5)
    finally:
        server.kill()


@pytest.mark.cluster
@pytest.mark.usefixtures("small_pages")
async def test_only_that_user_is_affected_on_nodes_workers_and_fronts(wukong: RunWukong, tmp_path: Path) -> None:
    workers = {2: {"wukong": {"workers": 2}}}
    cluster = ClusterProcesses(tmp_path, 3, own_settings=workers, secret=unique("a-secret"), fronts=1, proxied=False)
    try:
        cluster.start()
        await check_only_ann_is_affected(wukong, list(cluster.all), 4)
        cluster[3].kill()
        partial = await to_thread(wukong, "user", "ann", "--kick", "--api", cluster.http_url)
        assert partial.exit_code == 1
        assert "node 3 does not respond, so its connections may still be open" in partial.stdout
    finally:
        cluster.close()


async def test_a_device_that_connects_during_the_question_is_kicked_too(
    on_node: RunWukong, node: ServerProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    uid, loop = unique("eve"), get_running_loop()
    async with AsyncExitStack() as stack:
        clients = [await log_in(stack, node, uid)]

        def confirm(question: str, **options: bool) -> None:
            clients.append(run_coroutine_threadsafe(log_in(stack, node, uid), loop).result())

        monkeypatch.setattr("wukong.cli.user.is_interactive", lambda: True)
        monkeypatch.setattr("wukong.cli.user.confirm", confirm)
        assert (await to_thread(on_node, "user", uid, "--kick")).stdout == f"{uid}: 2 connections closed\n"
        await wait_closed(clients[1])


async def test_kick_also_works_together_with_new_token(on_node: RunWukong, node: ServerProcess) -> None:
    async with AsyncExitStack() as stack:
        client = await log_in(stack, node, unique("eve"))
        result = json_output(await to_thread(on_node, "user", client.uid, "--new-token", "--kick", "--json"))
        assert result["token"] and result["kicked"] == 1
        await wait_closed(client)


def test_an_empty_uid_does_not_stand_for_all_users(on_node: RunWukong) -> None:
    result = on_node("user", "", "--kick")
    assert result.exit_code == 2 and "UID must not be empty" in result.output


def test_connections_and_conversations_of_a_user(on_node: RunWukong, node: ServerProcess) -> None:
    ann, ben = (f"{name}-{uuid4().hex[:8]}" for name in ("ann", "ben"))
    on_node("send", ann, "hello", "-u", ben, "-t", "person")
    output = on_node("user", ann).stdout
    assert output.startswith(f"{ann} is offline\n")
    assert f"  person {ben}: 1 message, 1 unread\n" in output and "--limit" not in output
    on_node("send", ann, "hello", "-u", f"other-{ben}", "-t", "person")
    assert "--limit shows more" in on_node("user", ann, "--limit", "1").stdout

    async def be_kicked() -> None:
        async with connect(f"127.0.0.1:{node.tcp_port}", ann, device_flag=DeviceFlag.PC) as client:
            (connection,) = json_output(await to_thread(on_node, "user", ann, "--json"))["connections"]
            assert (connection["device"], connection["device_id"]) == ("PC", client.device_id)
            ended = await to_thread(on_node, "user", ann, "--kick")
            assert ended.stdout == f"{ann}: 1 connection closed\n"
            with pytest.raises(Kicked):
                await anext(client)

    run(be_kicked())


@pytest.mark.slow
def test_new_token_replaces_the_previous_one(wukong: RunWukong, tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"tokenAuthOn": True})
    server.start()
    to_api, to_tcp = ["--api", server.http_url], ["--tcp", f"127.0.0.1:{server.tcp_port}"]

    def say_hi(token: str) -> int:
        arguments = ["send", "bob", "hi", "-u", "eve", "-t", "person", "--user-token", token]
        return wukong(*arguments, *to_api, *to_tcp).exit_code

    try:
        old, new = (json_output(wukong("user", "eve", "--new-token", "--json", *to_api))["token"] for _ in range(2))
        assert [say_hi(old), say_hi(new)] == [1, 0]
    finally:
        server.stop()
