import ast
from pathlib import Path

import pytest

from tests.support.fake_server import FakeServer
from wukong.client import AdminClient, ApiRefused
from wukong.client.error_hints import localize_error

API = Path(__file__).parents[2] / "wukong" / "api"
LABELS = {"未知", "本地连接", "(主)", "(从)", "(共)"}
"""Labels in responses, which are no error messages."""


def _is_documentation(node: ast.AST) -> bool:
    """Whether the node is a docstring, or an Annotated type, which documents a field."""
    if isinstance(node, ast.Subscript):
        return isinstance(node.value, ast.Name) and node.value.id == "Annotated"
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


def chinese_texts() -> set[str]:
    """Return the error messages in the source of the HTTP API."""
    # The page of a starting node is written in both languages.
    paths = [path for path in API.rglob("*.py") if path.name != "startup_app.py" and "v2_console" not in path.parts]
    trees = [ast.parse(path.read_text()) for path in [*paths, API.parent / "console/manager.py"]]
    nodes = [node for tree in trees for node in ast.walk(tree)]
    docs = {id(part) for node in nodes if _is_documentation(node) for part in ast.walk(node)}
    texts = {node.value for node in nodes if isinstance(node, ast.Constant) and id(node) not in docs}
    texts = {text for text in texts if isinstance(text, str)}
    return {text for text in texts if any("一" <= sign <= "鿿" for sign in text)} - LABELS


@pytest.mark.slow
def test_all_api_errors_have_an_english_text(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    texts = chinese_texts()
    assert len(texts) > 20
    assert [text for text in texts if not localize_error(text).isascii()] == []
    assert localize_error("数据格式有误！: json: EOF") == "the request cannot be read: json: EOF"
    misfit = "数据格式有误！: json: cannot unmarshal number 5 into Go struct field .uid of type string"
    assert localize_error(misfit) == "the request cannot be read: uid is a number 5, not a string"
    monkeypatch.setenv("LC_ALL", "zh_CN.UTF-8")
    assert texts == set(map(localize_error, texts))


async def test_a_refusal_shows_the_servers_hint_and_keeps_its_msg(server: FakeServer) -> None:
    server.answers["/message/send"] = (
        400,
        {"msg": "not of type uint8", "hint": "`channel_type`: it has to be a whole number"},
    )
    async with AdminClient(server.url) as admin:
        with pytest.raises(ApiRefused, match="it has to be a whole number") as caught:
            await admin.call("POST", "/message/send", body={"channel_type": "group"})
        assert caught.value.hint.startswith("`channel_type`") and caught.value.msg.endswith("of type uint8")
        server.answers["/health"] = (401, {"msg": "a manager token is needed"})
        with pytest.raises(ApiRefused, match=r"backendToken.*AdminClient\(url, token\)"):
            await admin.health()
