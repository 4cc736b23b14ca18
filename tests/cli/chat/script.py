"""Fake terminal for tests of the chat command."""

import asyncio


class Script:
    """Fake terminal: the test supplies the typed lines, and reads the shown ones."""

    def __init__(self) -> None:
        self.prompt = ""
        self.shown: list[tuple[str, str]] = []
        self.lines: asyncio.Queue[str | None] = asyncio.Queue()
        self.changed = asyncio.Event()

    def show(self, line: str, style: str = "") -> None:
        self.shown.append((line, style))
        self.changed.set()

    async def read_line(self) -> str | None:
        return await self.lines.get()

    def enter(self, *lines: str | None) -> None:
        for line in lines:
            self.lines.put_nowait(line)

    async def until_shown(self, text: str) -> tuple[str, str]:
        while True:
            for line, style in self.shown:
                if text in line:
                    return line, style
            self.changed.clear()
            await self.changed.wait()
