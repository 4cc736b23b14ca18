"""Every command has help, a working example and --json. The tests find the commands themselves, so none is missed."""

import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import click
import pytest
from typer.main import get_command

from tests.cli.conftest import RunWukong
from tests.released.write import DATA, FILES
from tests.support.fake_server import FOREIGN_BODIES, FakeServer, in_thread
from tests.support.files import file_settings
from tests.support.released import NEWEST
from tests.support.server import ServerProcess
from wukong.cli.main import app

WITHOUT_RESULT = {"serve", "chat"}
"""They run until they are interrupted, and print a log or a conversation."""

# The order matters: some examples need the result of an earlier one.
EXAMPLES_IN_ORDER = (
    "version",
    "completion",
    "config check",
    "doctor",
    "channel create",
    "channel add",
    "send",
    "channel members",
    "channel info",
    "cluster status",
    "top",
    "retention set",
    "retention show",
    "retention run",
    "retention clear",
    "retention default set",
    "retention default clear",
    "backup take",
    "backup job",
    "backup list",
    "backup verify",
    "channel remove",
    "channel delete",
)


class Command(NamedTuple):
    path: tuple[str, ...]
    command: click.Command

    @property
    def name(self) -> str:
        return " ".join(self.path)

    @property
    def options(self) -> set[str]:
        return {option for parameter in self.command.params for option in parameter.opts}

    @property
    def examples(self) -> list[str]:
        """Extract the command lines from a help text: after a colon, starting with `wukong` or piped into it."""
        return re.findall(r"^[^:\n]+: ((?:\w+ \| )?wukong .+)$", self.command.help or "", re.MULTILINE)


def find_commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[Command]:
    if not hasattr(command, "commands"):
        yield Command(path, command)
        return
    for name, subcommand in command.commands.items():
        yield from find_commands(subcommand, (*path, name))


PROGRAM = get_command(app)
ALL_COMMANDS = list(find_commands(PROGRAM))
EXAMPLES = [(verb, example) for verb in ALL_COMMANDS for example in verb.examples]


def split_arguments(example: str) -> list[str]:
    """Split a command line into `wukong`'s arguments, without pipes and redirections."""
    line = re.sub(r"\$\([^)]*\)", "1", example.rpartition("|")[2].partition(">")[0])
    return shlex.split(line)[1:]


@pytest.mark.slow
@pytest.mark.parametrize("verb", ALL_COMMANDS, ids=lambda verb: verb.name)
def test_every_command_has_an_example(verb: Command) -> None:
    # `wukong backup DIR` is short for `wukong backup take DIR`.
    short = verb.path[:-1] if verb.path[-1] == "take" else verb.path
    assert verb.examples
    for example in verb.examples:
        assert tuple(split_arguments(example)[: len(short)]) == short, example


def test_help_is_wrapped_at_the_terminals_width() -> None:
    assert [verb.name for verb in ALL_COMMANDS if re.search(r"[^\n]\n[^\n]", verb.command.help or "")] == []


@pytest.mark.slow
@pytest.mark.parametrize("verb", ALL_COMMANDS, ids=lambda verb: verb.name)
def test_every_command_with_a_result_has_json_output(verb: Command) -> None:
    assert ("--json" in verb.options) != (verb.name in WITHOUT_RESULT)


@pytest.mark.slow
@pytest.mark.parametrize("verb", ALL_COMMANDS, ids=lambda verb: verb.name)
def test_every_option_and_argument_has_help(verb: Command) -> None:
    without_help = [parameter.name for parameter in verb.command.params if not getattr(parameter, "help", None)]
    assert without_help == []


