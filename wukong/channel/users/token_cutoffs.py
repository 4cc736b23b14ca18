"""The time before which a user's signed tokens are revoked. Format 15.

The row is in the user's slot. It has to outlast the user's erasure, so it is stored under a digest of the uid.
From format 16 on, the user's cutoff can be followed by the later ones of devices that were logged out by their id.
"""

from typing import Final

import msgspec

from wukong.channel.commands import OpenSession
from wukong.channel.messages.deletion.erasure_records import erasure_digest
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import SIGNER_LEAD_FORMAT
from wukong.channel.schema.rows import encode
from wukong.channel.state import State
from wukong.limits import DAY_MS, LOGGED_OUT_DEVICES_COUNT, SECOND_MS

WRONG_CLOCK_S: Final = 60
"""A cutoff that is further ahead of the log's time comes from a wrong clock, and the next revocation replaces it."""
USUAL_LEAD_S: Final = 2
"""Every cutoff covers the tokens of a signer whose clock is this far ahead."""

_MAX_LEAD_S: Final = 30
_CUTOFF_BYTES: Final = 8
_decode_lead = msgspec.msgpack.Decoder(tuple[int, int]).decode
_decode_devices = msgspec.msgpack.Decoder(dict[bytes, int]).decode


def cutoff_key(uid: str) -> bytes:
    return row_keys.TOKEN_CUTOFF + erasure_digest(uid)


def token_cutoff(state: State, uid: str, login: OpenSession | None = None) -> int:
    """The unix second from which the signed tokens of a user, or of a login's device, are valid. 0: never revoked."""
    if (row := state.get(cutoff_key(uid))) is None:
        return 0
    cutoff_s, devices = _decode(row)
    if login is not None and devices:
        digests = (_device_digest(uid, flag, login.device_id.strip()) for flag in (login.device_flag, None))
        return max(cutoff_s, *(devices.get(digest, 0) for digest in digests))
    return cutoff_s


def store_cutoff(state: State, uid: str, cutoff_s: int) -> int:
    """Store a revocation's cutoff, unless the user has a later one that may be right. Returns a wrong one, or 0."""
    stored_s, devices = _decode(state.get(cutoff_key(uid)) or b"")
    is_wrong = _is_wrong(state, stored_s, cutoff_s)
    later = {key: each for key, each in devices.items() if each > cutoff_s and not _is_wrong(state, each, cutoff_s)}
    if is_wrong or stored_s < cutoff_s or later != devices:
        _put(state, uid, cutoff_s if is_wrong else max(stored_s, cutoff_s), later)
    return stored_s if is_wrong else 0


def store_device_cutoff(state: State, uid: str, device_flag: int | None, device_id: str, cutoff_s: int) -> None:
    """Store the cutoff of a device that is logged out. device_flag: None for all.

    Beyond the limit, the oldest cutoff becomes that of the whole user, so that no device gets back in."""
    user_s, devices = _decode(state.get(cutoff_key(uid)) or b"")
    digest = _device_digest(uid, device_flag, device_id)
    stored_s = devices.pop(digest, 0)
    devices[digest] = cutoff_s if _is_wrong(state, stored_s, cutoff_s) else max(stored_s, cutoff_s)
    if len(devices) > LOGGED_OUT_DEVICES_COUNT:
        user_s = max(user_s, min(devices.pop(next(iter(devices))), cutoff_s))
    _put(state, uid, user_s, devices)


def signer_lead_s(state: State, now_ms: int) -> int:
    """How far the tokens of this slot's logins have been ahead in the last day, but at least USUAL_LEAD_S."""
    if (row := state.get(row_keys.SIGNER_LEAD)) is None:
        return USUAL_LEAD_S
    lead_s, seen_ms = _decode_lead(row)
    return lead_s if abs(now_ms - seen_ms) < DAY_MS else USUAL_LEAD_S


def record_signer_lead(state: State, issued_s: int) -> None:
    """At a login, remember a token from a clock that is ahead, so that revocations cover that clock's tokens."""
    lead_s = min(issued_s - state.now_ms // SECOND_MS, _MAX_LEAD_S)
    is_unusual = lead_s > USUAL_LEAD_S and state.settings.format >= SIGNER_LEAD_FORMAT
    if is_unusual and lead_s >= signer_lead_s(state, state.now_ms):
        state.put(row_keys.SIGNER_LEAD, encode((lead_s, state.now_ms)))


def _is_wrong(state: State, stored_s: int, new_s: int) -> bool:
    # The new cutoff doesn't tell the time, because its request may have stalled.
    return stored_s > max(new_s, state.now_ms // SECOND_MS + WRONG_CLOCK_S)


def _device_digest(uid: str, device_flag: int | None, device_id: str) -> bytes:
    return erasure_digest(uid, encode((device_flag, device_id)))


def _decode(row: bytes) -> tuple[int, dict[bytes, int]]:
    """The user's cutoff, and those of devices by their digests, oldest first."""
    devices = row[_CUTOFF_BYTES:]
    return int.from_bytes(row[:_CUTOFF_BYTES], "big"), _decode_devices(devices) if devices else {}


def _put(state: State, uid: str, cutoff_s: int, devices: dict[bytes, int]) -> None:
    state.put(cutoff_key(uid), cutoff_s.to_bytes(_CUTOFF_BYTES, "big") + (encode(devices) if devices else b""))
