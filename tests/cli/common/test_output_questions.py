"""Commands that cannot be undone ask for confirmation on a terminal, but most of them not in scripts."""

from collections.abc import Iterator
from uuid import uuid4

import pytest

from tests.cli.conftest import RunWukong, json_output
from wukong.cli import channel, user
from wukong.cli.common import output


@pytest.fixture
def lunch(on_node: RunWukong) -> Iterator[str]:
    """Create a group with one member and three messages."""
    name, ann = f"lunch-{uuid4().hex[:12]}", f"ann-{uuid4().hex[:12]}"
    on_node("channel", "create", name, ann)
    for _ in range(3):
        assert on_node("send", name, "hello", "--uid", ann).exit_code == 0
    yield name
    on_node("retention", "clear", name, "--yes")


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (output, channel, user):
        monkeypatch.setattr(module, "is_interactive", lambda: True)


# Questions by command.
QUESTIONS = {
    "retention set NAME --count 1": "channel NAME: keeps 1 message. Delete 2 messages in 1 channel permanently?",
    "retention default set --count 1": "every group: keeps 1 message. Delete ",
    "erase ANN --channel NAME": "Erase all messages and files of ANN in channel NAME permanently?",
    "erase ANN --forget": "backups and log files\nForget ANN permanently?",
    "channel delete NAME": "Close group NAME?",
    "channel create NAME bob --reset": "Replace the 1 member of group NAME with 1?",
    "user ANN --new-token": "Create a new token for ANN?",
    "webhook drop 1.2.3": "Discard 1 refused event?",
    "webhook drop --all": "Discard all refused events?",
    "cluster replace 1 2 127.0.0.1:1": "Replace node 1 by node 2?",
}


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize("command", QUESTIONS)
def test_destructive_commands_ask_for_confirmation(on_node: RunWukong, lunch: str, command: str) -> None:
    ann = on_node("channel", "members", lunch).stdout.strip()
    before = on_node("retention", "show", lunch).stdout
    call, question = (text.replace("NAME", lunch).replace("ANN", ann) for text in (command, QUESTIONS[command]))
    result = on_node(*call.split(), text="n\n")
    assert question in result.stderr
    assert (result.exit_code, "nothing was changed" in result.stderr) == (1, True)
    assert on_node("retention", "show", lunch).stdout == before
    assert on_node("channel", "members", lunch).stdout.strip() == ann


def test_scripts_are_not_asked(on_node: RunWukong, lunch: str) -> None:
    printed = json_output(on_node("retention", "set", lunch, "--count", "1", "--json"))
    assert printed["deletes"] == {"messages": 2, "channels": 1}
    assert on_node("channel", "delete", lunch).exit_code == 0


@pytest.mark.usefixtures("terminal")
def test_yes_skips_the_question(on_node: RunWukong, lunch: str) -> None:
    assert on_node("retention", "set", lunch, "--count", "1", "--yes").exit_code == 0
    # These change nothing that could be lost, so they do not ask.
    assert on_node("retention", "set", lunch, "--count", "100").exit_code == 0
    assert on_node("user", f"new-{lunch}", "--new-token").exit_code == 0
