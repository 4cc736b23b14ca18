"""The command group `wukong files`."""

from pathlib import Path
from typing import Annotated, Final

import typer

from wukong.cli.common.command import FailoverClient, api_command
from wukong.cli.common.options import Yes, path
from wukong.cli.common.output import EXIT_REFUSED, Result, confirm, format_count, warn
from wukong.cli.common.progress import progress
from wukong.cli.files.access import access, describe_access, replace_secret
from wukong.cli.files.check import check
from wukong.cli.files.server import FILES_OFF, NOT_PROBED, OWNED, read_status, require_files
from wukong.cli.files.uploaders import uploaders
from wukong.errors import WukongError
from wukong.util.printable import printable

app = typer.Typer(no_args_is_help=True, help="Manage uploaded files and the file store.")

_STATE_NOTES: Final = {
    "live": "in messages",
    "reserved": "upload not started",
    "receiving": "upload in progress or interrupted",
    "unsent": "uploaded, but not sent in a message",
    "released": "of recalled, edited or deleted messages; kept for wukong.files.keepDeleted",
    "erased": "waiting to be deleted",
    "deleting": "",
}
_ADOPTION_TIMEOUT_S: Final = 120.0
_DELETION_TIMEOUT_S: Final = 60.0
"""After a crash, a node checks for a clone before it deletes a file."""
_AFTER_ADOPTION: Final = {
    "restored": (
        "this cluster will delete files there according to its own messages, and the current owner will lose the "
        "file store. "
        "Never do this in a rehearsal"
    ),
    "moving": "this cancels the move, so uploads and deletions resume in this file store. Make sure that no node "
    "uses the other file store, and empty it only after `wukong files check --verify` has succeeded",
    "moved": "files that were uploaded to the new file store will be missing. Make sure that no node uses that file "
    "store, and keep it until `wukong files check --verify` succeeds, because it may have their only copies",
    "no_owner": "this abandons the cluster's previous file store, so files that exist only there will be missing",
}
_AFTER_MOVE: Final = """\
Next:
1. Restart the nodes one by one with the new wukong.files settings. Uploads resume after the last restart.
2. Run `wukong files check --verify`.
3. Empty {source}, but only if that check has succeeded.
   Wukong no longer manages it, so files that you erase later would survive there."""


@app.command()
@api_command
async def status(admin: FailoverClient) -> Result:
    """Test the file store, and show its problems and the number of files.

    If the cluster owns the file store, the node writes, reads, lists and deletes a small test object, called the probe.

    The exit status is 1 if the probe fails, uploads or downloads fail, or a clone of the server uses the same file
    store.

    Example: wukong files status
    """
    from wukong.api.monitoring.problem import format_duration
    from wukong.util.metrics import format_bytes

    found = await read_status(admin, with_new_probe=True)
    lines = [FILES_OFF] if found.store == "off" else [f"{found.store}: {found.location}", f"URL prefix: {found.url}"]
    for state, note in _STATE_NOTES.items():
        if (total := found.totals.get(state)) and (total.files or (state == "live" and found.store != "off")):
            amount = f"{format_count(total.files, 'file')}, {format_bytes(total.bytes)}"
            lines.append(f"{state}: {amount} ({note})" if note else f"{state}: {amount}")
    if found.store != "off":
        lines.append(describe_access(found.access))
    if found.overdue_s:
        lines.append(f"overdue: a deletion has been due for {format_duration(found.overdue_s)}")
    if found.conflict:
        lines.append(f"no deletions: {found.conflict}")
    if found.problem and found.detail != found.conflict:
        lines.append(f"{'no uploads' if found.owner_problem else 'failing'}: {found.detail}")
    elif found.store != "off" and not found.problem:
        lines.append("probe: written, read, listed and deleted" if found.probe else f"not checked: {NOT_PROBED}")
    if found.probe and found.probe.warning:
        lines.append(f"versions: {found.probe.warning}")
    return Result(found, "\n".join(map(printable, lines)), EXIT_REFUSED if found.problem else 0)


app.command()(access)
app.command("replace-secret")(replace_secret)
app.command()(check)
app.command()(uploaders)


@app.command()
@api_command
async def delete(
    admin: FailoverClient,
    as_json: bool,
    url: Annotated[str, typer.Argument(help="The file's URL or id.", metavar="URL")],
    yes: Yes = False,
) -> Result:
    """Delete a file immediately, even if its message has been reported.

    The message remains, but the file's URL returns 404. The thumbnail of a picture or video is a separate file, so
    also delete the URL in the message's `cover` field.

    The exit status is 1 if the bucket keeps the file as an old version.

    Example: wukong files delete https://chat.example.com/wukong-files/ID/menu.png
    """
    from wukong.client import ApiRefused

    probe = (await require_files(admin)).probe
    if not yes:
        confirm("Delete this file permanently?", as_json=as_json)
    admin.timeout_s = max(admin.timeout_s, _DELETION_TIMEOUT_S)
    try:
        await admin.delete_file(url)
    except ApiRefused as error:
        if error.code != "file_not_found":
            raise
        return Result(
            {"deleted": False}, "this cluster has no such file: it has already been deleted, or the id is wrong"
        )
    if probe is None or not probe.versions:
        return Result({"deleted": True}, "file deleted; existing backups keep it")
    text = f"the file is no longer served, but {printable(probe.warning)}. Existing backups keep it too"
    return Result({"deleted": True, "versions": probe.versions}, text, EXIT_REFUSED if probe.versions == "kept" else 0)


