"""`wukong setup`: writes the files of a production server from its configuration."""

import os
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from wukong.cli.common.command import command
from wukong.cli.common.options import path
from wukong.cli.common.output import EXIT_USAGE, Result, confirm, format_count, warn
from wukong.util.printable import printable_lines

if TYPE_CHECKING:
    from wukong.cli.setup.plan import Plan
    from wukong.config import Config


class Part(StrEnum):
    SERVICE = "service"
    BACKUP = "backup"
    NGINX = "nginx"


@command
def setup(
    config_file: Annotated[
        Path | None,
        typer.Option(
            "--config",
            "-c",
            help="The server's configuration. Default: the installed service's, or /var/lib/wukong/wk.yaml.",
            metavar="FILE",
            parser=path,
        ),
    ] = None,
    only: Annotated[
        list[Part] | None, typer.Option(help="Write only this part: service, backup or nginx. Can be repeated.")
    ] = None,
    is_update: Annotated[
        bool, typer.Option("--update", help="Write only the units that this machine already has, as in an upgrade.")
    ] = False,
    backups: Annotated[
        Path | None,
        typer.Option(help="Directory of the backups. Default: the installed job's, or /backups.", parser=path),
    ] = None,
    backend: Annotated[
        str | None,
        typer.Option(help="Where nginx finds your back end. Default: at the webhook's port.", metavar="HOST:PORT"),
    ] = None,
    root: Annotated[
        Path, typer.Option(help="Write the files below this directory, to look at them or copy them.", parser=path)
    ] = Path("/"),
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the changes, and make none.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Change existing files without asking.")] = False,
    as_json: bool = False,
) -> Result:
    """Write the systemd service, the hourly backup job and the configuration of nginx for this machine. Run it as root.

    The host name, ports, directories and the job's token come from the configuration, so run the command again when
    you have changed them. It shows what differs in existing files, and asks before it changes any. It starts nothing,
    but prints the commands that do.

    In nginx's main file, it only raises the limits of connections and includes its own files, so other sites stay. In
    the job's settings, it only replaces the token and a URL of this machine.

    Example: wukong setup

    A further node of a cluster: wukong setup --only service
    """
    from wukong.cli.setup.plan import Plan
    from wukong.cli.setup.services import HOME, find_config_file
    from wukong.config import load_config
    from wukong.config.line_numbers import with_line_numbers
    from wukong.errors import ConfigError

    plan, parts = Plan(root), set(only or Part)
    if plan.is_for_this_machine and not dry_run and os.geteuid() != 0:
        raise ValueError("only root can write the services: run this as root, or write the files elsewhere with --root")
    config_file = config_file.absolute() if config_file else find_config_file(plan)
    if is_update:
        parts &= _installed_units(plan)
    # The service has none of this shell's variables. A bucket's keys only have to exist, and are written nowhere.
    environ = {name: value for name, value in os.environ.items() if name.startswith("AWS_")} | {"HOME": str(HOME)}
    # A machine that only takes backups has no configuration.
    needs_config = not is_update or Part.SERVICE in parts
    try:
        config = load_config(config_file, environ, local_defaults=False)[0] if needs_config else None
    except ConfigError as error:
        faults = with_line_numbers(error.errors, config_file)
        for fault in faults:
            warn(fault)
        return Result({"faults": faults}, "", EXIT_USAGE)

    if config is not None and Part.SERVICE in parts:
        _add_service(plan, config, config_file, is_update=is_update)
    if Part.BACKUP in parts and (only or is_update or not (config and config.cluster.is_front)):
        _add_backup_job(plan, None if is_update else config, backups)
    if config is not None and Part.NGINX in parts:
        _add_proxy(plan, config, backend, is_requested=bool(only))

    differences = [change.difference for change in plan.changes if change.difference]
    if not as_json:
        for difference in differences:
            typer.echo(f"{printable_lines(difference.expandtabs(4))}\n")
    if not dry_run:
        if differences and not yes:
            confirm(f"Make these changes to {format_count(len(differences), 'existing path')}?", as_json=as_json)
        plan.apply()
    return _report(plan, differences, dry_run=dry_run)


