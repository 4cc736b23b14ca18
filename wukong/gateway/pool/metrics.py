"""Prometheus metrics of client connections."""

from wukong.gateway.pool.pool import GatewayPool
from wukong.protocol.reasons import ReasonCode
from wukong.util import process
from wukong.util.metrics import MetricSpec, counter, gauge, with_single_label


def gateway_metrics(pool: GatewayPool) -> list[MetricSpec]:
    return [
        gauge("wukong_connections", "Open client connections.", lambda: pool.connection_count),
        counter("wukong_logins", "Accepted logins.", lambda: pool.counters.logins),
        counter(
            "wukong_logins_refused",
            "Rejected logins, by reason code.",
            # Prometheus sees no increase in the first value of a series, so an alert would miss the first burst.
            lambda: with_single_label({ReasonCode.AUTH_FAIL: 0, **pool.counters.login_refusals}),
            "reason",
        ),
        counter(
            "wukong_connections_ended",
            "Client connections closed by this node, by cause: rejected (connection limit reached, or node not "
            "serving), unanswered (login not answered), timeout, protocol (invalid packets) or dropped (to make "
            "the client reconnect).",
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
            "Clients disconnected because they read too slowly.",
            lambda: pool.counters.slow_closed,
        ),
        counter(
            "wukong_reads_paused",
            "Times that the server paused reading from a socket because a limit was reached.",
            lambda: pool.counters.paused,
        ),
        counter("wukong_sends", "Messages received from clients.", lambda: pool.counters.in_messages),
        counter(
            "wukong_sends_refused",
            "Messages from clients that were rejected, by reason code.",
            lambda: with_single_label(pool.counters.send_refusals),
            "reason",
        ),
        counter(
            "wukong_calls",
            "User calls made over client connections, by response status.",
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
            "First pushes of messages that require an acknowledgement from the client.",
            lambda: pool.totals.tracked,
        ),
        counter(
            "wukong_recvacks",
            "Acknowledgements from clients: in_time (before the message was pushed again) or late (afterwards).",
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
            "Messages that are no longer retried because the client had too many unacknowledged messages.",
            lambda: pool.totals.dropped,
        ),
        gauge(
            "wukong_sessions_to_write",
            "Clients with data waiting to be sent to them.",
            lambda: pool.pending_writer_count,
        ),
        gauge(
            "process_open_fds",
            "Open file descriptors. With workers, the highest count of any process.",
            lambda: max(process.open_file_count(), pool.max_gateway_connections),
        ),
    ]
