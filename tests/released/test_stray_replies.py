"""Version 0.13 stored a user's replies to the system account in the stray chat `UID@`, which chat lists now omit."""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.scenarios.backups import started
from tests.support.forkserver import run_wukong
from tests.support.released import released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import TIMEOUT_S
from wukong.client import AdminClient, text_payload
from wukong.constants import PERSON, SYSTEM_UID

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

REPLIES = ["reply 0", "reply 1", "reply 2"]
ERASED = ['{"type":0}'] * len(REPLIES)
WAYS = {"ann": "calls", "ben": "http"}
_PROCEDURE = (ROOT / "CHANGELOG.md").read_text().partition("### Repair the system account's chat")[2]
LIST_CHATS, READ_REPLIES, *_ = re.findall("```sh(.*?)```", _PROCEDURE, re.DOTALL)


def run_released_sdk(server: ServerProcess, uid: str, last_notice: str) -> list[str]:
    """Let a user whose position was set to 0 receive notices and reply. Returns the received texts."""
    arguments = server.http_url, f"127.0.0.1:{server.tcp_port}", uid, WAYS.get(uid, "calls"), last_notice
    # With -c, Python imports the package in the current directory.
    command = [sys.executable, "-c", Path(__file__).with_name("replying_user.py").read_text(), *arguments]
    return subprocess.check_output(command, cwd=released_program("0.13"), text=True, timeout=TIMEOUT_S).splitlines()


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    """A running server of version 0.13."""
    settings = {"tokenAuthOn": True, "wukong": {"slotCount": 2, "userCalls": ["read", "write"]}}
    server = ServerProcess(tmp_path, settings)
    server.program = released_program("0.13")
    with started(server):
        yield server


def upgrade(server: ServerProcess) -> None:
    server.stop()
    server.program = ROOT
    server.start()


def run(server: ServerProcess, *arguments: str) -> str:
    status, output, errors = run_wukong(*arguments, "--api", server.http_url)
    assert (status, errors) == (0, "")
    return output


def read_replies(server: ServerProcess, uid: str) -> list[str]:
    output = run(server, *shlex.split(READ_REPLIES.replace("ann@", f"{uid}@"))[1:], "--json")
    return [each["text"] for each in reversed(json.loads(output))]


async def test_the_released_sdk_gets_all_notices_and_replies_in_their_chat(server: ServerProcess) -> None:
    async with AdminClient(server.http_url) as admin:
        for uid in WAYS:
            assert run_released_sdk(server, uid, "first") == ["first"]
            await admin.send_message(uid, PERSON, text_payload("missed"))
    upgrade(server)
    notices = ["first", "missed", "new"]
    async with AdminClient(server.http_url) as admin:
        for uid in WAYS:
            assert run_released_sdk(server, uid, "new") == notices
            page = await admin.sync_messages(uid, SYSTEM_UID, PERSON)
            assert [each.text for each in page.messages] == notices + REPLIES
            assert read_replies(server, uid) == REPLIES


def test_operators_find_read_erase_and_expire_the_replies(server: ServerProcess) -> None:
    uids = ["ann", "ben", "cy", "dan", "eve"]
    for uid in uids:
        run_released_sdk(server, uid, "first")
    upgrade(server)

    script = f'wukong() {{ "{sys.executable}" -m wukong "$@" --api {server.http_url}; }}' + LIST_CHATS
    listed = subprocess.check_output(["sh", "-c", script.replace("--limit 100", "--limit 6")], text=True)
    assert sorted(listed.splitlines()) == [f"person {uid}@: 2 members, 3 messages" for uid in uids]

    for uid, command, kept in (
        ("ann", "erase ann", ERASED),
        ("ben", "erase ben --forget", ERASED),
        ("cy", "erase cy --channel cy@ --type person", ERASED),
        ("dan", "retention set dan@ --type person --count 1", REPLIES[-1:]),
        ("eve", "retention default set --type person --count 1", REPLIES[-1:]),
    ):
        assert read_replies(server, uid) == REPLIES
        run(server, *command.split(), "--yes")
        if command.startswith("retention"):
            run(server, "retention", "run")
        assert read_replies(server, uid) == kept, command
