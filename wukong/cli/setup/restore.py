"""`wukong setup --restore`: recovers a single server from its backups, without starting it.

This module is root's part. It trusts nothing that comes from the child process: docs/design/setup.md.
"""

import os
import pwd
import re
import shutil
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import NoneType
from typing import Final

import typer

from wukong.backup.times import format_time
from wukong.cli.backup import saved_settings
from wukong.cli.common.output import EXIT_REFUSED, Result, confirm, format_count, is_interactive, warn, with_details
from wukong.cli.setup import restore_advice, services
from wukong.cli.setup.child import Child
from wukong.cli.setup.plan import USER, Plan, find_user
from wukong.cli.setup.restore_data import DataRestore, write_settings
from wukong.cli.setup.restore_fetch import Found, fetch_backups, find_newest
from wukong.cli.setup.restore_refusals import check_machine, check_overrides, check_single_server, check_unsaved_files
from wukong.cli.setup.template import render
from wukong.config import Config, load_config
from wukong.errors import ConfigError
from wukong.limits import MINUTE_MS
from wukong.util.printable import printable_lines
from wukong.util.scratch import scratch_directory

_SYSTEM_FILE: Final = re.compile(
    "|".join(
        [
            *map(re.escape, saved_settings.NGINX_FILES),
            *(rf"{re.escape(folder)}/[^/.\0][^/\0]*\.conf" for folder in saved_settings.OVERRIDE_FOLDERS),
        ]
    )
)


def restore_site(
    root: Path, backup_env: Path, given_config: Path | None, backups: Path | None, *, yes: bool, as_json: bool
) -> Result:
    """The arguments are the command's options."""
    root = root.absolute()
    user = _choose_user(Plan(root))
    base, directories, units = Plan(root, user), Plan(root, user), Plan(root, user)
    check_machine(base)
    child = Child(user, base.locate(services.HOME))
    job_settings = services.with_unix_line_ends(os.fsdecode(child.read(backup_env)))
    backups = backups.absolute() if backups else services.find_backups(base)
    units.add_file(services.BACKUP_UNIT, services.render_backup_unit(backups))
    units.add_file(services.BACKUP_TIMER, render(services.BACKUP_TIMER.name))
    for directory in (services.HOME, backups):
        base.add_directory(directory)
    base.apply()
    for note in base.notes:
        warn(note)

    found = child.run(partial(find_newest, job_settings, base.locate(backups)), Found)
    system_files = {name: content for name, content in found.settings.items() if _SYSTEM_FILE.fullmatch(name)}
    check_overrides(system_files, "the saved")
    check_unsaved_files(found.settings)
    name, content = _choose_config(child, found, given_config)
    config, config_file = _load(name, content), services.HOME / name
    check_single_server(config)
    units.add_file(services.SERVER_UNIT, services.render_server_unit(config, config_file))
    units.add_file(
        services.BACKUP_SETTINGS, services.update_backup_settings(config, config_file, job_settings), is_private=True
    )
    for key, directory in services.server_directories(config).items():
        directories.add_directory(directory, key)
    data = DataRestore(base, config, base.locate(backups))
    child.run(data.check_target, NoneType)

    if found.snapshot:
        typer.echo(f"Fetching the backups into {base.locate(backups)} ...", err=True)
        child.run(partial(fetch_backups, job_settings, base.locate(backups), found.snapshot), NoneType)
    else:
        warn(f"the job's settings specify no repository, so only the backups in {base.locate(backups)} are used")
    identity, restore_plan = child.run(data.describe, tuple[str, str])
    lacking = restore_advice.list_lacking(base, config, found.settings)
    lines = [restore_plan, _describe_settings(found, given_config), *lacking, ""]
    lines += [change.difference for change in (*directories.changes, *units.changes) if change.difference]
    typer.echo(printable_lines("\n".join(lines).expandtabs(4)), err=as_json)
    if found.snapshot and not yes:
        warn(f"the fetched backups stay in {base.locate(backups)}, even if you don't continue")
    directories.confirm_unusual_directories(can_ask=is_interactive() and not yes and not as_json)
    if not yes:
        confirm(f"Restore this backup into {data.data_dir}?", as_json=as_json)

    directories.apply()
    typer.echo("Restoring the messages and files ...", err=True)
    missing_files = child.run(partial(data.restore, identity), str)
    written = child.run(partial(write_settings, base.locate(config_file), content, config), list[str])
    if system_files:
        _keep_for_comparison(Plan(root), system_files)
    # The units come last, so that nothing can start a server without its data.
    units.apply()
    written += [str(change.path) for change in units.changes]
    notes, steps = restore_advice.list_next_steps(base, config, sorted(system_files), missing_files)
    lines = [f"Restored: {each}" for each in (data.data_dir, data.files_dir) if each]
    lines += [
        *(f"Written: {each}" for each in written),
        "",
        *(f"note: {each}" for each in directories.notes),
        *notes,
        "",
        "Next steps:",
        *map(str, steps),
    ]
    value = {"plan": restore_plan, "written": written, "lacking": lacking, "missing_files": missing_files}
    value |= {"notes": notes, "next": [command for step in steps for command in step.commands]}
    return Result(value, "\n".join(lines), EXIT_REFUSED if missing_files else 0)


