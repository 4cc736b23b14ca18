"""What the commands read from a cluster's routes for files."""

from collections.abc import AsyncIterator
from typing import Final

import msgspec

from wukong.cli.common.command import FailoverClient
from wukong.errors import WukongError

FILES_OFF: Final = "files are off on this server; set wukong.files.url to turn them on (docs/files.md)"
OWNED: Final = ("", "full")
"""With these problems, the cluster owns its store."""


class Total(msgspec.Struct):
    files: int
    bytes: int


class FileStatus(msgspec.Struct):
    """The answer of /file/status."""

    store: str
    location: str
    url: str
    problem: str
    detail: str
    installation: str
    epoch: str
    totals: dict[str, Total]
    overdue_s: int

    @property
    def files_count(self) -> int:
        return sum(total.files for total in self.totals.values())


class ListedFile(msgspec.Struct):
    id: str
    state: str
    channel_id: str
    channel_type: int
    message_seq: int
    size: int
    digest: str = ""
    """The SHA-256 of its upload, in hex; empty if it has none."""


class _ListPage(msgspec.Struct):
    files: list[ListedFile]
    cursor: str


async def read_status(admin: FailoverClient) -> FileStatus:
    from wukong.client.files import requiring_files

    with requiring_files():
        return await admin.ask(FileStatus, "GET", "/file/status")


async def require_files(admin: FailoverClient) -> FileStatus:
    """Read the status. Raises WukongError if files are off."""
    if (status := await read_status(admin)).store == "off":
        raise WukongError(FILES_OFF)
    return status


async def list_files(admin: FailoverClient) -> AsyncIterator[ListedFile]:
    """Yield the cluster's files in the order of their ids."""
    cursor = ""
    while True:
        page = await admin.ask(_ListPage, "GET", "/file/list", query={"cursor": cursor})
        for file in page.files:
            yield file
        if not (cursor := page.cursor):
            return
