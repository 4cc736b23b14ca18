"""`wukong files check`: compares the store with the cluster's files."""

from typing import Annotated, Final

import msgspec
import typer

from wukong.cli.common.command import FailoverClient, api_command
from wukong.cli.common.options import Yes, channel_name
from wukong.cli.common.output import EXIT_REFUSED, Result, confirm, format_count, warn
from wukong.cli.files.counting import counting_files
from wukong.cli.files.server import OWNED, ListedFile, require_files
from wukong.errors import WukongError
from wukong.util.printable import printable

LISTED_LIMIT_COUNT: Final = 10_000
"""Of each kind. Further files are only counted."""
_PAGE_TIMEOUT_S: Final = 300.0
"""The server asks the store about each difference of a page."""


class _Page(msgspec.Struct):
    checked: int
    missing: list[ListedFile]
    extra: list[str]
    cursor: str


class _Findings(msgspec.Struct):
    checked: int = 0
    missing_count: int = 0
    extra_count: int = 0
    deleted_count: int = 0
    missing: list[ListedFile] = []
    extra: list[str] = []


@api_command
async def check(
    admin: FailoverClient,
    as_json: bool,
    delete_extra: Annotated[
        bool, typer.Option("--delete-extra", help="Delete the files that the cluster does not know.")
    ] = False,
    yes: Yes = False,
) -> Result:
    """List the files that the store lacks, and those that no message or upload accounts for.

    Missing files are listed with their chat and seq. Each list has at most 10,000 files. Exit status 1 while there are
    files of either kind.

    Example: wukong files check

    After a restore: wukong files check --delete-extra
    """
    status = await require_files(admin)
    is_owned = status.problem in OWNED
    if not is_owned:
        if delete_extra:
            raise WukongError(f"nothing was deleted: {status.detail}")
        warn(status.detail)
    admin.timeout_s = _PAGE_TIMEOUT_S
    findings = await _compare(admin, status.files_count, deletes_extra=False)
    if delete_extra and findings.extra_count:
        if not yes:
            warn("a restore to a later time, or another cluster that has used this store, may still need them")
            extra = format_count(findings.extra_count, "extra file")
            confirm(f"Delete {extra} from {printable(status.location)}, for good?", as_json=as_json)
        findings = await _compare(admin, status.files_count, deletes_extra=True)
    is_whole = not findings.missing_count and not findings.extra_count
    return Result(findings, _describe(findings, is_owned=is_owned), 0 if is_whole else EXIT_REFUSED)


async def _compare(admin: FailoverClient, expected_count: int, *, deletes_extra: bool) -> _Findings:
    findings, cursor = _Findings(), ""
    with counting_files("deleting extra files" if deletes_extra else "checking", expected_count) as add:
        while True:
            body = {"cursor": cursor, "delete_extra": deletes_extra}
            page = await admin.ask(_Page, "POST", "/file/check", body=body)
            findings.checked += page.checked
            findings.missing_count += len(page.missing)
            findings.missing += page.missing[: LISTED_LIMIT_COUNT - len(findings.missing)]
            if deletes_extra:
                findings.deleted_count += len(page.extra)
            else:
                findings.extra_count += len(page.extra)
                findings.extra += page.extra[: LISTED_LIMIT_COUNT - len(findings.extra)]
            add(page.checked)
            if not (cursor := page.cursor):
                return findings


def _describe(findings: _Findings, *, is_owned: bool) -> str:
    lines = [f"missing  {file.id}  {_message_of(file)}" for file in findings.missing]
    lines += [f"extra    {file_id}" for file_id in findings.extra]
    if unlisted_count := findings.missing_count + findings.extra_count - len(lines):
        lines.append(f"and {unlisted_count:,} more")
    counts = f"{findings.missing_count:,} missing, {findings.extra_count:,} extra"
    deleted = f"; {format_count(findings.deleted_count, 'extra file')} deleted" if findings.deleted_count else ""
    lines.append(f"{format_count(findings.checked, 'file')} checked: {counts}{deleted}")
    if findings.missing_count and is_owned:
        lines.append("copy missing files back into the store, or give each one up with `wukong files delete ID`")
    if findings.extra_count and is_owned:
        lines.append("no erasure reaches extra files; `wukong files check --delete-extra` deletes them")
    return "\n".join(lines)


def _message_of(file: ListedFile) -> str:
    message = f"message {file.message_seq}" if file.message_seq else "not sent"
    note = ", which no longer names it" if file.state == "released" else ""
    return f"{channel_name(file.channel_type, file.channel_id)}, {message}{note}"
