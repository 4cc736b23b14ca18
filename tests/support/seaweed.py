"""A real S3 store for tests: SeaweedFS, with keys, on loopback. `scripts/install-s3-stores` installs it.

Synchronous like `ServerProcess`: from a coroutine call the blocking methods through `asyncio.to_thread`.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from obstore.exceptions import BaseError
from obstore.store import S3Store

from tests.support.costs import require_marker
from tests.support.server import READY_TIMEOUT_S, ROOT, ServerFailed, free_ports
from wukong.config.keys import BucketConfig
from wukong.files.bucket_access import create_client
from wukong.util.process import die_with_parent

BUCKET = "chat-files"
ACCESS_KEY, SECRET_KEY = "test-access-key", "test-secret-key"
_SERVICES = ("master", "volume", "filer", "s3")


def find_weed() -> str | None:
    return shutil.which(os.environ.get("WUKONG_WEED") or "weed") or shutil.which(ROOT / "build/seaweedfs/bin/weed")


class Seaweed:
    """One process with one bucket. Tests share it by using different prefixes."""

    def __init__(self, program: str, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._log_path = directory / "weed.log"
        names = [f"{service}.{kind}" for service in _SERVICES for kind in ("port", "port.grpc")]
        self._ports = dict(zip(names, free_ports(len(names)), strict=True))
        self.port = self._ports["s3.port"]
        self.endpoint = f"http://127.0.0.1:{self.port}"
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

    def s3_settings(self, prefix: str = "") -> dict[str, Any]:
        """The section `wukong.files.s3` for a store of this name, which is empty at first."""
        keys = {"accessKeyId": ACCESS_KEY, "secretAccessKey": SECRET_KEY}
        return {"bucket": BUCKET, "endpoint": self.endpoint, **keys, **({"prefix": prefix} if prefix else {})}

    def config(self, prefix: str = "") -> BucketConfig:
        """The same for a `BucketStore`."""
        return BucketConfig(
            BUCKET, self.endpoint, prefix=prefix, access_key_id=ACCESS_KEY, secret_access_key=SECRET_KEY
        )

    def client(self, prefix: str = "") -> S3Store:
        return create_client(self.config(prefix))

    def objects(self, prefix: str = "") -> dict[str, int]:
        """The sizes of all objects under a prefix, by the rest of their names."""
        return {each["path"]: each["size"] for each in self.client(prefix).list().collect()}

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
                    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(folder, timeout=10).close()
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

    A start takes 17 s, so prefer the fixture `seaweed`, which all tests of a process share."""
    require_marker("slow")
    if (program := find_weed()) is None:
        end = pytest.fail if os.environ.get("WUKONG_S3_TESTS") == "required" else pytest.skip
        end("no SeaweedFS: run scripts/install-s3-stores, or name its program `weed` in WUKONG_WEED")
    seaweed = Seaweed(program, directory)
    try:
        seaweed.wait_ready()
        yield seaweed
    finally:
        seaweed.kill()
