"""Logs out one device or one session of a user, for /user/device_quit, and says what would let it back in."""

from collections.abc import Callable
from typing import Final

from wukong.api.data.slots import Slots
from wukong.api.users.revocations import describe_tokenless_login, next_cutoff, wait_for_cutoff
from wukong.channel.cluster.file_access import file_secret
from wukong.channel.commands import QuitDevice, QuitSession
from wukong.channel.users.tokens import rows_of
from wukong.limits import LOGGED_OUT_DEVICES_COUNT

_NO_SESSION: Final = (
    "The user has no session with this `session_id` and `device_flag`. If the device has reconnected, it has a new "
    "one; use `device_id` to log it out anyway."
)
_SESSION_MAY_RETURN: Final = (
    "All tokens stay valid, so the device can log in again. To prevent that, log it out with `device_id`, or use "
    "/user/revoke_tokens."
)
_NO_DEVICE: Final = "No device with this `device_id` and `device_flag` had a session or its own token."
_SHARED_TOKEN_ENDED: Final = (
    f"More than {LOGGED_OUT_DEVICES_COUNT} devices of one kind were logged out by their id, so their shared token was "
    "deleted. Set a new, different one for the other devices."
)
_SHARED_TOKEN_STAYS: Final = (
    "If the device knows the user's shared token, it can log in under another device id. To prevent that, set a new "
    "shared token without `keep_earlier`, or use /user/revoke_tokens."
)
_SIGNED_TOKEN_STAYS: Final = (
    "If the device has a signed token, it can log in under another device id until that expires. To prevent that, use "
    "/user/revoke_tokens."
)
_DOWNLOAD_KEYS_STAY: Final = (
    "The user's devices share their download keys, so the device can still open the files that it knows. To prevent "
    "that, use /user/revoke_tokens."
)


class DeviceLogouts:
    """accepts_signed_tokens: whether this node has a key for signed tokens, which a reload can change."""

    def __init__(self, slots: Slots, accepts_signed_tokens: Callable[[], bool]) -> None:
        self._slots = slots
        self._accepts_signed_tokens = accepts_signed_tokens

    async def quit_session(self, command: QuitSession) -> str:
        """End one session. Returns the response's hint."""
        if not (await self._slots.execute(command.uid, command)).was_found:
            return _NO_SESSION
        return describe_tokenless_login(self._slots.settings, command.uid) or _SESSION_MAY_RETURN

    async def quit_device(self, uid: str, flags: list[int], device_id: str, reason: int, text: str) -> str:
        """End the sessions and tokens of one device id. Returns the response's hint."""
        cutoff_s = await next_cutoff(self._slots, uid) if self._accepts_signed_tokens() else 0
        command = QuitDevice(uid, flags, device_id, cutoff_s, reason, text)
        reply = await self._slots.execute(uid, command)
        if reply.count:
            await self._slots.execute_until_done(uid, command)
        hints = ["" if reply.was_found else _NO_DEVICE, _SHARED_TOKEN_ENDED if reply.has_ended_token else ""]
        hints += self._find_ways_back(uid, is_signed=bool(cutoff_s))
        if cutoff_s:
            # A token that the backend signs after the response has to be valid.
            await wait_for_cutoff(self._slots, cutoff_s)
        return " ".join(filter(None, hints))

    def _find_ways_back(self, uid: str, *, is_signed: bool) -> list[str]:
        if tokenless := describe_tokenless_login(self._slots.settings, uid):
            return [tokenless]
        has_shared_token = any(row.token_hash for row in rows_of(self._slots.local_state(uid), uid).values())
        return [
            _SHARED_TOKEN_STAYS if has_shared_token else "",
            _SIGNED_TOKEN_STAYS if is_signed else "",
            _DOWNLOAD_KEYS_STAY if file_secret(self._slots.local_slot_state(0)) else "",
        ]
