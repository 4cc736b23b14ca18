"""Opens the store that a configuration names."""

from wukong.config import Config
from wukong.files.directory import DirectoryStore
from wukong.files.store import FileStore


def open_store(config: Config) -> FileStore:
    """Create the store's client, without using it yet. Close it afterwards."""
    files = config.wukong.files
    if not files.s3.bucket:
        return DirectoryStore(files.dir, config.wukong.disk_reserve_bytes)
    # Imported here, because the library takes memory in each process.
    from wukong.files.bucket import BucketStore

    return BucketStore(files.s3)
