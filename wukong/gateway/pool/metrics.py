"""Prometheus metrics of client connections."""

from wukong.gateway.pool.pool import GatewayPool
from wukong.util import process
from wukong.util.metrics import MetricSpec, counter, gauge, with_single_label


def gateway_metrics(pool: GatewayPool) -> list[MetricSpec]:
    return [
        gauge("wukong_connections", "Client sockets.", lambda: pool.connection_count),
        counter("wukong_logins", "Accepted logins.", lambda: pool.counters.logins),
        counter(
            "wukong_logins_refused",
            "Refused logins, by reason code.",
            lambda: with_single_label(pool.counters.login_refusals),
            "reason",
        ),
        counter(
            "wukong_connections_ended",
            "Sockets closed by this node: rejected (at the limit, or not serving), unanswered (a login), timeout, "
            "protocol (invalid packets), dropped (so that the client reconnects).",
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
            "Clients closed because they did not read.",
            lambda: pool.counters.slow_closed,
        ),
        counter(
            "wukong_reads_paused",
            "Times that reading a socket was paused because of a limit.",
            lambda: pool.counters.paused,
        ),
        counter("wukong_sends", "SENDs from clients.", lambda: pool.counters.in_messages),
        counter(
            "wukong_sends_refused",
            "Refused SENDs, by reason code.",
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
            "wukong_recvs_written", "RECVs written, including retransmissions.", lambda: pool.counters.out_messages
        ),
        counter(
            "wukong_recvacks_expected",
            "Messages pushed for the first time that need a RECVACK.",
            lambda: pool.totals.tracked,
        ),
        counter(
            "wukong_recvacks",
            "RECVACKs received: in_time before a retransmission, late after one.",
            lambda: with_single_label({"in_time": pool.totals.in_time, "late": pool.totals.late}),
            "when",
        ),
        counter(
            "wukong_pushes_repeated", "RECVs sent again, because a RECVACK was missing.", lambda: pool.totals.repeated
        ),
        counter(
            "wukong_retries_dropped",
            "Messages no longer retransmitted, because too many were unacknowledged.",
            lambda: pool.totals.dropped,
        ),
        gauge("wukong_sessions_to_write", "Sessions with frames to write.", lambda: pool.pending_writer_count),
        gauge(
            "process_open_fds",
            "Open files of the server or of a worker, whichever has more.",
            lambda: max(process.open_file_count(), pool.max_gateway_connections),
        ),
    ]
