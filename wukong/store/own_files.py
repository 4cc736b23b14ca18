"""Recognizes and deletes the node's own files in folders whose names other programs use too, such as `search`.

A data directory may be a volume that is shared with such programs, so these folders are never deleted as a whole.
"""

import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from wukong.util import paths

SEARCH_FOLDER: Final = "search"
INDEX_STATE_FILE: Final = "wukong.json"
"""In the search index's directory: its format and its checkpoint. An index without this file is deleted."""
INDEX_SCRATCH_FOLDER: Final = "rewriting"
LOGIN_FILE: Final = re.compile(r"\d{15}\.jsonl")
_INDEX_FILE: Final = re.compile(
    r"(wukong|meta|\.managed)\.json(\.new)?|\.tantivy-\w+\.lock|\.tmp\w{6}"
    r"|[0-9a-f]{32}\.(idx|pos|term|store|store\.temp|fast|fieldnorm|\d+\.del)"
)


def has_foreign_files(index_folder: Path) -> bool:
    """Whether a folder has something other than a search index of Wukong, or what is left of one. Raises OSError."""
    names = {each.name for each in paths.list_dir(index_folder)}
    if INDEX_STATE_FILE in names:
        return False
    if "meta.json" in names:
        # Every tantivy index has this file, which lists its fields.
        schema = (index_folder / "meta.json").read_bytes()
        return not all(field in schema for field in (b'"channel"', b'"sender"', b'"seq"'))
    return not all(_INDEX_FILE.fullmatch(name) for name in names - {"lost+found", INDEX_SCRATCH_FOLDER})


def delete_index_files(folder: Path) -> None:
    """Delete the files of the node's search index, and keep the folder. Raises OSError."""
    # The state first, so that no process opens what a crash leaves of the index.
    (folder / INDEX_STATE_FILE).unlink(missing_ok=True)
    with suppress(FileNotFoundError):
        shutil.rmtree(folder / INDEX_SCRATCH_FOLDER)
    _delete_files(folder, _INDEX_FILE)


def remove_unused_index(folder: Path) -> None:
    """Delete a search index that the node no longer uses, and its folder if that is then empty. Ignores errors."""
    with suppress(OSError):
        if not has_foreign_files(folder):
            delete_index_files(folder)
            folder.rmdir()


def remove_login_history(folder: Path) -> None:
    """Delete the login history, and its folder if that is then empty. Ignores errors."""
    with suppress(OSError):
        _delete_files(folder, LOGIN_FILE)
        folder.rmdir()


def _delete_files(folder: Path, own_name: re.Pattern[str]) -> None:
    for path in folder.iterdir():
        if own_name.fullmatch(path.name):
            path.unlink(missing_ok=True)
