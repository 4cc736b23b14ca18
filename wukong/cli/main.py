"""Entry point of the `wukong` command.

Only the module of the called command is imported, because building the options of all commands takes longer than most
commands run. For the same reason commands import large modules in their functions.
"""

import inspect
import os
import sys
from importlib import import_module
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from wukong.cli.common import wukongim_args
from wukong.cli.common.command import command
from wukong.cli.common.help import Command, Group, placeholder
from wukong.cli.common.output import EXIT_USAGE, Result, warn, warn_of_invisible_characters

COMMAND_GROUPS: Final = {
    "Start": {
        "serve": "serve:serve",
        "console": "console:console",
        "config": "config:app",
        "setup": "setup.command:setup",
        "context": "context:app",
        "completion": "completion:completion",
        "version": "main:version",
    },
    "Chat": {
        "chat": "chat.command:chat",
        "send": "send:send",
        "history": "history:history",
        "search": "search:search",
        "tail": "history:tail",
        "channel": "channel:app",
        "bot": "bot:app",
    },
    "Inspect": {
        "explain": "explain:explain",
        "doctor": "doctor.command:doctor",
        "top": "top.command:top",
        "webhook": "webhook:app",
        "backlog": "backlog:app",
    },
    "Operate": {
        "cluster": "cluster.commands:app",
        "user": "user:user",
        "moderate": "moderate:app",
        "backup": "backup.command:app",
        "restore": "backup.restore:restore",
        "files": "files.command:app",
        "retention": "retention:app",
        "erase": "retention:erase",
        "purge": "purge:purge",
        "import": "imports.command:import_data",
    },
    "Measure": {
        "bench": "bench.command:app",
        "demo": "demo.command:demo",
    },
}
COMMANDS: Final = {name: target for commands in COMMAND_GROUPS.values() for name, target in commands.items()}
# The placeholders of the arguments and options whose values are uids or channel ids.
_ID_PLACEHOLDERS: Final = ("UID", "OTHER", "CHANNEL")


def _print_version(is_requested: bool) -> None:
    if is_requested:
        from wukong import __version__

        typer.echo(__version__)
        raise typer.Exit


def _options(
    version: Annotated[
        bool, typer.Option("--version", help="Print the version.", is_eager=True, callback=_print_version)
    ] = False,
) -> None:
    """Declare the options of `wukong` itself, which precede the command: --version."""


class _IdCheckingCommand(Command):
    def invoke(self, ctx: Any) -> Any:  # any: typer's own
        """Run the command, after a warning for each uid or channel id that only looks like the intended id."""
        for parameter in self.params:
            if placeholder(parameter).strip("[].") in _ID_PLACEHOLDERS and (value := ctx.params[parameter.name]):
                warn_of_invisible_characters([value] if isinstance(value, str) else value)
        return super().invoke(ctx)


class _Commands(Group):
    def list_commands(self, ctx: Any) -> list[str]:  # any: typer's own
        """Keep the order of COMMAND_GROUPS. Typer would list the commands with subcommands last."""
        return [name for name in COMMANDS if name in self.commands]

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:  # any: typer's own
        """Look up a command; for an unknown one like `wukong status`, suggest `wukong cluster status`."""
        name = args[0]
        groups = [group for group, item in self.commands.items() if name in getattr(item, "commands", ())]
        if groups and name not in self.commands:
            ctx.fail(f"No such command {name!r}; try " + ", ".join(f"`wukong {group} {name}`" for group in groups))
        return super().resolve_command(ctx, args)


def build_app(*names: str) -> typer.Typer:
    """Build the Typer app with the named commands: the called one alone, or all for general help and completion.

    The other commands' modules are not imported.
    """
    cli = typer.Typer(
        cls=_Commands,
        no_args_is_help=True,
        add_completion=True,
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"]},
        help="Run and manage Wukong, an instant messaging server. For examples, run `wukong COMMAND --help`.",
    )
    # With a callback, typer keeps the name of a command that is the only one.
    cli.callback()(_options)
    headings = {name: heading for heading, commands in COMMAND_GROUPS.items() for name in commands}
    for name in names:
        module, _, attribute = COMMANDS[name].partition(":")
        command_or_app = getattr(import_module(f"wukong.cli.{module}"), attribute)
        if isinstance(command_or_app, typer.Typer):
            cli.add_typer(command_or_app, name=name, rich_help_panel=headings[name])
        else:
            cli.command(name, rich_help_panel=headings[name])(command_or_app)
    _prepare_help(cli)
    return cli


def _prepare_help(parent: typer.Typer) -> None:
    """Set our command classes, and join the lines of each help paragraph, so that Typer wraps them as a whole."""
    if not isinstance(parent.info.cls, type):
        parent.info.cls = Group
    for group in parent.registered_groups:
        assert group.typer_instance is not None
        _prepare_help(group.typer_instance)
    for registered in parent.registered_commands:
        registered.cls = _IdCheckingCommand
        paragraphs = inspect.cleandoc(registered.callback.__doc__ or "").split("\n\n")
        registered.help = "\n\n".join(paragraph.replace("\n", " ") for paragraph in paragraphs)


@command
def version() -> Result:
    """Print the version.

    Example: wukong version
    """
    from wukong import __version__

    return Result({"version": __version__, "codec": "plain"}, __version__)


def _accept_wukongim_arguments() -> None:
    try:
        sys.argv[1:], environ = wukongim_args.translate_arguments(sys.argv[1:], os.environ)
    except ValueError as error:
        warn(str(error))
        sys.exit(EXIT_USAGE)
    os.environ.update(environ)


if TYPE_CHECKING:
    app: typer.Typer
else:

    def __getattr__(name: str) -> typer.Typer:
        """Build the Typer app with all commands whenever `app` is imported, as tests do; `main` does not use it."""
        if name == "app":
            return build_app(*COMMANDS)
        raise AttributeError(name)


def main() -> None:
    if len(sys.argv) > 1 and wukongim_args.is_wukongim_option(sys.argv[1]):
        _accept_wukongim_arguments()
    name = sys.argv[1] if len(sys.argv) > 1 else ""
    is_completing = any(variable.startswith("_WUKONG") for variable in os.environ)
    if name in COMMANDS and not is_completing:
        from wukong.cli.common.contexts import apply_current_context

        apply_current_context(name, sys.argv[2:], os.environ)
    command_name = "version" if name == "--version" else name
    build_app(*([command_name] if command_name in COMMANDS and not is_completing else COMMANDS))()
