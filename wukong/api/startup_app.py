"""The HTTP application of a node that is still starting: says why it does not serve yet, and what to do."""

from collections.abc import Awaitable, Callable, Iterable
from html import escape

import msgspec
from aiohttp import web

from wukong.api.http import responses
from wukong.api.http.origin import is_forwarded
from wukong.api.http.request import GET, Handler, build_route
from wukong.api.http.route import Operation, bind_route, routes_of
from wukong.api.monitoring.metrics import Metrics, build_registry
from wukong.api.monitoring.problem import Problem
from wukong.api.monitoring.status import ClusterStatus
from wukong.api.options import ApiOptions
from wukong.api.request_handler import AccessPolicy, RequestHandler
from wukong.api.system import health_routes
from wukong.util.metrics import MetricSpec
from wukong.util.printable import printable

PAGE_LIFE_S = 2
_PAGE = """<!doctype html>
<html lang="en"><meta charset="utf-8"><title>Wukong</title>
<style>:root {{ color-scheme: light dark; font: 1rem/1.5 system-ui, sans-serif }}
body {{ max-width: 46rem; margin: 15vh auto; padding: 0 1rem }}</style>
<h1>Node {node} {state}</h1>
<ul role="status">{troubles}</ul>
<p><small>The console comes by itself when it does. 节点就绪后，控制台会自动打开。</small></p>
<script src="waiting.js"></script>
</html>
"""
# A script instead of a meta refresh, which would drop the login token after the URL's #.
_SCRIPT = f"setTimeout(() => location.reload(), {PAGE_LIFE_S * 1000});\n"
_HIDDEN_REASON = "run `wukong cluster status` on the node's machine to see why"
_POLICY = "default-src 'none'; style-src 'unsafe-inline'; script-src 'self'; frame-ancestors 'none'"

Status = Callable[[], Awaitable[bytes]]
"""Returns the JSON of GET /cluster/status."""


def build_startup_app(
    options: ApiOptions,
    access: AccessPolicy,
    *,
    node: int,
    wait_reason: Callable[[], str],
    status: Status,
    metrics: Iterable[MetricSpec],
    is_outside: Callable[[], bool] = bool,
) -> web.Application:
    """Build the HTTP application that a node serves until it is ready: health, metrics, status and a waiting page.

    wait_reason: what the node is waiting for, in a sentence. is_outside: whether the cluster has removed or rejected
    the node, so that waiting does not help.
    """
    request_handler = RequestHandler(options, access)
    app = request_handler.create_app()

    def hides_reason(request: web.Request) -> bool:
        """Reasons contain hosts and directories, and a proxy may publish the console's login page."""
        operators = options.operators
        return is_forwarded(request) and not (operators.token_name_of(request) or operators.has_backend_token(request))

    async def cluster_status(request: web.Request) -> web.Response:
        return responses.encoded_json_response(await status())

    async def page(request: web.Request) -> web.Response:
        cluster = msgspec.json.decode(await status(), type=ClusterStatus)
        state = "is not a member of the cluster" if is_outside() else "does not serve yet"
        items = [f"<li>{_HIDDEN_REASON}</li>"] if hides_reason(request) else map(_item, cluster.troubles)
        text = _PAGE.format(node=node, state=state, troubles="".join(items))
        return _file(text, "text/html")

    async def script(request: web.Request) -> web.Response:
        return _file(_SCRIPT, "text/javascript")

    async def redirect_to_console(request: web.Request) -> web.Response:
        return web.Response(status=307, headers={"Location": "web/"})

    async def refuse(request: web.Request) -> web.Response:
        if hides_reason(request):
            return responses.error_response(f"this node does not serve yet: {_HIDDEN_REASON}", http_status=503)
        reason = wait_reason() if is_outside() else f"this node does not serve yet: {wait_reason()}"
        return responses.error_response(reason, http_status=503)

    handlers: dict[str, Handler] = {
        "/web/": page,
        "/web/waiting.js": script,
        "/": redirect_to_console,
        "/web": redirect_to_console,
    }
    app.add_routes([bind_route(Operation(GET, "/cluster/status", has_cors=False), cluster_status)])
    app.add_routes(health_routes(options))
    app.add_routes(routes_of(Metrics(build_registry([*metrics, *request_handler.metrics()]))))
    app.add_routes([build_route(GET, path, handler) for path, handler in handlers.items()])
    app.router.add_route("*", "/{rest:.*}", refuse)
    return app


def _file(text: str, kind: str) -> web.Response:
    headers = {"Cache-Control": "no-store", "Content-Security-Policy": _POLICY, "X-Content-Type-Options": "nosniff"}
    return web.Response(text=text, content_type=kind, headers=headers)


def _item(problem: Problem) -> str:
    # The page's heading already says that the node is waiting, so show only the reason.
    text = str(problem.values["why"]) if problem.name == "waiting" else problem.text
    return f"<li>{escape(printable(text))}<br><b>{escape(printable(problem.advice))}</b></li>"
