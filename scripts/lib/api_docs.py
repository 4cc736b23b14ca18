"""Writes the OpenAPI document, or the API reference as one HTML file. Run scripts/generate-api-docs."""

import json
import sys
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

from wukong.api.admin.backup_routes import BackupRoutes
from wukong.api.admin.cluster import ClusterAdmin
from wukong.api.admin.data_copy import DataCopyRoutes
from wukong.api.docs.openapi import build_document, operations
from wukong.api.docs.page import read_page_files
from wukong.api.http.route import Operation, declared_routes
from wukong.api.options import ApiOptions
from wukong.api.server import build_app
from wukong.api.use_cases import UseCases
from wukong.console.server import LinkRoutes

Schema = dict[str, Any]  # any: JSON

DOCUMENT_FILE = Path(__file__).parents[2] / "docs/openapi.json"


def all_operations() -> list[Operation]:
    """Operations of all routes that a node of a cluster serves. Its components are mocks."""
    nothing: Any = MagicMock()
    cluster = ClusterAdmin(slots=nothing, controller=nothing, groups=nothing, file_settings=nothing)
    return operations(build_app(UseCases(nothing, nothing), ApiOptions(), cluster=cluster))


def the_document() -> Schema:
    return build_document(all_operations())


def document_file_text() -> str:
    """The document that a server returns. Unlike the JavaScript client, it includes backups and login links."""
    omitted = (BackupRoutes, DataCopyRoutes, LinkRoutes)
    more = [operation for routes in omitted for _, operation in declared_routes(routes)]
    document = build_document([*all_operations(), *more])
    return json.dumps(document, ensure_ascii=False, indent=1) + "\n"


def html_page() -> str:
    """All in one file; nothing can be tried out, since there is no server."""
    found = the_document()
    del found["servers"]
    files = read_page_files()
    # Within a script, the browser looks for its end before it reads any text.
    spec = json.dumps(found).replace("<", "\\u003c")
    scripts = (
        f'<script type="application/json" id="document">{spec}</script><script type="module">{files.script}</script>'
    )
    page = files.html.replace('<link rel="stylesheet" href="docs/page.css">', f"<style>{files.style}</style>")
    return page.replace('<script type="module" src="docs/page.js"></script>', scripts)


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            DOCUMENT_FILE.write_text(document_file_text(), "utf-8")
        case [file] if not file.startswith("-"):
            Path(file).write_text(html_page(), "utf-8")
        case _:
            sys.exit("usage: scripts/generate-api-docs [HTML_FILE]")
