"""Tokens and logouts for one device, through the Python SDK, the commands and the console."""

import subprocess
import sys
from asyncio import to_thread
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.async_api import Browser, expect

from tests.cli.conftest import RunWukong, json_output, wukong  # noqa: F401  # a fixture
from tests.scenarios.backups import started
from tests.scenarios.console_page import TOKEN, log_in
from tests.support.binary_client import connect
from tests.support.browser import visiting
from tests.support.released import NEWEST, released_program
from tests.support.server import ServerProcess, free_ports
from tests.support.wire import unique
from wukong.client import AdminClient, ApiRefused, Client, Device, Kicked, LoginRefused

SETTINGS = {"managerToken": TOKEN, "tokenAuthOn": True, "wukong": {"slotCount": 2}}


@pytest.fixture(scope="module")
def console_port() -> int:
    return free_ports(1)[0]


@pytest.fixture(scope="module")
def server(starts_server: None, tmp_path_factory: pytest.TempPathFactory, console_port: int) -> Iterator[ServerProcess]:
    manager = {"manager": {"on": True, "addr": f"127.0.0.1:{console_port}"}}
    with started(process := ServerProcess(tmp_path_factory.mktemp("server"), SETTINGS | manager)):
        yield process


@pytest.fixture
async def admin(server: ServerProcess) -> AsyncIterator[AdminClient]:
    async with AdminClient(server.http_url, TOKEN) as client:
        yield client


def device(server: ServerProcess, uid: str, device_id: str, token: str) -> Any:
    return connect(f"127.0.0.1:{server.tcp_port}", uid, token=token, device_id=device_id)


async def logout_of(client: Client) -> tuple[int, str]:
    with pytest.raises(Kicked) as raised:
        await anext(client)
    return raised.value.reason, raised.value.text


async def test_the_sdk_logs_out_one_device_or_session_with_a_reason(server: ServerProcess, admin: AdminClient) -> None:
    uid = unique("ann")
    shared, own = await admin.new_token(uid), await admin.new_token(uid, device_id="phone")
    async with device(server, uid, "phone", own) as phone, device(server, uid, "tablet", shared) as tablet:
        assert "shared token" in await admin.device_quit(uid, device_id="phone", reason="lost", reason_code=200)
        assert await logout_of(phone) == (200, "lost")
        assert await admin.devices(uid) == [Device(0, "tablet", "none", 1), Device(0, "phone", "logged_out", 0)]
        (online,) = await admin.online_status([uid])
        assert online.device_id == "tablet"
        assert "can log in again" in await admin.device_quit(uid, session_id=online.session_id, reason="idle")
        assert await logout_of(tablet) == (12, "idle")
    with pytest.raises(LoginRefused):
        await device(server, uid, "phone", own).__aenter__()
    async with device(server, uid, "tablet", shared):
        assert await admin.device_quit(uid) == ""


@pytest.mark.parametrize("target", [{"device_id": ""}, {"device_id": None}, {"session_id": 0}, {"session_id": None}])
async def test_a_missing_id_never_stands_for_all_devices(admin: AdminClient, target: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(target))):
        await admin.device_quit("ann", **target)


@pytest.mark.slow
async def test_a_released_server_is_not_asked_to_act_on_one_device(tmp_path: Path) -> None:
    released = ServerProcess(tmp_path, SETTINGS)
    released.program = released_program(NEWEST)
    with started(released):
        async with AdminClient(released.http_url, TOKEN) as admin:
            shared = await admin.new_token("ann")
            for change in (
                admin.set_token("ann", "own", device_id="phone"),
                admin.device_quit("ann", device_id="phone"),
                admin.device_quit("ann", session_id=257),
            ):
                with pytest.raises(ApiRefused) as raised:
                    await change
                assert raised.value.code == "upgrade_needed"
            async with device(released, "ann", "tablet", shared):
                assert [each.session_id for each in await admin.online_status(["ann"])] == [0]


