"""The object that says which cluster may change a store."""

from typing import Literal

import msgspec

from wukong.files.store import OWNER_NAME, FileStore, StoreError


class Owner(msgspec.Struct, frozen=True):
    installation: str
    cluster: str
    epoch: int | None
    """The content epoch, which tells a restored cluster from its source even if both have the same ids.

    None: a restore has filled the store, and the restored cluster takes it at its first start."""
    state: Literal["active", "moving", "moved", "filling"] = "active"
    """While and after the files are moved to another store, this one is only read. The other is `filling` till then."""
    is_contested: bool = False
    """A restored cluster wants the store. An owner that still runs clears this, and so keeps it."""
    move_id: str = ""
    """The same in both stores of a move, so that a repeated `wukong files move` completes only its own pair."""
    awaits_nodes: bool = False
    """After a move, the new store takes no uploads until all nodes use it."""


async def read_owner(store: FileStore) -> Owner | None:
    """None if the store has no owner. Raises StoreError."""
    data = await store.read_owner()
    try:
        return None if data is None else msgspec.json.decode(data, type=Owner)
    except msgspec.DecodeError:
        raise StoreError(
            f"{store.location} contains an object `{OWNER_NAME}` that Wukong did not write; use a directory or prefix "
            "that no other program uses"
        ) from None


async def write_owner(store: FileStore, owner: Owner) -> None:
    """Raises StoreError."""
    await store.write_owner(msgspec.json.encode(owner) + b"\n")
