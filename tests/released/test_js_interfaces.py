"""Programs that were written for the newest released JavaScript package work with today's package and server."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from scripts.lib.js_client import PACKAGE
from tests.compat import js_client
from tests.released.test_interfaces import breaking_changes
from tests.scenarios.backups import started
from tests.scenarios.js_client.test_js_package import SECRET, TOKEN, addresses
from tests.support.cluster import merged
from tests.support.files import file_settings
from tests.support.node import check_result
from tests.support.pages import blocks_of
from tests.support.ports import free_port
from tests.support.released import COMMITS, NEWEST, files_of, released_program, text_of
from tests.support.server import ServerProcess
from wukong.constants import ALL_GRANTS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
INSTALLED = "node_modules/wukong-im-client"
APPS = Path(__file__).with_name("js_apps")
ENTRIES = ["wukong-client", "backend", "elements", "react", "mini-program"]
"""The files of the package that export types."""

_WRITTEN_BY_PROGRAMS = re.compile(
    r"\w*(Body|Options)|Login|Content|Backend|\w*Storage|PickedFile|UploadTarget|ProfileLoader|Grant|UserCallName"
    r"|Texts|MiniProgramApi"
)
"""Types whose values programs pass to the package. Programs receive the values of the other types."""

OUTDATED_TESTS = r"\b0\.[4-8]\b|without /user/call|older server|without sync"
"""Matches the titles of the released tests that concern programs before 0.16."""


def released_package() -> Path:
    return released_program(NEWEST) / "sdk/js"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A project that has installed today's package."""
    js_client.install()
    (tmp_path / "node_modules").symlink_to(js_client.HERE / "node_modules")
    shutil.copytree(PACKAGE, tmp_path / "project" / INSTALLED)
    return tmp_path / "project"


def install_release(project: Path) -> None:
    shutil.rmtree(project / INSTALLED)
    shutil.copytree(released_package(), project / INSTALLED)


def run(project: Path, *command: str, **variables: str) -> str:
    done = subprocess.run(command, cwd=project, env=os.environ | variables, capture_output=True, text=True, check=False)
    check_result(done)
    return done.stdout


def compile_types(project: Path, *arguments: str) -> None:
    options = ["--strict", "--noEmit", "--pretty", "--module", "nodenext"]
    run(project, "../node_modules/.bin/tsc", *options, *arguments)


def test_every_released_export_and_method_is_still_there(project: Path) -> None:
    shutil.copy(Path(__file__).with_name("js_exports.mjs"), project)
    today = json.loads(run(project, "node", "js_exports.mjs"))
    install_release(project)
    then = json.loads(run(project, "node", "js_exports.mjs"))
    assert "messageSend" in then["./backend"]["WukongApi"]["members"]
    assert breaking_changes(then, today) == []


def exported_types(file: Path) -> list[str]:
    """Return the types that a file of declarations exports by name."""
    text = re.sub(r"(?m)^import .*", "", file.read_text())
    if forwarded := re.search(r'^export \* from "(.*)\.js"', text, re.MULTILINE):
        return exported_types(file.parent / f"{forwarded[1]}.d.ts")
    lists = re.findall(r"^export type \{(.*?)\}", text, re.MULTILINE)
    names = re.findall(r"(?:^export interface|^export type|[{,] type) (\w+)", text, re.MULTILINE)
    return names + re.findall(r"\w+", " ".join(lists))


def test_the_app_compiles_with_the_release_and_with_todays_package(project: Path) -> None:
    app = [shutil.copy(APPS / "app.mts", project), "--types", "node", "--skipLibCheck"]
    strictest = ["--exactOptionalPropertyTypes", "--noUncheckedIndexedAccess"]
    compile_types(project, *app)
    compile_types(project, *app, *strictest)
    install_release(project)
    compile_types(project, *app, *strictest)


def test_the_app_uses_every_released_type_that_is_not_generated() -> None:
    imports = re.findall(r"import (?:type )?\{([^}]*)\}", (APPS / "app.mts").read_text())
    used = set(re.findall(r"\w+", " ".join(imports)))
    exported = {name for entry in ENTRIES for name in exported_types(released_package() / f"{entry}.d.ts")}
    assert {"Message", "SearchPage", "Access", "Texts", "MessageMenuEvent", "ChatRow"} <= exported <= used


def type_checks(names: list[str]) -> list[str]:
    """Return TypeScript that compiles if the module `Now` can replace `Then`, which has these types."""
    lines = ["null! as typeof Now satisfies typeof Then;", "null! as LostAny<typeof Then, typeof Now> satisfies never;"]
    for name in names:
        then, now = (
            f"{module}.{name}{'<Request>' if name.startswith('Handler') else ''}" for module in ("Then", "Now")
        )
        # A type without one of its optional fields is still assignable.
        lines.append(f"null! as keyof {then} satisfies keyof {now};")
        lines.append(f"null! as LostAny<{then}, {now}> satisfies never;")
        if name == "Access":
            # The handler may get new calls.
            lines.append(f"null! as {then}['call'] satisfies {now}['call'];")
            then, now = f"Omit<{then}, 'call'>", f"Omit<{now}, 'call'>"
        if name == "Routes":
            # A method is also assignable if it accepts less.
            accepted = [f"{{ [Name in keyof {then}]: Parameters<{each}[Name]> }}" for each in (then, now)]
            lines.append(f"null! as {accepted[0]} satisfies {accepted[1]};")
        given, expected = (then, now) if _WRITTEN_BY_PROGRAMS.fullmatch(name) else (now, then)
        lines.append(f"null! as {given} satisfies {expected};")
    return lines


