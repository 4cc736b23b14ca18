"""Opens the two stores of a move from their configuration files, and refuses pairs that would do harm."""

import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path, PurePath

from wukong.cli.common.listening_sockets import user_name
from wukong.config import Config, load_config
from wukong.errors import ConfigError
from wukong.files.opening import open_store
from wukong.files.store import OWNER_NAME, FileStore
from wukong.util import paths


@asynccontextmanager
async def open_stores(old_path: Path | None, new_path: Path) -> AsyncIterator[tuple[FileStore, FileStore]]:
    """Yield the source and the target. Raises ValueError. old_path: None for a server without a configuration file."""
    old, new = _load(old_path), _load(new_path)
    if not new.wukong.files.on:
        raise ValueError(
            f"{new_path} does not enable files; set wukong.files.url there to the URL that `wukong files status` shows"
        )
    if (place := _place(old)) == (new_place := _place(new)):
        raise ValueError(
            "both configurations specify the same store. Specify the old file store in the --config file, and the new "
            f"one in {new_path} (wukong.files.dir or wukong.files.s3). Check that no WK_* environment variable "
            "overrides these settings"
        )
    if place.is_relative_to(new_place) or new_place.is_relative_to(place):
        raise ValueError(
            "one file store is within the other; choose a separate location for the new file store, so that you can "
            "empty the old one after the move"
        )
    async with AsyncExitStack() as stack:
        stores = []
        for config in (old, new):
            if not config.wukong.files.s3.bucket:
                _check_user(config)
            stores.append(store := open_store(config))
            stack.push_async_callback(store.close)
        yield stores[0], stores[1]


def _load(path: Path | None) -> Config:
    try:
        return load_config(path, os.environ, local_defaults=path is None, detect_ip=lambda: "127.0.0.1")[0]
    except ConfigError as error:
        raise ValueError(f"{path or 'the environment'}: {error}") from None


def _place(config: Config) -> PurePath:
    """A store as a path. A second name for the same store is noticed later, by its owner."""
    files = config.wukong.files
    if not files.s3.bucket:
        return files.dir.resolve()
    return PurePath("s3", files.s3.endpoint, files.s3.bucket, files.s3.prefix.strip("/"))


def _check_user(config: Config) -> None:
    """Raise ValueError unless this is the server's user. Only the writer of a file can read it, also of `owner`."""
    directory = config.wukong.files.dir.absolute()
    candidates = (config.data_dir / "lock", directory / OWNER_NAME, directory)
    known = filter(os.path.exists, candidates)  # ignores errors: any one of them shows the server's user
    if (path := next(known, None)) is None:
        if not paths.exists(directory) and os.geteuid() == 0:
            raise ValueError(
                f"{directory} does not exist; mount or create it for the server's user, and run this as that user"
            )
    elif (uid := path.stat().st_uid) != os.geteuid():
        user = user_name(uid)
        raise ValueError(
            f"run this as {user}, who owns {path}: the server would be unable to read the files that "
            f"{user_name(os.geteuid())} writes into {directory}"
        )
