"""One seed: the script and the server run in turns, so the load of the machine changes nothing.

js/random/virtual/clock.mjs owns the time. It sends a line with the present time, the time of its next timer, and the
events of its connections. The server runs until it has output or reaches that timer. Its reply has the time, the time
of its own next timer, and its events. All times are in milliseconds.
"""

import math
import os
import random
import socket
import subprocess
from pathlib import Path
from typing import IO

import msgspec

from tests.scenarios.js_client.replay import START_S, scheduler
from tests.scenarios.js_client.replay.site import TOKEN, Site, dice
from wukong import limits
from wukong.api.user_calls.fields import decode_fields
from wukong.api.user_calls.lists import chat_list
from wukong.config import Config
from wukong.config.load import load_config
from wukong.constants import ALL_GRANTS

_SECRET = "s" * 32
_NEVER_MS = 10**12
_SERVER_START_MS = 1_000
_NODE_OPTIONS = ("--no-opt", "--no-maglev", "--single-threaded", "--max-semi-space-size=64")
"""Optimizing compilers and helper threads cost more than they save in contexts that live for a moment."""


def create_config(folder: Path) -> Config:
    own = {"slotCount": 2, "tokenSecret": _SECRET, "userCalls": list(ALL_GRANTS), "files": {"on": False}}
    settings = {"tokenAuthOn": True, "managerToken": TOKEN, "rootDir": str(folder / "unused"), "wukong": own}
    (folder / "wk.yaml").write_bytes(msgspec.json.encode({**settings, "external": {"ip": "127.0.0.1"}}))
    return load_config(folder / "wk.yaml", {}, local_defaults=True)[0]


def run_seed(project: Path, config: Config, seed: int, log: IO[str]) -> int:
    """Return the script's exit status. This changes globals, so each seed needs a process of its own."""
    dice.seed(seed)
    random.seed(seed)
    os.urandom = random._urandom = dice.randbytes
    # The limits of `create_server` in test_js_random.py. The first decoding fixes the limit for requested ids.
    limits.CALL_UNITS_AT_ONCE = 100_000
    decode_fields(b"", chat_list.SyncFields)
    chat_list.CHATS_LIMIT_COUNT = random.Random(seed).randint(1, 5)
    site = Site(config)
    scheduler.run(_SERVER_START_MS / 1000)
    site.server.loop.sweep()
    assert site.server.is_up, site.output
    site.output.clear()
    ours, theirs = socket.socketpair()
    variables = {
        "SEED": str(seed),
        "WUKONG_API": "http://server",
        "WUKONG_WS": "ws://server",
        "WUKONG_TOKEN": TOKEN,
        "WUKONG_SECRET": _SECRET,
        "LOCKSTEP": f"{theirs.fileno()},{START_S * 1000},{_SERVER_START_MS}",
    }
    with theirs:
        script = subprocess.Popen(
            ["node", *_NODE_OPTIONS, "--import=./random/virtual/clock.mjs", "random/main.mjs"],
            cwd=project,
            env=os.environ | variables,
            pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
    with ours, ours.makefile("rb") as requests:
        for line in requests:
            reply = _take_turn(site, *msgspec.json.decode(line))
            ours.sendall(len(reply).to_bytes(4, "big") + reply)
    return script.wait()


def _take_turn(site: Site, now_ms: int, until_ms: int, events: list[list]) -> bytes:
    scheduler.run(now_ms / 1000)
    for event in events:
        site.handle(*event)
    next_ms = now_ms
    while True:
        now_ms = next_ms
        scheduler.run(now_ms / 1000)
        site.server.loop.sweep()
        timers = scheduler._timers
        next_ms = max(now_ms + 1, math.ceil(timers[0][0] * 1000)) if timers else _NEVER_MS
        if site.output or next_ms > until_ms:
            break
    reply = msgspec.json.encode([now_ms, next_ms, site.output])
    site.output.clear()
    return reply
