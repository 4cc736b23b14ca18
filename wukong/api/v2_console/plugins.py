"""Plugin routes in the format of WuKongIM and its console."""

from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from wukong.api.access.auth import Permits, require_permission
from wukong.api.data.node_rpc import NodeQuery, NodeRpc
from wukong.api.data.slots import check_id
from wukong.api.http import responses
from wukong.api.http.body import RawJson, Uint64
from wukong.api.http.fields import NODE_ID, Required
from wukong.api.http.request import read_raw_body, refuse_if
from wukong.api.http.route import OK, Ok, for_methods, get, post
from wukong.api.http.times import format_time
from wukong.api.plugins.admin import InstalledPlugin, PluginAdmin
from wukong.plugins.framing import UNKNOWN, PluginCallFailed
from wukong.plugins.schema import HttpRequest, HttpResponse
from wukong.plugins.service import RECEIVE

NOT_FOUND: Final = "plugin not found"
OFFLINE: Final = "plugin offline"

METHODS: Final = ("GET", "POST", "PUT", "PATCH", "DELETE", "HEAD")
"""Methods that are forwarded to plugins. OPTIONS is answered before routing."""

_CREDENTIAL_HEADERS: Final = {"authorization", "token", "cookie", "host"}
"""Not forwarded to plugins, because they contain the sender's credentials."""
_OWN_HEADERS: Final = {"connection", "content-length", "date", "keep-alive", "server", "transfer-encoding", "upgrade"}
"""Response headers of plugins that are dropped, because this server sets them."""


class PluginsQuery(NodeQuery):
    type: Annotated[str, "ai: only plugins that answer for users"] = ""


class FieldShape(msgspec.Struct, frozen=True):
    name: Annotated[str, "Name of the field"]
    type: Annotated[str, "string, number, bool or secret"]
    label: Annotated[str, "Label for forms"]


class TemplateShape(msgspec.Struct, frozen=True, omit_defaults=True):
    fields: Annotated[list[FieldShape], "Fields of the configuration"] = []


class PluginShape(msgspec.Struct, frozen=True, omit_defaults=True):
    node_id: Annotated[int, "Id of the node that the plugin runs on"]
    no: Annotated[str, "Unique id of the plugin"]
    name: Annotated[str, "Display name"]
    config_template: Annotated[TemplateShape, "Fields of the configuration"]
    created_at: Annotated[str, "Time of installation, in the server's time zone"]
    updated_at: Annotated[str, "Time of the last change, in the server's time zone"]
    status: Annotated[int, "1: running; 3: offline"]
    config: Annotated[dict[str, Any], "Current configuration; secrets are shown as ******"] = {}
    version: Annotated[str, "Version of the plugin"] = ""
    methods: Annotated[list[str], "Events that the plugin handles: Send, PersistAfter, Receive, Route"] = []
    priority: Annotated[int, "Plugins with a higher priority are called first"] = 0
    is_ai: Annotated[int, "1: the plugin answers for users"] = 0


class ConfigBody(msgspec.Struct):
    node_id: Annotated[Uint64, Required("Id of any node: the configuration applies to all")] = 0
    config: Annotated[
        RawJson, Required("Values for the fields in config_template; secrets sent as ****** stay unchanged")
    ] = b""


class UninstallBody(msgspec.Struct):
    plugin_no: Annotated[str, Required("`no` of the plugin in GET /plugins")] = ""
    node_id: Annotated[Uint64, NODE_ID] = 0


class PluginRoutes:
    """Plugin routes of one port. permits: the port's permission check."""

    def __init__(self, admin: PluginAdmin, nodes: NodeRpc, permits: Permits) -> None:
        self._admin = admin
        self._nodes = nodes
        self._permits = permits

    @get("/plugins", for_back_ends=False)
    async def plugins(self, query: PluginsQuery) -> list[PluginShape]:
        """List the plugins on a node."""
        node = self._nodes.resolve(query.node_id)
        shapes = [self._shape(node, plugin) for plugin in await self._admin.list_plugins(node)]
        return [plugin for plugin in shapes if plugin.is_ai or query.type != "ai"]

    def _shape(self, node: int, plugin: InstalledPlugin) -> PluginShape:
        info = plugin.info
        fields = info.config_template.fields if info.config_template is not None else []
        return PluginShape(
            node,
            info.no,
            info.name,
            TemplateShape([FieldShape(field.name, field.type, field.label) for field in fields]),
            format_time(plugin.created_ms),
            format_time(plugin.updated_ms),
            plugin.status,
            self._admin.config(info.no),
            info.version,
            info.methods,
            info.priority,
            int(RECEIVE in info.methods),
        )

    @post("/pluginconfig/{plugin}", for_back_ends=False, is_audited=True)
    async def configure(self, body: ConfigBody, request: web.Request) -> Ok:
        """Set a plugin's configuration on all nodes."""
        require_permission(self._permits(request, "pluginConfigUpdate"))
        refuse_if(body.node_id == 0, "node_id is required")
        config = msgspec.json.decode(body.config or b"null")
        refuse_if(not isinstance(config, dict), "config must be an object")
        await self._admin.configure(check_id(request.match_info["plugin"]), config)
        return OK

    @post("/plugin/uninstall", for_back_ends=False, is_audited=True)
    async def uninstall(self, body: UninstallBody, request: web.Request) -> Ok:
        """Stop a plugin on one node and delete its file."""
        require_permission(self._permits(request, "pluginUninstall"))
        await self._admin.remove(self._nodes.resolve(body.node_id), body.plugin_no)
        return OK

    @for_methods(METHODS, "/plugins/{plugin}/{path:.*}", for_back_ends=False, for_admins=True)
    async def call(self, request: web.Request) -> dict[str, Any] | web.Response:
        """Forward a request to a plugin's own endpoint, and return its response."""
        plugin, path = request.match_info["plugin"], "/" + request.match_info["path"]
        headers = {
            "-".join(part.capitalize() for part in name.split("-")): request.headers[name]
            for name in request.headers
            if name.lower() not in _CREDENTIAL_HEADERS
        }
        query = {name: request.query[name] for name in request.query}
        forwarded = HttpRequest(request.method, path, headers, query, await read_raw_body(request))
        try:
            return _response(await self._admin.request(plugin, forwarded))
        except PluginCallFailed as failure:
            if failure.status != UNKNOWN:
                return web.Response(status=500, text=str(failure))
            text, code = (NOT_FOUND, 404) if str(failure) == NOT_FOUND else (OFFLINE, 503)
            return responses.error_response(text, code=code)


def _response(response: HttpResponse) -> web.Response:
    status = response.status or 200
    headers = {
        name: value
        for name, value in response.headers.items()
        if name.lower() not in _OWN_HEADERS and name.isprintable() and value.isprintable()
    }
    if not 200 <= status < 600:
        return web.Response(status=502, text=f"the plugin answered with the status {status}")
    if response.body and "content-type" not in {name.lower() for name in headers}:
        headers["Content-Type"] = "text/plain; charset=utf-8"
    return web.Response(status=status, headers=headers, body=response.body)
