"""The configuration's sections that WuKongIM has too, with its names and defaults. `keys` explains the fields."""

# ruff: noqa: RUF009 -- `declare_key` and `declare_section` wrap dataclasses.field, which belongs in a class body.

from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from wukong import limits
from wukong.config import values
from wukong.config.values import Account, Address, NodeAddress, ValueType
from wukong.constants import (
    ONLINE_CMD_CHANNEL_ID,
    VISITORS_SUFFIX,
)
from wukong.limits import DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS

T = TypeVar("T")
D = TypeVar("D")


def declare_key(
    name: str,
    value_type: ValueType[T],
    default: D,
    *,
    fallback: str = "",
    reloadable: bool = False,
    derived: bool = False,
) -> T | D:
    """Declare a dataclass field as a configuration key, with its name in the section, value type and default.

    fallback: full path of a key that is used if this one is missing. reloadable: a configuration reload applies a new
    value. derived: the real default depends on other values, so the manual doesn't show this one.
    """
    details = {
        "value_type": value_type,
        "fallback_path": fallback,
        "is_reloadable": reloadable,
        "has_derived_default": derived,
    }
    return field(default=default, repr=not value_type.sensitive, metadata={"name": name, "key": details})


def declare_section(name: str, section: type[T]) -> T:
    return field(default_factory=section, metadata={"section": name})


def accepted_secrets(secret: str, old: tuple[str, ...]) -> tuple[str, ...]:
    """Return a secret and its old values, which stay valid during a rotation; none if the present one is unset."""
    return (secret, *old) if secret.strip() else ()


@dataclass(frozen=True)
class WssConfig:
    cert_file: str = declare_key("certFile", values.text, "", reloadable=True)
    """PEM file with the certificate chain. If you renew the certificate, the server uses the new one within seconds."""
    key_file: str = declare_key("keyFile", values.text, "", reloadable=True)
    """PEM file with the private key."""


@dataclass(frozen=True)
class ExternalConfig:
    """Configuration section `external`: the addresses that GET /route returns to clients.

    `Config.external_addresses` derives the empty ones."""

    ip: str = declare_key("ip", values.host, "", derived=True)
    """The host that clients connect to, unless another key of `external` names one. Set it to the public address if the
    server runs in a cloud. By default, it is the host that each port listens on, and for 0.0.0.0 this machine's address
    in its network."""
    tcp_addr: str = declare_key("tcpAddr", values.client_address(), "", derived=True)
    """Address for clients over TCP, as `host:port`."""
    ws_addr: str = declare_key("wsAddr", values.client_address("ws", "wss"), "", derived=True)
    """Address for clients over WebSocket: `ws://host:port`, or the `wss://` address of a proxy."""
    wss_addr: str = declare_key("wssAddr", values.client_address("wss"), "", derived=True)
    """Address for clients over WebSocket with TLS: `wss://host:port`, if `wssAddr` is set."""
    api_url: str = declare_key("apiUrl", values.url, "", derived=True)
    """URL of the HTTP API, as `http://host:port`."""
    is_ip_detected: bool = False
    """Whether `load_config` found `ip`, because it is not configured."""


@dataclass(frozen=True)
class IntranetConfig:
    tcp_addr: str = declare_key("tcpAddr", values.client_address(), "")
    """TCP address that is returned if the request contains `intranet=1`."""


@dataclass(frozen=True)
class ManagerConfig:
    on: bool = declare_key("on", values.go_bool, True)
    """Serve the console, the operators' routes and `/metrics` on a separate port."""
    addr: Address = declare_key("addr", values.address(), Address("127.0.0.1", 5300))
    """Address of the console's port."""
    url: str = declare_key("url", values.url, "")
    """URL at which operators open the console, if it differs from `manager.addr`."""
    readonly_token: str = declare_key("readonlyToken", values.secret, "", reloadable=True)
    """Token for read-only access to the console."""
    old_readonly_token: tuple[str, ...] = declare_key("oldReadonlyToken", values.secrets, (), reloadable=True)
    """The previous `manager.readonlyToken`, which the server accepts too."""

    @property
    def readonly_tokens(self) -> tuple[str, ...]:
        return accepted_secrets(self.readonly_token, self.old_readonly_token)


@dataclass(frozen=True)
class DemoConfig:
    on: bool = declare_key("on", values.go_bool, False, derived=True)
    """Serve the [chat demo](quickstart.md#the-chat-demo). By default, the demo is on only if the server is a single
    node, and its API listens on loopback and needs no token."""
    addr: Address = declare_key("addr", values.address(), Address("127.0.0.1", 5172))
    """Address of the chat demo."""


