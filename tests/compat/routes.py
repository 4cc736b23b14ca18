"""The routes of WuKongIM: those that Wukong serves, and those that it lacks."""


def routes(text: str) -> list[str]:
    """Parse lines that consist of a method and its paths."""
    return [f"{method} {path}" for method, *paths in map(str.split, text.strip().splitlines()) for path in paths]


SERVED = routes("""
GET /health /migrate/result /docs /docs/ /docs/openapi.json /docs/health /route /connz /varz /varz/setting
GET /user/systemuids /channel/whitelist /message/byclientmsgno /channel/max_message_seq /channel/last_message /tag
GET /tags /plugins /plugin/bind /cluster/nodes /cluster/node /cluster/simpleNodes /cluster/nodes/:id/channels
GET /cluster/info /cluster/logs /cluster/slots /cluster/allslot /cluster/slots/:id/config
GET /cluster/slots/:id/replicas /cluster/slots/:id/localReplica /cluster/channels
GET /cluster/channels/:channel_id/:channel_type/subscribers /cluster/channels/:channel_id/:channel_type/denylist
GET /cluster/channels/:channel_id/:channel_type/allowlist /cluster/channels/:channel_id/:channel_type/config
GET /cluster/channels/:channel_id/:channel_type/replicas /cluster/channels/:channel_id/:channel_type/localReplica
GET /cluster/messages /cluster/users /cluster/devices /cluster/conversations /cluster/devtools/checkLogConflict
GET /metrics
POST /route/batch /user/token /user/device_quit /user/onlinestatus /user/systemuids_add /user/systemuids_remove
POST /user/systemuids_add_to_cache /user/systemuids_remove_from_cache /user/update_plugin_no /conn/remove /conn/kick
POST /channel /channel/info /channel/delete /channel/subscriber_add /channel/subscriber_remove
POST /channel/subscriber_remove_all /tmpchannel/subscriber_set /channel/blacklist_add /channel/blacklist_set
POST /channel/blacklist_remove /channel/blacklist_remove_all /channel/whitelist_add /channel/whitelist_set
POST /channel/whitelist_remove /channel/whitelist_remove_all /message/send /message/sendbatch /message/sync
POST /message/syncack /messages /message /message/event /message/eventsync /channel/messagesync
POST /conversations/clearUnread /conversations/setUnread /conversations/delete /conversation/sync
POST /conversation/syncMessages /conversation/channels /conversation/syncByChannels /manager/login /tag/remove
POST /pluginconfig/:plugin /plugin/bind /plugin/unbind /plugin/uninstall /cluster/slots/:id/migrate
POST /cluster/slots/:id/election /cluster/channels/:channel_id/:channel_type/migrate
POST /cluster/channels/:channel_id/:channel_type/start /cluster/channels/:channel_id/:channel_type/stop
POST /cluster/channel/status /cluster/message/eventsync
ANY /plugins/:plugin/*path
""")
ABSENT = routes("""
POST /stress/add /stress/remove /stress/start /stress/stop /stress/report
GET /stress/infoList /stress/templates /metrics/app /metrics/cluster /metrics/system /debug/pprof/
""")
ROUTES = "\n".join(SERVED + ABSENT)
