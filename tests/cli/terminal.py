"""Runs `wukong` on a pseudo-terminal."""

import os
import pty
import select
import subprocess
import sys
import time

from tests.support.server import ServerProcess

TIMEOUT_S = 30


class OnTerminal:
    """A `wukong` process on a pseudo-terminal."""

    def __init__(self, node: ServerProcess, *arguments: str) -> None:
        self.master, slave = pty.openpty()
        environment = {
            **os.environ,
            "WUKONG_API": node.http_url,
            "WUKONG_TCP": f"127.0.0.1:{node.tcp_port}",
            "COLUMNS": "80",
            "LINES": "24",
            "TERM": "xterm",
            # The pseudo-terminal does not answer queries for the cursor's position.
            "PROMPT_TOOLKIT_NO_CPR": "1",
        }
        command = [sys.executable, "-m", "wukong", *arguments]
        self.process = subprocess.Popen(command, env=environment, stdin=slave, stdout=slave, stderr=slave)
        os.close(slave)
        self.screen = ""

    def read_until(self, text: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while text not in self.screen:
            ready, _, _ = select.select([self.master], [], [], deadline - time.monotonic())
            assert ready, f"{text!r} never came; the screen: {self.screen!r}"
            self.screen += os.read(self.master, 65_536).decode(errors="replace")

    def type(self, text: str) -> None:
        os.write(self.master, text.encode())

    def end(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self.master)
