"""Login history of a user, collected from all nodes: each node records the logins and refused logins it has seen."""

from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from wukong.api.data.node_rpc import NodeRpc
from wukong.api.data.slots import check_id
from wukong.api.http.body import Int
from wukong.api.http.fields import DEVICE_FLAG, Required
from wukong.api.http.request import require
from wukong.api.http.route import get
from wukong.dispatch.login_history import LoginHistory
from wukong.limits import SECOND_MS

RPC_NAME: Final = "logins"
TIMEOUT_S: Final = 5.0
"""A node may have to read some hundred MB."""
_FOR_EVER_S = 1 << 40


class LoginsQuery(msgspec.Struct):
    uid: Annotated[str, Required("Only logins of this user")] = ""
    since: Annotated[Int, "Unix seconds; includes sessions that began earlier and were still open"] = 0
    until: Annotated[Int, "Unix seconds, inclusive"] = 0
    accepted: Annotated[Int, "1: omit rejected logins"] = 0


class LoginShape(msgspec.Struct, kw_only=True):
    node: Annotated[int, "The node that the client was connected to"] = 0
    session: Annotated[int, "Id of the session on that node"] = 0
    device_flag: Annotated[int, DEVICE_FLAG] = 0
    device_id: Annotated[str, "Id that the app gave this installation"] = ""
    address: Annotated[str, "IP address of the client, as reported by trusted proxies"] = ""
    at_ms: Annotated[int, "Time of the login or the attempt, in unix ms"]
    ended_ms: Annotated[int, "When the session ended, in unix ms; 0: still open, or refused"] = 0
    refused: Annotated[bool, "Whether the login was rejected"] = False
    why: Annotated[str, "Why the login was rejected, or how the session ended, as in /message/explain"] = ""
    text: Annotated[str, "Why the session was kicked, as in the text of its DISCONNECT, if it got one"] = ""


class LoginsShape(msgspec.Struct):
    logins: Annotated[list[LoginShape], "Logins on all nodes that responded, newest first"]
    silent: Annotated[list[int], "Nodes that did not respond; their logins are missing"]


class UserLogins:
    """The route for login histories. history: None if this node records no logins."""

    def __init__(self, history: LoginHistory | None, nodes: NodeRpc) -> None:
        self._history = history
        self._nodes = nodes
        nodes.register(RPC_NAME, self._answer)

    async def _answer(self, args: dict[str, Any]) -> bytes:
        """Answer another node's call for its logins. Any: values as received over the link."""
        if self._history is None:
            return b"[]"
        since_ms, until_ms = int(args["since_ms"]), int(args["until_ms"])
        logins = await self._history.find(str(args["uid"]), since_ms, until_ms, include_refused=not args["accepted"])
        return msgspec.json.encode(logins)

    @get("/user/logins", example={"uid": "alice"}, for_operators=True, has_cors=True, for_back_ends=True)
    async def show(self, query: LoginsQuery) -> LoginsShape:
        """List a user's logins, including rejected ones (not in WuKongIM); for operators.

        The setting `wukong.loginRetention` determines how long they are kept.
        """
        require(query.uid, "uid is missing")
        args = {
            "uid": check_id(query.uid),
            "since_ms": min(max(0, query.since), _FOR_EVER_S) * SECOND_MS,
            "accepted": query.accepted == 1,
            "until_ms": (min(max(0, query.until) or _FOR_EVER_S, _FOR_EVER_S) + 1) * SECOND_MS - 1,
        }
        responses = await self._nodes.call_all(RPC_NAME, args, list[LoginShape], TIMEOUT_S)
        merged = [replace(login, node=node) for node, logins in responses.items() for login in logins or ()]
        merged.sort(key=lambda login: login.at_ms, reverse=True)
        return LoginsShape(merged, [node for node, logins in responses.items() if logins is None])
