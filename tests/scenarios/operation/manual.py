"""Runs the `wukong` commands of the manual's procedures against the nodes of a test."""

import re
import shlex
import time

from tests.support.cluster import FORM_TIMEOUT_S
from tests.support.forkserver import run_wukong
from tests.support.pages import DOCS, blocks_of
from tests.support.server import ServerProcess

PAGES = "".join((DOCS / f"{name}.md").read_text() for name in ("cluster", "nodes", "node-failures", "ending-access"))
LOOP = re.compile(r"until (wukong .*); do sleep \d+; done")
_PAUSE_S = 0.2


def blocks_under(heading: str) -> list[str]:
    """Return the code blocks in a section of the pages about clusters and about ending access."""
    sections = re.split(r"^#+ ", PAGES, flags=re.MULTILINE)
    [section] = [each for each in sections if each.startswith(f"{heading}\n")]
    return [block.text.strip() for block in blocks_of(section)]


def run_on(node: ServerProcess, command: str) -> str:
    """Run a command or an `until` loop as on a node's machine. Returns its last output as one line."""
    loop = LOOP.fullmatch(command)
    _, *arguments = shlex.split(loop[1] if loop else command)
    token = ["--token", node.settings["managerToken"]] if "managerToken" in node.settings else []
    deadline = time.monotonic() + FORM_TIMEOUT_S
    while True:
        status, output, errors = run_wukong(*arguments, "--api", node.http_url, *token)
        if status == 0:
            return " ".join(output.split())
        assert loop and time.monotonic() < deadline, f"{command}\n{output}{errors}\n{node.log_tail()}"
        time.sleep(_PAUSE_S)
