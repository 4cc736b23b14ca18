"""The result of `wukong files check`, and its text."""

import msgspec

from wukong.cli.common.options import channel_name
from wukong.cli.common.output import format_count
from wukong.cli.files.server import ListedFile


class Findings(msgspec.Struct):
    """The result for --json."""

    checked: int = 0
    missing_count: int = 0
    extra_count: int = 0
    deleted_count: int = 0
    missing: list[ListedFile] = []
    extra: list[str] = []
    verified_count: int = 0
    unverifiable_count: int = 0
    """Files that were read, but have no checksum from their upload."""
    repaired_count: int = 0
    damaged_count: int = 0
    unreadable_count: int = 0
    differing_count: int = 0
    damaged: list[ListedFile] = []
    unreadable: list[ListedFile] = []
    differing: list[ListedFile] = []
    problems: list[str] = []
    """Why files were not read or not repaired."""

    @property
    def faults_count(self) -> int:
        return self.missing_count + self.damaged_count + self.unreadable_count + self.differing_count


def describe_findings(findings: Findings, *, is_verified: bool) -> list[str]:
    faulty = {
        "missing": findings.missing,
        "damaged": findings.damaged,
        "unreadable": findings.unreadable,
        "differs": findings.differing,
    }
    lines = [f"{kind}  {file.id}  {_message_of(file)}" for kind, files in faulty.items() for file in files]
    lines += [f"extra    {file_id}" for file_id in findings.extra]
    if unlisted_count := findings.faults_count + findings.extra_count - len(lines):
        lines.append(f"and {unlisted_count:,} more")
    summary = f"{format_count(findings.checked, 'file')} checked: {findings.missing_count:,} missing, "
    summary += f"{findings.damaged_count:,} damaged, " if is_verified else ""
    summary += f"{findings.unreadable_count:,} unreadable, " if findings.unreadable_count else ""
    summary += f"{findings.differing_count:,} unlike the backups, " if findings.differing_count else ""
    summary += f"{findings.extra_count:,} extra"
    summary += f"; {format_count(findings.deleted_count, 'extra file')} deleted" if findings.deleted_count else ""
    summary += f"; {format_count(findings.repaired_count, 'file')} repaired" if findings.repaired_count else ""
    lines.append(summary)
    if count := findings.unverifiable_count:
        lines.append(f"{format_count(count, 'file')} without a checksum: checksums are stored since log format 13")
    return lines + findings.problems


def advise(findings: Findings, *, is_repaired: bool) -> list[str]:
    lines = []
    if (findings.missing_count or findings.damaged_count) and not (is_repaired and findings.problems):
        remedy = "`wukong files check --repair DIR` restores files from the backups in DIR"
        if is_repaired:
            remedy = "these backups have no intact copy of the missing and damaged files; try other backups"
        lines.append(f"{remedy}; only if a file cannot be recovered, remove it with `wukong files delete ID`")
    if findings.differing_count:
        lines.append(
            "a file that differs has no checksum, so it is unknown which copy is correct; to use the backup's copy, "
            "move the file out of the file store and repair again"
        )
    if findings.extra_count:
        lines.append(
            "erasures do not delete extra files; `wukong files check --delete-extra` deletes them "
            "permanently, and they may be in no backup"
        )
    return lines


def _message_of(file: ListedFile) -> str:
    message = f"message {file.message_seq}" if file.message_seq else "not sent"
    note = ", which no longer refers to it" if file.state == "released" else ""
    return f"{channel_name(file.channel_type, file.channel_id)}, {message}{note}"
