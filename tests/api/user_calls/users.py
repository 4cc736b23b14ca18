"""A user who makes calls on a node in memory."""

from typing import Any

import msgspec

from tests.api.calls import GROUP, Api, send
from wukong.constants import ALL_GRANTS


class User:
    def __init__(self, api: Api, uid: str = "b", **options: Any) -> None:
        """options: further fields of /user/call."""
        self._api, self._uid, self._options = api, uid, options

    async def call(self, name: str, /, **body: Any) -> Any:
        """Forward a call that must succeed, and return its answer."""
        return await self._api.post("/user/call", {"uid": self._uid, "call": name, "body": body, **self._options})

    async def in_group(self, name: str, /, **body: Any) -> Any:
        return await self.call(name, **GROUP | body)

    async def refusal(self, name: str, /, **body: Any) -> tuple[int, str, str]:
        """Forward a call that must fail. Returns its status, code and text."""
        request = {"uid": self._uid, "call": name, "body": body, **self._options}
        answer = await self._api.call("POST", "/user/call", request)
        assert answer.status == answer.body["status"] != 200
        return answer.status, answer.body["code"], answer.body["msg"]

    async def over_connection(self, name: str, /, **body: Any) -> tuple[int, Any]:
        """Make a call as a connection does. Returns its status and answer."""
        run = self._api.stack.use_cases.user_calls.run
        status, answer = await run(self._uid, name, msgspec.json.encode(body), ALL_GRANTS, lambda: True)
        return status, msgspec.json.decode(answer)


async def code_of(user: User, name: str, /, **body: Any) -> str:
    return (await user.refusal(name, **GROUP | body))[1]


async def send_many(api: Api, count: int, **fields: Any) -> list[str]:
    """Send messages from user a to GROUP. Returns their ids."""
    return [(await send(api, **fields))["message_idstr"] for _ in range(count)]


def tags(entries: list[Any]) -> str:
    return "".join(entry["tag"] for entry in entries)


def ids(entries: list[Any]) -> list[str]:
    return [entry["channel_id"] for entry in entries]