def _installed_units(plan: "Plan") -> set[Part]:
    from wukong.cli.setup.services import BACKUP_UNIT, SERVER_UNIT

    units = {Part.SERVICE: SERVER_UNIT, Part.BACKUP: BACKUP_UNIT}
    if not (parts := {part for part, unit in units.items() if plan.locate(unit).exists()}):
        plan.notes.append(f"{plan.locate(SERVER_UNIT.parent)} has no unit of Wukong to update")
    return parts


def _add_service(plan: "Plan", config: "Config", config_file: Path, *, is_update: bool) -> None:
    from wukong.cli.setup import services

    plan.add_file(services.SERVER_UNIT, services.render_server_unit(config, config_file))
    if not is_update:
        for directory in services.server_directories(config).values():
            plan.add_directory(directory)


def _add_backup_job(plan: "Plan", config: "Config | None", backups: Path | None) -> None:
    """Add the job's units, and with a configuration also its settings and its directory."""
    from wukong.cli.setup import services
    from wukong.cli.setup.template import render

    backups = backups.absolute() if backups else services.find_backups(plan)
    plan.add_file(services.BACKUP_UNIT, services.render_backup_unit(backups))
    plan.add_file(services.BACKUP_TIMER, render(services.BACKUP_TIMER.name))
    if config is not None:
        settings = services.update_backup_settings(config, plan.read(services.BACKUP_SETTINGS) or "")
        plan.add_file(services.BACKUP_SETTINGS, settings, is_private=True)
        plan.add_directory(backups)


def _add_proxy(plan: "Plan", config: "Config", backend: str | None, *, is_requested: bool) -> None:
    from wukong.cli.setup import nginx

    if (url := nginx.find_site_url(config)) is None:
        obstacle = "external.wsAddr is no wss:// URL, such as wss://im.example.com/ws"
    elif plan.is_for_this_machine and not nginx.DIRECTORY.exists():
        obstacle = "it is not installed; on Debian: apt install nginx libnginx-mod-stream"
    else:
        nginx.add_nginx(plan, config, url, backend)
        return
    if is_requested:
        raise ValueError(f"cannot configure nginx, because {obstacle}")
    plan.notes.append(f"nginx is left out, because {obstacle}")


def _next_commands(plan: "Plan") -> list[str]:
    from wukong.cli.setup import nginx, services

    is_new = {change.path: not change.difference for change in plan.changes}
    server, job, timer = (
        is_new.get(plan.locate(unit)) for unit in (services.SERVER_UNIT, services.BACKUP_UNIT, services.BACKUP_TIMER)
    )
    new_units = ["wukong"] * bool(server) + ["wukong-backup.timer"] * bool(timer)
    # A new token or port in the job's settings is one that the server has yet to read.
    has_new_settings = is_new.get(plan.locate(services.BACKUP_SETTINGS)) is False
    is_needed = {
        "systemctl daemon-reload": False in (server, job, timer),
        f"systemctl enable --now {' '.join(new_units)}": bool(new_units),
        "systemctl restart wukong": server is False or (server is None and has_new_settings),
        "systemctl start wukong-backup": bool(job),
        "systemctl reload-or-restart nginx": any(each.is_relative_to(plan.locate(nginx.DIRECTORY)) for each in is_new),
    }
    return [text for text, needed in is_needed.items() if needed]


def _report(plan: "Plan", differences: list[str], *, dry_run: bool) -> Result:
    commands = _next_commands(plan) if plan.is_for_this_machine and not dry_run else []
    prefix = "would be " if dry_run else ""
    lines = [f"{change.path}: {prefix}{'changed' if change.difference else 'created'}" for change in plan.changes]
    lines += [f"{each}: up to date" for each in plan.unchanged]
    lines += [f"note: {note}" for note in plan.notes]
    lines += [f"next: {text}" for text in commands]
    value = {
        "changed": [str(change.path) for change in plan.changes],
        "unchanged": list(map(str, plan.unchanged)),
        "differences": differences,
        "notes": plan.notes,
        "next": commands,
    }
    return Result(value, "\n".join(lines))
