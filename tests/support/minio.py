"""A real S3 store for tests: MinIO on loopback, with one bucket that keeps versions and one that doesn't."""

import contextlib
import hashlib
import hmac
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.support.s3 import ACCESS_KEY, SECRET_KEY, Bucket, require_program, send_request
from tests.support.server import READY_TIMEOUT_S, ServerFailed, free_ports
from wukong.util.process import die_with_parent

_VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


class Minio(NamedTuple):
    plain: Bucket
    versioned: Bucket


@contextlib.contextmanager
def running_minio(directory: Path) -> Iterator[Minio]:
    """Start the store, and kill it at the end. Skips the test if MinIO is not installed."""
    program, (port,) = require_program("minio-server", "minio"), free_ports(1)
    environment = {
        "HOME": str(directory),
        "MINIO_ROOT_USER": ACCESS_KEY,
        "MINIO_ROOT_PASSWORD": SECRET_KEY,
        "MINIO_DOMAIN": "localhost",
        # It would ask its maker for updates, and open a console on all interfaces.
        "MINIO_UPDATE": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "MINIO_BROWSER": "off",
    }
    with (log_path := directory / "minio.log").open("wb") as log:
        process = subprocess.Popen(
            [program, "server", "--quiet", "--address", f"127.0.0.1:{port}", directory / "data"],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            preexec_fn=die_with_parent,  # noqa: PLW1509 (it only calls prctl)
        )
    try:
        minio, deadline = Minio(Bucket(port), Bucket(port, "chat-versions")), time.monotonic() + READY_TIMEOUT_S
        while True:
            with contextlib.suppress(OSError):
                _put_bucket(minio.plain)
                break
            if process.poll() is not None or time.monotonic() > deadline:
                raise ServerFailed(f"MinIO has not started\n{log_path.read_text(errors='replace')[-4000:]}")
            time.sleep(0.05)
        _put_bucket(minio.versioned)
        _put_bucket(minio.versioned, "versioning=", _VERSIONING)
        yield minio
    finally:
        process.kill()
        process.wait()


def _put_bucket(bucket: Bucket, query: str = "", body: bytes = b"") -> None:
    """Create or configure a bucket. obstore signs only requests for objects."""
    now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
    headers = {"host": f"127.0.0.1:{bucket.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
    lines = ["PUT", f"/{bucket.name}", query, *map(":".join, headers.items()), "", names, digest]
    signed_text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256("\n".join(lines).encode()).hexdigest()])
    key = f"AWS4{SECRET_KEY}".encode()
    for part in (*scope.split("/"), signed_text):
        key = hmac.digest(key, part.encode(), "sha256")
    signature = f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope},SignedHeaders={names},Signature={key.hex()}"
    url = f"{bucket.endpoint}/{bucket.name}?{query}"
    request = urllib.request.Request(url, body, {**headers, "Authorization": signature}, method="PUT")
    send_request(request)