async def test_commands_create_use_show_and_end_the_token_of_one_device(
    server: ServerProcess,
    admin: AdminClient,
    wukong: RunWukong,  # noqa: F811
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def run(*arguments: str) -> Any:
        return await to_thread(wukong, *arguments, "--api", server.http_url, "--token", TOKEN)

    uid = unique("ann")
    shared = await admin.new_token(uid)
    own = json_output(await run("user", uid, "--new-token", "--device-id", "phone", "--json"))["token"]
    login = "--uid", uid, f"--user-token={own}", "--tcp", f"127.0.0.1:{server.tcp_port}"
    assert (await run("send", "bob", "hi", "--type", "person", *login)).exit_code == 1
    assert (await run("send", "bob", "hi", "--type", "person", *login, "--device-id", "phone")).exit_code == 0
    chat = [sys.executable, "-m", "wukong", "chat", "--to", "bob", *login, "--api", server.http_url, "--token", TOKEN]
    await to_thread(subprocess.run, [*chat, "--device-id", "phone"], input=b"hello\n", check=True, timeout=60)

    async with device(server, uid, "phone", own) as phone, device(server, uid, "tablet", shared) as tablet:
        assert "device id phone (flag 0) has its own token" in (await run("user", uid)).stdout
        done = await run("user", uid, "--log-out", "--device-id", "phone", "--reason", "lost", "--reason-code", "200")
        assert (done.exit_code, await logout_of(phone)) == (0, (200, "lost"))
        assert "shared token" in caplog.text
        shown = json_output(await run("user", uid, "--json"))
        assert {each["token"] for each in shown["devices"] if each["device_id"] == "phone"} == {"logged_out"}
        (session,) = [each["id"] for each in shown["connections"] if each["device_id"] == "tablet"]
        for wrong in (["--device-id", ""], ["--session", "0"], ["--session", "1", "--device-id", "tablet"]):
            assert (await run("user", uid, "--log-out", *wrong)).exit_code == 2
        assert (await run("user", uid, "--kick", "--device-id", "phone")).exit_code == 2
        assert (await run("user", uid, "--log-out", "--session", str(session + 1))).exit_code == 1
        assert (await run("user", uid, "--log-out", "--session", str(session))).exit_code == 0
        assert await logout_of(tablet) == (12, "")


async def test_the_console_lists_devices_and_logs_out_one_device_or_session(
    server: ServerProcess, browser: Browser, console_port: int
) -> None:
    uid, phone_id = unique("ann"), "<img src=x>phone"
    # The fixture `admin` would close its connections in another event loop than the browser's.
    async with AdminClient(server.http_url, TOKEN) as admin:
        shared, own = await admin.new_token(uid), await admin.new_token(uid, device_id=phone_id)
        await admin.new_token(uid, device_id="unused")
    async with (
        device(server, uid, phone_id, own) as phone,
        device(server, uid, "tablet", shared) as tablet,
        visiting(browser) as visit,
    ):
        page, url = visit.page, f"http://127.0.0.1:{console_port}/web/"
        await log_in(visit, url)
        await page.goto(f"{url}#/users?uid={uid}")
        rows, dialog = page.get_by_role("region", name="Devices").get_by_role("row"), page.get_by_role("dialog")
        await expect(rows.filter(has_text="unused")).to_contain_text("not connected")
        await expect(rows.filter(has_text=phone_id)).to_contain_text("own token")
        assert await visit.faults_of_accessibility() == []

        await page.get_by_role("button", name=f"Log out this device: {phone_id}").click()
        await dialog.get_by_label("Reason").fill("lost")
        await dialog.get_by_role("button", name="Log out this device").click()
        await expect(dialog).to_contain_text("knows the user's shared token")
        assert await logout_of(phone) == (12, "lost")
        await dialog.get_by_role("button", name="Close").click()
        await expect(rows.filter(has_text=phone_id)).to_contain_text("logged out")
        await expect(rows.filter(has_text="tablet")).to_contain_text("connected")

        await page.get_by_role("row").filter(has_text="tablet").get_by_role("button", name="Disconnect").click()
        await dialog.get_by_label("Reason").fill("idle")
        await dialog.get_by_role("button", name="Disconnect").click()
        assert await logout_of(tablet) == (12, "idle")
        assert visit.complaints == []
