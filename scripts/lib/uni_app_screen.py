"""Checks the screen of docs/mini-programs.md with uni-app's compiler. scripts/test-uni-app runs it."""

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

from scripts.lib.expo_screen import PICTURE, SECRET, TOKEN, create_server, expect_stored_picture, set_visibility
from scripts.lib.js_client import PACKAGE
from tests.scenarios.backups import started
from tests.support.browser import PHONE, browsing, visiting
from tests.support.pages import DOCS, blocks_of
from tests.support.ports import free_port
from tests.support.server import ServerProcess
from wukong.client import AdminClient, sign_token

UNI_VERSION = "3.0.0-5010420260703001"
UNI_PACKAGES = ("uni-app", "uni-components", "uni-h5", "uni-mp-weixin", "vite-plugin-uni")
# npm adds the versions of Vite and of @dcloudio/types that uni-app asks for.
DEPENDENCIES = {
    **{f"@dcloudio/{name}": UNI_VERSION for name in UNI_PACKAGES},
    "miniprogram-api-typings": "5.2.3",
    "typescript": "~5.9.0",
    "vue": "3.4.21",
    "wukong-im-client": f"file:{PACKAGE}",
}
MANIFEST = {"name": "screen", "vueVersion": "3", "uniStatistics": {"enable": False}, "mp-weixin": {}}
FILES = {
    "package.json": json.dumps({"name": "screen", "dependencies": DEPENDENCIES}),
    "vite.config.js": "import uni from '@dcloudio/vite-plugin-uni'\nexport default { plugins: [uni()] }",
    "index.html": """<!doctype html><html><head><meta charset="utf-8"></head>
        <body><div id="app"></div><script type="module" src="/src/main.js"></script></body></html>""",
    "src/main.js": """import { createSSRApp } from 'vue'
        import App from './App.vue'
        export function createApp() { return { app: createSSRApp(App) } }""",
    "src/App.vue": "<script>export default {}</script>",
    "src/manifest.json": json.dumps(MANIFEST),
    "src/pages.json": json.dumps({"pages": [{"path": "pages/chat", "style": {"navigationBarTitleText": "Bob"}}]}),
    "wechat.ts": """import { WukongClient } from 'wukong-im-client'
        import { createMiniProgramOptions } from 'wukong-im-client/mini-program'
        new WukongClient({ ...createMiniProgramOptions(wx), url: '', uid: '' }).chat('bob').send('hi')""",
}
WEB = "dist/build/h5"
HISTORY_COUNT = 60
"""More than a page."""