@dataclass(frozen=True)
class WebhookConfig:
    http_addr: str = declare_key("httpAddr", values.url, "")
    """URL that receives the [events](webhooks.md)."""
    grpc_addr: str = declare_key("grpcAddr", values.grpc_target, "")
    """`host:port` that receives the events over gRPC, instead of `webhook.httpAddr`. Needs
    `pip install -e '.[grpc]'`."""
    push_interval_ms: int = declare_key("msgNotifyEventPushInterval", values.duration(10, HOUR_MS), 500)
    """How long the server waits for more events before it sends a request. `msg.offline` and `user.block` don't
    wait."""
    count_per_push: int = declare_key("msgNotifyEventCountPerPush", values.number(1, 10_000), 100)
    """Maximum number of events in a request."""
    retry_max_count: int = declare_key("msgNotifyEventRetryMaxCount", values.number(0), 0)
    """Drop an event after this many attempts. 0: never."""
    focus_events: tuple[str, ...] = declare_key("focusEvents", values.names, ())
    """Events to send. Empty: `msg.notify`, `msg.offline` and `user.onlinestatus`, but none of the [further
    events](webhooks.md#events)."""

    @property
    def on(self) -> bool:
        return bool(self.http_addr or self.grpc_addr)


@dataclass(frozen=True)
class AgentConfig:
    webhook_http_addr: str = declare_key("webhook.httpAddr", values.url, "")
    """URL that receives `msg.notify` for agent channels (type 11)."""


@dataclass(frozen=True)
class DatasourceConfig:
    addr: str = declare_key("addr", values.url, "")
    """URL from which the server fetches a list of system accounts. They count in addition to those added through the
    API. The response can have up to 256 KiB."""


@dataclass(frozen=True)
class ChannelConfig:
    online_cmd_channel_id: str = declare_key("onlineCmdChannelId", values.text, ONLINE_CMD_CHANNEL_ID)
    """Id of a special channel of type 8. Messages to it reach all users who are online."""
    subscriber_compress_of_count: int = declare_key("subscriberCompressOfCount", values.number(), 0)
    """In `msg.offline`, compress recipient lists with more users than this. 0: never."""


@dataclass(frozen=True)
class ConversationConfig:
    on: bool = declare_key("on", values.go_bool, True)
    """No effect, because conversations are computed from members and messages."""
    sync_interval_ms: int = declare_key("syncInterval", values.duration(10), MINUTE_MS)
    """No effect."""
    sync_once: int = declare_key("syncOnce", values.number(), 100)
    """No effect."""
    user_max_count: int = declare_key("userMaxCount", values.number(1, 100_000), 1_000)
    """Maximum number of conversations in a response. The newest are returned. The call `sync` can [ask for
    more](writing-a-client.md#long-lists)."""


@dataclass(frozen=True)
class MessageRetryConfig:
    interval_ms: int = declare_key("interval", values.duration(10, DAY_MS), MINUTE_MS)
    """Push a message again if the client doesn't acknowledge it within this time."""
    scan_interval_ms: int = declare_key("scanInterval", values.duration(10, DAY_MS), 30 * SECOND_MS)
    """How often the server looks for unacknowledged messages."""
    max_count: int = declare_key("maxCount", values.number(1, 1_000), 5)
    """Maximum number of attempts to push a message. After the last one, the client gets the message only with a
    sync."""


@dataclass(frozen=True)
class CustomerServiceConfig:
    visitors_suffix: str = declare_key("visitorsSuffix", values.text, VISITORS_SUFFIX)
    """Suffix of the uids of visitors."""
    visitors_on: bool = declare_key("visitorsOn", values.go_bool, False)
    """Let visitors log in without a token."""


