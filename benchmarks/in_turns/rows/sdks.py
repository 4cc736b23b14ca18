"""The Python and JavaScript SDKs, in a process of their own. Each commit is measured with its own SDKs.

The process gets a job as its argument, and then a line of JSON for each measurement: an operation, a size and seconds.
It responds with a line that has the number of operations, their duration and its own CPU time.
"""

import asyncio
import json
import os
import sys
from contextlib import suppress
from functools import partial
from subprocess import PIPE

from benchmarks.in_turns.checks import check
from benchmarks.in_turns.measuring import CALLERS_COUNT, GENERATOR_LIMIT, RATE, TIMEOUT_S, Result
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import TOKEN, Site, for_each
from benchmarks.servers import ROOT

HISTORY_LENGTH = 500
WARM_UP_S = 0.3
COMMANDS = {
    "Python": [sys.executable, "-P", ROOT / "benchmarks/in_turns/sdk_user.py"],
    "JavaScript": ["node", ROOT / "benchmarks/in_turns/sdk_user.mjs"],
}
OPERATIONS = [("message", 64), ("message", 4096), ("send", 64), ("send", 4096), ("history", 20), ("history", 500)]


@scenario(
    "{language} client: message, 64 bytes",
    "{language} client: message, 4,096 bytes",
    "{language} backend API: send, 64 bytes",
    "{language} backend API: send, 4,096 bytes",
    "{language} backend API: history, 20 messages",
    "{language} backend API: history, 500 messages",
    inputs=[{"language": language} for language in COMMANDS],
    needs_wukong=True,
)
async def sdk(site: Site, language: str) -> Rows:
    pairs = [site.new_uids(2) for _ in range(CALLERS_COUNT)]
    await for_each([uid for pair in pairs for uid in pair], site.set_token)
    reader, node, checkout = site.new_id(), site.installation.configs[0], str(site.installation.server.cwd)
    job = {
        "checkout": checkout,
        "api": site.installation.nodes.urls[0],
        "tcp": f"127.0.0.1:{node.tcp_port}",
        "ws": f"ws://127.0.0.1:{node.ws_port}",
        "token": TOKEN,
        "pairs": pairs,
        "reader": reader,
        "group": await site.create_history([site.new_id(), reader], HISTORY_LENGTH),
    }
    process = await asyncio.create_subprocess_exec(
        *COMMANDS[language], json.dumps(job), env=os.environ | {"PYTHONPATH": checkout}, stdin=PIPE, stdout=PIPE
    )

    async def run(operation: str, size: int, seconds: float) -> Result:
        process.stdin.write(json.dumps([operation, size, seconds]).encode() + b"\n")
        line = await asyncio.wait_for(process.stdout.readline(), seconds + TIMEOUT_S)
        check(line, "the SDK's process has ended with an error")
        count, took_s, cpu_s = json.loads(line)
        result = Result(count / took_s, RATE, count, is_generator_bound=cpu_s > GENERATOR_LIMIT * took_s)
        result.more_cpu_us["the SDK"] = 1e6 * cpu_s / count
        return result

    async def measure(operation: str, size: int) -> Result:
        return await site.meter.charge(run(operation, size, site.seconds))

    try:
        for operation, size in OPERATIONS:
            await run(operation, size, WARM_UP_S)
            yield partial(measure, operation, size)
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
