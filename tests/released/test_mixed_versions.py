"""Today's code applies a release's log entries as that release does, in old logs, archives and backups too."""

import os
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest

from tests.channel.environment import ChannelEnvironment
from tests.channel.steps import Step, naming, random_steps
from tests.released import apply
from tests.support.released import COMMITS, FORMATS, NEWEST, RELEASES, files_of, released_program, text_of
from tests.support.server import ROOT
from wukong.channel.commands import (
    BeginUpload,
    Command,
    FinishUpload,
    Pack,
    PutSettings,
    RaiseFormat,
    RecallMessage,
    ReserveFile,
    SendMessage,
    StartIncarnation,
    encode_command,
    encode_entry,
    encode_pack,
)
from wukong.channel.messages.files.rows import read_file
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.rows import Settings, decode_settings, encode

NEWER_COMMANDS: dict[str, tuple[type[Command], ...]] = {
    version: tuple(each for each in Command.__subclasses__() if int(each.__struct_config__.tag or 0) > highest_tag)
    for version, (_, _, highest_tag) in RELEASES.items()
}
"""Version -> commands of newer formats, which nodes propose only once all understand them. Tags only rise."""


class Recorder(ChannelEnvironment):
    """Records the committed log entries."""

    def __init__(self, version: str) -> None:
        super().__init__(head_limit=4096)
        self.version = version
        self.entries: list[bytes] = []

    def _commit(self, *packs: Pack) -> Any:
        encoded = [
            encode_pack(p.node, p.incarnation, p.first, p.acked, p.now_ms, [*map(encode_command, p.commands)])
            for p in packs
        ]
        self.entries.append(encode_entry(encoded))
        return super()._commit(*packs)

    def propose(self, node: int, command: Command) -> Reply:
        return Reply() if isinstance(command, NEWER_COMMANDS[self.version]) else super().propose(node, command)


def downgrade_command(command: Command, version: str) -> Command:
    if isinstance(command, PutSettings):
        settings = decode_settings(command.settings)
        settings = msgspec.structs.replace(settings, format=min(settings.format, FORMATS[version]))
        return PutSettings(encode(settings), command.initial)
    if isinstance(command, NEWER_COMMANDS[version]):
        return StartIncarnation()
    return RaiseFormat(min(command.format, FORMATS[version])) if isinstance(command, RaiseFormat) else command


def downgrade_step(step: Step, version: str) -> Step:
    packs = tuple((node, tuple(downgrade_command(each, version) for each in commands)) for node, commands in step.packs)
    return step._replace(command=step.command and downgrade_command(step.command, version), packs=packs)


def outcome(program: Path, entries: list[bytes]) -> Any:
    command = [sys.executable, "-c", Path(apply.__file__).read_text()]
    done = subprocess.run(
        command,
        cwd=program,
        input=msgspec.msgpack.encode(entries),
        stdout=subprocess.PIPE,
        check=True,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )
    return msgspec.msgpack.decode(done.stdout)


def as_released(now: Any, then: Any, renamed: dict[str, str]) -> Any:
    """Drop newer fields, and map each struct's current name to one released name."""
    if isinstance(now, dict) and isinstance(then, dict):
        fields = {name: as_released(value, then[name], renamed) for name, value in now.items() if name in then}
        return fields | {"struct": renamed.setdefault(now["struct"], then["struct"])}
    if isinstance(now, list) and isinstance(then, list) and len(now) == len(then):
        return [as_released(*pair, renamed) for pair in zip(now, then, strict=True)]
    return now


@pytest.mark.slow
def test_the_released_golden_files_are_unchanged() -> None:
    names = files_of(COMMITS[NEWEST], "tests/channel/golden_files")
    assert names
    assert [name for name in names if (ROOT / name).read_text() != text_of(COMMITS[NEWEST], name)] == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("version", FORMATS)
def test_both_versions_produce_the_same_rows_replies_and_pushes(version: str, seed: int) -> None:
    env = Recorder(version)
    steps = [downgrade_step(step, version) for step in random_steps(Random(seed), 800)]
    # Most entries should meet the release's own format, whichever formats the seed draws.
    steps[150:150] = Step("do", 1, 0, RaiseFormat(FORMATS[version])), Step("deliver", number=-1)
    env.run(steps)
    (then, old_rows), (now, new_rows) = (outcome(program, env.entries) for program in (released_program(version), ROOT))
    assert len(then) == len(env.entries) > 700
    assert env.state.settings.format == FORMATS[version]
    renamed: dict[str, str] = {}
    for number, (old, new) in enumerate(zip(then, now, strict=True)):
        assert as_released(new, old, renamed) == old, f"entry {number}"
    assert len(set(renamed.values())) == len(renamed)
    assert new_rows == old_rows


@pytest.mark.slow
def test_an_album_with_doubled_urls_has_the_rows_of_0_8_and_a_recall_after_the_switch_releases_its_files() -> None:
    env, chat = Recorder("0.8"), ChannelId(2, "albums")
    env.run([Step("do", 1, 0, PutSettings(encode(Settings(format=FORMATS["0.8"])))), Step("deliver", number=-1)])
    album = [f"wkfile0005{number:032x}" for number in range(40)]
    for each in album:
        for command in (ReserveFile(each, chat, "ann", 7, ""), BeginUpload(each), FinishUpload(each, b"d" * 32)):
            env.propose(1, command)
    sent = env.propose(1, SendMessage(chat, False, "ann", naming(*sorted(album * 2)), trusted=True))
    assert outcome(ROOT, env.entries)[1] == outcome(released_program("0.8"), env.entries)[1]
    assert [read_file(env.state, each).state.name for each in album] == ["LIVE"] * 32 + ["UNSENT"] * 8

    env.run([Step("do", 1, 0, RaiseFormat(NEWEST_FORMAT)), Step("deliver", number=-1)])
    assert env.state.settings.format == NEWEST_FORMAT
    env.propose(1, RecallMessage(chat, sent.message_seq, sent.message_id, "ann"))
    assert [read_file(env.state, each).state.name for each in album] == ["RELEASED"] * 32 + ["UNSENT"] * 8
