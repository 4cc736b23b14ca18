"""examples/push as a program: copied out of the repository, and behind a real Wukong server."""

import asyncio
import json
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec
import pytest

from examples.push.config import Config, WebPushConfig
from tests.scenarios.push.environment import API_TOKEN, VENDORS, WEBHOOK_SECRET, PushEnvironment
from tests.scenarios.push.vendors import Reply
from tests.support.ports import free_port
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import until
from wukong.client import AdminClient, ChannelType

EXAMPLE = ROOT / "examples/push"


def toml_of(config: dict[str, Any]) -> str:
    return "\n".join(
        f"[{key}]\n{toml_of(value)}" if isinstance(value, dict) else f"{key} = {json.dumps(value)}"
        for key, value in config.items()
    )


@asynccontextmanager
async def running_copy(environment: PushEnvironment, port: int) -> AsyncIterator[asyncio.subprocess.Process]:
    shutil.copytree(EXAMPLE, environment.directory / "push", dirs_exist_ok=True)
    (environment.directory / "push.toml").write_text(toml_of(environment.write_config() | {"port": port}))
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "push", "push.toml", cwd=environment.directory, stdout=subprocess.PIPE
    )
    try:
        assert process.stdout is not None
        environment.url = f"http://127.0.0.1:{port}"
        assert await process.stdout.readline() == f"ready: {environment.url}\n".encode()
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


@asynccontextmanager
async def running_wukong(directory: Path, webhook_url: str) -> AsyncIterator[AdminClient]:
    settings = {
        "tokenAuthOn": True,
        "managerToken": API_TOKEN,
        "webhook": {"httpAddr": webhook_url, "focusEvents": ["msg.offline", "msg.change", "user.block"]},
        "channel": {"subscriberCompressOfCount": 2},
        "wukong": {"webhookSecret": WEBHOOK_SECRET},
    }
    server = ServerProcess(directory / "wukong", settings)
    try:
        await asyncio.to_thread(server.start)
        async with AdminClient(server.http_url, token=API_TOKEN) as admin:
            yield admin
    finally:
        server.kill()


@pytest.mark.slow
async def test_messages_of_a_real_server_reach_all_vendors_even_if_the_service_is_killed(
    environment: PushEnvironment,
) -> None:
    port, vendors = free_port(), environment.vendors
    async with running_wukong(environment.directory, f"http://127.0.0.1:{port}/webhook") as admin:
        async with running_copy(environment, port):
            devices = {name: await environment.register(name) for name in VENDORS}
            await admin.create_channel("lunch", subscribers=["alice", "bob", "carol", "dave"])
            environment.fcm.is_responding.clear()
            await admin.send_command_to(["bob"], {"content": "a command"})
            await admin.send_message("lunch", ChannelType.GROUP, {"type": 1, "content": "中午？🍜"}, from_uid="alice")
            await until(lambda: environment.fcm.request_count and environment.count("jobs") == 1)
            # The request of the killed service fails, so only the next service can deliver the notification.
            environment.fcm.replies[devices["fcm"]["address"]] = [Reply(503)]
        environment.fcm.is_responding.set()
        await until(lambda: not environment.fcm.replies[devices["fcm"]["address"]])

        async with running_copy(environment, port) as process:
            await admin.send_message("bob", ChannelType.PERSON, {"type": 1, "content": "noon?"}, from_uid="alice")
            await until(lambda: all(len(vendors[name].texts(devices[name])) >= 2 for name in VENDORS))
            process.terminate()
            assert await process.wait() == 0
    for name, device in devices.items():
        shown = [(each.text, each.data["channel_id"]) for each in vendors[name].shown[device["address"]]]
        assert sorted(shown) == [("noon?", "alice"), ("中午？🍜", "lunch")]


@pytest.mark.slow
async def test_a_system_message_of_a_real_server_rings_only_with_a_red_dot(environment: PushEnvironment) -> None:
    await environment.start()
    shown = environment.apns.shown[(await environment.register("apns"))["address"]]
    async with running_wukong(environment.directory, f"{environment.url}/webhook") as admin:
        for text, red_dot in (("loud", True), ("silent", False)):
            await admin.send_message("bob", ChannelType.PERSON, {"type": 1, "content": text}, red_dot=red_dot)
        await until(lambda: len(shown) == 2)
    assert {each.text: each.rings for each in shown} == {"loud": True, "silent": False}