def _choose_user(plan: Plan) -> pwd.struct_passwd | None:
    """Return the user of the child process; None if there is no root to protect, or nobody to protect it from."""
    if plan.is_for_this_machine:
        return find_user()
    if os.geteuid():
        return None
    with suppress(FileNotFoundError, KeyError):
        if owner := plan.locate(services.HOME).stat().st_uid:
            return pwd.getpwuid(owner)
    with suppress(KeyError):
        return pwd.getpwnam(USER)
    return None


def _choose_config(child: Child, found: Found, given: Path | None) -> tuple[str, bytes]:
    if given:
        return saved_settings.name_config(given), child.read(given)
    for name in (saved_settings.YAML_CONFIG, saved_settings.TOML_CONFIG):
        if name in found.settings:
            return name, found.settings[name]
    reason = "the repository contains no settings" if found.snapshot else "the job's settings specify no repository"
    raise ValueError(f"{reason}; pass your own copy of wk.yaml with --config")


def _load(name: str, content: bytes) -> Config:
    with scratch_directory("settings") as folder:
        (file := Path(folder, name)).write_bytes(content)
        # A bucket is refused later, so its keys only have to exist.
        environ = {"HOME": str(services.HOME), "AWS_ACCESS_KEY_ID": "-", "AWS_SECRET_ACCESS_KEY": "-"}
        try:
            return load_config(file, environ, local_defaults=False, reads_key_files=False)[0]
        except ConfigError as error:
            failure = ValueError(
                f"{name} cannot be used on this machine. Fix the cause below, or pass a corrected file with --config. "
                "`restic dump --tag wukong-settings latest wk.yaml` prints the saved file"
            )
            raise with_details(failure, "\n".join(error.errors).replace(str(file), name)) from None


def _describe_settings(found: Found, given: Path | None) -> str:
    if given:
        return f"Settings: {given}."
    hours, minutes = divmod(max(0, int(time.time() * 1000) - found.settings_at_ms) // MINUTE_MS, 60)
    age = f"{format_count(hours, 'hour')} and " * bool(hours) + format_count(minutes, "minute")
    return f"Settings: saved {age} ago, at {format_time(found.settings_at_ms)}. Later changes to them are lost."


def _keep_for_comparison(plan: Plan, files: dict[str, bytes]) -> None:
    """Put the files into root's folder. Installed unread, they would let the job's user run programs as root."""
    plan.locate(restore_advice.SAVED_FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
    # An earlier run, such as a rehearsal, may have saved an override that the site has removed since.
    shutil.rmtree(plan.locate(restore_advice.SAVED_FOLDER / "etc"), ignore_errors=True)
    for name, content in files.items():
        plan.add_file(restore_advice.SAVED_FOLDER / name, content.decode(errors="surrogateescape"))
    plan.apply()
