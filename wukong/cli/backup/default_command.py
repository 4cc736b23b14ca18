"""The default command of `wukong backup`, which tells a directory from a mistyped or guessed command."""

import os
from collections.abc import Sequence
from typing import Final

import typer

from wukong.cli.common.help import Group

_GUESSED_COMMANDS: Final = frozenset(
    [
        "add",
        "cancel",
        "check",
        "clean",
        "cleanup",
        "config",
        "copy",
        "create",
        "delete",
        "describe",
        "diff",
        "disable",
        "download",
        "du",
        "enable",
        "expire",
        "export",
        "fetch",
        "forget",
        "gc",
        "get",
        "health",
        "help",
        "history",
        "import",
        "info",
        "init",
        "inspect",
        "install",
        "list-all",
        "log",
        "logs",
        "ls",
        "make",
        "mount",
        "now",
        "plan",
        "progress",
        "purge",
        "recover",
        "remove",
        "repair",
        "report",
        "restore",
        "resume",
        "rm",
        "rotate",
        "run",
        "save",
        "schedule",
        "setup",
        "show",
        "size",
        "start",
        "stat",
        "state",
        "stats",
        "status",
        "stop",
        "summary",
        "sync",
        "upload",
        "validate",
        "version",
        "view",
    ]
)
_SIMILARITY: Final = 0.75


class BackupCommands(Group):
    """Command group whose default command is `take`: `wukong backup DIR` means `wukong backup take DIR`."""

    # typer exports a subclass of click's Context only.
    def parse_args(self, ctx: typer.Context, args: list[str]) -> list[str]:  # type: ignore[override]
        if args and args[0] not in {*self.commands, *ctx.help_option_names}:
            if (words := self._arguments(args)) and self._is_meant_as_command(words):
                word, names = words[0], ", ".join(self.commands)
                problem = "must come before the options" if word in self.commands else "is not a command"
                ctx.fail(
                    f"'{word}' {problem}. The commands are: {names}. To back up into a directory named {word}, write "
                    f"./{word}. To see the time of the last backup, run `wukong cluster status`"
                )
            args = ["take", *args]
        return super().parse_args(ctx, args)

    def _arguments(self, args: Sequence[str]) -> list[str]:
        """Return the words that are neither options of `take` nor their values."""
        options = (each for each in self.commands["take"].params if each.param_type_name == "option")
        with_value = {name for each in options if not getattr(each, "is_flag", False) for name in each.opts}
        pairs = zip(["", *args], args, strict=False)
        return [word for before, word in pairs if not word.startswith("-") and before not in with_value]

    def _is_meant_as_command(self, words: list[str]) -> bool:
        from difflib import get_close_matches

        word = words[0].lower()
        if not word.replace("-", "").isalpha() or os.path.isdir(words[0]):  # ignores errors: only a guess
            return False
        is_similar = get_close_matches(word, [*self.commands, "status"], cutoff=_SIMILARITY)
        return len(words) > 1 or word in _GUESSED_COMMANDS or bool(is_similar)