@pytest.mark.parametrize("entry", ENTRIES)
def test_todays_types_can_replace_the_released_ones(project: Path, entry: str) -> None:
    released = Path(shutil.copytree(released_package(), project / "released"))
    today = project / INSTALLED
    for file in released.rglob("*.d.ts"):
        # A program passes the objects of the package that it has installed, which may have more methods.
        text = file.read_text().replace("(api: WukongApi", f'(api: import("{today}/backend.js").WukongApi')
        text = re.sub(r"\((chat|client): (Chat|WukongClient)\b", rf'(\1: import("{today}/wukong-client.js").\2', text)
        # The changelog tells programs to remove these.
        text = re.sub(r"(?m)^ *(readonly )?(hideDeleted|deleteKeepsMessages)\??: .*;$", "", text)
        if file.parent.name == "elements":
            text = text.replace('"../wukong-client.js"', f'"{today}/wukong-client.js"')
        # Two packages cannot declare the same tags and events. The app uses them.
        file.write_text(re.sub(r"^declare global \{.*?^\}", "", text, flags=re.MULTILINE | re.DOTALL))
    names = exported_types(released / f"{entry}.d.ts")
    assert names
    if entry == "backend":
        names += exported_types(next(released.rglob("routes.d.ts")))
    lines = [
        f'import type * as Then from "./released/{entry}.js";',
        f'import type * as Now from "{today}/{entry}.js";',
        'import type { LostAny } from "./any.mjs";',
        *type_checks(names),
    ]
    shutil.copy(APPS / "any.mts", project)
    (project / "check.mts").write_text("\n".join(lines))
    compile_types(project, "check.mts")


@pytest.mark.parametrize(
    ("released_part", "scripts"),
    [
        ("page", ["package"]),
        ("nothing", ["backend", "package", "client"]),
        ("package", ["backend", "client", "files"]),
        ("server", ["client", "files"]),
        ("nothing", ["offline", "outbox", "mini-program"]),
        ("server", ["backend", "offline", "outbox"]),
        ("package", ["private-files"]),
        ("server", ["private-files"]),
        ("nothing", ["resuming-bot"]),
    ],
)
def test_the_tests_of_the_released_package_still_pass(project: Path, released_part: str, scripts: list[str]) -> None:
    """These tests use the options, the events and each call. All but the released part is today's."""
    commit = COMMITS[NEWEST]
    for name in files_of(commit, "tests/scenarios/js"):
        file = project / Path(name).relative_to("tests/scenarios/js")
        file.parent.mkdir(exist_ok=True)
        # Only the outdated tests use the packages of earlier releases.
        text = re.sub(r'import .* from "\./released-.*', "", text_of(commit, name))
        # The upgrade step for a program that reads the copy in a reply.
        file.write_text(text.replace("new WukongClient({ ...own,", "new WukongClient({ quoteCopy: true, ...own,"))
    files = file_settings(maxBytes="100KiB", dailyBytes="1MiB")
    own = {"slotCount": 3, "tokenSecret": SECRET, "userCalls": list(ALL_GRANTS), "files": files}
    if "private-files" in scripts:
        own = merged(own, {"files": {"access": "members"}})
    if "resuming-bot" in scripts:
        (project / "resuming_bot.mjs").write_text(text_of(commit, "examples/resuming_bot.mjs"))
    server = ServerProcess(project / "server", {"tokenAuthOn": True, "managerToken": TOKEN, "wukong": own})
    if released_part == "page":
        shutil.copy(released_package() / "wukong-client.js", project / INSTALLED)
    elif released_part == "package":
        install_release(project)
    elif released_part == "server":
        server.program = released_program(NEWEST)
    with started(server):
        variables = addresses([server]) | {"UNUSED_ADDRESS": f"127.0.0.1:{free_port()}", "WUKONG_WAYS": "connection"}
        if "mini-program" in scripts:
            blocks = blocks_of(text_of(commit, "docs/mini-programs.md"))
            [variables["PAGE"]] = (each.text for each in blocks if "pages/chat.js" in each.words)
        options = ["--test-reporter=tap", f"--test-skip-pattern={OUTDATED_TESTS}"]
        for script in scripts:
            output = run(project, "node", *options, f"{script}.test.mjs", **variables)
            assert re.search(r"^# pass [1-9]\d*\n# fail 0\n# cancelled 0\n# skipped 0$", output, re.MULTILINE)


def test_the_rules_of_the_released_handler_cover_threads(project: Path) -> None:
    shutil.copytree(Path(__file__).parents[1] / "scenarios/js", project, dirs_exist_ok=True)
    install_release(project)
    with started(server := ServerProcess(project / "server", {"managerToken": TOKEN, "wukong": {"slotCount": 2}})):
        options = ["--test-reporter=tap", "--test-name-pattern=the rules"]
        assert "\n# pass 1\n" in run(project, "node", *options, "threads.test.mjs", **addresses([server]))
