"""The parts of examples/team-chat as its README starts them: the built page, the back end, the server and SeaweedFS."""

import contextlib
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.support.server import ROOT, FixedPorts, free_ports
from wukong.constants import ALL_GRANTS

EXAMPLE = ROOT / "examples/team-chat"
SEAWEEDFS = "seaweedfs=4.18"
TOKEN = "a-back-end-s-token"
SECRET = "a secret of 32 characters or more, for tests"
# The last key keeps the libraries from looking for other credentials.
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "chat", "AWS_SECRET_ACCESS_KEY": "chat-secret", "AWS_EC2_METADATA_DISABLED": "true"}
START_TIMEOUT_S = 90
BACK_END = ["node", "--import", str(EXAMPLE / "node_modules/tsx/dist/loader.mjs"), str(EXAMPLE / "backend/server.ts")]


def run(*command: str | Path, cwd: Path = ROOT) -> None:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=400, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def build(folder: Path) -> None:
    """Install the packages, and build the page into `dist` of the folder."""
    run("bash", "-c", "source scripts/setup team-chat")
    run("npm", "run", "build", "--", "--outDir", folder / "dist", cwd=EXAMPLE)


def find_weed() -> str:
    """Return SeaweedFS's program, installed from conda-forge if necessary. Skips the test if it is unavailable."""
    if found := os.environ.get("WUKONG_WEED") or shutil.which("weed"):
        return found
    prefix = ROOT / ".venv/seaweedfs"
    if not (prefix / "bin/weed").exists():
        if not shutil.which("micromamba"):
            pytest.skip("no SeaweedFS: install micromamba, or name the program weed in WUKONG_WEED")
        run("micromamba", "create", "--yes", "--prefix", prefix, "--override-channels", "-c", "conda-forge", SEAWEEDFS)
    return str(prefix / "bin/weed")


@contextlib.contextmanager
def listening(command: Sequence[str], port: int, folder: Path, variables: dict[str, str]) -> Iterator[None]:
    """Run a program in the folder, and wait until it listens on the port."""
    log = folder / f"{port}.log"
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "S3_"))}
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=folder, env=inherited | variables, stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)):
                break
            assert process.poll() is None and time.monotonic() < deadline, log.read_text()
            time.sleep(0.05)
        yield
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def running_storage(folder: Path) -> Iterator[str]:
    """Start SeaweedFS with the README's command, on free ports. Yields its S3 address."""
    [line] = [each for each in (EXAMPLE / "README.md").read_text().splitlines() if each.startswith("weed ")]
    names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    command = [find_weed(), *line.split()[1:], *(f"-{name}={port}" for name, port in ports.items())]
    (folder / "files").mkdir()
    with listening(command, ports["s3.port"], folder, CREDENTIALS):
        yield f"http://127.0.0.1:{ports['s3.port']}"


class App:
    """A back end on a port of its own. built: the folder of `build`. variables: added to those for the server."""

    def __init__(self, built: Path, folder: Path, server: FixedPorts, **variables: str) -> None:
        self.built, self.folder, self.server = built, folder, server
        [self._port] = free_ports(1)
        self.url = f"http://127.0.0.1:{self._port}"
        self._variables = {"PORT": str(self._port), "COOKIE_SECRET": "fixed"}
        self._variables |= {"WUKONG_API": server.http_url, "WUKONG_WS": server.ws_url, "WUKONG_TOKEN": TOKEN}
        self._variables |= {"WUKONG_SECRET": SECRET, **variables}
        self._process = contextlib.ExitStack()
        (folder / "dist").symlink_to(built / "dist")

    def start(self) -> None:
        self._process.enter_context(listening(BACK_END, self._port, self.folder, self._variables))

    def kill(self) -> None:
        self._process.close()

    @contextlib.contextmanager
    def running(self) -> Iterator["App"]:
        self.start()
        try:
            yield self
        finally:
            self.kill()


def bucket_variables(storage_url: str) -> dict[str, str]:
    return {**CREDENTIALS, "S3_ENDPOINT": storage_url, "S3_BUCKET": "team-chat"}


@contextlib.contextmanager
def running_app(built: Path, folder: Path, storage_url: str = "", api_version: int = 2) -> Iterator[App]:
    """Start a server that checks tokens, and a back end."""
    own = {"tokenSecret": SECRET, "userCalls": list(ALL_GRANTS), "apiVersion": api_version}
    server = FixedPorts(
        folder, {"tokenAuthOn": True, "managerToken": "an-operator-s-token", "backendToken": TOKEN, "wukong": own}
    )
    server.start()
    variables = bucket_variables(storage_url) if storage_url else {}
    try:
        with App(built, folder, server, **variables).running() as app:
            yield app
    finally:
        server.kill()
    assert server.complaints() == []
