"""Static files of a web page, kept in memory. Browsers revalidate them at each visit by their ETag."""

import hashlib
from pathlib import Path

from aiohttp import web

from wukong.errors import RequestRefused
from wukong.util import paths

_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".svg": "image/svg+xml",
}


class StaticFiles:
    """Serves the files below a directory, and further single files by their names."""

    def __init__(self, directory: Path, *files: Path) -> None:
        by_name = {path.relative_to(directory).as_posix(): path for path in paths.list_tree(directory)}
        by_name |= {path.name: path for path in files}
        self._bodies = {name: path.read_bytes() for name, path in by_name.items() if path.suffix in _TYPES}
        self._tags = {name: f'"{hashlib.sha256(body).hexdigest()}"' for name, body in self._bodies.items()}

    def respond(self, request: web.Request, name: str) -> web.Response:
        """Make the response for a file; name: its path below the directory. Raises RequestRefused if it is missing."""
        body = self._bodies.get(name)
        if body is None:
            raise RequestRefused("not found", status=404)
        tag = self._tags[name]
        headers = {"Cache-Control": "no-cache", "ETag": tag, "Vary": "Accept-Encoding"}
        if request.headers.get("If-None-Match") == tag:
            return web.Response(status=304, headers=headers)
        response = web.Response(body=body, headers={**headers, "Content-Type": _TYPES[Path(name).suffix]})
        response.enable_compression()
        return response
