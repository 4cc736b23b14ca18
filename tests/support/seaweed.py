"""A real S3 store for tests: SeaweedFS, with keys, on loopback. `scripts/install-s3-stores` installs it.

Synchronous like `ServerProcess`: from a coroutine call the blocking methods through `asyncio.to_thread`.
"""

import contextlib
import json
import signal
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from obstore.exceptions import BaseError

from tests.support.s3 import ACCESS_KEY, BUCKET, SECRET_KEY, Bucket, find_program, require_program, send_request
from tests.support.server import READY_TIMEOUT_S, ServerFailed, free_ports
from wukong.util.process import die_with_parent

_SERVICES = ("master", "volume", "filer", "s3")


def find_weed() -> str | None:
    return find_program("seaweedfs", "weed")


class Seaweed(Bucket):
    """One process with one bucket."""

    def __init__(self, program: str, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._log_path = directory / "weed.log"
        names = [f"{service}.{kind}" for service in _SERVICES for kind in ("port", "port.grpc")]
        self._ports = dict(zip(names, free_ports(len(names)), strict=True))
        super().__init__(self._ports["s3.port"])
        # Without the action Admin, with which an upload would create a missing bucket.
        keys = [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]
        identity = {"name": "wukong", "credentials": keys, "actions": ["Read", "Write", "List"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        options = {
            **self._ports,
            "dir": ".",
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "master.telemetry": "false",
            # A master without peers waits for no election.
            "master.peers": "none",
            "master.volumeSizeLimitMB": 64,
            "volume.max": 1000,
            "volume.minFreeSpace": "64MiB",
            "s3": "true",
            "s3.config": "s3.json",
            "s3.domainName": "localhost",
            "s3.port.iceberg": 0,
        }
        with self._log_path.open("wb") as log:
            self._process = subprocess.Popen(
                [program, "server", *(f"-{name}={value}" for name, value in options.items())],
                cwd=directory,
                # It would take keys from AWS_ variables, and settings from the home directory.
                env={"HOME": str(directory)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                preexec_fn=die_with_parent,  # noqa: PLW1509 (it only calls prctl)
            )

    def pause(self) -> None:
        """Freeze the process. Its port still accepts connections."""
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._process.send_signal(signal.SIGCONT)

    def wait_ready(self) -> None:
        """Create the bucket, and wait until it takes an object. Raises ServerFailed."""
        client, deadline = self.client(), time.monotonic() + READY_TIMEOUT_S
        folder = urllib.request.Request(
            f"http://127.0.0.1:{self._ports['filer.port']}/buckets/{BUCKET}/", method="POST"
        )
        has_bucket = False
        while self._process.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(OSError, BaseError):
                if not has_bucket:
                    send_request(folder)
                    has_bucket = True
                # Version 4.18 holds each upload but the first until it has run for 15 s.
                for _ in range(2):
                    client.put("ready", bytes(4096))
                client.delete("ready")
                return
            time.sleep(0.05)
        raise ServerFailed(f"SeaweedFS has not started\n{self._log_path.read_text(errors='replace')[-4000:]}")

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
        # No option moves all of its Unix sockets.
        for port in self._ports.values():
            for path in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                path.unlink(missing_ok=True)


@contextlib.contextmanager
def running_seaweed(directory: Path) -> Iterator[Seaweed]:
    """Start the store, and kill it at the end. Skips the test if SeaweedFS is not installed.

    A start takes 17 s, so prefer the fixture `seaweed`, which the tests of a file share."""
    seaweed = Seaweed(require_program("seaweedfs", "weed"), directory)
    try:
        seaweed.wait_ready()
        yield seaweed
    finally:
        seaweed.kill()
