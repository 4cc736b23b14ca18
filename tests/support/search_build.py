"""Makes the nodes of a test answer searches as they do while they build their index."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from wukong.client import AdminClient, ApiUnavailable, Found

_HOOK = """
from pathlib import Path
from wukong.search.indexer import Indexer
from wukong.search.messages import Candidates

async def search_indexed_period(self, query, search=Indexer.search, file=Path({file!r})):
    found = await search(self, query)
    try:
        floor = int(file.read_text())
    except FileNotFoundError:
        return found
    return Candidates([hit for hit in found.hits if hit.order >= floor], floor, is_behind=not floor)

Indexer.search = search_indexed_period
"""


async def wait_for_page(admin: AdminClient, text: str, is_wanted: Callable[[Found], bool], limit: int = 20) -> Found:
    """Search until the node has a complete index, and the first page is as wanted."""
    while True:
        with contextlib.suppress(ApiUnavailable):
            page = await admin.search(text, limit=limit)
            if not page.incomplete and is_wanted(page):
                return page
        await asyncio.sleep(0.05)


class SearchBuild:
    """Holds the build of the servers that have `hook` in `ServerProcess.before`."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / "search-floor"
        self.hook = _HOOK.format(file=str(self._file))

    @contextlib.asynccontextmanager
    async def holding(self, admin: AdminClient, text: str, count: int) -> AsyncIterator[None]:
        """Hide what is older than the `count` newest messages with this text, of which there must be more.

        With a count of 0, nothing is hidden, but searches report that recent messages may be missing.
        """
        floor = (await wait_for_page(admin, text, lambda page: bool(page.cursor), count)).cursor if count else "0"
        written = self._file.with_suffix(".new")
        written.write_text(floor)
        written.replace(self._file)
        try:
            yield
        finally:
            self._file.unlink()