def install(project: Path) -> None:
    blocks = blocks_of((DOCS / "mini-programs.md").read_text())
    for name, text in (FILES | {each.words[1]: each.text for each in blocks if "save" in each.words}).items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    # npm would keep the copy of an earlier run.
    shutil.rmtree(project / "node_modules/wukong-im-client", ignore_errors=True)
    options = ["--install-links", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(["npm", "install", *options], cwd=project, check=True)


def check_types(project: Path) -> None:
    """WeChat's projects have no types of the DOM, and resolve packages without `exports`."""
    for options in (
        "src/client.ts --types @dcloudio/types,vite/client --module preserve --lib es2020,dom",
        "wechat.ts --types miniprogram-api-typings --module commonjs --lib es2020",
    ):
        common = ["--noEmit", "--strict", "--skipLibCheck", "--target", "es2020"]
        subprocess.run(["npx", "tsc", *common, *options.split()], cwd=project, check=True)


def build(project: Path, ws_url: str, backend_url: str) -> None:
    # With CI, the compiler does not ask its maker for updates.
    environment = {**os.environ, "VITE_WUKONG": ws_url, "VITE_BACKEND": backend_url, "CI": "1"}
    shutil.rmtree(project / "dist", ignore_errors=True)
    for platform in ("mp-weixin", "h5"):
        subprocess.run(["npx", "uni", "build", "--platform", platform], cwd=project, env=environment, check=True)
    assert "scroll-view" in (project / "dist/build/mp-weixin/pages/chat.wxml").read_text()
    libraries = (project / "dist/build/mp-weixin/common/vendor.js").read_text()
    assert "wukong-outbox" in libraries
    assert "this.#" not in libraries, "older phones lack private fields"


def create_backend(project: Path) -> web.Application:
    async def token(request: web.Request) -> web.Response:
        return web.Response(text=sign_token(SECRET, "alice"))

    app = web.Application()
    app.router.add_post("/token", token)
    app.router.add_static("/", project / WEB)
    return app


async def send_text(page: Page, text: str) -> None:
    await page.get_by_role("textbox").fill(text)
    # uni-app passes a field's text on up to 100 ms late.
    await page.get_by_text("Send", exact=True).click(delay=200)
    await expect(page.get_by_text(text)).to_be_in_viewport()


async def chat(page: Page, admin: AdminClient) -> None:
    await send_text(page, "你在哪里？👋")
    await page.get_by_text("Earlier 11", exact=True).scroll_into_view_if_needed()
    await expect(page.get_by_text("Earlier 0", exact=True)).to_be_attached()
    await admin.mute("alice")
    async with page.expect_file_chooser() as chooser:
        await page.get_by_text("Picture").click()
    await (await chooser.value).set_files(PICTURE)
    await expect(page.get_by_text("You are muted")).to_be_visible()
    await admin.unmute("alice")
    await page.get_by_text("Retry").click()
    await expect_stored_picture(page)
    await expect(page.get_by_text("Sending")).to_have_count(0)

    await set_visibility(page, "hidden")
    await expect(page.get_by_text("Not connected")).to_be_visible()
    await admin.send_message("alice", 1, {"type": 1, "content": "In a tunnel"}, from_uid="bob")
    await set_visibility(page, "visible")
    await expect(page.get_by_text("In a tunnel")).to_be_visible()


async def reload_offline(page: Page) -> None:
    await page.route("**/token", lambda route: route.abort())
    await page.reload()
    await expect(page.get_by_text("你在哪里？👋")).to_be_visible()
    await send_text(page, "Me too")
    await page.reload()
    await expect(page.get_by_text("Sending")).to_be_visible()
    await page.unroute("**/token")
    await expect(page.get_by_text("Sending")).to_have_count(0)
    await expect(page.get_by_text("Me too")).to_have_count(1)


async def run_screen(project: Path, server: ServerProcess, port: int) -> None:
    url = f"http://127.0.0.1:{port}"
    runner = web.AppRunner(create_backend(project))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    try:
        async with (
            browsing() as browser,
            visiting(browser, size=PHONE, forgiven=["favicon", "/token", "shadow-grey.png"]) as visit,
            AdminClient(server.http_url, TOKEN) as admin,
        ):
            for number in range(HISTORY_COUNT):
                await admin.send_message("alice", 1, {"type": 1, "content": f"Earlier {number}"}, from_uid="bob")
            # uni-app's styles load a picture from its maker's site.
            await visit.page.route(
                lambda each: not each.startswith(("http://127.0.0.1:", "blob:")), lambda route: route.fulfill()
            )
            await visit.page.goto(f"{url}/index.html")
            await chat(visit.page, admin)
            await reload_offline(visit.page)
            await visit.page.screenshot(path=project / "screen.png")
            assert visit.complaints == [], visit.complaints
    finally:
        await runner.cleanup()


def main() -> None:
    project = Path(sys.argv[1])
    install(project)
    check_types(project)
    with tempfile.TemporaryDirectory() as home:
        server, port = create_server(Path(home)), free_port()
        with started(server):
            build(project, server.ws_url, f"http://127.0.0.1:{port}")
            asyncio.run(run_screen(project, server, port))
    print(f"the screen is built for WeChat, and works for the web: {project / 'screen.png'}")


if __name__ == "__main__":
    main()