@dataclass(frozen=True)
class ClusterConfig:
    node_id: int = declare_key("nodeId", values.strict(values.number(1, limits.MAX_NODE_ID)), 1_001)
    """Id of this node. Each node of a cluster has its own."""
    addr: Address = declare_key("addr", values.address("tcp"), Address("0.0.0.0", 11_110))
    """Address on which this node listens for other nodes. A single node without `cluster.secret` listens on loopback
    only."""
    server_addr: Address | None = declare_key("serverAddr", values.tolerant(values.address("tcp")), None)
    """`host:port` at which other nodes reach this one."""
    api_url: str = declare_key("apiUrl", values.url, "")
    """URL at which other nodes reach this node's API."""
    init_nodes: tuple[NodeAddress, ...] = declare_key("initNodes", values.nodes, ())
    """`ID@HOST:PORT` of each node that the cluster starts with. If this node isn't in the list, it joins the cluster of
    the listed nodes. Empty: a single node."""
    seeds: tuple[NodeAddress, ...] = declare_key("seed", values.seeds, ())
    """`ID@HOST:PORT` of the nodes through which this node joins a cluster. On a front (see `cluster.role`), the nodes
    for which it holds client connections."""
    role: str = declare_key("role", values.choice("replica", "proxy", other="replica"), "replica")
    """With `proxy`, the server runs as a [front](cluster.md#fronts-for-more-clients): it holds client connections, but
    stores no data. If the data directory already contains a node's data, the server runs as a node anyway."""
    slot_replica_count: int = declare_key("slotReplicaCount", values.number(1, 9), 3)
    """No effect, because every node stores all data."""
    channel_replica_count: int = declare_key("channelReplicaCount", values.number(1, 9), 3)
    """No effect, because every node stores all data."""
    request_timeout_ms: int = declare_key("reqTimeout", values.duration(100, HOUR_MS), 10 * SECOND_MS)
    """A request that waits longer than this for the cluster gets 503, but its change may still be pending. While that
    change is pending, further changes in the same slot are refused at once with the same status."""
    secret: str = declare_key("secret", values.secret, "", reloadable=True)
    """Authenticates nodes. 16 characters or more, the same on all nodes. A reload can change it, but setting or
    removing it needs a restart."""
    old_secret: tuple[str, ...] = declare_key("oldSecret", values.secrets, (), reloadable=True)
    """The previous `cluster.secret`, which the node accepts too."""

    @property
    def secrets(self) -> tuple[str, ...]:
        return accepted_secrets(self.secret, self.old_secret)

    @property
    def is_front(self) -> bool:
        """Whether this process is a front: it accepts clients for the nodes in `seeds`, but is not a node itself."""
        return self.role == "proxy"

    @property
    def is_single_node(self) -> bool:
        return not self.seeds and all(node.node_id == self.node_id for node in self.init_nodes)

    @property
    def founders(self) -> frozenset[int]:
        """Ids of the nodes that form a new cluster, including this one; empty if it joins one or has no initNodes."""
        nodes = frozenset(node.node_id for node in self.init_nodes)
        return nodes if not self.seeds and self.node_id in nodes else frozenset()


@dataclass(frozen=True)
class LoggerConfig:
    level: int = declare_key("level", values.number(0, 4), 0, reloadable=True)
    """1 debug, 2 info, 3 warn, 4 error. With 0, `mode` determines the level."""
    format: str = declare_key("format", values.strict(values.choice("console", "json")), "console")
    """`console`, or `json` with one object per line."""
    dir: Path | None = declare_key("dir", values.path, None)
    """Also write the log to `info.log` and `error.log` in this directory. A relative path starts at `rootDir`. Each of
    the two logs keeps five files of 100 MiB."""


@dataclass(frozen=True)
class AuthConfig:
    users: tuple[Account, ...] = declare_key("users", values.accounts, (), reloadable=True)
    """Accounts for the console, as `NAME:PASSWORD:*` or `NAME:PASSWORD:[RESOURCE:rw,…]`."""
    moderators: tuple[Account, ...] = declare_key("moderators", values.moderators, (), reloadable=True)
    """Accounts that can use only the console's page *Moderation*, as `NAME:PASSWORD`. See
    [Moderators](moderation.md#moderators)."""


@dataclass(frozen=True)
class JwtConfig:
    secret: str = declare_key("secret", values.secret, "", reloadable=True, derived=True)
    """Signs the tokens that console accounts get from `/manager/login`. By default, it is derived from
    `cluster.secret`. Without a cluster secret, it is random."""
    old_secret: tuple[str, ...] = declare_key("oldSecret", values.secrets, (), reloadable=True)
    """The previous `jwt.secret`, which the server accepts too."""
    expire_ms: int = declare_key("expire", values.duration(MINUTE_MS), 30 * DAY_MS)
    """How long a token from `/manager/login` is valid. A login on the [console's page](console.md) doesn't depend on
    it."""
    issuer: str = declare_key("issuer", values.text, "wukongim")
    """The issuer that is named in tokens from `/manager/login`."""


@dataclass(frozen=True)
class PluginConfig:
    socket_path: str = declare_key("socketPath", values.text, "")
    """Path of the Unix socket that plugins connect to, in lower case. By default, the socket is in `ROOTDIR/plugins`,
    or under `/tmp` if that path is too long or has capital letters."""
    timeout_ms: int = declare_key("timeout", values.duration(10, MINUTE_MS), SECOND_MS)
    """How long the server waits for a plugin to check a message."""
    install: tuple[str, ...] = declare_key("install", values.names, ())
    """URLs of [plugins](plugins.md), each followed by `#sha256=HASH`. The server downloads the plugins that aren't
    installed yet."""


@dataclass(frozen=True)
class TraceConfig:
    prometheus_api_url: str = declare_key("prometheusApiUrl", values.url, "")
    """Its only effect is that `/varz/setting` reports whether this key is set."""
