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


def route_fields(text: str) -> dict[str, list[str]]:
    """Parse lines that consist of a method, a path and names of fields. A route may have several lines."""
    found: dict[str, list[str]] = {}
    for method, path, *names in map(str.split, text.strip().splitlines()):
        found.setdefault(f"{method} {path}", []).extend(names)
    return found


V3_REQUESTS = route_fields("""
GET /route node_id nodeId nodeID intranet
POST /route/batch node_id nodeId nodeID intranet
POST /user/token uid token device_flag device_level device_id
POST /user/device_quit uid device_flag device_id session_id reason reason_code
POST /user/onlinestatus
POST /user/systemuids_add uids
POST /user/systemuids_remove uids
GET /user/systemuids
POST /user/systemuids_add_to_cache uids
POST /user/systemuids_remove_from_cache uids
POST /channel channel_id channel_type large ban disband send_ban allow_stranger reset subscribers agent_group_policy
POST /channel agent_group_policy.max_consecutive_agent_turns agent_group_policy.max_hop_depth member_specs
POST /channel member_specs.uid member_specs.role member_specs.actor_kind member_specs.wake_mode
POST /channel member_specs.read_only
POST /channel/info channel_id channel_type large ban disband send_ban allow_stranger agent_group_policy
POST /channel/info agent_group_policy.max_consecutive_agent_turns agent_group_policy.max_hop_depth
POST /channel/delete channel_id channel_type
POST /channel/subscriber_add channel_id channel_type reset temp_subscriber subscribers member_specs member_specs.uid
POST /channel/subscriber_add member_specs.role member_specs.actor_kind member_specs.wake_mode member_specs.read_only
POST /channel/subscriber_remove channel_id channel_type reset temp_subscriber subscribers member_specs
POST /channel/subscriber_remove member_specs.uid member_specs.role member_specs.actor_kind member_specs.wake_mode
POST /channel/subscriber_remove member_specs.read_only
POST /channel/subscriber_remove_all channel_id channel_type
POST /channel/member_attributes channel_id channel_type updates updates.uid updates.actor_kind updates.wake_mode
POST /channel/member_attributes updates.read_only
GET /channel/members channel_id channel_type after_uid cursor limit
POST /tmpchannel/subscriber_set channel_id uids
POST /channel/blacklist_add channel_id channel_type uids
POST /channel/blacklist_set channel_id channel_type uids
POST /channel/blacklist_remove channel_id channel_type uids
POST /channel/blacklist_remove_all channel_id channel_type
POST /channel/whitelist_add channel_id channel_type uids
POST /channel/whitelist_set channel_id channel_type uids
POST /channel/whitelist_remove channel_id channel_type uids
POST /channel/whitelist_remove_all channel_id channel_type
GET /channel/whitelist channel_id channel_type
POST /message/send from_uid sender_uid device_id channel_id channel_type thread_root_message_id client_msg_no
POST /message/send setting topic expire payload subscribers header header.red_dot header.no_persist header.sync_once
POST /message/send no_persist sync_once agent_routing agent_routing.wake_uids agent_routing.wake_all
POST /message/send agent_routing.trace_id agent_routing.causation_msg_id agent_routing.hop_depth
POST /message/event channel_id channel_type from_uid message_id client_msg_no event_id event_type event_key
POST /message/event visibility occurred_at payload headers wake_uids wake_all
POST /message/eventsync channel_id channel_type from_uid client_msg_no event_key from_msg_event_seq limit
POST /message/eventsync include_private
POST /message/sync uid message_seq limit
POST /message/syncack uid last_message_seq
POST /message/cmd/bind uid channel_id channel_type uids subscribers
POST /message/cmd/unbind uid channel_id channel_type uids subscribers
POST /channel/messagesync login_uid channel_id channel_type start_message_seq end_message_seq limit pull_mode
POST /channel/messagesync include_event_meta event_summary_mode
POST /channel/messagesyncbatch login_uid items items.login_uid items.channel_id items.channel_type
POST /channel/messagesyncbatch items.start_message_seq items.end_message_seq items.limit items.pull_mode
POST /channel/messagesyncbatch items.include_event_meta items.event_summary_mode
POST /channel/thread/summaries login_uid channel_id channel_type root_message_ids include_last_reply
POST /conversation/list uid cursor limit completed_coverage
POST /conversation/sync uid version last_msg_seqs msg_count only_unread exclude_channel_types page page_size
POST /conversations/clearUnread uid channel_id channel_type
POST /conversations/setUnread uid channel_id channel_type unread
POST /conversations/delete uid channel_id channel_type
POST /conversations/activate uid channel_id channel_type
POST /messages message_ids message_seqs client_msg_nos login_uid channel_id channel_type
POST /message/update login_uid channel_id channel_type message_id expected_content_epoch expected_version request_id
POST /message/update payload
POST /channel/messageupdates login_uid channel_id channel_type update_cursor limit
GET /user/send_ban uid
POST /user/send_ban uid channel_id channel_type send_ban expected_version
GET /channel/send_ban channel_id channel_type
POST /channel/send_ban channel_id channel_type uid send_ban expected_version
GET /healthz
GET /readyz
GET /metrics
""")
"""The routes of WuKongIM v3.4.6 for backends, with the fields of their queries and bodies."""
V3_REPLACED = routes("""
GET /top/v1/snapshot /bench/v1/capabilities /bench/v1/capacity-target /bench/v1/snapshot /bench/v1/presence/snapshot
GET /bench/v1/channel-runtime/snapshot /debug/config /debug/cluster /debug/goroutines /debug/goroutines/summary
GET /debug/pprof/heap /debug/diagnostics/trace/:trace_id /debug/diagnostics/message /debug/diagnostics/events
POST /bench/v1/terminal-fence/prepare /bench/v1/channel-runtime/probe /bench/v1/channel-runtime/evict
POST /bench/v1/users/tokens /bench/v1/channels /bench/v1/channels/subscribers /bench/v1/channels/subscribers/remove
POST /debug/diagnostics/send-attempts/query
""")
"""Its routes for operators, for which Wukong has commands."""
V3_UNDECLARED = route_fields("""
GET /route nodeId nodeID
POST /route/batch nodeId nodeID
POST /channel/messagesync include_event_meta
POST /channel/messagesyncbatch items.include_event_meta
""")
"""Fields that the API reference omits: other spellings of `node_id`, and one that asks for what is always returned."""
