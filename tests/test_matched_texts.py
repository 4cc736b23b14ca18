"""Phrases that programs look for in errors, including released SDKs, commands and nodes, which we cannot change.

If an error loses its phrase, they no longer recognize it. If another error gains it, they mistake one for the other.
"""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from wukong.client import error_hints

PACKAGE = Path(__file__).parents[1] / "wukong"
API_ERROR_SOURCES = ("api/**/*.py", "channel/loads.py", "dispatch/calls.py", "errors.py")

PHRASES = {
    # The JavaScript SDK
    "grants can have": ["api/user_calls/calls.py"],
    "cluster upgrade": ["api/data/slots.py"],
    # Clients that follow docs/calls.md
    "another request has changed the same thing": ["errors.py"],
    # Commands
    "another cluster": ["api/admin/backup.py"],
    "another backup of this node": ["api/admin/backup.py"],
    "cannot be read": ["backup/framing.py"],
    "of its own": ["api/admin/imports.py", "api/files/holder.py", "api/monitoring/health_rules.py"],
    "membership required": ["api/chats/actor.py"],
    "channel disbanded": ["api/chats/actor.py"],
    "-token": [],
    # Nodes
    "the node is starting": ["cluster/health.py"],
    "illegal base64": ["api/http/body.py", "api/messages/messages.py", "api/v2_console/stored_data.py"],
    # The console, in the stored login history
    "not the token that was set last for device_flag ": ["dispatch/sessions.py"],
    "a visitor without a token; with customerService.visitorsOn: true visitors need none": ["dispatch/sessions.py"],
}
"""For each phrase, the module of every string that contains it."""


def find_strings(node: ast.AST) -> Iterator[str]:
    """Yield the string literals, except for docstrings and log lines."""
    match node:
        case ast.Expr(ast.Constant()) | ast.Call(ast.Attribute(ast.Name("log"))):
            pass
        case ast.Constant(str(text)):
            yield text
        case _:
            for child in ast.iter_child_nodes(node):
                yield from find_strings(child)


@cache
def read_strings(module: str) -> list[str]:
    return list(find_strings(ast.parse((PACKAGE / module).read_bytes())))


def test_each_matched_phrase_stays_in_its_errors_and_no_other_api_error_gains_it() -> None:
    api = {str(path.relative_to(PACKAGE)) for pattern in API_ERROR_SOURCES for path in PACKAGE.glob(pattern)}
    found = {
        phrase: [module for module in sorted({*api, *modules}) for text in read_strings(module) if phrase in text]
        for phrase, modules in PHRASES.items()
    }
    assert found == PHRASES

    presence = read_strings("channel/users/presence.py")
    assert "banned" in presence, "the JavaScript SDK compares the reason of a DISCONNECT with it"
    texts = "\n".join([*presence, *(text for module in api for text in read_strings(module))])
    translated = [*error_hints._MESSAGES, *error_hints._SUBJECTS, *error_hints._FAULTS]
    assert [phrase for phrase in translated if phrase not in texts] == []
