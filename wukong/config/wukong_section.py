"""The configuration's section `wukong`, which WuKongIM does not have. `keys` explains the fields."""

# ruff: noqa: RUF009 -- `declare_key` and `declare_section` wrap dataclasses.field, which belongs in a class body.

from dataclasses import dataclass
from pathlib import Path

from wukong import limits
from wukong.config import values
from wukong.config.pre_send_hooks import PreSendHookConfig, hook_list
from wukong.config.sections import declare_key, declare_section
from wukong.config.values import Address, Network
from wukong.limits import DAY_MS, GIB, HOUR_MS, KIB, MIB, MINUTE_MS, SECOND_MS


@dataclass(frozen=True)
class BucketConfig:
    bucket: str = declare_key("bucket", values.text, "")
    """Name of a private bucket in an S3-compatible store, to use instead of the directory."""
    endpoint: str = declare_key("endpoint", values.url, "")
    """URL of the S3-compatible store. Empty: Amazon S3."""
    region: str = declare_key("region", values.text, "us-east-1")
    """The bucket's region."""
    prefix: str = declare_key("prefix", values.text, "")
    """Folder within the bucket."""
    virtual_hosted: bool = declare_key("virtualHosted", values.strict_bool, False)
    """Name the bucket in the host instead of the path, as Aliyun OSS and Tencent COS require."""
    access_key_id: str = declare_key("accessKeyId", values.secret, "")
    """Id of the access key. If neither it nor its secret is set, the server reads `AWS_ACCESS_KEY_ID` and
    `AWS_SECRET_ACCESS_KEY`."""
    secret_access_key: str = declare_key("secretAccessKey", values.secret, "")
    """Secret of the access key."""
    use_role: bool = declare_key("useRole", values.strict_bool, False)
    """Use the role of the machine or pod instead of an access key. A bucket needs one of the two."""


@dataclass(frozen=True)
class FilesConfig:
    """Configuration section `wukong.files` (docs/files.md)."""

    url: str = declare_key("url", values.url, "")
    """URL at which clients reach `wukong.files.addr`, such as `https://im.example.com`. The server appends
    `/wukong-files/`. Messages keep this address forever. Empty: files are off."""
    is_url_derived: bool = False
    """Whether `load_config` has turned files on by itself, for a server without a configuration file."""
    addr: Address = declare_key("addr", values.address(), Address("0.0.0.0", 5400))
    """Address for uploads and downloads. Its default host follows the same rule as that of `addr`."""
    dir: Path = declare_key("dir", values.path, Path("wukongdata/files"), derived=True)
    """Directory of the files, outside `dataDir`. By default, `files` in `rootDir`. With another data directory, also by
    `--data`, its path followed by `-files`."""
    s3: BucketConfig = declare_section("s3", BucketConfig)
    access: str = declare_key("access", values.choice("link", "members"), "link")
    """[Who can download](files.md#who-can-download) a file. `link`: anybody with its URL. `members`: only users who may
    read its message. One node with `members` makes the whole cluster's files private, and only `wukong files access
    link` opens them again."""
    max_bytes: int = declare_key("maxBytes", values.size(KIB, limits.MAX_FILE_BYTES), 25 * MIB)
    """Size of the largest file. Raise your proxy's limit with it."""
    daily_bytes: int = declare_key("dailyBytes", values.size(limits.MIN_COUNTED_UPLOAD_BYTES, 1024 * GIB), GIB)
    """How much a user can upload per day. Each attempt counts as at least 256 KiB."""
    keep_deleted_ms: int = declare_key("keepDeleted", values.duration(SECOND_MS), 8 * DAY_MS)
    """How long the store keeps a file after its message is deleted or no longer names it, so that a restore can
    bring it back. Erased files are deleted by the erasure's deadline."""
    transfers: int = declare_key("transfers", values.number(1, 100_000), 512)
    """How many uploads, and how many downloads, use the file store at once in each process. The API has as many of its
    own. Further ones wait, and get 503 after 10 s without room. Slow clients [give way](files.md#limits)."""

    @property
    def on(self) -> bool:
        return bool(self.url)


