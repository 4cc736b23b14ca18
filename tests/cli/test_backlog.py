import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.support.ports import free_port

# tests/scenarios/operation/test_full_disk.py tests a long backlog on a full disk.


def test_a_dead_bots_questions_are_discarded_only_after_confirmation(on_node: RunWukong) -> None:
    assert on_node("bot", "add", "[b]helper", f"http://127.0.0.1:{free_port()}/").exit_code == 0
    assert on_node("send", "[b]helper", "hi", "--uid", "asker", "--type", "person", "--http").exit_code == 0
    assert "bot:[b]helper" in on_node("backlog", "list").stdout
    result = on_node("backlog", "discard", "bot:[b]helper")
    assert result.exit_code == 2 and "bot:[b]helper: unanswered questions (1)" in result.stderr
    result = on_node("backlog", "discard", "bot:helper", "--yes")
    assert result.exit_code == 1 and "not empty: bot:[b]helper" in result.stderr
    assert json_output(on_node("backlog", "discard", "--all", "--yes", "--json")) == {"discarded": {"bot:[b]helper": 1}}
    assert on_node("backlog", "list").stdout == "nothing is waiting\n"
    assert on_node("bot", "remove", "[b]helper").exit_code == 0


@pytest.mark.parametrize("arguments", [[], ["webhook", "--all"]])
def test_queues_are_selected_by_name_or_all(on_node: RunWukong, arguments: list[str]) -> None:
    assert on_node("backlog", "discard", *arguments).exit_code == 2
