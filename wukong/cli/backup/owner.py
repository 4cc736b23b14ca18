"""Keeps a backup directory usable for its owner, normally the user of the hourly job, when root writes to it."""

import os
import pwd
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import typer

from wukong.backup.access import can_access, find_unreadable
from wukong.cli.common.output import warn
from wukong.util import paths


def switch_to_owner(directory: Path, needed: Iterable[str] = ()) -> None:
    """If this process is root's, run the rest of it as the directory's owner.

    It stays root's if the owner cannot read the earlier backups, this program, or one of the needed paths. That is so
    on a machine where root has always run the job."""
    if os.geteuid() or not paths.is_dir(directory) or not (status := directory.stat()).st_uid:
        return
    try:
        user = pwd.getpwuid(status.st_uid)
        group, groups, home = user.pw_gid, os.getgrouplist(user.pw_name, user.pw_gid), user.pw_dir
    except KeyError:
        group, groups, home = status.st_gid, [], ""
    # Modules are imported on demand, also those of Python and of other packages.
    required = [__file__, os.__file__, typer.__file__, *filter(paths.exists, needed)]
    root_group, root_groups = os.getegid(), os.getgroups()
    # Containers may forbid a change of the user.
    with suppress(OSError):
        os.setgroups(groups)
        try:
            os.setegid(group)
            os.seteuid(status.st_uid)
            is_usable = all(map(can_access, required)) and can_access(directory, os.W_OK)
            is_usable = is_usable and not find_unreadable(directory)
        finally:
            os.seteuid(0)
            os.setegid(root_group)
            os.setgroups(root_groups)
        if is_usable:
            os.setgroups(groups)
            os.setgid(group)
            os.setuid(status.st_uid)
            # restic keeps its cache there.
            os.environ["HOME"] = home
            os.environ.pop("XDG_CACHE_HOME", None)
            # Some systems give root a private temporary directory, and restic fails without a usable one.
            if not can_access(os.environ.get("TMPDIR", "/"), os.W_OK | os.X_OK):
                os.environ.pop("TMPDIR", None)
                tempfile.tempdir = None


def give_to_owner(backup: Path, like: Path | None = None) -> None:
    """If root has written a backup or another folder, give it to the owner of `like`, by default of its parent."""
    like = like or backup.parent
    if os.geteuid() or not (owner := like.stat()).st_uid:
        return
    try:
        # From the inside out and by descriptors, so that the owner cannot redirect root to other files meanwhile.
        for _, _, names, folder in os.fwalk(backup, topdown=False):
            for name in names:
                # A file with several links is shared with an earlier backup, and keeps its owner.
                if os.stat(name, dir_fd=folder, follow_symlinks=False).st_nlink == 1:
                    os.chown(name, owner.st_uid, owner.st_gid, dir_fd=folder, follow_symlinks=False)
            os.chown(folder, owner.st_uid, owner.st_gid)
    except OSError as error:
        warn(
            f"cannot change the owner of {backup}: {error.strerror}. It still belongs to root, so the owner of "
            f"{like} cannot read it"
        )