@dataclass(frozen=True)
class WukongConfig:
    """Configuration section `wukong`: limits and features that WuKongIM does not have."""

    slot_count: int = declare_key(
        "slotCount", values.number(1, limits.MAX_SLOT_COUNT), limits.DEFAULT_SLOT_COUNT, fallback="cluster.slotCount"
    )
    """Number of slots. Channels and users are distributed over the slots, and each slot has its own log. You can't
    change the number after the data directory is created. `cluster.slotCount` has the same effect."""
    fsync: bool = declare_key("fsync", values.strict_bool, True)
    """Acknowledge a change only after it is on disk. Use false only for tests."""
    disk_reserve_bytes: int | None = declare_key("diskReserveBytes", values.size(MIB, 1024 * GIB), None, derived=True)
    """With less free disk space than this, the server [stores no new data](operating.md#a-disk-that-fills-up). The
    default is 1 GiB, or 5 % of a disk under 20 GiB. The server raises a value that is too small for its own work: to
    768 MiB, or less on a small disk."""
    wal_segment_bytes: int = declare_key("walSegmentBytes", values.size(MIB, 4 * GIB), limits.DEFAULT_WAL_SEGMENT_BYTES)
    """Size of each file of the write-ahead log."""
    store_cache_bytes: int = declare_key(
        "storeCacheBytes", values.size(MIB, 1024 * GIB), limits.DEFAULT_STORE_CACHE_BYTES
    )
    """Memory for the cache of the node's database. The default is [smaller with less than 1 GiB of
    memory](performance.md#memory), as are those of `wukong.deliveryRecordBytes`, `wukong.walSegmentBytes`,
    `wukong.logRetainedBytes` and `wukong.logTrimBytes`."""
    http_body_bytes: int = declare_key("httpBodyBytes", values.size(64 * KIB, GIB), limits.DEFAULT_HTTP_BODY_BYTES)
    """Requests with a larger body get 413."""
    http_connections: int = declare_key("httpConnections", values.number(), limits.DEFAULT_HTTP_CONNECTIONS)
    """Maximum number of HTTP connections. The server never uses more than a third of its limit on open files for them.
    At the maximum, it closes the connection that has been idle longest, or else the slowest transfer of a file."""
    http_timeout_ms: int = declare_key(
        "httpTimeout", values.duration(SECOND_MS, HOUR_MS), limits.DEFAULT_HTTP_TIMEOUT_MS
    )
    """Close an HTTP connection if the client takes longer than this to send the request header or to read the
    response."""
    http_idle_timeout_ms: int = declare_key(
        "httpIdleTimeout", values.duration(SECOND_MS, DAY_MS), limits.DEFAULT_HTTP_IDLE_TIMEOUT_MS
    )
    """Close an HTTP connection after this time without a request. Load balancers should use a shorter time."""
    http_unread_bytes: int = declare_key(
        "httpUnreadBytes", values.size(MIB, 64 * GIB), limits.DEFAULT_HTTP_UNREAD_BYTES
    )
    """Limit on the total size of HTTP responses that clients haven't read yet. Above the limit, the server delays large
    responses, and disconnects clients that read nothing for a second. On the files' port, it closes the slowest
    downloads."""
    members_per_command: int = declare_key("membersPerCommand", values.number(1, 10_000), 1_000)
    """Maximum number of members in one log entry. An entry that adds or removes members, instead of replacing the whole
    list, has at most 250. The server splits a larger request into several entries, and responds after the last one."""
    frame_body_bytes: int = declare_key("frameBodyBytes", values.size(64 * KIB, MIB), limits.MAX_FRAME_BODY_BYTES)
    """Disconnect clients that send a larger frame."""
    payload_bytes: int = declare_key(
        "payloadBytes", values.size(KIB, limits.MAX_PAYLOAD_BYTES), limits.MAX_PAYLOAD_BYTES
    )
    """Maximum size of a payload. The server refuses a larger one with reason 9, or with status 400 over HTTP. Clients
    can't read payloads above the default size."""
    session_outbound_bytes: int = declare_key("sessionOutboundBytes", values.size(64 * KIB, GIB), 4 * MIB)
    """If more data than this waits to be sent to a client, the server disconnects the client. The client gets the
    missed messages with its next sync."""
    sends_in_flight_per_session: int = declare_key("sendsInFlightPerSession", values.number(), 128)
    """If this many messages from a client are still waiting for the server's acknowledgement, the server pauses reading
    from that client."""
    recvack_window_per_session: int = declare_key(
        "recvackWindowPerSession", values.number(), limits.DEFAULT_RECVACK_WINDOW_PER_SESSION
    )
    """If a client has more unacknowledged messages than this, the server no longer retries the oldest one."""
    recvack_timeout_ms: int = declare_key("recvackTimeout", values.or_off(values.duration(SECOND_MS, HOUR_MS)), 0)
    """If a client doesn't acknowledge a message within this time, send
    [`msg.offline`](webhooks.md#phones-that-have-lost-their-signal) for its user. The connection stays open. With 0, the
    event is sent only when the connection ends, or the server stops repeating the message."""
    delivery_record_bytes: int = declare_key(
        "deliveryRecordBytes", values.or_off(values.size(64 * KIB, 64 * GIB)), 16 * MIB
    )
    """Memory for records of recent pushes, which [`wukong explain`](console.md#explain-a-missing-message) shows. At the
    limit, the oldest records are deleted. `off`: no records."""
    login_retention_ms: int = declare_key("loginRetention", values.or_off(values.duration(DAY_MS)), 30 * DAY_MS)
    """How long each node keeps records of successful and refused logins. The records take up to 256 MiB. `off`: no
    records."""
    proposals_in_flight: int = declare_key("proposalsInFlight", values.number(), limits.DEFAULT_PROPOSALS_IN_FLIGHT)
    """If this many changes are waiting to be written to the log, the server pauses reading from clients. With twice as
    many, the API returns 503."""
    connects_in_flight: int = declare_key("connectsInFlight", values.number(), limits.DEFAULT_CONNECTS_IN_FLIGHT)
    """How many logins the server processes in parallel. Further logins wait."""
    unauthenticated_connections: int = declare_key("strangers", values.number(), 10_000)
    """Maximum number of client connections that haven't logged in yet. At the limit, the oldest is closed."""
    plugins_on_each_node: tuple[str, ...] = declare_key("pluginsOnEachNode", values.names, ("wk.plugin.search",))
    """Plugins that need all messages on every node, for example to build a search index. Each node sends every message
    to its own copy of these plugins."""
    search_on: bool = declare_key("searchOn", values.strict_bool, True)
    """Enable the [message search](search.md). The index is created with the first search."""
    api_version: int = declare_key("apiVersion", values.number(2, 3), 2)
    """With 3, routes and webhooks follow [WuKongIM v3](compatibility.md#back-ends-for-wukongim-v3) where it contradicts
    v2.2.5."""
    app_commands: bool = declare_key("appCommands", values.strict_bool, False)
    """After an edit, a recall or a [read](devices.md), send the [commands that older apps
    understand](editing.md#which-apps-show-changes)."""
    temp_subscriber_timeout_ms: int = declare_key(
        "tempSubscriberTimeout", values.duration(SECOND_MS, DAY_MS), MINUTE_MS
    )
    """How long a temporary member of a [live room](live.md) can be offline before their membership ends."""
    workers: int = declare_key("workers", values.number(0, 64), 0)
    """Number of [processes that serve clients, back ends and webhooks](design/workers.md), so that a node uses more
    cores. With 0, the node's main process serves them. At most 63 run. [Only large sites need
    them](performance.md#size-a-machine). Each gets an equal part of [some limits](design/workers.md#limits)."""
    node_gone_after_ms: int = declare_key(
        "nodeGoneAfter", values.duration(SECOND_MS, HOUR_MS), limits.DEFAULT_NODE_GONE_AFTER_MS
    )
    """If a node doesn't respond for this long, its users count as offline."""
    stop_delay_ms: int = declare_key("stopDelay", values.or_off(values.duration(100, HOUR_MS)), 6 * SECOND_MS)
    """After SIGTERM, a node behind a load balancer keeps serving for this long. During this time, `GET /health` returns
    500, so that the load balancer stops using the node. `off`: the node stops immediately."""
    upgrade_delay_ms: int = declare_key("upgradeDelay", values.or_off(values.duration(SECOND_MS)), DAY_MS)
    """How long [nodes can go back](upgrading.md) to the previous version after you have upgraded the last node. `off`:
    they can't go back."""
    backup_overdue_after_ms: int = declare_key(
        "backupOverdueAfter", values.or_off(values.duration(SECOND_MS)), 36 * HOUR_MS, reloadable=True
    )
    """Age of the last complete backup at which the node [reports a problem](operating.md#backups). `off`: never."""
    datasource_refresh_ms: int = declare_key("datasourceRefresh", values.duration(SECOND_MS, DAY_MS), 10 * MINUTE_MS)
    """How often the server fetches the system accounts from `datasource.addr`."""
    retention_interval_ms: int = declare_key("retentionInterval", values.duration(SECOND_MS, DAY_MS), 10 * MINUTE_MS)
    """Shortest pause between two background passes that apply
    [retention policies](retention.md#when-policies-are-applied). Large sites pause longer."""
    snapshot_bytes_per_second: int = declare_key("snapshotBytesPerSecond", values.size(64 * KIB, GIB), 32 * MIB)
    """Speed at which a node sends data to new nodes and backups."""
    log_retained_bytes: int = declare_key("logRetainedBytes", values.size(KIB, GIB), limits.DEFAULT_LOG_RETAINED_BYTES)
    """How much of each slot's log stays in memory for a node that is unreachable. The default is smaller with more than
    16 slots."""
    log_trim_bytes: int = declare_key("logTrimBytes", values.size(MIB, 4 * GIB), limits.DEFAULT_LOG_TRIM_BYTES)
    """Old log entries move from memory to the archive each time the log has grown by this many bytes. On disk, the
    write-ahead log takes about this size plus twice `wukong.walSegmentBytes`."""
    log_archive_retention_ms: int = declare_key("logArchiveRetention", values.duration(SECOND_MS), DAY_MS)
    """How long a node keeps its log on disk, for incremental backups and for nodes that were away. Erased content can
    stay in its files for this time plus an hour."""
    log_archive_bytes: int = declare_key("logArchiveBytes", values.size(MIB, 1024 * GIB), 16 * GIB)
    """Disk space for the log that `wukong.logArchiveRetention` keeps. The node deletes the oldest part at this size, or
    if the disk runs low."""
    heartbeat_ms: int = declare_key("heartbeat", values.duration(10, SECOND_MS), limits.DEFAULT_HEARTBEAT_MS)
    """How often the leader of a slot sends a heartbeat to the other nodes."""
    election_ms: int = declare_key("electionTimeout", values.duration(100, 10 * SECOND_MS), limits.DEFAULT_ELECTION_MS)
    """If a node receives nothing from a slot's leader, it starts an election after between one and two times this
    duration. Must be more than three times the heartbeat interval."""
    trusted_proxies: tuple[Network, ...] = declare_key("trustedProxies", values.networks, ())
    """Networks from which `X-Forwarded-For` and PROXY headers are accepted. The server ignores these headers from other
    networks."""
    allow_plaintext_setting: bool = declare_key("allowPlaintextSetting", values.strict_bool, False)
    """Accept messages that are marked as unencrypted (bit 0x10 of the message's settings)."""
    idempotency_retention_ms: int = declare_key("idempotencyRetention", values.duration(SECOND_MS), 7 * DAY_MS)
    """How long the server remembers a `client_msg_no`, so that it recognises a resent message."""
    no_persist_idempotency_retention_ms: int = declare_key(
        "noPersistIdempotencyRetention", values.duration(SECOND_MS), 10 * MINUTE_MS
    )
    """How long the server recognises a resent message if the message isn't stored."""
    pre_send_hooks: tuple[PreSendHookConfig, ...] = declare_key("beforeSend", hook_list, (), reloadable=True)
    """[Pre-send hooks](webhooks.md#check-messages-before-they-are-stored), as a list. Each item is a URL or an object.
    An object names either a `url` or a `plugin`, and can also set `timeout`, `onFailure`, `channelTypes` and `from`."""
    token_secrets: tuple[str, ...] = declare_key("tokenSecret", values.secrets, (), reloadable=True)
    """Verifies [tokens that your back end signs](security.md#tokens-that-your-back-end-signs). 32 characters or more,
    the same on all nodes."""
    token_public_keys: tuple[str, ...] = declare_key("tokenPublicKey", values.file_names, (), reloadable=True)
    """Path of a file with a public key that verifies tokens signed by your back end."""
    token_audiences: tuple[str, ...] = declare_key("tokenAudience", values.names, (), reloadable=True)
    """Accepted values for the claim `aud` in signed tokens. The server refuses a token that has none of these values.
    By default, `aud` isn't checked."""
    user_calls: tuple[str, ...] | None = declare_key("userCalls", values.grants, None, reloadable=True)
    """What users may do [over their own connection](calls.md#over-the-connection): a list of `read`, `write`, `pin`,
    `members`, `presence`, `search`, `block`, `report`, `moderate` and `upload`. `write` stands for `react`, `edit` and
    `recall`, which you can also list by themselves. Needs `tokenAuthOn`."""
    backend_may_erase: bool = declare_key("backendMayErase", values.strict_bool, False, reloadable=True)
    """Let `backendToken` [erase a user](retention.md#delete-an-account) with all their messages and files."""
    trust_all_clients: bool = declare_key("trustAllClients", values.strict_bool, False)
    """For the [demo in Docker](install.md#docker): clients may make all calls with any token. It works only on a single
    node without a configuration file and tokens, whose API listens on all addresses."""
    client_channel_types: tuple[int, ...] | None = declare_key(
        "clientChannelTypes", values.channel_types, None, reloadable=True
    )
    """The channel types [to which clients may send](security.md#who-may-write-to-whom), such as `[1, 2]`. All if
    absent, none with `[]`."""
    sends_per_second: int = declare_key("sendsPerSecond", values.number(0, 100_000), 0, reloadable=True)
    """Messages that a user can send to a node per second. [Further ones wait](moderation.md#floods). 0: unlimited."""
    webhook_secret: str = declare_key("webhookSecret", values.secret, "", reloadable=True)
    """Signs webhook requests. 16 characters or more, the same on all nodes."""
    webhook_backlog_bytes: int = declare_key("webhookBacklogBytes", values.size(MIB, 1024 * GIB), GIB)
    """Limit on the total size of webhook events that wait to be sent. Above the limit, the oldest are dropped."""
    webhook_refused_bytes: int = declare_key("webhookRefusedBytes", values.size(MIB, 1024 * GIB), 64 * MIB)
    """Limit on the total size of [refused webhook events](webhooks.md#refused-events) that the server keeps. Above the
    limit, the oldest are dropped."""
    unread_after_ms: int = declare_key(
        "unreadAfter",
        values.duration(limits.MIN_UNREAD_DELAY_S * SECOND_MS, limits.MAX_UNREAD_DELAY_S * SECOND_MS),
        limits.DEFAULT_UNREAD_DELAY_S * SECOND_MS,
    )
    """How long a user has to read a chat before [`msg.unread`](webhooks.md#unread-messages) is sent, in whole
    seconds."""
    files: FilesConfig = declare_section("files", FilesConfig)

    @property
    def worker_count(self) -> int:
        """The number of workers that run. Earlier releases allow one more in `workers`."""
        return min(self.workers, limits.MAX_WORKERS)

    @property
    def store_cache_per_process(self) -> int:
        """The core and each worker have a cache of their own."""
        return max(MIB, self.store_cache_bytes // (1 + self.worker_count))
