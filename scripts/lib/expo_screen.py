"""Checks the screen of docs/phones.md with Expo. scripts/test-expo runs it."""

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from aiohttp import web
from playwright.async_api import Page, expect

from scripts.lib.js_client import PACKAGE
from tests.scenarios.backups import started
from tests.support.browser import PHONE, browsing, visiting
from tests.support.files import download, file_settings
from tests.support.pages import DOCS, blocks_of
from tests.support.ports import free_port
from tests.support.server import ROOT, ServerProcess
from wukong.client import AdminClient, sign_token

TOKEN, SECRET = "a-back-end-s-token", "s" * 32
PICTURE = ROOT / "examples/team-chat/screenshot.png"
EXPO = "expo@59"
TOOLS = ["typescript", "@types/react"]
# Expo names the versions of these that fit it.
LIBRARIES = [
    "@react-native-async-storage/async-storage",
    "expo-image-picker",
    "react",
    "react-dom",
    "react-native",
    "react-native-web",
]
SET_VISIBILITY = """value => {
    Object.defineProperty(document, "visibilityState", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
}"""
TSCONFIG = {"extends": "expo/tsconfig.base", "compilerOptions": {"strict": True}, "files": ["App.tsx"]}


def create_server(directory: Path) -> ServerProcess:
    own = {"slotCount": 2, "tokenSecret": SECRET, "userCalls": ["read", "write", "upload"], "files": file_settings()}
    return ServerProcess(directory, {"tokenAuthOn": True, "managerToken": TOKEN, "wukong": own})


async def expect_stored_picture(page: Page) -> None:
    address = await page.locator("img[src*='/wukong-files/']").get_attribute("src")
    assert address is not None and await download(address) == PICTURE.read_bytes()


def install(project: Path) -> None:
    [screen] = (each for each in blocks_of((DOCS / "phones.md").read_text()) if each.words == ("save", "App.tsx"))
    files = {
        "App.tsx": screen.text,
        "package.json": json.dumps({"name": "screen", "main": "expo/AppEntry.js"}),
        "tsconfig.json": json.dumps(TSCONFIG),
    }
    project.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (project / name).write_text(text)
    # npm would keep the copy of an earlier run.
    shutil.rmtree(project / "node_modules/wukong-im-client", ignore_errors=True)
    add = ["npm", "install", "--install-links", "--no-audit", "--no-fund"]
    subprocess.run([*add, "--engine-strict", "--legacy-peer-deps", EXPO], cwd=project, check=True)
    versions = json.loads((project / "node_modules/expo/bundledNativeModules.json").read_text())
    # An earlier release will do, because a mirror of the registry may lack the exact one.
    libraries = [f"{name}@<={versions[name].lstrip('~^')}" for name in LIBRARIES]
    subprocess.run([*add, PACKAGE, *TOOLS, *libraries], cwd=project, check=True)
    subprocess.run(["npx", "tsc", "--noEmit"], cwd=project, check=True)


def bundle(project: Path, ws_url: str, backend_url: str) -> None:
    variables = {"EXPO_PUBLIC_WUKONG": ws_url, "EXPO_PUBLIC_BACKEND": backend_url}
    environment = {**os.environ, **variables, "EXPO_OFFLINE": "1", "EXPO_NO_TELEMETRY": "1"}
    # Metro's cache would keep the addresses of an earlier run.
    subprocess.run(["npx", "expo", "export", "--platform", "all", "--clear"], cwd=project, env=environment, check=True)
    for platform in ("android", "ios"):
        assert list(project.glob(f"dist/_expo/static/js/{platform}/*.hbc")), f"no bytecode for {platform}"


def create_backend(project: Path) -> web.Application:
    async def token(request: web.Request) -> web.Response:
        return web.Response(text=sign_token(SECRET, "alice", device_flag=0))

    app = web.Application()
    app.router.add_post("/token", token)
    app.router.add_static("/", project / "dist")
    return app


async def set_visibility(page: Page, state: str) -> None:
    """React Native for Web reports a hidden page as an app in the background."""
    await page.evaluate(SET_VISIBILITY, state)


async def chat(page: Page, admin: AdminClient) -> None:
    await expect(page.get_by_text("Bob (stopped)")).to_be_visible()
    await set_visibility(page, "visible")
    await expect(page.get_by_text("Bob (connected)")).to_be_visible()
    await page.get_by_placeholder("Message").fill("Where are you?")
    await page.get_by_role("button", name="Send").click()
    async with page.expect_file_chooser() as chooser:
        await page.get_by_role("button", name="Picture").click()
    await (await chooser.value).set_files(PICTURE)
    await expect_stored_picture(page)
    await expect(page.get_by_text("sending")).to_have_count(0)

    await set_visibility(page, "hidden")
    await expect(page.get_by_text("Bob (waiting)")).to_be_visible()
    await admin.send_message("alice", 1, {"type": 1, "content": "In a tunnel"}, from_uid="bob")
    await set_visibility(page, "visible")
    await expect(page.get_by_text("In a tunnel")).to_be_visible()
    await page.reload()
    await set_visibility(page, "visible")
    await expect(page.get_by_text("Where are you?")).to_be_visible()
    await expect(page.get_by_text("Bob (connected)")).to_be_visible()


async def run_screen(project: Path, server: ServerProcess, port: int) -> None:
    url = f"http://127.0.0.1:{port}"
    runner = web.AppRunner(create_backend(project))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    try:
        async with (
            browsing() as browser,
            visiting(browser, size=PHONE, forgiven=["favicon"]) as visit,
            AdminClient(server.http_url, TOKEN) as admin,
        ):
            await visit.page.add_init_script(f"({SET_VISIBILITY})('hidden')")
            await visit.page.goto(f"{url}/index.html")
            await chat(visit.page, admin)
            await visit.page.screenshot(path=project / "screen.png")
            assert visit.complaints == [], visit.complaints
    finally:
        await runner.cleanup()


def main() -> None:
    project = Path(sys.argv[1])
    install(project)
    with tempfile.TemporaryDirectory() as home:
        server, port = create_server(Path(home)), free_port()
        with started(server):
            bundle(project, server.ws_url, f"http://127.0.0.1:{port}")
            asyncio.run(run_screen(project, server, port))
    print(f"the screen is bundled for Android and iOS, and works for the web: {project / 'screen.png'}")


if __name__ == "__main__":
    main()
