"""`wukong search` with a real server."""

import asyncio

import pytest
from click.testing import Result

from tests.cli.conftest import RunWukong, json_output
from tests.support.server import ServerProcess
from wukong.cli.common.output import EXIT_UNREACHABLE
from wukong.client import AdminClient, ChannelType, text_payload

LUNCH = "lunch", ChannelType.GROUP


@pytest.fixture(scope="module")
def root_id(node: ServerProcess) -> int:
    """The id of a message, to which the second reply has the same word."""

    async def write() -> int:
        async with AdminClient(node.http_url) as admin:
            await admin.create_channel("lunch", subscribers=["ann", "ben"])
            root = await admin.send_message(*LUNCH, text_payload("noon?"), from_uid="ann")
            for text in ("wait", "noon it is"):
                await admin.send_message(
                    *LUNCH, text_payload(text), from_uid="ben", thread_root_message_id=root.message_id
                )
            return root.message_id

    return asyncio.run(write())


def search(wukong: RunWukong, *options: str) -> Result:
    while (result := wukong("search", "noon", *options)).exit_code == EXIT_UNREACHABLE:
        assert "still indexing" in result.output
    return result


def lines(result: Result) -> list[str]:
    """The hits without their times."""
    return [line.split("  ", 1)[1] for line in result.stdout.splitlines()]


@pytest.mark.parametrize("scope", [(), ("--channel", "lunch")])
def test_a_user_finds_a_reply_under_its_chat_and_root(on_node: RunWukong, root_id: int, scope: tuple[str, ...]) -> None:
    found = lines(search(on_node, "--uid", "ann", *scope))
    assert found == [f"group lunch thread {root_id} 2  ben: noon it is", "group lunch 1  ann: noon?"]
    reply, root = json_output(search(on_node, "--uid", "ann", *scope, "--json"))
    assert (reply["channel_id"], reply["thread_root_message_id"], reply["thread_seq"]) == ("lunch", str(root_id), 2)
    assert (root["message_seq"], "thread_root_message_id" in root) == (1, False)


@pytest.mark.parametrize("scope", [(), ("--channel", "lunch")])
def test_without_a_user_a_reply_has_the_id_of_its_thread(
    on_node: RunWukong, root_id: int, scope: tuple[str, ...]
) -> None:
    found = lines(search(on_node, *scope))
    assert found == [f"thread t1/2/{root_id}/bHVuY2g 2  ben: noon it is", "group lunch 1  ann: noon?"]
