"""Polls metrics and cluster status of all nodes for `wukong top`."""

import asyncio
import time
from collections.abc import Sequence
from typing import Final, Self

from wukong.api.monitoring.status import ClusterStatus
from wukong.cli.common.api_clients import LocalAdminClient
from wukong.cli.top.samples import NodeMetrics, Row, Sample, build_rows, detect_events, parse_metrics
from wukong.client.errors import ApiRefused, ApiUnavailable

TIMEOUT_S: Final = 2.0
NODES_LIMIT: Final = 32
"""Nodes polled. Further nodes are shown with the cluster status that the others return."""


class Poller:
    """Polls the nodes at the given URLs and those that they list as members of their cluster."""

    def __init__(self, urls: Sequence[str], token: str) -> None:
        if not urls:
            raise ValueError("--api is empty; specify a node's URL, such as http://127.0.0.1:5001")
        self._token = token
        self._initial_urls = list(dict.fromkeys(urls))[:NODES_LIMIT]
        self._node_ids: dict[str, int] = {}
        self._sample = Sample()
        self._rows: list[Row] = []
        self._admins = {url: LocalAdminClient(url, token, timeout_s=TIMEOUT_S) for url in self._initial_urls}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        for admin in self._admins.values():
            await admin.close()

    @property
    def status(self) -> ClusterStatus | None:
        return self._sample.status

    async def poll(self) -> tuple[list[Row], list[str]]:
        """Poll all nodes. Return their rows, and the events since the previous poll.

        A node that fails is polled again the next time. Raises ApiUnavailable if no node answers the first poll,
        ApiRefused if they refuse the token.
        """
        answers = await asyncio.gather(*(self._poll_node(admin) for admin in self._admins.values()))
        metrics_by_url: dict[str, NodeMetrics] = {}
        errors: dict[str, str] = {}
        statuses = []
        for url, (metrics, status, error) in zip(list(self._admins), answers, strict=True):
            if metrics is None:
                errors[url] = error
            else:
                metrics_by_url[url] = metrics
                self._node_ids[url] = metrics.node or (status.node if status is not None else 0)
            if status is not None:
                statuses.append(status)
        # Use the status that lists most connected nodes: an isolated node sees only itself.
        status = max(statuses, key=lambda status: sum(node.connected for node in status.nodes), default=None)
        if not metrics_by_url and not self._rows:
            raise ApiUnavailable(self._initial_urls[0], "/metrics", errors[self._initial_urls[0]])
        sample = Sample(status=status, metrics=metrics_by_url, errors=errors)
        new_rows = build_rows(sample, self._sample, self._node_ids)
        new_events = detect_events(sample, self._sample, new_rows, self._rows)
        self._sample, self._rows = sample, new_rows
        await self._forget_former_nodes()
        self._discover()
        return new_rows, new_events

    async def _forget_former_nodes(self) -> None:
        """Stop polling the discovered URLs that the cluster no longer lists, because their nodes have left or moved."""
        # A node that is starting lists no members.
        if self.status is None or not (members := self.status.members()):
            return
        listed = {node.api_url.rstrip("/") for node in members}
        for url in self._sample.errors.keys() - listed - set(self._initial_urls):
            del self._node_ids[url]
            await self._admins.pop(url).close()

    def _discover(self) -> None:
        known_ids = set(self._node_ids.values())
        for node in self._sample.status.nodes if self._sample.status is not None else []:
            url = node.api_url.rstrip("/")
            if url and url not in self._admins and node.id not in known_ids and len(self._admins) < NODES_LIMIT:
                self._admins[url] = LocalAdminClient(url, self._token, timeout_s=TIMEOUT_S)
                self._node_ids[url] = node.id

    async def _poll_node(self, admin: LocalAdminClient) -> tuple[NodeMetrics | None, ClusterStatus | None, str]:
        try:
            text, status = await asyncio.gather(admin.call("GET", "/metrics"), self._status(admin))
            return parse_metrics(text.decode(errors="replace"), time.monotonic()), status, ""
        except ApiRefused as refusal:
            if refusal.http_status == 401:
                raise
            return None, None, refusal.msg or f"responds with status {refusal.http_status}"
        except ApiUnavailable as error:
            return None, None, error.text
        except ValueError as error:
            return None, None, f"its metrics cannot be parsed: {error}"

    async def _status(self, admin: LocalAdminClient) -> ClusterStatus | None:
        try:
            return await admin.ask(ClusterStatus, "GET", "/cluster/status")
        except ApiRefused as refusal:
            if refusal.http_status == 401:
                raise
        except ApiUnavailable:
            pass
        return None
