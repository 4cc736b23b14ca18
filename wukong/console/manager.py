"""The manager port: API for operators and their console, the console itself, and metrics for Prometheus.

Requests need the manager token, an account's login or a console session. Exceptions are the login route, /health, and
/metrics for callers that aren't outsiders.
Pages of other origins get no access. Operators may do everything. A login may read, and change what its
account permits, but never the cluster's members. The console under /web (package `console`) can read everything; its
admins can also change everything, with a header that only the console's own pages send. Its moderators can call
only the routes that are declared `for_moderators`.
"""

from aiohttp import web
from prometheus_client import CollectorRegistry

from wukong.api.access.auth import (
    ALL_RESOURCES,
    FORBIDDEN,
    FORBIDDEN_CODE,
    LOGIN_PATH,
    AccountLogins,
    OperatorTokens,
    is_change,
    may_write,
)
from wukong.api.admin.cluster import ClusterAdmin
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.http import responses
from wukong.api.http.origin import explain_refused_change, is_from_outside, is_same_origin
from wukong.api.http.request import GET, build_route
from wukong.api.http.route import operation_of, requested_operation, routes_of
from wukong.api.monitoring.metrics import Metrics
from wukong.api.monitoring.metrics_history import MetricsHistory
from wukong.api.options import ApiOptions
from wukong.api.request_handler import RequestHandler
from wukong.api.server import shared_routes
from wukong.api.system import HEALTH_PATHS, health_routes
from wukong.api.use_cases import UseCases
from wukong.console.moderators import MODERATION_ONLY, moderator_middleware
from wukong.console.server import HEADERS, ConsoleServer, add_page_headers, is_console_path
from wukong.console.sessions import ConsoleUser

PUBLIC_PATHS = (LOGIN_PATH, "/web", "/metrics", *HEALTH_PATHS)
"""Paths that need no login, with all paths below them: redirects, and the pages of a node that is still starting."""

NOT_LOGGED_IN = "log in, or send managerToken in the header `token`"
OPERATORS_CHANGE_CLUSTER = (
    "console accounts cannot change the cluster; log in with managerToken, or with the link that `wukong console` "
    "prints"
)
FOREIGN_PAGE = (
    "a request that changes data must have Content-Type: application/json, and must not come from a page of another "
    "origin"
)

JSON = "application/json"
_VISITOR: web.RequestKey[ConsoleUser | None] = web.RequestKey("visitor")


class ManagerAccess:
    """Access policy of the manager port: manager token, account login or console session."""

    def __init__(self, operators: OperatorTokens, logins: AccountLogins, console: ConsoleServer | None = None) -> None:
        self._operators = operators
        self._logins = logins
        self._console = console

    def refusal(self, request: web.Request) -> web.Response | None:
        path, operation = request.path, requested_operation(request)
        if self.moderator_name(request) and not operation.for_moderators:
            return responses.error_response(MODERATION_ONLY, http_status=403)
        if self._console is not None and is_console_path(request):
            return self._console.refusal(request)
        is_public = any(path == public_path or path.startswith(f"{public_path}/") for public_path in PUBLIC_PATHS)
        if is_public and not (path.startswith("/metrics") and is_from_outside(request)):
            return None
        if self._operators.token_name_of(request):
            return None
        visitor, user = self._visitor(request), self._logins.account_of(request)
        if visitor is None and user is None:
            return responses.json_response({"error": NOT_LOGGED_IN}, 401)
        if not is_change(request):
            return None
        if visitor is not None and self._console is not None:
            may_change = visitor.may_write or visitor.is_moderator
            is_own_page = self._console.is_from_console(request)
        else:
            may_change = may_write(user, ALL_RESOURCES if operation.for_admins else operation.resource)
            is_own_page = request.content_type == JSON and is_same_origin(request)
        if not may_change:
            return responses.error_response(FORBIDDEN, code=FORBIDDEN_CODE)
        if not is_own_page:
            return responses.error_response(explain_refused_change(request, FOREIGN_PAGE), http_status=403)
        if operation.for_admins:
            return None
        if operation.for_operators and not (visitor is not None and visitor.may_change_cluster):
            return responses.error_response(OPERATORS_CHANGE_CLUSTER, http_status=403)
        return None

    def _visitor(self, request: web.Request) -> ConsoleUser | None:
        """The console user who sent a request, looked up once.

        A login may end while the body arrives, and a moderator's limits must still apply to that request.
        """
        if _VISITOR not in request:
            request[_VISITOR] = self._console.current_user(request) if self._console is not None else None
        return request[_VISITOR]

    def moderator_name(self, request: web.Request) -> str:
        """Name of the moderator who sent the request; "" for other senders."""
        visitor = None if self._operators.token_name_of(request) else self._visitor(request)
        return visitor.name if visitor is not None and visitor.is_moderator else ""

    def actor_name(self, request: web.Request) -> str:
        """Name for the audit log of the operator or account that sent the request."""
        if is_console_path(request) and not requested_operation(request).for_operators:
            return ""  # readers may post to any such path, and could displace real entries
        visitor = self._visitor(request)
        user = self._logins.account_of(request)
        by_login = visitor.name if visitor is not None else user.username if user is not None else ""
        return self._operators.token_name_of(request) or by_login

    def permits(self, request: web.Request, resource: str) -> bool:
        """Whether the sender may write a resource, named as in the accounts' permissions. Operators may write all."""
        if self._operators.token_name_of(request):
            return True
        visitor = self._visitor(request)
        return visitor.may_write if visitor is not None else may_write(self._logins.account_of(request), resource)

    def add_headers(self, request: web.Request, response: web.StreamResponse) -> None:
        if self._console is not None and is_console_path(request):
            add_page_headers(response, HEADERS)


async def empty_samples(request: web.Request) -> web.Response:
    """Answer WuKongIM's routes for Prometheus samples (/metrics/app …) with an empty list: query Prometheus instead."""
    return responses.json_response([])


def _console_routes(use_cases: UseCases) -> list[web.RouteDef]:
    """The routes of the API that are declared `in_console`."""
    routes = routes_of(*vars(use_cases).values())
    return [route for route in routes if (operation := operation_of(route.handler)) and operation.in_console]


def build_manager_app(
    use_cases: UseCases,
    options: ApiOptions,
    *,
    cluster: ClusterAdmin | None,
    nodes: NodeRpc,
    logins: AccountLogins,
    registry: CollectorRegistry,
    history: MetricsHistory | None = None,
    console: ConsoleServer | None = None,
) -> web.Application:
    """The web application of the manager port. registry: for /metrics; history: for /history; console: for /web."""
    access = ManagerAccess(options.operators, logins, console)
    app = RequestHandler(options, access, use_cases.slots.guard).create_app()
    if console is not None:
        app.add_routes([*routes_of(console), *_console_routes(use_cases)])
        app.middlewares.append(moderator_middleware(access.moderator_name, use_cases.reports))
        app.on_shutdown.append(console.on_shutdown)
    app.add_routes(
        shared_routes(use_cases, options, cluster=cluster, nodes=nodes, logins=logins, permits=access.permits)
    )
    app.add_routes(routes_of(Metrics(registry, options.refresh_metrics)))
    app.add_routes(health_routes(options))
    if history is not None:
        app.add_routes(routes_of(history))
    app.add_routes([build_route(GET, f"/metrics/{name}", empty_samples) for name in ("app", "cluster", "system")])
    return app