@pytest.mark.slow
async def test_a_chat_that_is_muted_on_a_real_server_notifies_only_of_mentions(environment: PushEnvironment) -> None:
    await environment.start()
    devices = [await environment.register("apns", uid) for uid in ("bob", "carol")]
    async with running_wukong(environment.directory, f"{environment.url}/webhook") as admin:
        await admin.create_channel("lunch", subscribers=["alice", "bob", "carol", "dave"])
        await admin.set_conversation("bob", "lunch", ChannelType.GROUP, muted=True)
        for payload in ({"content": "noon?"}, {"content": "@Bob", "mention": {"uids": ["bob"]}}):
            await admin.send_message("lunch", ChannelType.GROUP, {"type": 1, **payload}, from_uid="alice")
        await until(lambda: len(environment.apns.texts(devices[1])) == 2 and not environment.count("jobs"))
    assert environment.apns.texts(devices[0]) == ["@Bob"]


@pytest.mark.slow
async def test_the_blocks_of_a_real_server_are_followed_however_they_change(environment: PushEnvironment) -> None:
    await environment.start()
    bob, carol = [await environment.register("apns", uid) for uid in ("bob", "carol")]
    denylist = {"channel_id": "bob", "channel_type": 1}
    changes = [
        ("/user/call", {"uid": "bob", "call": "block", "body": {"uid": "alice"}, "grants": ["block"]}),
        ("/channel/blacklist_set", denylist | {"uids": ["dave"]}),
        ("/channel/blacklist_set", denylist | {"uids": ["alice"]}),
        ("/channel/blacklist_remove_all", denylist),
        ("/channel/blacklist_add", denylist | {"uids": ["alice"]}),
        ("/user/forget", {"uid": "alice"}),
        ("/channel/blacklist_add", denylist | {"uids": ["alice"]}),
        ("/user/forget", {"uid": "bob"}),
    ]
    async with running_wukong(environment.directory, f"{environment.url}/webhook") as admin:
        for step, (path, body) in enumerate(changes, 1):
            await admin.call("POST", path, body=body)
            await until(lambda n=step: environment.count("blocks WHERE is_active AND blocked_uid = 'alice'") == n % 2)
            await admin.create_channel("lunch", subscribers=["alice", "bob", "carol"])
            await admin.send_message("lunch", ChannelType.GROUP, {"content": str(step)}, from_uid="alice")
            await until(lambda n=step: len(environment.apns.texts(carol)) == n and not environment.count("jobs"))
    assert environment.apns.texts(bob) == ["2", "4", "6", "8"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("section", "key", "value", "advice"),
    [
        ("fcm", "key_file", "missing.json", "'missing.json'. Correct the key file and settings in [fcm]"),
        ("apns", "key_file", "README.md", "Correct the key file and settings in [apns]"),
        ("apns", "url", "127.0.0.1:1", "apns.url"),
        ("webpush", "contact", "ops@example.com", "Correct the key file and settings in [webpush]"),
        ("", "database", "missing/push.sqlite", "Set `database`"),
    ],
)
async def test_a_wrong_setting_stops_the_start_with_one_line(
    environment: PushEnvironment, section: str, key: str, value: str, advice: str
) -> None:
    config, file = environment.write_config(), environment.directory / "push.toml"
    config.get(section, config)[key] = value
    file.write_text(toml_of(config))
    command = [sys.executable, "-m", "examples.push", str(file)]
    ended = await asyncio.to_thread(subprocess.run, command, cwd=ROOT, capture_output=True, text=True, timeout=100)
    assert (ended.returncode, len(ended.stderr.splitlines())) == (1, 1)
    assert advice in ended.stderr


def test_the_example_configuration_needs_only_its_secrets_and_shows_the_default_hosts() -> None:
    settings = tomllib.loads((EXAMPLE / "push.example.toml").read_text())
    with pytest.raises(msgspec.ValidationError, match="webhook_secret"):
        msgspec.convert(settings, Config)
    config = msgspec.convert(settings | {"webhook_secret": WEBHOOK_SECRET, "api_token": API_TOKEN}, Config)
    assert config.webpush == WebPushConfig("private_key.pem", "mailto:ops@example.com")


def test_the_requirements_name_each_library_that_the_example_imports() -> None:
    source = "\n".join(path.read_text() for path in EXAMPLE.glob("*.py"))
    imported = set(re.findall(r"^(?:from|import) (\w+)", source, re.MULTILINE)) - sys.stdlib_module_names
    packages = {"google": "google-auth", "jwt": "pyjwt", "py_vapid": "py-vapid"}
    required = re.findall(r"^[\w-]+", (EXAMPLE / "requirements.txt").read_text(), re.MULTILINE)
    imported.add("h2")  # by pyqwest
    assert {packages.get(name, name) for name in imported} == set(required)
