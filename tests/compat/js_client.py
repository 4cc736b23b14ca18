"""Clients of the published JavaScript SDKs, installed from the npm lock file and run in Node."""

import fcntl
import hashlib
import json
import queue
import subprocess
import threading
import time
from collections import deque
from pathlib import Path
from typing import Any

from tests.compat.backend import SLAVE, BackEnd
from tests.support.downloads import download_environment
from tests.support.skips import require_programs

HERE = Path(__file__).parent / "js"
DISCONNECTED, CONNECTED, CONNECTING, FAILED, KICKED = range(5)
EVENT_TIMEOUT_S = 60
_INSTALL_TIMEOUT_S = 240
_SHOWN_LINES = 40


def install() -> None:
    """Install the locked packages into node_modules, once for all test processes."""
    require_programs("node", "npm")
    with (HERE / "package-lock.json").open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        wanted = hashlib.sha256(lock.read()).hexdigest()
        stamp = HERE / "node_modules" / ".installed"
        if stamp.exists() and stamp.read_text() == wanted:
            return
        command = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
        done = subprocess.run(
            command,
            cwd=HERE,
            env=download_environment(),
            capture_output=True,
            text=True,
            timeout=_INSTALL_TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, f"npm cannot install the JavaScript SDK: {done.stderr[-2000:]}"
        stamp.write_text(wanted)


class Node:
    """One Node process for all users, because starting one takes a second. output: its latest lines."""

    def __init__(self, script: str = "client.mjs") -> None:
        self.output: deque[str] = deque(maxlen=_SHOWN_LINES)
        self._events: list[queue.Queue[dict[str, Any]]] = []
        self._process = subprocess.Popen(
            ["node", script],
            cwd=HERE,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def add_user(self) -> tuple[int, queue.Queue[dict[str, Any]]]:
        """Return the new user's number and event queue."""
        self._events.append(queue.Queue())
        return len(self._events) - 1, self._events[-1]

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.output.append(line)
            if line.startswith("@@"):
                event = json.loads(line[2:])
                self._events[event.pop("user")].put(event)

    def send_command(self, user: int, verb: str, **arguments: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps({"user": user, "do": verb, **arguments}) + "\n")
        self._process.stdin.flush()

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._reader.join()
        for pipe in (self._process.stdin, self._process.stdout):
            assert pipe is not None
            pipe.close()


class NodeUser:
    """A user in a Node process, which takes commands and reports events."""

    def __init__(self, node: Node, uid: str) -> None:
        self.uid = uid
        self.seen: list[dict[str, Any]] = []
        self._node = node
        self._number, self._events = node.add_user()

    def do(self, verb: str, **arguments: object) -> None:
        self._node.send_command(self._number, verb, **arguments)

    def expect(self, **wanted: object) -> dict[str, Any]:
        """Return the next event with these values. Skipped events remain in `seen`."""
        deadline = time.monotonic() + EVENT_TIMEOUT_S
        while True:
            try:
                event = self._events.get(timeout=max(0.01, deadline - time.monotonic()))
            except queue.Empty:
                shown = "".join(self._node.output)
                raise AssertionError(f"{self.uid} never saw {wanted}\n{shown}") from None
            self.seen.append(event)
            if all(event.get(key) == value for key, value in wanted.items()):
                return event

    def close(self) -> None:
        self.do("leave")


class JsClient(NodeUser):
    """A user, registered by the back end and connected to the address it returns. `expect` consumes events in order.
    token: reuses an earlier login."""

    def __init__(
        self,
        node: Node,
        uid: str,
        backend: BackEnd,
        *,
        token: str = "",
        level: int = SLAVE,
        expected_status: int = CONNECTED,
    ) -> None:
        super().__init__(node, uid)
        self.token = token
        self.backend = backend
        self.connect(token or backend.login(uid, level=level))
        self.expect(event="status", status=expected_status)

    def connect(self, token: str) -> None:
        self.token = token
        self.do("connect", backend=self.backend.url, uid=self.uid, token=token)

    def send(self, channel: str, kind: int, text: str) -> None:
        self.do("send", channel=channel, type=kind, text=text)

    def state(self) -> dict[str, Any]:
        """Return the connection state: its status, and whether a reconnect is enabled or pending."""
        self.do("state")
        return self.expect(event="state")
