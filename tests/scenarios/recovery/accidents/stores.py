"""File stores, as the disk or the provider sees them: a directory, and a prefix in a bucket."""

from pathlib import Path
from typing import Any

from tests.scenarios.recovery.accidents.history import File
from tests.support.seaweed import Seaweed
from wukong.files.store import object_name


class Directory:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.settings: dict[str, Any] = {"dir": str(path)}
        self.backup_options = "--files-dir", path

    def has(self, file: File) -> bool:
        path = self.path / object_name(file.id)
        return path.exists() and path.read_bytes() == file.data

    def overwrite(self, file: File, data: bytes) -> None:
        (self.path / object_name(file.id)).write_bytes(data)

    def lose(self, file: File) -> None:
        (self.path / object_name(file.id)).unlink()


class Bucket:
    def __init__(self, seaweed: Seaweed, prefix: str) -> None:
        self._client = seaweed.client(prefix)
        self.settings: dict[str, Any] = {"s3": seaweed.s3_settings(prefix)}
        self.backup_options = ("--bucket",)

    def has(self, file: File) -> bool:
        try:
            return bytes(self._client.get(object_name(file.id)).bytes()) == file.data
        except FileNotFoundError:
            return False

    def overwrite(self, file: File, data: bytes) -> None:
        self._client.put(object_name(file.id), data)

    def lose(self, file: File) -> None:
        self._client.delete(object_name(file.id))


Store = Directory | Bucket
