"""GET /user/devices: a user's devices by their ids."""

from typing import Annotated, Final, Literal

import msgspec

from wukong.api.data.slots import Slots
from wukong.api.http.fields import DEVICE_FLAG, Required
from wukong.api.http.request import require
from wukong.api.http.route import get
from wukong.channel.schema.formats import DEVICE_TOKENS_FORMAT
from wukong.channel.users.presence import sessions_of
from wukong.channel.users.tokens import rows_of

DEVICES_LIMIT_COUNT: Final = 1_000


class DevicesQuery(msgspec.Struct):
    uid: Annotated[str, Required("The user whose devices to list")] = ""


class UserDeviceShape(msgspec.Struct):
    device_flag: Annotated[int, DEVICE_FLAG]
    device_id: Annotated[str, "The id with which the device logs in"]
    token: Annotated[
        Literal["own", "logged_out", "none"],
        "own: the device has its own token. logged_out: it was logged out by its id, and has got no such token "
        "since. none: it uses the shared token or a signed one",
    ]
    sessions: Annotated[int, "Number of its open sessions"] = 0


class UserDevicesShape(msgspec.Struct):
    devices: Annotated[list[UserDeviceShape], f"Up to {DEVICES_LIMIT_COUNT:,} devices, with the connected ones first"]
    is_available: Annotated[
        bool,
        "Whether every node supports tokens and logouts for one device. It is false until an upgrade has finished, "
        "because a node of an earlier release ignores `device_id`",
    ]


class UserDevices:
    def __init__(self, slots: Slots) -> None:
        self._slots = slots

    @get("/user/devices", example={"uid": "alice"}, in_console=True)
    async def show(self, query: DevicesQuery) -> UserDevicesShape:
        """List a user's devices that are connected, have a token of their own or were logged out (not in WuKongIM)."""
        require(query.uid, "uid is missing")
        state = await self._slots.read(query.uid)
        devices: dict[tuple[int, str], UserDeviceShape] = {}
        for session in sessions_of(state, query.uid):
            key = session.device_flag, session.device_id.strip()
            devices.setdefault(key, UserDeviceShape(*key, "none")).sessions += 1
        for flag, row in rows_of(state, query.uid).items():
            for device_id, token in reversed(row.devices.items()):
                device = devices.setdefault((flag, device_id), UserDeviceShape(flag, device_id, "none"))
                device.token = "own" if token.token_hash else "logged_out"
        is_available = state.settings.format >= DEVICE_TOKENS_FORMAT
        return UserDevicesShape(list(devices.values())[:DEVICES_LIMIT_COUNT], is_available)
