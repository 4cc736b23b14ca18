"""The folder of a generated site: how it is made, checked and copied."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from array import array
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.large_site import chat_rows, fill
from benchmarks.large_site.disk import PAGE_BYTES, PIN_BYTES, UNLIMITED, Disk, Mode, compile_library, pinned_pages
from benchmarks.large_site.shape import Shape
from benchmarks.servers import ROOT, Server, compared_servers, server_of, serving
from benchmarks.stored_chats import run_in_tree

DATA = "data"
"""The data directory of a stopped node."""
STORE = "data/store"
_LAST_MESSAGES = "last_seqs"
_PINS = "pins"
_COMMIT = "commit"
_USERS = "users"
"""The file with the number of users. It is written last, so it marks a complete site."""


class Site:
    """A folder that `make_site` has filled. Runs work on copies, and never change it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        if not all((path / name).exists() for name in (_USERS, _LAST_MESSAGES, STORE)):
            raise SystemExit(f"{path} is not a complete site; make one with `python -m benchmarks.large_site make`")
        self.shape = Shape(int((path / _USERS).read_text()))
        last_messages = array("I", (path / _LAST_MESSAGES).read_bytes())
        # By the channel's number.
        self.last_seqs, self.last_timestamps = last_messages[0::2], last_messages[1::2]
        self.prefixes = fill.read_prefixes(path / STORE)
        self.store_bytes = sum(table.stat().st_size for table in _table_files(path))

    def read_pins(self) -> bytes:
        """The pages that contain the rows of chats, for `Disk`."""
        pins = (self.path / _PINS).read_bytes()
        if not pinned_pages(pins, _table_files(self.path)):
            raise SystemExit(f"--cache lists does not work on a site that was copied, as {self.path} was; make it anew")
        return pins

    def check_made_before(self, commit: str) -> None:
        """Stop unless this commit or an earlier one has made the site. A server may be unable to open newer data."""
        if (self.path / _COMMIT).exists() and not _is_checkout(commit):
            maker = (self.path / _COMMIT).read_text()
            command = ["git", "merge-base", "--is-ancestor", maker, resolve_commit(commit)]
            if subprocess.run(command, cwd=ROOT, check=False).returncode:
                raise SystemExit(f"{self.path} was made by {maker[:8]}; make a site with `--commit {commit}` instead")


def _table_files(path: Path) -> list[Path]:
    return list((path / STORE).glob("*.sst"))


def _is_checkout(name: str) -> bool:
    """Whether the name is that of a folder with Wukong's source, whose commit is unknown."""
    return Path(name, "wukong").is_dir()


def resolve_commit(name: str) -> str:
    command = ["git", "rev-parse", "--verify", "--quiet", f"{name}^{{commit}}"]
    if not (commit := subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()):
        raise SystemExit(f"{name} is not a commit of this repository")
    return commit


@contextmanager
def compared_sites(site: Site, options: argparse.Namespace) -> Iterator[list[tuple[Site, Server]]]:
    """This checkout and the server of --against, each with the site on which it runs."""
    other_site = Site(options.against_site.resolve()) if options.against_site else site
    if other_site.last_seqs != site.last_seqs:
        raise SystemExit(f"{other_site.path} differs from {site.path}; make both with the same --users and --messages")
    if options.against:
        other_site.check_made_before(options.against)
    with compared_servers(options.against) as servers:
        yield list(zip([site, other_site], servers, strict=False))


@contextmanager
def work_folder(site_path: Path) -> Iterator[Path]:
    """A temporary folder beside a site, because hard links need the same file system."""
    with tempfile.TemporaryDirectory(prefix=f"{site_path.name}-run-", dir=site_path.parent) as folder:
        yield Path(folder)


def copy_with_links(source: Path, target: Path) -> None:
    """Copy a folder. The copy shares the table files, which never change."""
    shutil.copytree(
        source, target, copy_function=lambda old, new: (os.link if old.endswith(".sst") else shutil.copy)(old, new)
    )


def make_site(path: Path, shape: Shape, messages_count: int, commit: str | None) -> None:
    """commit: the commit or folder whose code writes the data, or None for this checkout."""
    if path.exists() and (not path.is_dir() or any(path.iterdir())):
        raise SystemExit(f"{path} already exists; specify a new or empty folder")
    maker = None if commit and _is_checkout(commit) else resolve_commit(commit or "HEAD")
    path.mkdir(parents=True, exist_ok=True)
    with work_folder(path) as work, server_of(commit or ".") as server:
        library = compile_library(work)
        with serving(server, 1, "tokenAuthOn: true\nwukong: {stopDelay: off, workers: 0}\n", data=path):
            pass
        arguments = (path / STORE, path / _LAST_MESSAGES, shape.users_count, messages_count)
        store_bytes = int(run_in_tree(server.cwd, fill.__file__, *arguments))
        print("finding the pages that contain the rows of chats", file=sys.stderr, flush=True)
        no_pins = bytes(2 * PIN_BYTES * (store_bytes // PAGE_BYTES))
        disk = Disk(library, work / "disk", Mode.PINNING, UNLIMITED, 0, no_pins)
        command = [sys.executable, "-m", chat_rows.__name__, str(path / STORE)]
        subprocess.run(command, cwd=ROOT, env=os.environ | disk.environ, check=True)
        (path / _PINS).write_bytes(pins := disk.pins())
    if maker:
        (path / _COMMIT).write_text(maker)
    (path / _USERS).write_text(str(shape.users_count))
    pinned_bytes = pinned_pages(pins, _table_files(path)) * PAGE_BYTES
    print(f"{path} has {shape.users_count:,} users, {shape.channels_count:,} channels and {messages_count:,} messages.")
    print(
        f"Its store has {store_bytes / 1e6:,.0f} MB, of which --cache lists keeps {pinned_bytes / 1e6:,.0f} in memory."
    )
