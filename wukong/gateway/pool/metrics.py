"""Prometheus metrics of client connections."""

from wukong.gateway.pool.pool import GatewayPool
from wukong.util import process
from wukong.util.metrics import MetricSpec, counter, gauge, with_single_label


def gateway_metrics(pool: GatewayPool) -> list[MetricSpec]:
    return [
        gauge("wukong_connections", "Open connections of clients.", lambda: pool.connection_count),
        counter("wukong_logins", "Accepted logins.", lambda: pool.counters.logins),
        counter(
            "wukong_logins_refused",
            "Refused logins, by reason code.",
            lambda: with_single_label(pool.counters.login_refusals),
            "reason",
        ),
        counter(
            "wukong_connections_ended",
            "Client connections closed by this node: rejected (at the limit, or not serving), unanswered (a "
            "login), timeout, protocol (invalid packets), dropped (so that the client reconnects).",
            lambda: with_single_label(
                {
                    "rejected": pool.counters.rejected,
                    "unanswered": pool.counters.unanswered_logins,
                    "timeout": pool.counters.timeouts,
                    "protocol": pool.counters.protocol_errors,
                    "dropped": pool.counters.dropped,
                }
            ),
            "why",
        ),
        counter(
            "wukong_slow_sessions_closed",
            "Clients disconnected because they did not read.",
            lambda: pool.counters.slow_closed,
        ),
        counter(
            "wukong_reads_paused",
            "Times that reading a socket was paused because of a limit.",
            lambda: pool.counters.paused,
        ),
        counter("wukong_sends", "Messages from clients.", lambda: pool.counters.in_messages),
        counter(
            "wukong_sends_refused",
            "Refused messages of clients, by reason code.",
            lambda: with_single_label(pool.counters.send_refusals),
            "reason",
        ),
        counter(
            "wukong_calls",
            "Calls over clients' connections, by the status of the answer.",
            lambda: with_single_label({200: 0, **pool.counters.calls}),
            "status",
        ),
        counter(
            "wukong_recvs_written",
            "Messages written to clients, including repeated pushes.",
            lambda: pool.counters.out_messages,
        ),
        counter(
            "wukong_recvacks_expected",
            "Messages pushed for the first time that the client has to acknowledge.",
            lambda: pool.totals.tracked,
        ),
        counter(
            "wukong_recvacks",
            "Acknowledgements from clients: in_time before the push was repeated, late after that.",
            lambda: with_single_label({"in_time": pool.totals.in_time, "late": pool.totals.late}),
            "when",
        ),
        counter(
            "wukong_pushes_repeated",
            "Messages pushed again, because the client did not acknowledge them.",
            lambda: pool.totals.repeated,
        ),
        counter(
            "wukong_retries_dropped",
            "Messages no longer pushed again, because their client had too many unacknowledged ones.",
            lambda: pool.totals.dropped,
        ),
        gauge(
            "wukong_sessions_to_write", "Clients for which data waits to be written.", lambda: pool.pending_writer_count
        ),
        gauge(
            "process_open_fds",
            "Open files of the process; with workers, of the one that has most.",
            lambda: max(process.open_file_count(), pool.max_gateway_connections),
        ),
    ]
