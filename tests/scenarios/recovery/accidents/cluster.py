"""A cluster of one or three machines with its file store, and the history that it has confirmed."""

import base64
import json
import shutil
import signal
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.scenarios.recovery.accidents.commands import TOKEN
from tests.scenarios.recovery.accidents.history import (
    GROUPS,
    Deletion,
    Erasure,
    File,
    History,
    Mark,
    Message,
    erased_files,
    live_files,
    texts_of,
)
from tests.scenarios.recovery.accidents.record import SLOT_COUNT
from tests.scenarios.recovery.accidents.stores import Store
from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.files import file_settings
from tests.support.released import FORMATS, released_program
from tests.support.server import ROOT, changed
from wukong.channel.messages.files.ids import named_files

USERS = ("ann", "bob", "cat")
_TIMEOUT_S = 90


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + _TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    raise AssertionError(f"timed out waiting for {what}")


def read_texts(payloads: Iterable[bytes]) -> list[str]:
    """The texts of the messages that are not erased."""
    return [content["content"] for content in map(json.loads, payloads) if "content" in content]


def _request(url: str, data: bytes | None = None, method: str | None = None) -> bytes:
    try:
        request = urllib.request.Request(url, data, {"token": TOKEN}, method=method)
        with urllib.request.urlopen(request, timeout=_TIMEOUT_S) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        with error:
            error.msg = error.read().decode(errors="replace")
        raise


class Cluster:
    """Created stopped. Its requests come one at a time, so it has stored exactly what it has confirmed."""

    def __init__(self, folder: Path, node_count: int, store: Store) -> None:
        self.program, self.store = ROOT, store
        self.history: History = (Mark(),)
        self.log_format = 0
        self.owns_store = True
        settings = {"wukong": {"slotCount": SLOT_COUNT}, "managerToken": TOKEN}
        if node_count == 1:
            self.nodes = [NodeProcess(folder, 1, settings | {"cluster": {"nodeId": 1}})]
        else:
            self.nodes = list(ClusterProcesses(folder, node_count, settings, proxied=False))
        self._listeners = {node: file_settings() for node in self.nodes}

    @property
    def running(self) -> list[NodeProcess]:
        return [node for node in self.nodes if node.is_running]

    @property
    def api(self) -> tuple[str, str]:
        return "--api", ",".join(node.http_url for node in self.running)

    @property
    def has_files(self) -> bool:
        return self.log_format >= FORMATS["0.8"] and self.owns_store

    def call(self, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        return json.loads(_request(self.running[0].http_url + path, data))

    def mark(self) -> History:
        """Return the history for a backup or a snapshot that is taken now."""
        self.history += (Mark(),)
        return self.history

    # -- machines

    def start(self, clock_error_ms: int = 0) -> None:
        """Start the stopped nodes, and compare the cluster's messages with its history."""
        for node in self.nodes:
            if node.is_running:
                continue
            node.program = self.program
            node.before = f"import time; now = time.time_ns; time.time_ns = lambda: now() + {clock_error_ms} * 10**6\n"
            if self.program != released_program("0.7"):
                files = self._listeners[node] | self.store.settings
                node.settings["wukong"] = node.settings["wukong"] | {"files": files}
                # An adoption waits for four of these intervals.
                node.before += changed("wukong.api.files.ownership.CHECK_INTERVAL_S", 0.5)
            node.launch()
        for node in self.nodes:
            node.wait_ready()
        if len(self.history) == 1:
            self._set_up()
        self.settle()
        found = {group: read_texts(self._payloads(group)) for group in GROUPS}
        assert found == texts_of(self.history), "the cluster has started with other messages"

    def _set_up(self) -> None:
        # A new cluster raises its log format once all nodes have met.
        wait_until(lambda: self.call("/cluster/status")["format"] >= FORMATS["0.7"], "the log format")
        for group in GROUPS:
            self.call("/channel", {"channel_id": group, "channel_type": 2, "subscribers": USERS})

    def settle(self) -> None:
        """Wait until each running node has all that is confirmed on its disk."""

        def is_replicated(slot: dict) -> bool:
            # Every node reports the leader's indexes, so only `match` shows that a follower lags.
            running_ids = {node.node_id for node in self.running}
            members = [each for each in slot["members"] if each["node"] in running_ids]
            return bool(slot["leader"]) and all((each["match"] or 0) >= slot["commit"] for each in members)

        def is_settled() -> bool:
            views = [node.slots() for node in self.running]
            slots = self.call("/cluster/status")["slots"]
            return all(view == views[0] for view in views) and all(map(is_replicated, slots))

        wait_until(is_settled, "the followers")
        self.log_format = self.call("/cluster/status")["format"]

    def store_problems(self) -> set[str]:
        return {node.ask("/file/status", _TIMEOUT_S)["problem"] for node in self.running}

    def stop(self) -> None:
        running = self.running
        for node in running:
            node.signal(signal.SIGTERM)
        for node in running:
            node.wait()

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def copy_disks(self, target: Path) -> list[Path]:
        """Copy the data directories of all nodes while they run, as of one moment."""
        self.settle()
        for node in self.nodes:
            node.pause()
        copies = [shutil.copytree(node.data_dir, target / f"data-{node.node_id}") for node in self.nodes]
        for node in self.nodes:
            node.resume()
        return copies

    # -- users

    def send(self, group: str, uid: str, text: str, padding: bytes, data: bytes | None) -> None:
        """Send a message. data: of its file."""
        chat = {"from_uid": uid, "channel_id": group, "channel_type": 2}
        content, file = {"type": 1, "content": text, "padding": base64.b64encode(padding).decode()}, None
        if data is not None:
            wait_until(lambda: self.store_problems() == {""}, "the file store")
            target = self.call("/file/upload", chat | {"name": "photo.png", "size": len(data)})
            _request(target["uploadUrl"], data, "PUT")
            content["url"] = target["url"]
            file = File(named_files(target["url"].encode())[0], data, self.log_format > FORMATS["0.8"])
        payload = base64.b64encode(json.dumps(content).encode()).decode()
        self.call("/message/send", chat | {"client_msg_no": text, "payload": payload})
        self.history += (Message(group, uid, text, file),)

    def erase(self, group: str, uid: str) -> None:
        body = {"uid": uid, "channel_id": group, "channel_type": 2}
        while cursor := self.call("/erase", body)["cursor"]:
            body["cursor"] = cursor
        self.history += (Erasure(group, uid),)

    def delete(self, file: File) -> None:
        self.call("/file/delete", {"file": file.id})
        self.history += (Deletion(file),)

    def _payloads(self, group: str) -> list[bytes]:
        rows = self.call(f"/cluster/messages?channel_id={group}&channel_type=2&limit=1000")["data"] or []
        return [base64.b64decode(row["payload"] or "") for row in sorted(rows, key=lambda row: row["message_seq"])]

    def _download(self, file: File) -> bytes | int:
        try:
            return _request(f"{self._listeners[self.running[-1]]['url']}/wukong-files/{file.id}/photo.png")
        except urllib.error.HTTPError as error:
            return error.code

    def check_downloads(self, expected: Iterable[File]) -> None:
        """Check that users get these live files, and no erased one."""
        assert [each for each in expected if self._download(each) != each.data] == [], "files are not served"
        assert [each for each in erased_files(self.history) if self._download(each) != 404] == [], "erased files"

    def unharmed_files(self) -> list[File]:
        """The live files that the store has intact."""
        return [each for each in live_files(self.history) if self.store.has(each)]
