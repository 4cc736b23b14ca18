"""The API reference at /docs, and the OpenAPI document that it shows."""

import asyncio
from functools import cache
from typing import Annotated, Any, Literal, NamedTuple
from urllib.parse import quote

import msgspec
from aiohttp import web

from wukong.api.docs.openapi import build_document, operations
from wukong.api.http import responses
from wukong.api.http.route import get
from wukong.static import CONSOLE_DIRECTORY, DOCS_DIRECTORY

PREFIX = "/docs"
HTML = "text/html"
JAVASCRIPT = "text/javascript"
CSS = "text/css"

# The page may load files from this server only.
_CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; connect-src 'self'; img-src 'self' data:; "
    "style-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HEADERS = {
    "Content-Security-Policy": _CONTENT_SECURITY_POLICY,
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}


class PageFiles(NamedTuple):
    html: str
    script: str
    style: str


@cache
def read_page_files() -> PageFiles:
    """Read the page's files. Its icon and the first parts of its stylesheet are the console's."""
    icon = "data:image/svg+xml," + quote((CONSOLE_DIRECTORY / "icon.svg").read_text("utf-8"))
    sheets = (CONSOLE_DIRECTORY / "base.css", CONSOLE_DIRECTORY / "style.css", DOCS_DIRECTORY / "page.css")
    return PageFiles(
        (DOCS_DIRECTORY / "index.html").read_text("utf-8").replace("icon.svg", icon),
        (DOCS_DIRECTORY / "page.js").read_text("utf-8"),
        "".join(sheet.read_text("utf-8") for sheet in sheets),
    )


class DocsHealth(msgspec.Struct):
    status: Annotated[str, "healthy, or disabled: this server does not show its documentation"]
    mode: Annotated[str, "open, or release: `mode: release` in the configuration disables it"]


class DocsClosed(msgspec.Struct):
    error: Annotated[str, "The error in a few words"]
    message: Annotated[str, "Why the documentation is not available"]
    mode: Annotated[Literal["release"], "`mode` of the configuration"]
    suggestion: Annotated[str, "How to read the documentation instead"]


_DISABLED: dict[int, Any] = {403: DocsClosed}
_PAGE_FILE: dict[str, Any] = {"answers": (str,), "other": _DISABLED, "is_legacy": True, "openness": "everywhere"}


class DocsRoutes:
    """Serves the API reference of an application.

    is_enabled: false with `mode: release`, which disables the documentation in WuKongIM too.
    """

    def __init__(self, app: web.Application, *, is_enabled: bool) -> None:
        self._app = app
        self._is_enabled = is_enabled
        self._files = read_page_files()
        self._document = b""
        self._document_lock = asyncio.Lock()

    @get(PREFIX, answers=(str,), content_type=HTML, other=_DISABLED, openness="everywhere")
    async def page(self) -> web.StreamResponse:
        """Show this API reference."""
        return self._file(self._files.html, HTML)

    @get(f"{PREFIX}/", other={301: None, **_DISABLED}, is_legacy=True, openness="everywhere")
    @get(f"{PREFIX}/rapidoc-min.js", other={301: None, **_DISABLED}, is_legacy=True, openness="everywhere")
    async def redirect(self) -> web.StreamResponse:
        """Redirects to /docs."""
        if not self._is_enabled:
            return _disabled_response()
        return web.Response(status=301, headers={"Location": "../docs"})

    @get("/", other={302: None}, is_legacy=True, openness="everywhere")
    async def root(self) -> web.StreamResponse:
        """Redirects to /docs."""
        # New users open the server's address in a browser.
        if not self._is_enabled:
            raise web.HTTPNotFound
        return web.Response(status=302, headers={"Location": "docs"})

    @get(f"{PREFIX}/page.js", content_type=JAVASCRIPT, **_PAGE_FILE)
    async def script(self) -> web.StreamResponse:
        """JavaScript of the API reference page."""
        return self._file(self._files.script, JAVASCRIPT)

    @get(f"{PREFIX}/page.css", content_type=CSS, **_PAGE_FILE)
    async def style(self) -> web.StreamResponse:
        """Stylesheet of the API reference page."""
        return self._file(self._files.style, CSS)

    @get(f"{PREFIX}/openapi.json", answers=(dict[str, Any],), other=_DISABLED, openness="here")
    async def openapi(self) -> web.StreamResponse:
        """Get the OpenAPI document."""
        if not self._is_enabled:
            return _disabled_response()
        async with self._document_lock:
            if not self._document:
                # Building the document would block the event loop for hundreds of milliseconds.
                self._document = msgspec.json.encode(await asyncio.to_thread(build_document, operations(self._app)))
        return responses.encoded_json_response(self._document)

    @get(f"{PREFIX}/health", openness="everywhere")
    async def health(self) -> DocsHealth:
        """Check whether /docs is available."""
        return DocsHealth("healthy", "open") if self._is_enabled else DocsHealth("disabled", "release")

    def _file(self, text: str, content_type: str) -> web.StreamResponse:
        if not self._is_enabled:
            return _disabled_response()
        return web.Response(text=text, content_type=content_type, headers=_HEADERS)


def _disabled_response() -> web.Response:
    return responses.json_response(
        DocsClosed(
            "the API documentation is disabled",
            "this server runs with mode: release, which disables the documentation",
            "release",
            "start a test server with mode: debug, or run scripts/generate-api-docs api.html in a clone of the "
            "repository",
        ),
        403,
    )
