"""The back-end part of the JavaScript package, installed as users install it, against a real server."""

import json
import shutil
from pathlib import Path

import pytest

from scripts.api_docs import all_operations, the_document
from scripts.js_client import PACKAGE, Generator, method_name
from tests.compat import js_client
from tests.scenarios.backups import started
from tests.support.node import run
from tests.support.server import ServerProcess

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
TOKEN, SECRET = "a-back-end-s-token", "s" * 32


@pytest.fixture
def project(tmp_path: Path) -> Path:
    js_client.install()
    (tmp_path / "node_modules").symlink_to(js_client.HERE / "node_modules")
    folder = Path(shutil.copytree(Path(__file__).parents[1] / "js", tmp_path / "project"))
    shutil.copytree(PACKAGE, folder / "node_modules/wukong-im-client", ignore=shutil.ignore_patterns("src"))
    return folder


def test_the_handler_forwards_calls_applies_rules_and_issues_tokens(project: Path) -> None:
    wukong = {"slotCount": 2, "tokenSecret": SECRET, "tokenAudience": "chat"}
    settings = {"tokenAuthOn": True, "managerToken": TOKEN, "external": {"ip": "127.0.0.1"}, "wukong": wukong}
    with started(server := ServerProcess(project / "server", settings)):
        run(project, "node", "backend.test.mjs", WUKONG_API=server.http_url, WUKONG_TOKEN=TOKEN, WUKONG_SECRET=SECRET)


def with_text_ids(value: object, kinds: object) -> object:
    """An example of the HTTP API as a JavaScript program writes it."""
    if isinstance(value, list):
        return [with_text_ids(each, kinds) for each in value]
    if isinstance(value, dict) and isinstance(kinds, dict):
        return {name: with_text_ids(each, kinds.get(name)) for name, each in value.items()}
    return str(value) if kinds == "id" else value


def test_documented_calls_and_the_examples_of_all_routes_compile_with_the_strictest_settings(project: Path) -> None:
    routes = {name: entry for name, entry, _ in Generator(the_document()).routes()}
    examples = {method_name(each.method.lower(), each.path): each.example for each in all_operations() if each.example}
    lines = [
        f"await api.{name}({json.dumps(with_text_ids(example, routes[name].get('request')))});\n"
        for name, example in examples.items()
        if name in routes and "{" not in routes[name]["path"]
    ]
    assert len(lines) > 50
    with (project / "backend-types.mts").open("a") as program:
        program.writelines(lines)
    options = ["--strict", "--exactOptionalPropertyTypes", "--noUncheckedIndexedAccess", "--module", "nodenext"]
    run(project, "../node_modules/.bin/tsc", *options, "--noEmit", "--types", "node", "backend-types.mts")
