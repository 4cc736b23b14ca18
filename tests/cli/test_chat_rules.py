"""`wukong channel moderators`, `rules` and `data`."""

from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong, json_output


@pytest.fixture
def name(on_node: RunWukong) -> str:
    name = f"club-{uuid4().hex[:12]}"
    on_node("channel", "create", name, "ann", "ben")
    return name


def test_moderators_are_added_removed_and_listed(on_node: RunWukong, name: str) -> None:
    assert on_node("channel", "moderators", name).stdout == f"channel {name} has no moderators\n"
    assert on_node("channel", "moderators", name, "--add", "ben", "--add", "ann").stdout == "ann\nben\n"
    assert json_output(on_node("channel", "moderators", name, "--remove", "ben", "--json")) == ["ann"]
    assert "cid is not a member" in on_node("channel", "moderators", name, "--add", "cid").stderr


def test_only_the_named_rules_change_and_a_refused_send_says_why(on_node: RunWukong, name: str) -> None:
    on_node("channel", "rules", name, "--post", "moderators", "--edit-seconds", "0", "--recall-seconds", "5")
    shown = on_node("channel", "rules", name, "--recall-seconds", "none").stdout.splitlines()
    assert {"history: all", "post: moderators", "edit_seconds: 0", "recall_seconds: none"} <= set(shown)
    assert "--edit-seconds must be a number" in on_node("channel", "rules", name, "--edit-seconds", "soon").stderr
    assert "only moderators may post" in on_node("send", name, "hello", "--uid", "ben").stderr


def test_data_is_replaced_shown_and_deleted(on_node: RunWukong, name: str) -> None:
    text = '{"name": "午饭", "price": 1.10}'
    assert on_node("channel", "data", name, text).stdout == f"{text}\n"
    assert json_output(on_node("channel", "data", name, "--json")) == {"name": "午饭", "price": 1.1}
    assert "not valid JSON" in on_node("channel", "data", name, "{name}").stderr
    assert on_node("channel", "data", name, "null").stdout == "null\n"
