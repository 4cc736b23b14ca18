"""Protobuf messages between a node and its plugins, and the paths of the calls.

A field's number is its position in the class, so new fields are only appended.

A reply names its chat, and in `thread_root_message_id` the id of the message whose thread it is in.
"""

from typing import Final, NamedTuple

from wukong.util.protobuf import ProtobufMessage

SEND: Final = "/plugin/send"
PERSIST_AFTER: Final = "/plugin/persist_after"
ROUTE: Final = "/plugin/route"
CONFIG_UPDATE: Final = "/plugin/config_update"
STOP: Final = "/stop"
START: Final = "/plugin/start"


class ConfigField(ProtobufMessage):
    """A setting of a plugin, for the form in the console."""

    name: str = ""
    type: str = ""
    """string, number, bool or secret"""
    label: str = ""


class ConfigTemplate(ProtobufMessage):
    fields: list[ConfigField] = []


class PluginInfo(ProtobufMessage):
    """A plugin's start request, in which it describes itself: name, version, methods and configuration form."""

    no: str = ""
    """The plugin's name."""
    name: str = ""
    """The name of its program file."""
    methods: list[str] = []
    """Of Send, PersistAfter, Receive and Route."""
    version: str = ""
    priority: int = 0
    persist_after_sync: bool = False
    reply_sync: bool = False
    config_template: ConfigTemplate | None = None


class ProgramInfo(PluginInfo):
    """A plugin's description with the file that it ran from, as the plugin table stores it."""

    file_version: tuple[int, ...] | None = ()
    """None if the plugin was started by hand; empty if unknown."""


class Started(ProtobufMessage):
    """The node's answer to a plugin's start request: node id, data directory and the plugin's configuration."""

    node_id: int = 0
    success: bool = False
    error: str = ""
    sandbox_dir: str = ""
    config: bytes = b""
    """A JSON object; empty without a configuration."""


class Connection(ProtobufMessage):
    uid: str = ""
    conn_id: int = 0
    device_id: str = ""
    device_flag: int = 0
    device_level: int = 0


class SendPacket(ProtobufMessage):
    """A message for a plugin to check before it is stored. The plugin returns it with its payload and reason.

    Plugins that are older than the last three fields return them unchanged.
    """

    from_uid: str = ""
    channel_id: str = ""
    channel_type: int = 0
    payload: bytes = b""
    reason: int = 0
    conn: Connection | None = None
    client_msg_no: str = ""
    client_seq: int = 0
    thread_root_message_id: str = ""


class RecvPacket(ProtobufMessage):
    from_uid: str = ""
    to_uid: str = ""
    channel_id: str = ""
    channel_type: int = 0
    payload: bytes = b""
    thread_root_message_id: str = ""


class StoredMessage(ProtobufMessage):
    message_id: int = 0
    message_seq: int = 0
    client_msg_no: str = ""
    stream_no: str = ""
    stream_id: int = 0
    timestamp: int = 0
    """In unix seconds."""
    from_uid: str = ""
    channel_id: str = ""
    """As stored: for a chat of two, both uids."""
    channel_type: int = 0
    topic: str = ""
    payload: bytes = b""
    thread_root_message_id: str = ""


class MessageBatch(ProtobufMessage):
    messages: list[StoredMessage] = []


class HttpRequest(ProtobufMessage):
    method: str = ""
    path: str = ""
    headers: dict[str, str] = {}
    query: dict[str, str] = {}
    body: bytes = b""


class HttpResponse(ProtobufMessage):
    status: int = 0
    headers: dict[str, str] = {}
    body: bytes = b""


class ChannelRange(ProtobufMessage):
    """A plugin's request for a channel's messages from start_message_seq on; the answer fills in `messages`."""

    channel_id: str = ""
    channel_type: int = 0
    start_message_seq: int = 0
    limit: int = 0
    messages: list[StoredMessage] = []
    thread_root_message_id: str = ""


class ChannelRanges(ProtobufMessage):
    channels: list[ChannelRange] = []


class Channel(ProtobufMessage):
    channel_id: str = ""
    channel_type: int = 0


class Channels(ProtobufMessage):
    channels: list[Channel] = []


class NodeChannels(ProtobufMessage):
    node_id: int = 0
    channels: list[Channel] = []


class ChannelsByNode(ProtobufMessage):
    nodes: list[NodeChannels] = []


class HttpForward(ProtobufMessage):
    """A plugin's HTTP request to a plugin on the same or another node."""

    plugin_no: str = ""
    """Empty for the calling plugin."""
    to_node_id: int = 0
    """0 for this node."""
    request: HttpRequest | None = None


class User(ProtobufMessage):
    uid: str = ""


class ClusterNode(ProtobufMessage):
    id: int = 0
    cluster_addr: str = ""
    api_server_addr: str = ""
    online: bool = False


class ClusterSlot(ProtobufMessage):
    id: int = 0
    leader: int = 0
    term: int = 0
    replicas: list[int] = []


class Cluster(ProtobufMessage):
    nodes: list[ClusterNode] = []
    slots: list[ClusterSlot] = []


class Header(ProtobufMessage):
    no_persist: bool = False
    red_dot: bool = False
    sync_once: bool = False


class SendRequest(ProtobufMessage):
    """A message that a plugin sends, or that opens a message stream."""

    header: Header | None = None
    client_msg_no: str = ""
    from_uid: str = ""
    """Empty for the system account."""
    channel_id: str = ""
    channel_type: int = 0
    payload: bytes = b""
    thread_root_message_id: str = ""


class Sent(ProtobufMessage):
    message_id: int = 0
    client_msg_no: str = ""


class StreamNumber(ProtobufMessage):
    """The id of a message stream: the answer to its opening, and the request to close it."""

    stream_no: str = ""


class StreamChunk(ProtobufMessage):
    header: Header | None = None
    stream_no: str = ""
    client_msg_no: str = ""
    from_uid: str = ""
    channel_id: str = ""
    channel_type: int = 0
    payload: bytes = b""


class Empty(ProtobufMessage):
    """Protobuf message without fields, for plugin calls that have no request or no answer data."""


class CallTypes(NamedTuple):
    """The protobuf types of the request and the answer of one call from a plugin to the node."""

    request: type[ProtobufMessage]
    answer: type[ProtobufMessage]


FROM_PLUGIN: Final = {
    START: CallTypes(PluginInfo, Started),
    "/message/send": CallTypes(SendRequest, Sent),
    "/channel/messages": CallTypes(ChannelRanges, ChannelRanges),
    "/conversation/channels": CallTypes(User, Channels),
    "/cluster/channels/belongNode": CallTypes(Channels, ChannelsByNode),
    "/cluster/config": CallTypes(Empty, Cluster),
    "/plugin/httpForward": CallTypes(HttpForward, HttpResponse),
    "/stream/open": CallTypes(SendRequest, StreamNumber),
    "/stream/write": CallTypes(StreamChunk, Sent),
    "/stream/close": CallTypes(StreamNumber, Empty),
}
