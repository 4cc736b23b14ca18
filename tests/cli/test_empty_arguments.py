"""An empty string, as from a script's unset variable, never widens a destructive action."""

import shlex

import pytest

from tests.cli.conftest import json_output
from tests.support.ports import free_port
from wukong.client import AdminClient, ApiRefused, ChannelType


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("erase ann --channel '' --yes", "--channel"),
        ("erase ann --channel= --type person --yes", "--channel"),
        ("retention run ''", "CHANNEL"),
        ("search noon --uid ''", "--uid"),
        ("search noon --channel ''", "--channel"),
        ("moderate mute troll --in ''", "--in"),
        ("moderate unmute troll --in ''", "--in"),
        ("channel create lunch '' --reset", "UID"),
        ("webhook drop --all --event '' --yes", "--event"),
        ("restore backups --deleted-since '2026-03-01 14:00' --channel ''", "--channel"),
    ],
)
def test_an_empty_filter_is_refused_before_any_request(wukong, command, name):
    result = wukong(*shlex.split(command), "--api", f"127.0.0.1:{free_port()}")
    assert result.exit_code == 2
    assert f"{name} is empty" in result.output


def test_a_filter_may_be_omitted_and_may_be_empty_where_it_cannot_narrow_the_action(on_node):
    assert json_output(on_node("erase", "eve", "--yes", "--json")) == {"uid": "eve", "channel_id": "", "erased": 0}
    assert json_output(on_node("erase", "eve", "--forget", "--channel", "", "--yes", "--json"))["forgotten"]
    assert json_output(on_node("webhook", "drop", "0.2.1", "--event", "", "--json")) == {"events": 0}


@pytest.mark.parametrize(
    "command",
    [
        "erase '' --yes",
        "erase '' --forget --yes",
        "user '' --kick",
        "retention set '' --count 1 --yes",
        "retention clear '' --yes",
        "retention default set --type '' --count 1 --yes",
        "moderate delete '' 1 --yes",
        "webhook drop '' --yes",
    ],
)
def test_a_command_refuses_an_empty_id(on_node, command):
    assert on_node(*shlex.split(command)).exit_code in (1, 2)


async def test_the_python_sdk_refuses_an_empty_id(node):
    async with AdminClient(node.http_url, (node.data_dir / "operator.token").read_text()) as admin:
        for method in (admin.erase_account, admin.erase_user, admin.forget_user, admin.device_quit):
            with pytest.raises(ApiRefused):
                await method("")
        with pytest.raises(ApiRefused):
            await admin.device_quit("ann", device_flag="")
        with pytest.raises(ApiRefused):
            await admin.delete_conversation("ann", "", ChannelType.GROUP)
