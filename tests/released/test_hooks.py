"""The pre-send hook of the last release's manual, with that release's SDK, guards the threads of its chats."""

import asyncio
import json
import subprocess
import sys
from base64 import b64encode
from pathlib import Path

import pytest

from tests.scenarios.conftest import open_clients
from tests.support.http import ApiError, open_api
from tests.support.ports import free_port
from tests.support.released import COMMITS, NEWEST, released_program, text_of
from tests.support.server import ServerProcess
from tests.support.wire import GROUP, SUCCESS
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.constants import THREAD

SECRET = "a-secret-that-signs-the-requests"
SPAM = 100
LUNCH = {"channel_id": "lunch", "channel_type": GROUP}


def text(content: str) -> bytes:
    return json.dumps({"type": 1, "content": content}).encode()


async def test_a_released_hook_for_groups_checks_replies_their_edits_and_reactions(
    starts_server: None, tmp_path: Path
) -> None:
    page, port = text_of(COMMITS[NEWEST], "docs/pre-send-hooks.md"), free_port()
    source = page.partition("```python save hook.py\n")[2].partition("```")[0]
    program = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", f"{source}\nimport uvicorn\nuvicorn.run(app, port={port}, access_log=False)"),
        cwd=released_program(NEWEST),
        env={"WK_WUKONG_WEBHOOKSECRET": SECRET},
        stderr=subprocess.PIPE,
    )
    hook = {"url": f"http://127.0.0.1:{port}/check", "timeout": "30s", "from": "all", "channelTypes": [GROUP]}
    # With a worker, the request also passes between processes.
    server = ServerProcess(tmp_path, {"wukong": {"beforeSend": [hook], "webhookSecret": SECRET, "workers": 1}})
    try:
        await asyncio.to_thread(server.start)
        assert program.stderr is not None
        await program.stderr.readuntil(b"Uvicorn running")
        async with open_api(server.http_url) as api, open_clients(server) as clients:
            await api.create("lunch", ["alice", "bob"])
            alice, bob = await clients.connect_all(["alice", "bob"])
            root_id = (await alice.send("lunch", text("root"))).message_id
            thread = Thread(ChannelId(GROUP, "lunch"), root_id).id
            spam, rude = [await alice.send(thread, text(words), kind=THREAD) for words in ("casino", "darn")]
            assert (spam.reason_code, rude.reason_code) == (SPAM, SUCCESS)
            await bob.until_received(2)
            assert [each.payload for each in bob.of(thread)] == [text("****")]
            assert (await api.send("alice", thread, text("casino"), kind=THREAD))["reason"] == SPAM
            target = LUNCH | {"thread_root_message_id": str(root_id), "message_id": str(rude.message_id)}
            edit = {"payload": b64encode(text("casino")).decode(), "version": "0", "epoch": "0", "request_id": "r"}
            for call, fields in (("edit", edit), ("react", {"emoji": "casino"})):
                with pytest.raises(ApiError, match="message_refused"):
                    await api.post("/user/call", {"uid": "alice", "call": call, "body": target | fields})
    finally:
        server.kill()
        program.terminate()
        await program.wait()
