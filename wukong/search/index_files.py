"""Links and checks the files of a search index, for its copy to a new node. It doesn't import tantivy."""

import json
import os
import shutil
import struct
import uuid
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

from wukong.limits import MIB
from wukong.store.own_files import INDEX_STATE_FILE

META_FILE: Final = "meta.json"
MANAGED_FILE: Final = ".managed.json"
"""Lists the files that tantivy may delete."""
_SEGMENT_SUFFIXES: Final = ("idx", "pos", "term", "store", "fast", "fieldnorm")
_LINK_ATTEMPTS_COUNT: Final = 20
# A segment's file ends with a footer in JSON, the footer's length and a magic number.
_FILE_END: Final = struct.Struct("<I4x")
_FOOTER_LIMIT_BYTES: Final = 4_096
_UNUSABLE: Final = (OSError, ValueError, LookupError, TypeError, AttributeError, struct.error)


def link_index(index: Path, links: Path) -> bool:
    """Link the last commit of a running index into a new folder. Returns False if there is none, or that fails."""
    for _ in range(_LINK_ATTEMPTS_COUNT):
        with suppress(*_UNUSABLE):
            links.mkdir()
            # Both files are replaced, never rewritten. If neither has been, they and the segments belong together.
            for name in (INDEX_STATE_FILE, META_FILE):
                os.link(index / name, links / name)
            names = _list_segment_files(links)
            for name in names:
                os.link(index / name, links / name)
            (links / MANAGED_FILE).write_text(json.dumps([META_FILE, *names]))
            if all((index / name).samefile(links / name) for name in (INDEX_STATE_FILE, META_FILE)):
                return True
        shutil.rmtree(links, ignore_errors=True)
    return False


def is_index_intact(index: Path) -> bool:
    """Whether each file of an index's segments has the CRC in its footer. tantivy itself doesn't check that."""
    try:
        return all(_has_right_crc(index / name) for name in _list_segment_files(index))
    except _UNUSABLE:
        return False


def _list_segment_files(index: Path) -> list[str]:
    names = []
    for segment in json.loads((index / META_FILE).read_bytes())["segments"]:
        stem = uuid.UUID(segment["segment_id"]).hex
        names += [f"{stem}.{suffix}" for suffix in _SEGMENT_SUFFIXES]
        if segment["deletes"]:
            names.append(f"{stem}.{segment['deletes']['opstamp']:d}.del")
    return names


def _has_right_crc(path: Path) -> bool:
    with path.open("rb") as file:
        footer_end = file.seek(-_FILE_END.size, os.SEEK_END)
        (footer_bytes,) = _FILE_END.unpack(file.read())
        if footer_bytes > _FOOTER_LIMIT_BYTES:
            return False
        body_bytes = file.seek(footer_end - footer_bytes)
        expected_crc = json.loads(file.read(footer_bytes))["crc"]
        crc = 0
        for offset in range(0, body_bytes, MIB):
            crc = zlib.crc32(os.pread(file.fileno(), min(MIB, body_bytes - offset), offset), crc)
    return bool(crc == expected_crc)
