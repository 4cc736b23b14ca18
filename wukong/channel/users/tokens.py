"""The stored tokens of a user (docs/design/state.md, "Tokens of devices").

Each device flag has one row. It holds the flag's shared token, the tokens of single devices, and the devices that were
logged out by their id, so that every login reads only that row.
"""

from typing import Final

import msgspec

from wukong.channel.commands import OpenSession
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import TOKEN_DELETION_FORMAT
from wukong.channel.schema.row_keys import prefix_end, text_part
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.constants import LEVEL_SLAVE
from wukong.limits import DEVICE_TOKENS_COUNT, HOUR_MS, LOGGED_OUT_DEVICES_COUNT, MAX_DEVICE_ID_BYTES

# Replaced tokens of a device that stay valid with `keep_earlier`, and for how long.
EARLIER_TOKENS_COUNT = 32
EARLIER_TOKEN_MS = HOUR_MS

DEVICES_BYTES: Final = DEVICE_TOKENS_COUNT * (MAX_DEVICE_ID_BYTES + 48) + LOGGED_OUT_DEVICES_COUNT * (
    MAX_DEVICE_ID_BYTES + 16
)
"""The most that the devices can add to a row."""


class TokenRow(msgspec.Struct, array_like=True, gc=False):
    token_hash: bytes
    level: int


class DeviceToken(TokenRow, array_like=True, gc=False):
    """The token of one device id. Its hash is empty if the device was logged out. Format 16."""

    set_ms: int
    """When the token was set or the device was logged out, by the log's time."""


class ImportedTokenRow(TokenRow, array_like=True, gc=False):
    """Stored device token that also records whether it was imported from another server.

    Rows without the field were set on this server."""

    imported: bool | None = None
    """True: it came from another server, where it may have changed since. False: that server has a token for this
    device as well, which a later import must not restore. Format 4."""


class FlagRow(ImportedTokenRow, array_like=True, gc=False):
    """The type that the row of a device flag is decoded as. `put_row` omits the last fields while they are unset."""

    earlier: tuple[tuple[bytes, int], ...] = ()
    """Hash of each replaced token that is still valid, and the unix ms at which it ends, oldest first. Format 9."""
    devices: dict[str, DeviceToken] = {}
    """By device id, oldest first. These devices cannot use the shared token. Format 16."""

    @property
    def has_valid_token(self) -> bool:
        return bool(self.token_hash) or any(own.token_hash for own in self.devices.values())

    def valid_earlier(self, now_ms: int) -> list[tuple[bytes, int]]:
        return [(token_hash, end_ms) for token_hash, end_ms in self.earlier if now_ms < end_ms]

    def accepts(self, token_hash: bytes, now_ms: int) -> bool:
        """Whether this is the shared token, or an earlier one that is still valid."""
        valid = [self.token_hash, *(each for each, _ in self.valid_earlier(now_ms))]
        return bool(token_hash) and token_hash in valid


decode_row = msgspec.msgpack.Decoder(FlagRow).decode


def token_key(uid: str, device_flag: int) -> bytes:
    return row_keys.TOKEN + text_part(uid) + bytes((device_flag,))


def read_row(state: State, key: bytes) -> FlagRow:
    """The row of a device flag, or an empty one."""
    value = state.get(key)
    return FlagRow(b"", LEVEL_SLAVE) if value is None else decode_row(value)


def rows_of(state: State, uid: str) -> dict[int, FlagRow]:
    """A user's token rows by device flag."""
    prefix = row_keys.TOKEN + text_part(uid)
    return {key[-1]: decode_row(value) for key, value in state.scan(prefix, prefix_end(prefix))}


def explain_device_refusal(state: State, login: OpenSession) -> str:
    """Say why a stored token is refused, for the log, if the reason concerns single devices. Otherwise empty."""
    row = read_row(state, token_key(login.uid, login.device_flag))
    if (own := row.devices.get(login.device_id.strip())) is not None:
        if own.token_hash:
            return "not the token that was set last for this device id"
        return "this device id was logged out, and needs a new token from /user/token with its `device_id`"
    if login.token_hash and any(each.token_hash == login.token_hash for each in row.devices.values()):
        return "the token was set for another device id"
    return ""


def put_row(state: State, key: bytes, row: FlagRow) -> None:
    """Write a row with the bytes that the oldest format with its content has."""
    count = 5 if row.devices else 4 if row.earlier else 2 if row.imported is None else 3
    state.put(key, encode(msgspec.structs.astuple(row)[:count]))


def put_shared_token(state: State, key: bytes, token_hash: bytes, level: int, *, keep_earlier: bool = False) -> None:
    """Store a flag's token that was set through the API. An empty one is a logout, and also ends those of devices."""
    old = read_row(state, key) if state.settings.format >= TOKEN_DELETION_FORMAT else FlagRow(b"", level)
    row = FlagRow(token_hash, level, None if old.imported is None else False, (), old.devices if token_hash else {})
    if keep_earlier and token_hash and old.token_hash:
        earlier = [*old.valid_earlier(state.now_ms), (old.token_hash, state.now_ms + EARLIER_TOKEN_MS)]
        row.earlier = tuple(earlier[-EARLIER_TOKENS_COUNT:])
    if token_hash or old.imported is not None or state.settings.format < TOKEN_DELETION_FORMAT:
        put_row(state, key, row)
    else:
        state.delete(key)


def put_device_token(state: State, key: bytes, device_id: str, token_hash: bytes, level: int) -> bool:
    """Store the token of one device, or an empty one after its logout. Returns whether a limit has ended a token."""
    row = read_row(state, key)
    row.devices.pop(device_id, None)
    row.devices[device_id] = DeviceToken(token_hash, level, state.now_ms)
    has_ended_token = _limit_tokens(row) if token_hash else _limit_logouts(row)
    put_row(state, key, row)
    return has_ended_token


def _limit_tokens(row: FlagRow) -> bool:
    with_token = [device_id for device_id, token in row.devices.items() if token.token_hash]
    if is_full := len(with_token) > DEVICE_TOKENS_COUNT:
        del row.devices[with_token[0]]
    return is_full


def _limit_logouts(row: FlagRow) -> bool:
    """Drop the older half of too many logouts, and the shared token, which would let those devices back in."""
    logged_out = [device_id for device_id, token in row.devices.items() if not token.token_hash]
    if len(logged_out) <= LOGGED_OUT_DEVICES_COUNT:
        return False
    for device_id in logged_out[: LOGGED_OUT_DEVICES_COUNT // 2]:
        del row.devices[device_id]
    had_shared_token = bool(row.token_hash)
    row.token_hash, row.earlier = b"", ()
    row.imported = None if row.imported is None else False
    return had_shared_token
