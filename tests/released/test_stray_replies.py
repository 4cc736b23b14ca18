"""Version 0.13 stored a user's replies to the system account in the stray chat `UID@`, which chat lists now omit."""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.scenarios.backups import started
from tests.support.forkserver import run_wukong
from tests.support.released import released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.wire import SUCCESS, Client, Kind
from wukong.client import text_payload
from wukong.constants import PERSON

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(300)]

REPLIES = ["reply 0", "reply 1", "reply 2"]
ERASED = ['{"type":0}'] * len(REPLIES)
_PROCEDURE = (ROOT / "CHANGELOG.md").read_text().partition("### Repair the system account's chat")[2]
UIDS = ["ann", "ben", "cy", "dan", "eve"]
LIST_CHATS, READ_REPLIES, *_ = re.findall("```sh(.*?)```", _PROCEDURE, re.DOTALL)


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[ServerProcess]:
    """Today's server, with the replies that version 0.13 has stored for each of UIDS."""
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 2}})
    server.program = released_program("0.13")
    with started(server):
        for uid in UIDS:
            client = await Client(uid, Kind.TCP).open("127.0.0.1", server.tcp_port)
            for text in REPLIES:
                assert (await client.send("", text_payload(text), kind=PERSON)).reason_code == SUCCESS
            await client.close()
    server.program = ROOT
    with started(server):
        yield server


def run(server: ServerProcess, *arguments: str) -> str:
    status, output, errors = run_wukong(*arguments, "--api", server.http_url)
    assert (status, errors) == (0, "")
    return output


def read_replies(server: ServerProcess, uid: str) -> list[str]:
    output = run(server, *shlex.split(READ_REPLIES.replace("ann@", f"{uid}@"))[1:], "--json")
    return [each["text"] for each in reversed(json.loads(output))]


def test_operators_find_read_erase_and_expire_the_replies(server: ServerProcess) -> None:
    script = f'wukong() {{ "{sys.executable}" -m wukong "$@" --api {server.http_url}; }}' + LIST_CHATS
    listed = subprocess.check_output(["sh", "-c", script.replace("--limit 100", "--limit 6")], text=True)
    assert sorted(listed.splitlines()) == [f"person {uid}@: 2 members, 3 messages" for uid in UIDS]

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
