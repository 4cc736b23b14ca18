"""Writes exports as WuKongIM v3 does, and serves the history and lists that a running v3 would have for them."""

import base64
import contextlib
import hashlib
import json
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import count, islice
from pathlib import Path
from typing import Any

from aiohttp import web
from aiohttp.test_utils import TestServer

SAMPLE = Path(__file__).parent / "v3_sample"
Rows = dict[str, Any]
"""The rows of an export by kind, and those of the query as `floors`."""
LUNCH = {"channel_id": "lunch", "channel_type": 2}
"""The sample's group, with five messages."""
MEMBERSHIPS, MESSAGES = "meta.user_channel_memberships", "message.messages"
SECRET = "secret"
"""In every text that nobody may see after the import."""


def b64(text: str) -> str:
    return base64.b64encode(json.dumps({"type": 1, "content": text}).encode()).decode()


def read_lines(path: Path) -> list[Any]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def to_lines(rows: Iterable[Any]) -> bytes:
    return "".join(json.dumps(row) + "\n" for row in rows).encode()


def sample_rows() -> Rows:
    files = json.loads((SAMPLE / "export/manifest.json").read_text())["files"]
    rows = {file["kind"]: read_lines(SAMPLE / "export" / file["path"]) for file in files}
    return rows | {"floors": read_lines(SAMPLE / "floors.jsonl")[:-1]}


def query_page(rows: list[Any], *, slots: int = 256, cursor: str = "") -> bytes:
    stats = {"scanned_hash_slots": [slots - 1], "returned_rows": len(rows), "has_more": bool(cursor)}
    return to_lines([*rows, {"type": "stats", "stats": stats | {"next_cursor": cursor}}])


def write_export(directory: Path, rows: Rows, *, slots: int = 256, file_rows: int = 100_000) -> list[str]:
    """Write an export with its query, and return the options that import them."""
    (directory / "rows").mkdir(parents=True)
    files = []
    for kind in sorted(rows.keys() - {"floors"}):
        rest = iter(rows[kind])
        for number in count(1):
            data, path = to_lines(islice(rest, file_rows)), f"rows/{kind}-{number:06}.jsonl"
            if number > 1 and not data:
                break
            (directory / path).write_bytes(data)
            files.append(
                {"path": path, "kind": kind, "rows": data.count(b"\n"), "sha256": hashlib.sha256(data).hexdigest()}
            )
    manifest = {"format": "wkdb-import-bundle", "version": 1, "hash_slot_count": slots, "files": files}
    (directory / "manifest.json").write_text(json.dumps(manifest))
    (directory / "floors.jsonl").write_bytes(query_page(rows["floors"], slots=slots))
    return ["--export", str(directory), "--floors", str(directory / "floors.jsonl")]


def add_log(rows: Rows, kind: int, name: str, **fields: Any) -> None:
    channel, key = {"channel_id": name, "channel_type": kind}, f"{kind}:{name}"
    rows["floors"].append(rows["floors"][0] | channel)
    rows["message.channels"].append(channel | {"channel_key": key})
    rows[MESSAGES].append(rows[MESSAGES][0] | {"channel_key": key} | fields)


def with_gaps(count: int) -> Rows:
    """The sample, in which `lunch` goes on with pairs of an internal record and a message."""
    rows = sample_rows()
    internal = {"from_uid": "", "client_msg_no": "", "payload_b64": "AQEB" * 8 + "AQ=="}
    rows[MESSAGES][6:6] = [
        rows[MESSAGES][5] | {"message_seq": seq, "message_id": seq} | ({} if seq % 2 else internal)
        for seq in range(6, 6 + 2 * count)
    ]
    return rows


