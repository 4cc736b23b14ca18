"""Programs that were written for the released JavaScript package work with today's package and server."""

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
from tests.support.released import COMMITS, FORMATS, NEWEST, files_of, released_program, text_of
from tests.support.server import ServerProcess

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
INSTALLED = "node_modules/wukong-im-client"
APPS = Path(__file__).with_name("js_apps")
VERSIONS = list(COMMITS)[list(COMMITS).index("0.4") :]
"""The releases that have the package."""
ENTRIES = {"wukong-client": "0.4", "backend": "0.4", "elements": "0.7", "react": "0.7", "mini-program": "0.7"}
"""The files of the package that export types -> the first release that has each."""

_WRITTEN_BY_PROGRAMS = re.compile(
    r"\w*(Body|Options)|Login|Content|Backend|\w*Storage|PickedFile|UploadTarget|ProfileLoader|Grant|UserCallName"
    r"|Texts|MiniProgramApi"
)
"""Types whose values programs pass to the package. Programs receive the values of the other types."""

CORRECTIONS = {
    # Until 0.7, a failed message stayed `lastMessage` although later ones were stored.
    'chat.lastMessage.error.message, "the file': 'chat.messages.find((each) => each.error).error.message, "the file',
    "const { lastMessage, isMuted } = teamOf(client);": (
        "const { messages, isMuted } = teamOf(client), lastMessage = messages.at(-1);"
    ),
    # Until 0.8, a chat uploaded three files at once, and on a link that keeps breaking none of them arrived.
    'await until(() => bodies.includes("second"));': "",
}
"""Code in the tests of a release that expects a wrong result -> its replacement."""


def package_of(version: str) -> Path:
    return released_program(version) / "sdk/js"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A project that has installed today's package."""
    js_client.install()
    (tmp_path / "node_modules").symlink_to(js_client.HERE / "node_modules")
    shutil.copytree(PACKAGE, tmp_path / "project" / INSTALLED)
    return tmp_path / "project"


def install(project: Path, version: str) -> None:
    shutil.rmtree(project / INSTALLED)
    shutil.copytree(package_of(version), project / INSTALLED)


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
    install(project, NEWEST)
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


@pytest.mark.parametrize("version", VERSIONS)
def test_an_app_for_a_release_compiles_with_it_and_with_todays_package(project: Path, version: str) -> None:
    app = [shutil.copy(APPS / f"app-{version}.mts", project), "--types", "node", "--skipLibCheck"]
    strictest = ["--exactOptionalPropertyTypes", "--noUncheckedIndexedAccess"]
    compile_types(project, *app)
    compile_types(project, *app, *strictest)
    install(project, version)
    compile_types(project, *app, *strictest)


def test_the_apps_use_every_released_type_that_is_not_generated() -> None:
    imports = re.findall(r"import (?:type )?\{([^}]*)\}", "".join(each.read_text() for each in APPS.glob("app-*")))
    used = set(re.findall(r"\w+", " ".join(imports)))
    exported = {name for entry in ENTRIES for name in exported_types(package_of(NEWEST) / f"{entry}.d.ts")}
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


@pytest.mark.parametrize(
    ("version", "entry"),
    [(version, entry) for entry, first in ENTRIES.items() for version in VERSIONS[VERSIONS.index(first) :]],
)
def test_todays_types_can_replace_the_released_ones(project: Path, version: str, entry: str) -> None:
    released = Path(shutil.copytree(package_of(version), project / "released"))
    today = project / INSTALLED
    for file in released.rglob("*.d.ts"):
        # A program passes the objects of the package that it has installed, which may have more methods.
        text = file.read_text().replace("(api: WukongApi", f'(api: import("{today}/backend.js").WukongApi')
        text = re.sub(r"\((chat|client): (Chat|WukongClient)\b", rf'(\1: import("{today}/wukong-client.js").\2', text)
        if file.parent.name == "elements":
            text = text.replace('"../wukong-client.js"', f'"{today}/wukong-client.js"')
        # Two packages cannot declare the same tags and events. The apps use them.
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
    ("version", "released_part", "scripts"),
    [
        *((version, "page", ["package"]) for version in VERSIONS),
        ("0.4", "package", ["package"]),
        # These include the tests of 0.4, adapted to the more exact unread counts that the client has since 0.5.
        ("0.5", "nothing", ["backend", "package", "client"]),
        ("0.5", "package", ["backend", "client"]),
        ("0.5", "server", ["client"]),
        ("0.6", "nothing", ["backend", "package", "client"]),
        ("0.6", "package", ["backend", "client"]),
        ("0.6", "server", ["client"]),
        # This server has files, but no call `file_urls`.
        ("0.8", "server", ["files"]),
        # This server has private files, but sends no `key_version`.
        ("0.9", "server", ["private-files"]),
        ("0.10", "nothing", ["backend"]),
        (NEWEST, "nothing", ["backend", "package", "client"]),
        (NEWEST, "package", ["backend", "client", "files"]),
        (NEWEST, "server", ["client", "files"]),
        (NEWEST, "nothing", ["offline", "outbox", "mini-program"]),
        (NEWEST, "server", ["backend", "offline", "outbox"]),
        (NEWEST, "package", ["private-files"]),
        (NEWEST, "server", ["private-files"]),
        (NEWEST, "nothing", ["resuming-bot"]),
    ],
)
def test_the_tests_of_a_released_package_still_pass(
    project: Path, version: str, released_part: str, scripts: list[str]
) -> None:
    """These tests use the options, the events and each call. All but the released part is today's."""
    for name in files_of(COMMITS[version], "tests/scenarios/js"):
        file = project / Path(name).relative_to("tests/scenarios/js")
        file.parent.mkdir(exist_ok=True)
        text = text_of(COMMITS[version], name)
        for wrong, right in CORRECTIONS.items():
            text = text.replace(wrong, right)
        file.write_text(text)
    grants = ["read", "write", "pin", "members", "presence", "search"]
    if FORMATS[version] >= 10:
        grants += ["block", "report", "moderate"]
    own = {"slotCount": 3, "tokenSecret": SECRET, "userCalls": grants}
    if FORMATS[version] >= 12:
        own |= {"userCalls": [*grants, "upload"], "files": file_settings(maxBytes="100KiB", dailyBytes="1MiB")}
        for earlier in ("0.7", "0.8"):
            shutil.copytree(package_of(earlier), project / f"released-{earlier}")
    if "private-files" in scripts:
        own = merged(own, {"files": {"access": "members"}})
    if "resuming-bot" in scripts:
        (project / "resuming_bot.mjs").write_text(text_of(COMMITS[version], "examples/resuming_bot.mjs"))
    server = ServerProcess(project / "server", {"tokenAuthOn": True, "managerToken": TOKEN, "wukong": own})
    if released_part == "page":
        shutil.copy(package_of(version) / "wukong-client.js", project / INSTALLED)
    elif released_part == "package":
        install(project, version)
    elif released_part == "server":
        server.program = released_program(version)
    with started(server):
        variables = addresses([server]) | {"UNUSED_ADDRESS": f"127.0.0.1:{free_port()}", "WUKONG_WAYS": "connection"}
        if "mini-program" in scripts:
            blocks = blocks_of(text_of(COMMITS[version], "docs/mini-programs.md"))
            [variables["PAGE"]] = (each.text for each in blocks if "pages/chat.js" in each.words)
        for script in scripts:
            output = run(project, "node", "--test-reporter=tap", f"{script}.test.mjs", **variables)
            assert re.search(r"^# pass [1-9]\d*\n# fail 0\n# cancelled 0\n# skipped 0$", output, re.MULTILINE)