@pytest.mark.slow
@pytest.mark.parametrize(("verb", "example"), EXAMPLES, ids=[example for _, example in EXAMPLES])
def test_examples_are_valid_command_lines(
    verb: Command, example: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("uids.txt").touch()
    Path("floors.jsonl").touch()
    arguments = split_arguments(example)[len(verb.path) - (verb.path[-1] == "take") :]
    with verb.command.make_context(verb.name, list(arguments)) as context:
        assert context.params


# The other commands do not call a server, or have a shared option with another meaning.
NEW_NODE_CONFIG = "httpAddr: 127.0.0.1:5001\nrootDir: {}"
API_COMMANDS = [
    verb for verb in ALL_COMMANDS if "--api" in verb.options and verb.name not in ("context add", "restore")
]


@pytest.mark.slow
@pytest.mark.parametrize("body", FOREIGN_BODIES)
def test_no_command_takes_another_servers_200_for_success(
    wukong: RunWukong, body: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("uids.txt").touch()
    Path("wk.yaml").write_text(NEW_NODE_CONFIG.format(tmp_path))
    with in_thread(FakeServer()) as server:
        server.answers, server.other_answer = {}, (200, body)
        for verb in API_COMMANDS:
            # `doctor` examines the ports of this machine too.
            if verb.name != "doctor":
                options = ["--api", server.url, *({"--yes"} & verb.options)]
                options += ["--tcp", server.tcp] * ("--tcp" in verb.examples[0])
                result = wukong(*split_arguments(verb.examples[0].replace("/backups", ".")), *options, text="a line\n")
                assert (result.exit_code, server.url in result.stderr) == (3, True), f"{verb.name}: {result.output}"
        result = wukong("import", "--from", server.url, "--to", server.url, "--users", "uids.txt", "--yes")
        assert (result.exit_code, "check that --from leads" in result.stderr) == (3, True)


@pytest.mark.parametrize("verb", API_COMMANDS, ids=lambda verb: verb.name)
def test_unreachable_server_is_reported_with_address_and_advice(
    wukong: RunWukong, verb: Command, unused_address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    if verb.name == "cluster copy-data":
        Path("wk.yaml").write_text(NEW_NODE_CONFIG.format(tmp_path))
    arguments = {"--api": [unused_address], "--tcp": [unused_address], "--yes": []}
    options = [word for option in verb.options & arguments.keys() for word in (option, *arguments[option])]
    result = wukong(*split_arguments(verb.examples[0].replace("/backups", ".")), *options, text="a line\n")
    assert result.exit_code == (1 if verb.name == "doctor" else 3)
    message = result.stdout if verb.name == "doctor" else result.stderr
    assert unused_address in message
    assert "connection refused" in message
    assert "start it, or" in message or "start its service or container, or set its address with --" in message
    assert "wukong serve" not in message


@pytest.fixture(scope="module")
def new_server(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    process = ServerProcess(tmp_path_factory.mktemp("help"), {"wukong": {"files": file_settings()}})
    process.start()
    yield process
    process.stop()


def test_examples_work_with_a_server(
    new_server: ServerProcess, wukong: RunWukong, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WUKONG_API", new_server.http_url)
    monkeypatch.setenv("WUKONG_TCP", f"127.0.0.1:{new_server.tcp_port}")
    shutil.copy(new_server.directory / "wk.yaml", "wk.yaml")
    shutil.copy(new_server.log_path, "server.log")
    shutil.copytree(DATA[NEWEST], "stopped")
    shutil.copytree(FILES[NEWEST], "stopped-files")
    Path("menu.png").write_bytes(b"a picture")
    by_name = {verb.name: verb for verb in ALL_COMMANDS}
    failures: dict[str, str] = {}
    for name in EXAMPLES_IN_ORDER:
        for example in by_name[name].examples:
            if name == "top" and "--once" not in example:
                continue  # runs until it is interrupted
            line = re.sub(
                r"http://node1:5001,http://node2:5001|http://(127\.0\.0\.1|node1):5001", new_server.http_url, example
            )
            # That directory is of another installation.
            line = line.replace("/backups --data /data", "of-stopped --data stopped --files-dir stopped-files")
            if "--incremental" in line:  # reads only the log, and rejects --files-dir
                line = line.replace(" --files-dir stopped-files", "")
            result = wukong(*split_arguments(line.replace("/backups", str(tmp_path / "backups"))), text="a line\n")
            if result.exit_code != 0:
                failures[example] = result.output
    assert failures == {}


@pytest.mark.parametrize(
    "usage",
    ["channel create [OPTIONS] CHANNEL [UID...]", "config init [OPTIONS] [FILE]", "moderate unban [OPTIONS] UID"],
)
def test_usage_line_has_brackets_only_around_optional_arguments(wukong: RunWukong, usage: str) -> None:
    assert f"Usage: wukong {usage} " in wukong(*usage.split()[:2], "--help").stdout.replace("root", "wukong")


@pytest.mark.slow
@pytest.mark.parametrize("verb", ALL_COMMANDS, ids=lambda verb: verb.name)
def test_help_shows_placeholders_instead_of_python_types(wukong: RunWukong, verb: Command) -> None:
    result = wukong(*verb.path, "--help")
    assert result.exit_code == 0
    assert re.findall(r"<[a-zA-Z]\S*", result.stdout) == []


def test_option_without_a_metavar_gets_a_placeholder_from_its_name(wukong: RunWukong) -> None:
    assert re.search(r"--user-token +TOKEN ", wukong("send", "--help").stdout)


@pytest.mark.slow
@pytest.mark.parametrize("verb", ALL_COMMANDS, ids=lambda verb: verb.name)
def test_help_lists_the_choices_that_a_placeholder_stands_for(verb: Command) -> None:
    # Every version of Typer completes the choices. --type also completes names, but accepts any number.
    parameters: list[Any] = [each for each in verb.command.params if "--type" not in each.opts]
    for parameter in parameters:
        choices = parameter.shell_complete(verb.command.context_class(verb.command), "")
        assert [each.value for each in choices if each.value not in parameter.help] == []


@pytest.mark.parametrize("words", ["", "backup", "retention default", "channel create"])
def test_flags_show_no_value(wukong: RunWukong, words: str) -> None:
    assert "bool" not in wukong(*words.split(), "--help").stdout.lower()
    # The locked version of Typer hides the value by itself, but newer ones need the empty name.
    command: Any = PROGRAM
    for word in words.split():
        command = command.commands[word]
    parameters = command.get_params(command.context_class(command, help_option_names=["-h", "--help"]))
    assert {parameter.metavar for parameter in parameters if getattr(parameter, "is_flag", False)} == {""}
