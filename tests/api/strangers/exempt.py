"""The endpoints whose reads need not be counted, each with its reason."""

import re

from tests.support.server import ROOT

_SECTION = (ROOT / "docs/design/state.md").read_text().split("## Work that grows with the site\n")[1].split("\n## ")[0]
GROWING = set(re.findall(r"`((?:GET|POST) /\S+)`", _SECTION))
"""Their work grows with the site. The documentation has the list, with the reasons and limits."""

_BY_REASON = {
    "reads no rows of users or chats": """
        GET /, GET /docs, GET /docs/, GET /docs/health, GET /docs/openapi.json, GET /docs/page.css, GET /docs/page.js,
        GET /docs/rapidoc-min.js, GET /health, GET /healthz, GET /readyz, GET /metrics, GET /history,
        GET /migrate/result, GET /varz/setting, GET /route, POST /route/batch, GET /tag, GET /tags, POST /tag/remove,
        POST /conn/kick, POST /conn/remove, POST /message/cmd/bind, POST /message/cmd/unbind, GET /user/systemuids,
        POST /user/systemuids_add_to_cache, POST /user/systemuids_remove_from_cache, GET /manager/changes,
        GET /manager/config, POST /manager/link, POST /manager/login, GET /purge/status, POST /backup/end,
        POST /backup/copied, POST /file/adopt, POST /file/access, POST /file/replace_secret,
        POST /retention/confirm_clock, GET /web, GET /web/, GET /web/static/{name},
        GET /web/session, POST /web/login, POST /web/logout, GET /web/events, GET /web/history, GET /chatdemo,
        GET /chatdemo/, GET /chatdemo/{name}
    """,
    "manages nodes and slots": """
        GET /cluster/status, POST /cluster/member/add, POST /cluster/member/remove, POST /cluster/member/replace,
        POST /cluster/transfer, POST /cluster/upgrade, POST /cluster/settings/adopt, GET /cluster/nodes,
        GET /cluster/simpleNodes, GET /cluster/node, GET /cluster/info, GET /cluster/logs, GET /cluster/slots,
        GET /cluster/allslot, GET /cluster/devtools/checkLogConflict, GET /cluster/slots/{id}/config,
        GET /cluster/slots/{id}/localReplica, GET /cluster/slots/{id}/replicas, POST /cluster/slots/{id}/migrate,
        POST /cluster/slots/{id}/election, POST /cluster/channels/{channel_id}/{channel_type}/migrate,
        POST /cluster/channels/{channel_id}/{channel_type}/start,
        POST /cluster/channels/{channel_id}/{channel_type}/stop
    """,
    "manages plugins, or passes the request on to a plugin": """
        GET /plugins, POST /pluginconfig/{plugin}, POST /plugin/uninstall, GET /plugins/{plugin}/{path},
        POST /plugins/{plugin}/{path}, PUT /plugins/{plugin}/{path}, PATCH /plugins/{plugin}/{path},
        DELETE /plugins/{plugin}/{path}, HEAD /plugins/{plugin}/{path}
    """,
    "looks a channel up as GET /cluster/channels does, which is counted": """
        GET /cluster/channels/{channel_id}/{channel_type}/config,
        GET /cluster/channels/{channel_id}/{channel_type}/replicas,
        GET /cluster/channels/{channel_id}/{channel_type}/localReplica
    """,
    "calls the code of counted endpoints for the console or the chat demo": """
        POST /manager/notice, POST /chatdemo/session, POST /chatdemo/{call}, POST /chatdemo/sample,
        POST /chatdemo/group, POST /chatdemo/add_members
    """,
    "reads the lists of one channel, on the console's port, which the test doesn't serve": "GET /web/members",
    "restores the messages or files of a backup that the request contains": """
        POST /restore/messages, POST /restore/undelete, POST /restore/files, POST /file/restore
    """,
}
NOT_GROWING = {name.strip() for names in _BY_REASON.values() for name in names.split(",")}
