"""The README's command for Docker, without an engine: the image's entry point runs with what Compose would give it."""

import asyncio
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml
from playwright.async_api import Browser, expect

from tests.cli.cluster.dev_process import free_base_port
from tests.scenarios.demo_page import line, say, window
from tests.scenarios.examples.test_first_chat import PAGE, chat_in_two_browsers, serving_folder
from tests.support.browser import visiting
from tests.support.files import download, send_file
from tests.support.http import open_api
from tests.support.pages import ROOT, Block, blocks_of, ports_of, sandbox
from tests.support.skips import require_git_clone

README = (ROOT / "README.md").read_text()
DOCKERFILE = (ROOT / "Dockerfile").read_text()
(COMMAND,) = [block.text.strip() for block in blocks_of(README) if block.text.startswith("docker compose -f")]


def demo_service() -> dict[str, Any]:  # any: YAML
    """Return the one service that the README's command starts."""
    (name,) = re.findall(r"^docker compose -f (\S+) up --build$", COMMAND)
    (service,) = yaml.safe_load((ROOT / name).read_text())["services"].values()
    assert ((ROOT / name).parent / service["build"]["context"]).resolve() == ROOT
    assert not {"image", "entrypoint", "command"} & set(service)
    return service


def instruction(name: str) -> list[str]:
    (arguments,) = re.findall(rf"^{name} (.*)", DOCKERFILE, re.MULTILINE)
    return json.loads(arguments)


def test_the_command_has_no_character_that_a_shell_of_windows_or_unix_treats_specially() -> None:
    assert re.fullmatch(r"[a-z ./-]+", COMMAND)


def test_every_listener_of_the_image_is_published_on_loopback_only() -> None:
    ports = re.findall(r"ADDR=0\.0\.0\.0:(\d+)", DOCKERFILE)
    assert sorted(demo_service()["ports"]) == [f"127.0.0.1:{port}:{port}" for port in sorted(ports)]


def test_a_clone_on_windows_builds_the_same_image(tmp_path: Path) -> None:
    """Git for Windows ends lines with CRLF by default, and writes a symbolic link as a text file."""
    require_git_clone()
    checkout = ["git", "-c", "core.autocrlf=true", "checkout-index", f"--prefix={tmp_path}/", "deploy/entrypoint"]
    subprocess.run(checkout, cwd=ROOT, check=True, timeout=60)
    assert b"\r" not in (tmp_path / "deploy/entrypoint").read_bytes()
    for link in filter(Path.is_symlink, (ROOT / "wukong").rglob("*")):
        assert str(link.relative_to(ROOT)) in (ROOT / ".dockerignore").read_text().splitlines()
        assert f"COPY {link.resolve().relative_to(ROOT)} {link.parent.relative_to(ROOT)}/\n" in DOCKERFILE


async def test_two_users_chat_in_the_demo_and_in_the_page_of_the_quick_start(browser: Browser, tmp_path: Path) -> None:
    base_port = free_base_port(1, ports_of(README))
    (page,) = re.findall(r"<(http://\S+/chatdemo/)>", README)
    image = dict(re.findall(r"\b(DEFAULT_WK_\w+)=(\S+)", DOCKERFILE))
    # The test's ports and directory take the place of the container's network and volume.
    environment = {
        name: re.sub(r"(?<=:)5\d{3}$", lambda port: str(int(port[0]) - 5000 + base_port), value)
        for name, value in (image | demo_service()["environment"] | {"WK_ROOTDIR": str(tmp_path)}).items()
    }
    with sandbox(tmp_path, base_port) as place:
        (program,) = instruction("ENTRYPOINT")
        script = (ROOT / "deploy" / program).read_text().replace("/opt/wukong/bin/python3", sys.executable)
        (tmp_path / program).write_text(script)
        variables = [f"'{name}={value}'" for name, value in environment.items()]
        command = " ".join(["exec env -i", f"PATH={os.defpath}", *variables, "sh", program, *instruction("CMD")])
        (tmp_path / "container").write_text(command)
        await asyncio.to_thread(place.do, Block("sh", ("serve",), "exec sh container", 0, (f"chat demo: {page}",)))
        async with visiting(browser) as visit:
            sockets: list[str] = []
            visit.page.on("websocket", lambda socket: sockets.append(socket.url.rstrip("/")))
            await visit.page.goto(place.moved(page))
            alice, bob = window(visit, "alice"), window(visit, "bob")
            for sender, receiver, words in ((alice, bob, "from a container?"), (bob, alice, "so it seems")):
                await say(sender, words)
                await expect(line(receiver, words)).to_be_visible()
            assert set(sockets) == {place.moved("ws://127.0.0.1:5200")}, "only the published port is reachable"
            assert visit.complaints == []
        async with open_api(place.moved("http://127.0.0.1:5001")) as api:
            assert "paths" in await api.get("/docs/openapi.json")
            await api.create("photos", ["carol"])
            url, _ = await send_file(api, "carol", "photos", b"a picture")
        assert (url.startswith(place.moved("http://127.0.0.1:5400/")), await download(url)) == (True, b"a picture")
        place.do(PAGE)
        with serving_folder(tmp_path / "chat") as url:
            await chat_in_two_browsers(browser, url)
