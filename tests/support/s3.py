"""What the real S3 stores of the tests have in common. `scripts/install-s3-stores` installs them."""

import os
import shutil
import urllib.error
import urllib.request
from typing import Any

import pytest
from obstore.store import S3Store

from tests.support.costs import require_marker
from tests.support.server import ROOT
from wukong.config.keys import BucketConfig
from wukong.files.bucket_access import create_client

BUCKET = "chat-files"
ACCESS_KEY, SECRET_KEY = "test-access-key", "test-secret-key"


def find_program(package: str, name: str) -> str | None:
    """A store's program, from the variable WUKONG_<NAME>, from build/ or from the PATH."""
    places = (os.environ.get(f"WUKONG_{name.upper()}"), ROOT / "build" / package / "bin" / name, name)
    return next(filter(None, map(shutil.which, filter(None, places))), None)


def require_program(package: str, name: str) -> str:
    """Skip the test if a store is not installed."""
    require_marker("slow")
    if (program := find_program(package, name)) is None:
        pytest.skip(f"no {package}: run scripts/install-s3-stores, or name its program in WUKONG_{name.upper()}")
    return program


class Bucket:
    """A bucket on loopback. Tests share it by using different prefixes."""

    def __init__(self, port: int, name: str = BUCKET) -> None:
        self.port, self.name, self.endpoint = port, name, f"http://127.0.0.1:{port}"

    def s3_settings(self, prefix: str = "") -> dict[str, Any]:
        """The section `wukong.files.s3` for a store of this name, which is empty at first."""
        keys = {"accessKeyId": ACCESS_KEY, "secretAccessKey": SECRET_KEY}
        return {"bucket": self.name, "endpoint": self.endpoint, **keys, **({"prefix": prefix} if prefix else {})}

    def config(self, prefix: str = "") -> BucketConfig:
        """The same for a `BucketStore`."""
        return BucketConfig(
            self.name, self.endpoint, prefix=prefix, access_key_id=ACCESS_KEY, secret_access_key=SECRET_KEY
        )

    def client(self, prefix: str = "") -> S3Store:
        return create_client(self.config(prefix))

    def objects(self, prefix: str = "") -> dict[str, int]:
        """The sizes of all objects under a prefix, by the rest of their names."""
        return {each["path"]: each["size"] for each in self.client(prefix).list().collect()}


def send_request(request: urllib.request.Request) -> None:
    """Send a request to a store without a proxy. Raises OSError unless it succeeds."""
    try:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10).close()
    except urllib.error.HTTPError as error:
        # An open response would fail a later test with a warning.
        error.close()
        raise