def two_nodes(directory: Path, change: Callable[[Rows], object] = len) -> list[str]:
    """Options for a cluster in which node 2 leads `lunch`, and node 1 has a stale message of it."""
    options = []
    for node in (1, 2):
        rows = sample_rows()
        rows["floors"][-1] |= {"leader": 2, "replicas": [2]}
        if node == 1:
            rows[MESSAGES][5]["payload_b64"] = b64("stale")
            change(rows)
        _, path, *floors = write_export(directory / str(node), rows)
        options += ["--export", f"{node}={path}", *floors]
    return options


@contextlib.asynccontextmanager
async def serving_history(
    read: Callable[[Any], Iterable[Any] | str | None],
    lists: Callable[[str], list[Any] | None] | None = None,
    events: list[Any] | None = None,
) -> AsyncIterator[str]:
    """Serve /channel/messagesync and, with `lists`, /conversation/list. Yields the URL.

    read: the messages that a request's user sees; None refuses the user, and a text is an internal error. A message
    with `is_internal` takes a place on its page, but is not returned.
    lists: a user's conversations; None if some are unresolved.
    events: what /message/eventsync returns for every message; None for a build without that endpoint.
    """

    async def history(request: web.Request) -> web.Response:
        body = await request.json()
        if (messages := read(body)) is None or isinstance(messages, str):
            text = messages or "internal/message: valid channel membership required"
            return web.json_response({"msg": text, "status": 400}, status=400)
        later = (each for each in messages if each["message_seq"] >= body["start_message_seq"])
        page = [each for each in islice(later, body["limit"] + 1) if "is_internal" not in each]
        return web.json_response({"messages": page[: body["limit"]], "more": int(len(page) > body["limit"])})

    async def conversations(request: web.Request) -> web.Response:
        body = await request.json()
        if lists is None:
            raise web.HTTPNotFound
        if (rows := lists(body["uid"])) is None:
            return web.json_response({"conversations": [], "unresolved": [LUNCH], "done": True})
        start = int(body["cursor"] or 0)
        end = start + min(body["limit"], 10)
        return web.json_response({"conversations": rows[start:end], "next_cursor": str(end), "done": end >= len(rows)})

    async def stored_events(request: web.Request) -> web.Response:
        if events is None:
            raise web.HTTPNotFound
        has_private = (await request.json()).get("include_private") == 1
        shown = [each for each in events if has_private or each["visibility"] == "public"]
        return web.json_response({"status": 200, "data": {"events": shown}})

    app = web.Application()
    app.router.add_post("/message/eventsync", stored_events)
    app.add_routes([web.post("/channel/messagesync", history), web.post("/conversation/list", conversations)])
    async with TestServer(app) as server:
        yield str(server.make_url(""))


