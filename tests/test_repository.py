"""Repository rules: the sample configuration, the setup script, dependencies and packaging."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from importlib.metadata import distribution
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.support.locked import read_locked_versions, require_locked_versions
from tests.support.skips import require_git_clone
from wukong.config import config_keys, load_config
from wukong.config.sources import collect_settings
from wukong.limits import DEFAULT_SLOT_COUNT

ROOT = Path(__file__).parents[1]
SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text())
PROJECT = SETTINGS["project"]


def files_of_the_project() -> list[Path]:
    """Return tracked files, and new ones that are not ignored."""
    require_git_clone()
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "-z"]
    listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, timeout=60).stdout.decode()
    return [ROOT / name for name in listed.split("\0") if name and (ROOT / name).is_file()]


def test_the_sample_configuration_starts_a_node_without_warnings() -> None:
    _, warnings = load_config(ROOT / "config/wk.yaml", {"HOME": "/home/op"}, local_defaults=False)
    assert warnings == []


def test_the_sample_configuration_has_known_keys_and_comments_out_their_defaults(tmp_path: Path) -> None:
    examples = ("mode", "httpAddr", "tokenAuthOn", "wssAddr", "wssConfig.", "external.", "webhook.", "cluster.")
    examples += ("wukong.clientChannelTypes", "wukong.files.url", "wukong.files.dir")
    uncommented = tmp_path / "wk.yaml"
    uncommented.write_text(re.sub(r"^#(?=\S|  )", "", (ROOT / "config/wk.yaml").read_text(), flags=re.MULTILINE))
    keys = {key.path.lower(): key for key in config_keys()}
    settings = collect_settings(uncommented, {}, [], [])
    assert len(settings) > 20
    for lowered, setting in settings.items():
        key = keys[lowered]
        if not key.path.startswith(examples) and key.path != "rootDir" and not setting.is_empty:
            default = DEFAULT_SLOT_COUNT if key.path == "wukong.slotCount" else key.default
            assert key.value_type.read(setting.raw) == default, key.path


def find_python(
    folder: Path, versions: dict[str, tuple[int, int]], *tools: str, **variables: str
) -> subprocess.CompletedProcess[str]:
    """Run the function of scripts/setup on a machine that has only these Pythons and tools, and no network."""
    for name, version in versions.items():
        stub = f'#!/bin/sh\n[ "$1" = -c ] || {{ echo "Python {version[0]}.{version[1]}"; exit; }}\n'
        stub += f'exec {shlex.quote(sys.executable)} -c "import sys; sys.version_info = {version}; ${{2#*; }}"\n'
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(stub)
        (folder / name).chmod(0o755)
    for tool in tools:
        (folder / tool).touch(0o755)
    return run_setup("download_python() { return 1; }; find_python", folder, **variables)


def run_setup(command: str, folder: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a function of scripts/setup with only the programs in the folder."""
    functions = re.findall(r"^\w+\(\) \{.*?^\}", (ROOT / "scripts/setup").read_text(), re.MULTILINE | re.DOTALL)
    bash = [shutil.which("bash") or "", "-euc", "\n".join([*functions, command])]
    environment = {"PATH": str(folder), "HOME": str(folder), "root": str(folder), **variables}
    return subprocess.run(bash, env=environment, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize(
    ("versions", "named", "taken"),
    [
        ({"python3": (3, 15), "python3.14": (3, 14)}, "", "python3.14"),
        ({"python3": (3, 14), "python3.13": (3, 13)}, "", "python3"),
        ({"python3": (3, 14), "my python": (3, 14)}, "my python", "my python"),
        ({"python3": (3, 9), ".local/bin/python3.14": (3, 14)}, "", ".local/bin/python3.14"),
    ],
)
def test_setup_selects_a_supported_python(
    versions: dict[str, tuple[int, int]], named: str, taken: str, tmp_path: Path
) -> None:
    assert find_python(tmp_path, versions, PYTHON=named).stdout.removeprefix(f"{tmp_path}/") == f"{taken}\n"


@pytest.mark.parametrize(
    ("versions", "tools", "named", "found", "command"),
    [
        ({"python3": (3, 9)}, ["brew"], "", "Python 3.9", "brew install python@3.14"),
        ({"python3": (3, 15)}, ["uv"], "", "Python 3.15", "uv python install 3.14"),
        ({"python3": (3, 13)}, ["uv"], "", "Python 3.13", "uv python install 3.14"),
        ({}, [], "", "none", "curl .* && ~/.local/bin/uv python install 3.14"),
        ({"python3": (3, 14), "old": (3, 9)}, [], "old", "Python 3.9", "unset PYTHON"),
        ({"old": (3, 9)}, ["uv"], "old", "Python 3.9", "unset PYTHON; uv python install 3.14"),
    ],
)
def test_without_a_supported_python_setup_names_the_command_that_fixes_it(
    versions: dict[str, tuple[int, int]], tools: list[str], named: str, found: str, command: str, tmp_path: Path
) -> None:
    ended = find_python(tmp_path, versions, *tools, PYTHON=named)
    problem, fix, _ = ended.stderr.splitlines()
    assert (ended.returncode, ended.stdout) == (1, "")
    assert problem.startswith(f"Wukong needs Python 3.14; found: {found}")
    assert re.fullmatch(command, fix.strip())


@pytest.mark.parametrize("uid", [0, 1000])
def test_setup_installs_a_missing_venv_package_for_root_and_names_it_to_others(uid: int, tmp_path: Path) -> None:
    machine = f"""
        id() {{ echo {uid}; }}
        rm() {{ :; }}
        apt-get() {{ [[ "$*" != *install*python3.13-venv ]] || has_venv=1; }}
        python() {{ if [[ "$2" = *version_info* ]]; then echo python3.13-venv; else [ -n "${{has_venv:-}}" ]; fi; }}
    """
    ended = run_setup(f"{machine} create_venv python .venv", tmp_path)
    assert ended.returncode == (1 if uid else 0), ended.stderr
    assert ("sudo apt install python3.13-venv" in ended.stderr) == (uid != 0)


def test_the_top_level_of_scripts_has_only_commands() -> None:
    """The Python modules that the commands run belong in scripts/lib."""
    files = [path for path in files_of_the_project() if path.parent == ROOT / "scripts"]
    assert [path.name for path in files if path.suffix or not os.access(path, os.X_OK)] == []


def test_scripts_need_nothing_that_the_bash_and_the_tools_of_macos_lack() -> None:
    """scripts/test-compose starts a Docker engine, so it is for Linux only."""
    bash_4 = r"\b(mapfile|readarray|coproc|wait -n|(declare|local) -[An])\b|\[-\d+\]|\$\{\w+(,,|\^\^|@Q)|\|&|&>>"
    gnu = r"\b(realpath -m|sed -i|stat -c|date -d|grep -P|nproc|timeout \d)|\bsed .*\\\|"
    scripts = [path for path in (ROOT / "scripts").iterdir() if path.is_file() and not path.suffix]
    found = {path.name: re.search(f"{bash_4}|{gnu}", path.read_text()) for path in scripts}
    assert {name: match[0] for name, match in found.items() if match and name != "test-compose"} == {}


def test_on_a_python_that_is_too_old_the_command_names_a_fix() -> None:
    code = "import sys; sys.version_info = (3, 9); sys.modules['wukong.cli'] = None\n"
    code += "from wukong.__main__ import main; main()"
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False)
    assert ended.stderr.startswith("wukong: needs Python 3.14") and "`scripts/serve`" in ended.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("missing", "system", "cause"),
    [
        ("rocksdict", "sys.version_info = (3, 15)", "the server needs Python 3.14, but this is 3.15."),
        ("uvloop", "sys.platform = 'win32'", "need Linux or macOS"),
        ("uvloop", "pass", "again without pip's --no-deps"),
    ],
)
def test_the_server_names_the_cause_of_a_missing_dependency(missing: str, system: str, cause: str) -> None:
    code = f"""
import sys
class Missing:
    def find_spec(name, *_):
        if name == {missing!r}:
            {system}
            raise ModuleNotFoundError(name=name)
sys.meta_path.insert(0, Missing)
sys.argv[1:] = ["serve"]
from wukong.__main__ import main
main()
"""
    environment = {**os.environ, "WK_HTTPADDR": "127.0.0.1:0"}
    ended = subprocess.run(
        [sys.executable, "-c", code],
        env=environment, capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert ended.stderr.splitlines()[-1].startswith("wukong: ") and cause in ended.stderr


@pytest.mark.slow
def test_no_file_contains_a_machine_specific_path() -> None:
    # Concatenated, so that this file does not match. The exceptions are data directories of WuKongIM's containers.
    ours = ["w" + "ork", "r" + "oot(?!/wukongim\\b)", "ho" + "me/(?!op\\b|wukongimdata\\b)\\w+"]
    places = re.compile(r"(?<![\w.~-])/(?:" + "|".join(ours) + r")/")
    found = []
    for path in files_of_the_project():
        try:
            text = path.read_text()
        except UnicodeDecodeError:
            continue
        found += [f"{path.relative_to(ROOT)}: {match[0]}" for match in places.finditer(text)]
    assert found == []


def test_every_runtime_dependency_is_documented() -> None:
    names = {Requirement(line).name for line in PROJECT["dependencies"]}
    table = re.findall(r"^\| ([\w-]+) [^|]*\|", (ROOT / "docs/design/dependencies.md").read_text(), re.MULTILINE)
    assert names - set(table) == set()


def test_the_lock_file_has_exactly_what_the_project_needs() -> None:
    """scripts/lock regenerates the file."""
    require_locked_versions()
    locked = read_locked_versions()
    extras = {name: rows for name, rows in PROJECT["optional-dependencies"].items() if name != "locked"}
    direct = map(Requirement, [*PROJECT["dependencies"], *(line for rows in extras.values() for line in rows)])
    waiting = [row for row in direct if not row.marker or row.marker.evaluate()]
    needed = set()
    while waiting:
        wanted = waiting.pop()
        name = canonicalize_name(wanted.name)
        if name != PROJECT["name"]:
            assert wanted.specifier.contains(locked[name]), f"{wanted}: run scripts/lock"
        if name == PROJECT["name"] or name in needed:
            continue
        needed.add(name)
        below = [Requirement(line) for line in distribution(name).requires or ()]
        for extra in ("", *wanted.extras):
            waiting += [row for row in below if not row.marker or row.marker.evaluate({"extra": extra})]
    assert needed == set(locked)


def test_the_lock_file_gives_intel_macs_a_cryptography_with_wheels() -> None:
    rows = [Requirement(row) for row in re.findall(r"^cryptography.*", (ROOT / "requirements.lock").read_text(), re.M)]
    intel_mac = {"sys_platform": "darwin", "platform_machine": "x86_64"}
    (chosen,) = [row for row in rows if not row.marker or row.marker.evaluate(intel_mac)]
    assert Version(str(chosen.specifier).removeprefix("==")).major < 49


def test_the_package_data_includes_every_file_of_the_package() -> None:
    package = ROOT / "wukong"
    patterns = SETTINGS["tool"]["setuptools"]["package-data"]["wukong"]
    packed = {path for pattern in patterns for path in package.glob(pattern)}
    files = {path for path in files_of_the_project() if package in path.parents and path.suffix != ".py"}
    assert files - packed == set()


def test_the_sdk_needs_nothing_that_windows_lacks() -> None:
    """aiohttp is imported first, because asyncio works without these modules only on Windows."""
    server_only = {Requirement(line).name.replace("-", "_") for line in PROJECT["dependencies"] if "win32" in line}
    missing = sorted(server_only | {"google.protobuf", "fcntl", "resource", "pwd", "grp", "termios"})
    code = f"import aiohttp, sys; sys.modules.update(dict.fromkeys({missing})); import wukong.client"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=60)


@pytest.mark.slow
def test_a_type_checker_finds_the_sdk_from_another_directory(tmp_path: Path) -> None:
    (tmp_path / "bot.py").write_text("from wukong.client import connect\n\nbot = connect('127.0.0.1:5100', 'bot')\n")
    # This checks only that mypy finds the SDK, not the SDK's types.
    command = [sys.executable, "-m", "mypy", "--follow-imports=skip", "bot.py"]
    done = subprocess.run(command, cwd=tmp_path, check=False, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stdout


def test_no_file_advises_installing_an_unregistered_package_name() -> None:
    """A third party could register the name and run code on users' machines. Users install from a clone."""
    advice = re.compile(r"\b(?:install|add)\b[^`\n]*?[ '\"]" + "wuk" + r"ong(?:-im)?(?![\w./-])")
    assert advice.search("pip install 'wuk" + "ong-im[grpc]'")
    found = []
    for path in files_of_the_project():
        if path.suffix in {".py", ".md", ".sh", ".yaml", ".yml", ".toml", ".js", ".html", ""}:
            matches = advice.finditer(path.read_text(errors="replace"))
            found += [f"{path.relative_to(ROOT)}: {match[0]}" for match in matches]
    assert found == []
