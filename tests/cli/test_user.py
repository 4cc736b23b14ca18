from asyncio import to_thread
from pathlib import Path
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.server import ServerProcess
from wukong.cli.common.output import run
from wukong.client import DeviceFlag, Kicked, connect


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