@dataclass
class Group:
    """A group with all that an export can have but v3 does not show. Each message follows from its seq."""

    number: int
    last_seq: int
    """v3's history omits this message in some groups. In the others, an internal record follows it."""

    def __post_init__(self) -> None:
        self.name = f"群/{self.number} x"
        self.fields = {"channel_id": self.name, "channel_type": 2}
        self.is_disbanded = self.number % 50 == 3
        self.omits_newest = self.number % 2 == 0
        self.floor_seq = self.last_seq if self.number % 50 == 4 else self.number % 3 * 5
        half = self.last_seq // 2
        # uid -> join_seq, deleted_to_seq and read_seq.
        self.members = {"writer": (1, 0, 0), "reader": (1, 0, 20), "late": (half + 1, 0, 0), "tidy": (1, half + 9, 0)}

    def is_internal(self, seq: int) -> bool:
        return seq % 97 in (1, 30, 31) or seq == self.last_seq + 1

    def sender(self, seq: int) -> str:
        return "reader" if seq == 25 else "writer"

    def message_id(self, seq: int) -> int:
        return (1 << 60) + (self.number << 32) + seq

    def text(self, seq: int) -> str:
        return f"{'early' if seq <= self.last_seq // 2 else 'recent'} {self.number} {seq}"

    def version(self, seq: int) -> int:
        return 3 if seq % 50 == 2 else 0

    def streamed_text(self, seq: int) -> str:
        return f"streamed {seq}" if seq % 500 == 40 else ""

    def seqs_for(self, uid: str, first: int = 1) -> Iterator[int]:
        join_seq, deleted_seq, _ = self.members[uid]
        first = max(first, join_seq, deleted_seq + 1, self.floor_seq + 1)
        return (seq for seq in range(first, self.last_seq + 1) if not self.is_internal(seq))

    def unread(self, uid: str) -> int:
        seqs = list(self.seqs_for(uid))
        read_seq = max([self.members[uid][2], *(seq for seq in seqs if self.sender(seq) == uid)])
        return sum(seq > read_seq for seq in seqs)

    def records(self) -> Iterator[Any]:
        # In some groups, retention has already removed the first rows.
        for seq in range(4 if self.floor_seq == 10 else 1, self.last_seq + (1 if self.omits_newest else 2)):
            is_secret = self.version(seq) or not self.floor_seq < seq <= self.last_seq
            row = {"channel_key": f"2:{self.name}", "message_seq": seq, "message_id": str(self.message_id(seq))}
            row |= {"client_msg_no": f"n{seq}", "from_uid": self.sender(seq), "server_timestamp_ms": 1_700_000_000_000}
            row["payload_b64"] = b64(SECRET if is_secret else self.text(seq))
            if self.is_internal(seq):
                row |= {"client_msg_no": "", "from_uid": "", "message_id": (1 << 64) - seq}
                row |= {"server_timestamp_ms": 1 << 62, "payload_b64": base64.b64encode(b"\x01" * 25).decode()}
            yield row

    def edits(self) -> Iterator[Any]:
        for seq in filter(self.version, range(1, self.last_seq + 1)):
            row = {**self.fields, "message_id": self.message_id(seq), "message_seq": seq, "version": self.version(seq)}
            row |= {
                "payload": b64(self.text(seq) if seq > self.floor_seq else SECRET),
                "updated_at_ms": 1_700_000_001_000,
            }
            yield {"table": "message_update", "row": row}

    def memberships(self) -> Iterator[Any]:
        for uid, seqs in (self.members | {"removed": (1, 0, 0)}).items():
            positions = dict(zip(("join_seq", "deleted_to_seq", "read_seq"), seqs, strict=True))
            yield {**self.fields, "uid": uid, "tombstone": uid == "removed", **positions}

    def history(self, body: Any) -> Iterator[Any]:
        for seq in self.seqs_for(body["login_uid"], body["start_message_seq"]):
            if self.omits_newest and seq == self.last_seq:
                return
            row = {"message_seq": seq, "message_id": self.message_id(seq), "payload": b64(self.text(seq))}
            if text := self.streamed_text(seq):
                lane = {"event_key": "main", "status": "closed", "snapshot": {"kind": "text", "text": text}}
                row |= {"setting": 2, "event_meta": {"completed": True, "events": [lane]}}
            yield row


def rows_of(groups: list[Group]) -> Rows:
    return {
        "meta.users": [],
        "meta.devices": [{"uid": "reader", "device_flag": 0, "device_level": 1, "token": SECRET}],
        "meta.channels": [{**each.fields, "ban": 0, "disband": int(each.is_disbanded)} for each in groups],
        "meta.subscribers": [{**each.fields, "uid": uid} for each in groups for uid in each.members],
        "meta.user_channel_memberships": [row for each in groups for row in each.memberships()],
        "meta.user_cmd_channel_memberships": [],
        "meta.message_updates": (row for each in groups for row in each.edits()),
        "message.channels": [{**each.fields, "channel_key": f"2:{each.name}"} for each in groups],
        "message.messages": (row for each in groups for row in each.records()),
        "floors": [
            {**each.fields, "retention_through_seq": each.floor_seq, "leader": 1, "replicas": [1]} for each in groups
        ],
    }
