"""A command that lacks a part of its rule fails at import, with a message that says what to add."""

import subprocess
import sys

import pytest

from tests.support.server import ROOT

pytestmark = pytest.mark.slow


# A process of its own, because a subclass of Command cannot be removed again.
PROGRAM = """
from wukong.channel.commands import Command, Disband
from wukong.channel.rules.bounds import only_own_rows
from wukong.channel.rules.registry import NoSubjects, rule

class Wave(Command, frozen=True, tag=200):
    pass

{decorator}
def wave(state, command):
    pass

import wukong.channel.{module}
"""


def error_of(decorator: str, module: str = "machine") -> str:
    program = PROGRAM.format(decorator=decorator, module=module)
    return subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False).stderr


def test_a_complete_rule_is_accepted() -> None:
    assert error_of("@rule(Wave, bound=only_own_rows, subjects=NoSubjects.CANNOT_UNDO)") == ""


@pytest.mark.parametrize("module", ["machine", "loads"])
def test_a_command_without_a_rule_fails_at_import(module: str) -> None:
    assert "TypeError: Wave has no rule: add a function with `@rule(Wave, " in error_of("", module)


@pytest.mark.parametrize(
    ("decorator", "advice"),
    [
        (
            "@rule(Wave, subjects=NoSubjects.CANNOT_UNDO)",
            "the @rule for Wave lacks a bound on how much it writes: add `bound=`",
        ),
        ("@rule(Wave, bound=only_own_rows)", "the @rule for Wave lacks its subjects: add `subjects=`"),
        ("@rule(Disband, bound=only_own_rows, subjects=NoSubjects.CANNOT_UNDO)", "the command Disband has two rules"),
    ],
)
def test_an_incomplete_or_second_rule_fails_at_import(decorator: str, advice: str) -> None:
    assert f"TypeError: {advice}" in error_of(decorator)
