"""Accounts and their logins, and a client of the manager port."""

import time
from typing import Any

import jwt
import msgspec
from aiohttp import web
from prometheus_client import CollectorRegistry

from tests.api.calls import OWN_TOKEN, Api
from tests.support.stack import NODE_ID
from wukong.api.access.audit_log import AuditLog
from wukong.api.access.auth import GUEST_ACCOUNT, AccountLogins, OperatorTokens
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.options import ApiOptions
from wukong.config import Account
from wukong.console.manager import build_manager_app
from wukong.util.clock import SystemClock

TOKEN = "s3cret"
KEY = b"a key that is long enough for every algorithm that a test may try"
BOSS = Account("boss", "b-password", (("*", "rw"),))
CLERK = Account("clerk", "c-password", (("slotElection", "w"), ("*", "r")))
MODERATOR = Account("mia", "m-password", (), is_moderator=True)
ISSUER = "wukongim"


def logins(
    *accounts: Account, key: bytes = KEY, clock: SystemClock | None = None, expire_ms: int = 60_000
) -> AccountLogins:
    return AccountLogins(
        accounts or (GUEST_ACCOUNT, BOSS, CLERK, MODERATOR),
        key=key,
        issuer=ISSUER,
        expire_ms=expire_ms,
        clock=clock or SystemClock(),
    )


def signed(key: bytes = KEY, algorithm: str = "HS256", **claims: Any) -> str:
    whole = {"iss": ISSUER, "exp": time.time() + 3600, "iat": time.time(), "username": "boss", **claims}
    return jwt.encode({name: value for name, value in whole.items() if value is not None}, jwt.Key.load(key, algorithm))


class ManagerApi(Api):
    """A client of the manager port. It sends no token by itself."""

    def build_app(
        self, options: ApiOptions, *, token: str = TOKEN, readonly: str = "", **parts: Any
    ) -> web.Application:
        self.operators, self.logins, self.nodes = OperatorTokens(token, OWN_TOKEN, readonly), logins(), NodeRpc(NODE_ID)
        parts = {"cluster": None, "nodes": self.nodes, "logins": self.logins, "registry": CollectorRegistry(), **parts}
        self.audit_log = AuditLog(NODE_ID, None, self.stack.clock)
        options = msgspec.structs.replace(options, operators=self.operators, audit_log=self.audit_log)
        return build_manager_app(self.stack.use_cases, options, **parts, **self.more_parts())

    def more_parts(self) -> dict[str, Any]:
        return {}
