"""Runs the app of docs/building.md in a browser against the cluster of scripts/test-compose.

    python -m scripts.lib.compose_app DIRECTORY CLUSTER_HOST BACK_END_HOST

DIRECTORY has backend.env. The back end listens on BACK_END_HOST, which containers reach as host.docker.internal.
"""

import asyncio
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.scenarios.guide_app import BUILDING, chat_in_lunch_club
from tests.support.browser import browsing
from tests.support.pages import ROOT, blocks_of
from tests.support.waiting import until


def save_app(directory: Path, cluster_host: str) -> None:
    """Write the guide's files with the changes of docs/containers.md. The page connects to node2."""
    (directory / "static").mkdir()
    for name in re.findall(r"(?<= )sdk/js/\S+\.js\b", BUILDING):
        shutil.copy(ROOT / name, directory / "static")
    for block in blocks_of(BUILDING):
        if block.words[:1] == ("save",):
            text = block.text.replace("127.0.0.1:5480", "host.docker.internal:5480").replace(":5200", ":5201")
            (directory / block.words[1]).write_text(text.replace("127.0.0.1", cluster_host))


async def main(directory: Path, cluster_host: str, back_end_host: str) -> None:
    save_app(directory, cluster_host)
    log = directory / "backend.log"
    options = ["--host", back_end_host, "--port", "5480", "--env-file", "backend.env"]
    command = [sys.executable, "-u", "-m", "uvicorn", "backend:app", *options]
    with log.open("wb") as output:
        back_end = await asyncio.create_subprocess_exec(
            *command, cwd=directory, stdout=output, stderr=subprocess.STDOUT
        )
    try:
        await until(lambda: "Uvicorn running" in log.read_text())
        own_hosts = [f"outside: http://{re.escape(host)}:" for host in (cluster_host, back_end_host)]
        async with browsing() as browser:
            await chat_in_lunch_club(browser, f"http://{back_end_host}:5480/", log.read_text, own_hosts)
    finally:
        print(log.read_text())
        if back_end.returncode is None:
            back_end.kill()
        await back_end.wait()


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), *sys.argv[2:]))
