"""Parser for documentation pages (headings, links, code blocks), and a sandbox that runs their blocks.

The words behind a block's language say what a test does with it. Blocks of a page are run in order, in one folder:

    run          run it; it has to succeed
    serve        end what was started before, start it, and wait for the lines of the `text` block behind it
    serve beside the same, and what was started before goes on
    save NAME    write it into the folder under this name

The line `<!-- serve -->`, which readers don't see, stands for a `serve` block with `scripts/serve`.

A `text` block behind a block that is run holds lines of its output, in order; … stands for anything. The ports of the
defaults, 5001 to 5499 on 127.0.0.1, are moved to free ones, in blocks and in what is expected. A block with another
local address, such as localhost:5001, is refused: it would reach a server that is not the test's.
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
CHINESE_DOCS = DOCS / "zh"
DEFAULT_BASE_PORT = 5000
NPM_OFFLINE = {"npm_config_offline": "true", "npm_config_audit": "false", "npm_config_update_notifier": "false"}

_PORT = re.compile(r"(127\.0\.0\.1:|\bport=|--port )(5[0-4]\d\d)\b")
_LOCAL_ADDRESS = re.compile(r"(?:\blocalhost|\b127(?:\.\d+){3}|\b0\.0\.0\.0|\[::1?\]):\d+", re.IGNORECASE)
_RUN_TIMEOUT_S = 90.0
_READY_TIMEOUT_S = 60.0
_STOP_TIMEOUT_S = 20.0
_POLL_S = 0.02
_FENCE = re.compile(r"^```(\w*)[ ]*(.*)$")
_RUNS = {"run", "serve"}
_HIDDEN_SERVER = "<!-- serve -->"


class PageFailed(AssertionError):
    """A block failed, or its output differs from the page."""


class Block(NamedTuple):
    """A code block. words: those after the language. line: of the opening fence, from 1. output: the expected lines."""

    language: str
    words: tuple[str, ...]
    text: str
    line: int
    output: tuple[str, ...] = ()

    @property
    def is_run(self) -> bool:
        return bool(self.words) and self.words[0] in _RUNS


def english_of(page: Path) -> Path:
    """Return the English original of a page, which is the page itself unless it is Chinese."""
    return DOCS / page.name if page.parent == CHINESE_DOCS else page.with_name(page.name.replace("_CN", ""))


def chinese_of(page: Path) -> Path:
    return CHINESE_DOCS / page.name if page.parent == DOCS else page.with_name(f"{page.stem}_CN.md")


def blocks_of(page: str) -> list[Block]:
    found: list[Block] = []
    opened: tuple[str, tuple[str, ...], int] | None = None
    lines: list[str] = []
    for number, line in enumerate(page.splitlines(), 1):
        fence = _FENCE.match(line)
        if opened is None and fence:
            opened, lines = (fence[1], tuple(fence[2].split()), number), []
        elif opened is not None and line == "```":
            language, words, began = opened
            found.append(Block(language, words, "\n".join(lines) + "\n", began))
            opened = None
        elif opened is not None:
            lines.append(line)
        elif line == _HIDDEN_SERVER:
            found += [Block("sh", ("serve",), "scripts/serve\n", number), Block("text", (), "ready:\n", number)]
    with_output: list[Block] = []
    for block in found:
        if block.language == "text" and with_output and with_output[-1].is_run:
            with_output[-1] = with_output[-1]._replace(output=tuple(block.text.splitlines()))
        else:
            with_output.append(block)
    return with_output


def prose_of(page: str) -> str:
    """The page without its blocks."""
    return re.sub(r"^```.*?^```$", "", page, flags=re.MULTILINE | re.DOTALL)


def headings_of(page: str) -> list[tuple[int, str]]:
    """(level, text) of every heading."""
    found = re.findall(r"^(#{1,6}) +(.*?) *$", prose_of(page), re.MULTILINE)
    return [(len(marks), text) for marks, text in found]


def anchor_of(heading: str) -> str:
    """Return a heading's anchor by GitHub's rule."""
    shown = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", heading).replace("`", "")
    return re.sub(r"[^\w\- ]", "", shown.lower()).replace(" ", "-")


def anchors_of(page: str) -> set[str]:
    """Return a page's anchors: those of headings, and `<a id="...">`."""
    seen: Counter[str] = Counter()
    found = set(re.findall(r'^<a id="([^"]+)"></a>$', prose_of(page), re.MULTILINE))
    for _, text in headings_of(page):
        slug = anchor_of(text)
        found.add(slug if not seen[slug] else f"{slug}-{seen[slug]}")
        seen[slug] += 1
    return found