@app.command()
@api_command
async def adopt(
    admin: FailoverClient,
    as_json: bool,
    force: Annotated[
        bool, typer.Option("--force", help="Also adopt a file store that has no owner, or whose files were moved away.")
    ] = False,
    yes: Yes = False,
) -> Result:
    """Make this cluster the owner of its file store, after a restore or to cancel a move.

    After a restore, the command waits 20 seconds to make sure that no running cluster still uses the file store.

    Example: wukong files adopt
    """
    found = await require_files(admin)
    place = printable(found.location)
    if found.problem in OWNED:
        return Result({"adopted": False, "location": found.location}, f"this cluster already owns {place}")
    consequence = _AFTER_ADOPTION.get("no_owner" if found.problem == "unclaimed" else found.problem)
    if consequence is None or not (force or found.problem in ("restored", "moving")):
        refusal = WukongError(found.detail)
        if consequence is not None:
            refusal.add_note(f"--force adopts it anyway; {consequence}")
        raise refusal
    warn(consequence)
    if not yes:
        confirm(f"Adopt {place}?", as_json=as_json)
    admin.timeout_s = _ADOPTION_TIMEOUT_S
    with progress() as report:
        report("waiting 20 s in case the owner is still running" if found.problem == "restored" else "adopting")
        await admin.change("/file/adopt", {"force": force})
    text = f"this cluster now owns {place}; `wukong files check` lists missing and extra files"
    return Result({"adopted": True, "location": found.location}, text)


@app.command()
@api_command
async def move(
    admin: FailoverClient,
    as_json: bool,
    to: Annotated[
        Path,
        typer.Option(
            "--to", help="A configuration file that specifies the new file store.", parser=path, metavar="FILE"
        ),
    ],
    config: Annotated[
        Path | None,
        typer.Option(
            "--config", "-c", help="The configuration file that the node currently uses.", parser=path, metavar="FILE"
        ),
    ] = None,
    yes: Yes = False,
) -> Result:
    """Move all files to another directory or bucket while the cluster is running.

    The new file store must be empty. The command copies and verifies the files, pauses uploads and deletions, copies
    the remaining files, and makes the cluster the owner of the new file store. Uploads resume once you have restarted
    all nodes with the new configuration. Nothing is deleted from the old file store. If the command is interrupted,
    run it again.

    Run it as the server's user, on a machine that can access both file stores. WK_ environment variables apply to both
    configurations, so specify the new file store in the --to file. Omit --config if the server has no configuration
    file.

    The exit status is 1 if the move is incomplete, or if files were already missing or damaged in the old file store.

    Example: wukong files move --config wk.yaml --to wk-new.yaml
    """
    from wukong.cli.files.move import Move
    from wukong.cli.files.stores import open_stores
    from wukong.util.metrics import format_bytes

    found = await require_files(admin)
    if found.conflict:
        raise WukongError(f"nothing was moved: {found.conflict}")
    if found.problem == "no_owner":
        raise WukongError(
            f"the node's file store {printable(found.location)} does not contain the cluster's files; check that it is "
            "mounted. If you have already configured the nodes with the new file store, restart them with the old one: "
            "until the move has ended, only the --to file may specify the new file store"
        )
    async with open_stores(config, to) as (source, target):
        old, new = printable(source.location), printable(target.location)

        def ask() -> None:
            if not yes:
                confirm(f"Move the files from {old} to {new}? Each node needs a restart afterwards.", as_json=as_json)

        outcome = await Move(admin, found, source, target).run(ask)
    amount = f"{format_count(outcome.files, 'file')} ({format_bytes(outcome.size_bytes)})"
    lines = [f"{new} is now the cluster's file store, with {amount}"]
    if outcome.was_complete:
        lines = [f"the files have already been moved to {new}"]
    if outcome.missing:
        lines.append(f"the old file store was missing {format_count(outcome.missing, 'file')}; step 2 lists them")
    if outcome.damaged:
        damaged = format_count(outcome.damaged, "damaged file")
        lines.append(f"{damaged} copied unchanged; to repair the damage, add --repair BACKUPS in step 2")
    lines.append(_AFTER_MOVE.format(source=old))
    value = {"from": source.location, "to": target.location, **outcome._asdict()}
    return Result(value, "\n".join(lines), EXIT_REFUSED if outcome.missing or outcome.damaged else 0)
