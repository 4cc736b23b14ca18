"""Runs a Wukong server that requires tokens, for the demo and the tests."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from dotenv import dotenv_values

WUKONG = [sys.executable, "-m", "wukong"]
START_TIMEOUT_S = 60


def configure_hooks(django_url: str) -> dict[str, str]:
    """Return the settings with which Wukong calls the views in projects/hooks.py."""
    return {
        "WK_WUKONG_BEFORESEND": json.dumps([{"url": f"{django_url}/chat/check", "timeout": "5s"}]),
        "WK_WEBHOOK_HTTPADDR": f"{django_url}/chat/events",
        "WK_WEBHOOK_FOCUSEVENTS": "msg.unread",
    }


@contextmanager
def run_wukong(
    folder: Path, config: dict[str, str] | None = None, api_port: int = 0, ws_port: int = 0, files_port: int = 0
) -> Iterator[dict[str, str]]:
    """Run a server whose data and secrets are in a folder, and yield Django's settings for it.

    config: further settings, as environment variables such as WK_WUKONG_UNREADAFTER. A port of 0 is a free port.
    """
    # Variables that are meant for another server would override the generated file.
    env = {name: value for name, value in os.environ.items() if not name.startswith("WK_")}
    if not (folder / "wk.yaml").exists():
        init = [*WUKONG, "config", "init", "--app", "--private-files"]
        subprocess.run(init, cwd=folder, env=env, stdout=subprocess.DEVNULL, check=True)
    env |= {
        "WK_ROOTDIR": str(folder / "wukongdata"),
        "WK_HTTPADDR": f"127.0.0.1:{api_port}",
        "WK_WSADDR": f"ws://127.0.0.1:{ws_port}",
        "WK_WUKONG_FILES_ADDR": f"127.0.0.1:{files_port}",
        "WK_WUKONG_FILES_URL": f"http://127.0.0.1:{files_port}",
        "WK_ADDR": "tcp://127.0.0.1:0",
        "WK_CLUSTER_ADDR": "tcp://127.0.0.1:0",
        "WK_MANAGER_ON": "false",
        **(config or {}),
    }
    log = folder / "wukong.log"
    serve = [*WUKONG, "serve", "--config", "wk.yaml"]
    with log.open("w") as output, subprocess.Popen(serve, cwd=folder, env=env, stdout=output, stderr=output) as server:
        try:
            api_url, ws_url = wait_until_ready(server, log)
            secrets = dotenv_values(folder / "backend.env") | env
            yield {
                "WUKONG_API": api_url,
                "WUKONG_WS": ws_url,
                "WUKONG_BACKEND_TOKEN": secrets["WK_BACKENDTOKEN"],
                "WUKONG_TOKEN_SECRET": secrets["WK_WUKONG_TOKENSECRET"],
                "WUKONG_WEBHOOK_SECRET": secrets["WK_WUKONG_WEBHOOKSECRET"],
            }
        finally:
            server.terminate()


def wait_until_ready(server: subprocess.Popen[bytes], log: Path) -> tuple[str, str]:
    """Return the URLs of the HTTP API and the WebSocket."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while server.poll() is None and time.monotonic() < deadline:
        if ready := re.search(r"ready: api (\S+), .* websocket (\S+)\n", log.read_text()):
            return ready[1], ready[2]
        time.sleep(0.05)
    raise ChildProcessError(f"Wukong has not started:\n{log.read_text()}")
