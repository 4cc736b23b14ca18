groups:
  - name: wukong
    rules:
      # Of nodes that no discovery finds any more, or that are not in the configuration, nothing is known.
      - alert: NothingWatched
        expr: absent(up{job=~"wukong.*"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus is not scraping any Wukong node"
          what: "Check the targets in the Prometheus configuration. Until then, no other alert can report an outage."

      - alert: MajorityDown
        expr: >-
          sum by (cluster, job) (up{job=~"wukong.*"}) <= 0.5 * count by (cluster, job) (up{job=~"wukong.*"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.cluster $labels.job }} has no majority: only {{ $value }} of its nodes respond"
          what: "The cluster cannot serve users. Start the other nodes. See docs/node-failures.md, More than half of the nodes are lost."

      - alert: NodeDown
        expr: up{job=~"wukong.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not responding"
          what: "Check this node's log. The other nodes keep serving as long as they are a majority. See docs/nodes.md, Replace a node."

      - alert: NodeNotServing
        expr: wukong_serving == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not accepting clients"
          what: "Request GET /health from the node to see the reason."

      # Each node is asked by itself: what a node leads that is not watched yet is led all the same.
      - alert: SlotWithoutLeader
        expr: wukong_slots_leaderless > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} sees no leader for {{ $value | humanize }} slot{{ if gt $value 1.0 }}s{{ end }}"
          what: "Requests for the channels and users in a slot without a leader fail with 503. Check that a majority of the nodes are running and can reach each other."

      # Errors in `wukong cluster status` that no other alert covers. Each node reports those of the whole cluster.
      # NodeDown covers a node that is away, unless Prometheus has lost its target, as when a container's name is gone.
      - alert: ProblemFound
        expr: >-
          max by (cluster, job, of, problem, advice) (wukong_problems{level="error",
          problem!~"away|certificate|damaged|disk|file_store|files|leaderless|not_serving|unanswered"}
          or (wukong_problems{problem="away"} unless on (cluster, job) up == 0)) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.of }}: `wukong cluster status` reports an error ({{ $labels.problem }})"
          what: "Suggested fix: {{ $labels.advice }}."

      - alert: AuditDifference
        expr: sum by (cluster, job, node) (increase(wukong_audit_differences_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} found a message with a missing or wrong recipient"
          what: "This is a bug in the server. Restart the node, and report the bug with the log line that shows the channel and user."

      - alert: ConfirmationsMissing
        # Of 10 minutes, a minute and a half ago: what was pushed in them has had its time to be confirmed.
        expr: >-
          sum by (cluster, job, node) (increase(wukong_recvacks_total{when="in_time"}[10m] offset 90s))
          / sum by (cluster, job, node) (increase(wukong_recvacks_expected_total[10m] offset 90s)) < 0.9
          and sum by (cluster, job, node) (rate(wukong_recvacks_expected_total[10m] offset 90s)) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "clients of {{ $labels.node }} acknowledge only {{ $value | humanizePercentage }} of the messages that it sends them"
          what: "Check whether clients are losing their connections or not sending RECVACK. No messages are lost, because clients can fetch them with sync."

      - alert: RetriesLost
        expr: sum by (cluster, job, node) (increase(wukong_retries_dropped_total[15m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} gave up retrying {{ $value | humanize }} messages"
          what: "Some sessions have more unacknowledged messages than wukong.recvackWindowPerSession allows. Check that your clients send RECVACK."

      - alert: SlowAnswers
        expr: >-
          histogram_quantile(0.99, sum by (cluster, job, node, le) (rate(wukong_send_duration_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the slowest 1 % of client messages on {{ $labels.node }} take over {{ $value | humanizeDuration }} to be acknowledged"
          what: "Check fsync, loop delay and commands in flight on the dashboard to see whether the cause is the disk, the CPU or another node."

      - alert: SlowBackEndMessages
        expr: >-
          histogram_quantile(0.99,
          sum by (cluster, job, node, le) (rate(wukong_api_message_duration_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the slowest 1 % of backend messages on {{ $labels.node }} take over {{ $value | humanizeDuration }}"
          what: "Check fsync, loop delay and commands in flight on the dashboard to see whether the cause is the disk, the CPU or another node."

      - alert: SlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (cluster, job, node, le) (rate(wukong_wal_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the slowest 1 % of log writes on {{ $labels.node }} take over {{ $value | humanizeDuration }}"
          what: "Every message waits for a log write. Check whether other programs are writing to this disk, or use a faster disk."

      - alert: DiskAlmostFull
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="disk"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.of }} is running out of space on its data disk"
          what: "The node stops storing new data when free space falls below wukong.diskReserveBytes. Enlarge the disk, or move backups off it. See docs/resources.md, A disk that fills up."

      - alert: DataDamaged
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="damaged"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.of }} has found damaged or unreadable data in its database"
          what: "Keep its data directory. A restart ends this alert but repairs nothing. See docs/damaged-data.md."

      - alert: NothingStored
        expr: wukong_storing_refused > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} is rejecting messages, because the disks of most nodes are full"
          what: "Enlarge the disks, or move backups off them. As a last resort, run `wukong retention` and then `wukong purge --all`, which cannot be undone. See docs/resources.md, A disk that fills up."

      - alert: BackupOverdue
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="backup"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a backup of {{ or $labels.cluster $labels.job }}, or its copy to another machine, is overdue"
          what: "Run `wukong backup`, and check the scheduled backup job. See docs/backup.md, An overdue backup."

      - alert: PurgeOverdue
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="purge"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.of }} still has erased content on its disk after the deadline"
          what: "Check for a running backup, and look for a failed purge in the node's log. See docs/troubleshooting.md, An overdue purge."

      - alert: NodeLags
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="behind"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.of }} is over 1,000 log entries behind"
          what: "Its clients receive messages late. Unless the node is catching up after an outage, check whether its CPU, disk or network is too slow for the load."

      - alert: SendersDisconnected
        expr: wukong_before_send_disconnecting > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "clients of {{ $labels.node }} cannot send messages, because the pre-send hook {{ $labels.entry }} is failing"
          what: "Fix or remove the plugin or backend, or set onFailure: store for this hook in wukong.beforeSend."

      - alert: MessagesUnchecked
        expr: wukong_before_send_failing > 0 unless wukong_before_send_disconnecting > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the pre-send hook {{ $labels.entry }} is failing on {{ $labels.node }}"
          what: "Messages are being stored unchecked, because of the hook's onFailure setting in wukong.beforeSend. Fix the plugin or backend."

      - alert: WebhookBehind
        expr: wukong_webhook_oldest_seconds > 300
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the oldest webhook event on {{ $labels.node }} has been queued for {{ $value | humanizeDuration }}"
          what: "Check why the backend is slow or not responding with 200. The events wait on disk until it accepts them."

      - alert: BacklogGrows
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="backlog"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the backlog of the webhook, a bot or a plugin is growing, and can fill the disk"
          what: "Run `wukong backlog list`, and repair the receiver. To give up the entries instead, run `wukong backlog discard`. See docs/resources.md, A growing backlog."

      - alert: WebhookEventsRefused
        expr: sum by (cluster, job, event) (wukong_webhook_refused_events) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the backend has rejected {{ $value | humanize }} {{ $labels.event }} events"
          what: "Run `wukong webhook refused` to see the events and the reasons. Fix the backend and run `wukong webhook repeat`, or discard them with `wukong webhook drop`."

      - alert: WebhookEventsLost
        expr: sum by (cluster, job, event) (increase(wukong_webhook_dropped_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} {{ $labels.event }} events were dropped"
          what: "The events exceeded wukong.webhookBacklogBytes or wukong.webhookRefusedBytes, or the webhook was removed. Check the backend. See docs/webhooks.md."

      - alert: FileStoreFailing
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="file_store"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.of }} cannot store users' files"
          what: "Uploads fail, but text messages are not affected. Run `wukong cluster status` to see the reason. See docs/troubleshooting.md, A failing file store."

      - alert: FileTransfersFail
        expr: sum by (cluster, job, node, why) (increase(wukong_file_failures_total{why=~"store|busy"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps failing to transfer or delete files ({{ $labels.why }})"
          what: "If the reason is `store`, check the node's log for the file store's error. If it is `busy`, raise wukong.files.transfers, or add workers or nodes."

      - alert: FileBytesMissing
        expr: sum by (cluster, job) (increase(wukong_file_failures_total{why="missing"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "users are requesting files that are missing from the file store of {{ or $labels.cluster $labels.job }}"
          what: "Run `wukong files check` to list them. Check whether another program or a lifecycle rule of the bucket is deleting files."

      - alert: FileDeletionOverdue
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="file_deletion"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "deleted files are still in the file store of {{ or $labels.cluster $labels.job }}"
          what: "An erasure may miss its deadline. Repair the file store, and enable files on every node. See docs/troubleshooting.md, A failing file store."

      - alert: SlowClients
        expr: sum by (cluster, job, node) (rate(wukong_slow_sessions_closed_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is disconnecting {{ $value | humanize }} clients per second because they read too slowly"
          what: "The clients reconnect and fetch the messages that they missed. Check whether the network to them is saturated."

      - alert: NodeCutOff
        expr: wukong_nodes_connected == 0 and wukong_nodes > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} cannot reach any other node"
          what: "The node rejects clients until it can reach a majority again. Check the network, DNS and cluster.secret."

      - alert: NodeCannotFollow
        expr: wukong_apply_backlog_bytes > 16777216
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanize1024 }}B of committed log entries waiting to be applied"
          what: "Unless the node is catching up after an outage, check whether its CPU or disk is too slow for the load."

      - alert: LoopLag
        expr: wukong_loop_lag_seconds > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the event loop of {{ $labels.node }} is running {{ $value | humanizeDuration }} late"
          what: "The node needs more CPU time. If cores are idle, add workers. Otherwise, add nodes or use a faster machine."

      - alert: CoresUnused
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="busy"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.of }} has been busy for ten minutes while CPU cores were idle"
          what: "Raise wukong.workers, and restart the node. To get a recommended number, run `wukong doctor` while the node is busy."

      - alert: MemoryTooSmall
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="memory"}) > 0
        # After a reboot, a site with many inactive users can take a while to fill its page cache.
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.of }} needs more memory: logins and chat lists often wait for disk reads"
          what: "Add memory to its machine or container. See docs/performance.md for the amount that your registered users need."

      - alert: WorkersFail
        expr: increase(wukong_workers_ended_total[1h]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "workers of {{ $labels.node }} have failed repeatedly in the last hour"
          what: "Each failure disconnects the worker's clients. Check the node's log for the reason, and check its memory limit."

      - alert: ClockWentBack
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="clock"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.of }} is wrong, or was wrong earlier"
          what: "Messages may have wrong timestamps. Run `wukong cluster status` to see the offset, and run a time service on every machine."

      - alert: ClockJumped
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="clock_jumped"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.of }} has jumped ahead, or the node was inactive for that long"
          what: "If the clock is wrong, correct it. If it is right, run `wukong retention confirm-clock`, so that old data is deleted on time. See docs/troubleshooting.md, A clock that jumps."

      - alert: CommandsPileUp
        expr: wukong_commands_in_flight > 6000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanize }} commands waiting to be written to the log"
          what: "At wukong.proposalsInFlight (8192 by default), the node stops reading from connections and the API returns 503. Check for a slow disk."

      - alert: ApiErrors
        expr: sum by (cluster, job, node) (rate(wukong_http_requests_total{status=~"5.."}[5m])) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is returning 5xx for {{ $value | humanize }} requests per second"
          what: "Callers should retry after a 503. A 500 is a bug in the server: check its log for the traceback."

      # The minimum count ignores a few clients with old tokens, which may be the only ones at night.
      - alert: LoginsFail
        expr: >-
          sum by (cluster, job) (increase(wukong_logins_refused_total{reason="2"}[15m])) > 100
          > 10 * sum by (cluster, job) (increase(wukong_logins_total[15m]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "almost all logins fail: {{ $value | humanize }} tokens were rejected in 15 minutes"
          what: "The log of the nodes gives the reason. Check that wukong.tokenSecret is the secret that your backend signs with, and check the clocks."

      - alert: InternalErrors
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="internal_errors"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.of }} has had internal errors in the last ten minutes"
          what: "Look for ERROR lines in its log. Unless they show a fault of the machine, report them as a bug."

      - alert: CertificateEnds
        expr: max by (cluster, job, of, advice) (wukong_problems{problem="certificate"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "the TLS certificate of {{ $labels.of }} has expired, or expires within two weeks"
          what: "Suggested fix: {{ $labels.advice }}."

      - alert: FilesRunOut
        expr: >-
          max by (cluster, job, of, advice) (wukong_problems{problem="files"}) > 0
          or process_open_fds / process_max_fds > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.of $labels.node }} has run out of file descriptors, or soon will"
          what: "Each client needs a file descriptor, and the node rejects connections when none are left. Raise the limit with ulimit -n, LimitNOFILE or the container's ulimits."