def links_of(page: str) -> list[str]:
    """Targets of links as written; those of other sites are left out."""
    text = re.sub(r"`[^`\n]*`", "", prose_of(page))
    return [each for each in re.findall(r"\]\(([^)\s]+)\)", text) if not re.match(r"\w+:", each)]


def ports_of(page: str) -> set[int]:
    """Return the ports that a sandbox remaps: those on the page, and those of its own server."""
    return {5001, 5100, 5172, 5200, 5300, 5400, 5410, *(int(port) for _, port in _PORT.findall(page))}


def unmovable_addresses(text: str) -> list[str]:
    """Return the local addresses in a block that a sandbox cannot move to its own ports."""
    return [address for address in _LOCAL_ADDRESS.findall(text) if not _PORT.fullmatch(address)]


def contains_lines(lines: tuple[str, ...], output: str) -> bool:
    """Return whether the output has all lines, in this order. … matches anything within a line."""
    position = 0
    for line in lines:
        pattern = ".*?".join(map(re.escape, re.split("…|\\.\\.\\.", line.strip())))
        match = re.compile(pattern).search(output, position)
        if match is None:
            return False
        position = match.end()
    return True


class Sandbox:
    """A directory that resembles a fresh clone. Stops the processes that it has started."""

    def __init__(self, folder: Path, base_port: int) -> None:
        self.folder = folder
        self._base_port = base_port
        self._started: list[tuple[subprocess.Popen[bytes], Path]] = []
        self._assigned: list[str] = []
        self._count = 0
        self._populate()

    def _populate(self) -> None:
        listeners = {"HTTPADDR": "127.0.0.1:5001", "ADDR": "tcp://127.0.0.1:5100", "WSADDR": "ws://127.0.0.1:5200",
                     "MANAGER_ADDR": "127.0.0.1:5300", "DEMO_ADDR": "127.0.0.1:5172",
                     "WUKONG_FILES_ADDR": "127.0.0.1:5400", "CLUSTER_ADDR": "tcp://127.0.0.1:5410"}  # fmt: skip
        moved = " ".join(f"WK_{key}={self.moved(value)}" for key, value in listeners.items())
        python = shlex.quote(sys.executable)
        # The same program as in .venv/bin, with the sandbox's ports.
        wukong = f"""
            case "${{1:-}} ${{2:-}}" in
            serve\\ *) export {moved} ;;
            "cluster dev") set -- "$@" --base-port {self._base_port} ;;
            esac
            exec {python} -m wukong "$@"
        """
        self._script(self.folder / ".venv/bin/wukong", wukong)
        self._script(self.folder / ".venv/bin/python", f'exec {python} "$@"')
        for name in ("serve", "demo-missed-subscriber"):
            # The original script without its setup step, because the environment exists.
            text = (ROOT / "scripts" / name).read_text()
            prepared = re.sub(r"^source .*setup.*$", f"root={self.folder}", text, flags=re.MULTILINE)
            assert prepared != text
            self._script(self.folder / "scripts" / name, prepared)
        for name in ("examples", "sdk"):
            (self.folder / name).symlink_to(ROOT / name)
        # The result of `npm install wukongimjssdk`, and the WebSocket that Node has from version 22 on.
        packages = ROOT / "tests/compat/js/node_modules"
        (self.folder / "node_modules").mkdir()
        (self.folder / "node_modules/wukongimjssdk").symlink_to(packages / "wukongimjssdk-1.3")
        (self.folder / "node_modules/ws").symlink_to(packages / "ws")
        (self.folder / "start.mjs").write_text("globalThis.WebSocket ??= (await import('ws')).WebSocket\n")

    def _script(self, path: Path, text: str) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text if text.startswith("#!") else f"#!/usr/bin/env bash\nset -euo pipefail\n{text}\n")
        path.chmod(0o755)

    def moved(self, text: str) -> str:
        """Replace the default ports with those of this sandbox."""

        def move(match: re.Match[str]) -> str:
            return f"{match[1]}{int(match[2]) - DEFAULT_BASE_PORT + self._base_port}"

        return _PORT.sub(move, text)

    @property
    def _environment(self) -> dict[str, str]:
        return {
            **os.environ,
            "PATH": f"{self.folder / '.venv/bin'}:{os.environ['PATH']}",
            "PYTHONUNBUFFERED": "1",
            "COLUMNS": "120",
            **NPM_OFFLINE,
            "WUKONG_API": self.moved("http://127.0.0.1:5001"),
            "WUKONG_TCP": self.moved("127.0.0.1:5100"),
        }

    # -- blocks

    def do(self, block: Block) -> None:
        """Run, serve or save a block, according to its words. Raises PageFailed."""
        if block.words and (addresses := unmovable_addresses(block.text)):
            raise PageFailed(f"line {block.line}: write 127.0.0.1 with a port from 5001 to 5499, not {addresses[0]}")
        match block.words:
            case ("run",):
                self._run(block)
            case ("serve",):
                self.end()
                self._serve(block)
            case ("serve", "beside"):
                self._serve(block)
            case ("save", name):
                (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
                (self.folder / name).write_text(self.moved(block.text))
            case ():
                pass
            case _:
                raise PageFailed(f"line {block.line}: unknown words {' '.join(block.words)!r}")

    def _command(self, block: Block) -> list[str]:
        self._count += 1
        text = self.moved(block.text)
        if block.language == "sh":
            # Shell variables of a block stay set in later blocks of the page.
            before, self._assigned = self._assigned, self._assigned + re.findall(r"^\w+=\S*$", text, re.MULTILINE)
            return ["bash", "-euo", "pipefail", "-c", "\n".join([*before, text])]
        if block.language == "python":
            path = self.folder / f"block_{self._count}.py"
            path.write_text(text)
            return [sys.executable, str(path)]
        if block.language == "js":
            path = self.folder / f"block_{self._count}.mjs"
            path.write_text(text)
            return ["node", "--import", "./start.mjs", str(path)]
        raise PageFailed(f"line {block.line}: {block.language!r} cannot be run")

    def _run(self, block: Block) -> None:
        command = self._command(block)
        try:
            done = subprocess.run(
                command,
                cwd=self.folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=_RUN_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired as expired:
            output = (expired.output or b"").decode(errors="replace")
            raise PageFailed(f"line {block.line}: no end within {_RUN_TIMEOUT_S} s\n{output}") from None
        output = done.stdout.decode(errors="replace")
        if done.returncode != 0:
            raise PageFailed(f"line {block.line}: exit status {done.returncode}\n{output}\n{self.logs()}")
        self._compare(block, output)
        if "config init" in block.text:
            # The file tells clients a default port, as the address of files.
            for config in self.folder.glob("*.yaml"):
                config.write_text(self.moved(config.read_text()))

    def _serve(self, block: Block) -> None:
        command = self._command(block)
        log = self.folder / f"output-{self._count}"
        with log.open("wb") as output:
            process = subprocess.Popen(
                command,
                cwd=self.folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        self._started.append((process, log))
        deadline = time.monotonic() + _READY_TIMEOUT_S
        while not self._has_expected_output(block, log.read_text(errors="replace")):
            if process.poll() is not None or time.monotonic() > deadline:
                raise PageFailed(f"line {block.line}: it does not say what the page says\n{self.logs()}")
            time.sleep(_POLL_S)

    def _has_expected_output(self, block: Block, output: str) -> bool:
        return contains_lines(tuple(map(self.moved, block.output)), output)

    def _compare(self, block: Block, output: str) -> None:
        if not self._has_expected_output(block, output):
            wanted = "\n".join(map(self.moved, block.output))
            raise PageFailed(f"line {block.line}: the page says\n{wanted}\nand it says\n{output}")

    def logs(self) -> str:
        return "\n".join(f"--- {log.name}\n{log.read_text(errors='replace')[-4_000:]}" for _, log in self._started)

    def end(self) -> None:
        """Send SIGINT to all started processes, in reverse order."""
        while self._started:
            self.end_last()

    def end_last(self) -> None:
        """Send SIGINT to the process that was started last."""
        process, _ = self._started.pop()
        if process.poll() is None:
            process.send_signal(signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_STOP_TIMEOUT_S)
        # This also stops its remaining children.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def sandbox(folder: Path, base_port: int) -> Iterator[Sandbox]:
    made = Sandbox(folder, base_port)
    try:
        yield made
    finally:
        made.end()
