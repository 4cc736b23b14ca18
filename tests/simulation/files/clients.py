"""Users, back ends and operators, who make random requests to random nodes, and check the answers."""

import asyncio
import json
from base64 import b64encode
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlencode

import msgspec

from tests.simulation.files.cluster import NODE_IDS, UNSENT_MS, Cluster
from tests.simulation.files.connection import Response
from tests.simulation.files.ledger import File, Ledger, Scope
from wukong.api.files.files import PATH
from wukong.channel.messages.deletion.retention import trims_of
from wukong.channel.messages.messages import is_erased, stored_message
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part

USERS = ("ann", "bob", "cat", "dan")
CHATS = tuple(ChannelId(2, name) for name in ("red", "green", "blue"))


def _chat(channel: ChannelId) -> dict[str, Any]:
    return {"channel_id": channel.id, "channel_type": channel.type}


def _message(file: File) -> dict[str, Any]:
    return _chat(file.channel) | {"message_seq": file.seq}


def _payload(files: Sequence[File]) -> str:
    return b64encode(json.dumps({"type": 2, "urls": [f"{PATH}/{file.id}/a.png" for file in files]}).encode()).decode()


class Clients:
    def __init__(self, cluster: Cluster, ledger: Ledger) -> None:
        self._cluster, self._ledger, self._random = cluster, ledger, cluster.random

    async def call(
        self, method: str, path: str, *pieces: bytes | float, size_bytes: int = 0, node: int = 0
    ) -> Response:
        process = self._cluster.processes[node or self._random.choice(NODE_IDS)]
        size_bytes = size_bytes or sum(len(piece) for piece in pieces if isinstance(piece, bytes))
        response = await process.call(method, path, pieces, size_bytes)
        name = f"{method} {PATH if path.startswith(PATH) else path.partition('?')[0]} {response.status}"
        self._cluster.counts[name] += 1
        if response.status == 500:
            self._cluster.report(name)
        return response

    async def post(self, path: str, body: dict[str, Any], *, node: int = 0) -> Any:
        """The answer, or None if the request was refused or has failed."""
        response = await self.call("POST", path, json.dumps(body).encode(), node=node)
        return json.loads(response.body) if response.status == 200 else None

    async def create_chats(self) -> None:
        for channel in CHATS:
            assert await self.post("/channel", _chat(channel) | {"subscribers": USERS})

    async def act(self) -> None:
        """Make one random request, or the few that belong together."""
        random, files = self._random, list(self._ledger.files.values())
        sent = [file for file in files if file.seq]
        if random.random() < 0.22 or not sent:
            await self._upload_and_send()
            return
        actions = {
            self._edit: 12,
            self._recall: 5,
            self._forward: 4,
            self._report: 6,
            self._retain: 2,
            self._restore: 8,
            self._erase: 5,
            self._delete: 1,
            self._purge: 0.4,
            self.download: 10,
        }
        (action,) = random.choices(list(actions), list(actions.values()))
        if random.random() < 0.8:
            sent = [file for file in sent if self._is_removed(file) == (action == self._restore)] or sent
        file = random.choice(sent[-random.choice((4, 15, len(sent))) :])
        await action(file)
        await self.download(random.choice((file, file, random.choice(files))))

    # -- users --

    async def _upload(self, uid: str, channel: ChannelId) -> File | None:
        random, ledger = self._random, self._ledger
        data = random.randbytes(random.randint(2, 40))
        if not (target := await self.post("/file/upload", _chat(channel) | {"from_uid": uid, "size": len(data)})):
            return None
        file_id = target["url"].split("/")[-2]
        file = File(file_id, uid, channel, data, target["expires_at"] * 1000, self._cluster.now_ms + UNSENT_MS)
        ledger.files[file_id] = file
        await asyncio.sleep(random.choice((0, 0, 0, 0, random.uniform(0, 100))))
        pause_s = random.choice((0.0, 0.0, 0.1, random.uniform(0, 25)))
        pieces = (data[:1], pause_s, data[1:])[: 2 if random.random() < 0.05 else 3]
        path = target["uploadUrl"].removeprefix("http://files")
        failure_count = self._cluster.store.failure_count
        status = (await self.call("PUT", path, *pieces, size_bytes=len(data))).status
        if status == 404 and file_id in ledger.extra and self._cluster.store.failure_count == failure_count:
            self._cluster.report(f"an upload has left the bytes of a deleted file: {file}")
        return file if status == 200 else None

    async def _upload_and_send(self) -> None:
        random = self._random
        uid, channel = random.choice(USERS), random.choice(CHATS)
        uploads = await asyncio.gather(*(self._upload(uid, channel) for _ in range(random.choice((1, 1, 2)))))
        if (files := list(filter(None, uploads))) and random.random() < 0.75:
            await asyncio.sleep(random.choice((0, 0, 0, 0, 0, 0, 10, UNSENT_MS / 1000)))
            await self.post("/message/send", _chat(channel) | {"from_uid": uid, "payload": _payload(files)})
        for file in files:
            await self.download(file)

    async def download(self, file: File) -> int:
        """Check a download. A change of the file during the request allows the answers of both states."""
        allowed, change_count = self._ledger.allowed_statuses(file), file.change_count
        status, body = await self.call("GET", f"{PATH}/{file.id}/a.png")
        allowed |= self._ledger.allowed_statuses(file) if file.change_count == change_count else {200, 404}
        if status not in (0, 503, *allowed) or (status == 200 and body != file.data):
            self._cluster.report(f"{'served' if status == 200 else 'not served'}: {status} {body!r} for {file}")
        return status

    def _read(self, file: File) -> Message | None:
        return stored_message(self._ledger.state_of(file.channel), channel_part(file.channel), False, file.seq)

    def _is_removed(self, file: File) -> bool:
        """Whether the file's message is erased or deleted, so that a restore can bring it back."""
        return (message := self._read(file)) is None or is_erased(message)

    async def _edit(self, file: File) -> None:
        """Give the message some of its earlier files, and perhaps a new one."""
        random = self._random
        earlier = [each for each in self._ledger.files.values() if (each.channel, each.seq) == (file.channel, file.seq)]
        files = [each for each in earlier if random.random() < 0.5]
        if random.random() < 0.25 and (new := await self._upload(file.uid, file.channel)):
            files.append(new)
        if (message := self._read(file)) is not None:
            request = {"expected_version": str(message.version), "expected_content_epoch": "0"}
            request |= {"message_id": str(message.message_id), "request_id": random.randbytes(8).hex()}
            await self.post("/message/update", _chat(file.channel) | request | {"payload": _payload(files)})

    async def _recall(self, file: File) -> None:
        if (message := self._read(file)) is not None:
            await self.post("/message/revoke", _chat(file.channel) | {"message_id": str(message.message_id)})

    async def _forward(self, file: File) -> None:
        sender = {"from_uid": self._random.choice(USERS), "payload": _payload([file])}
        await self.post("/message/send", _chat(self._random.choice(CHATS)) | sender)

    async def _report(self, file: File) -> None:
        if file.is_reported:
            await self.close_reports(file)
        elif await self.post("/message/report", _message(file) | {"uid": "dan"}) and self._random.random() < 0.5:
            await self._recall(file)

    # -- operators --

    async def close_reports(self, file: File) -> None:
        await self.post("/message/report/close", _message(file))

    async def _retain(self, file: File) -> None:
        await self.post("/retention/set", _chat(file.channel) | {"count": self._random.randint(2, 12)})
        await self.post("/retention/run", {})

    async def _restore(self, file: File) -> None:
        """Restore a version of the file's message, and then its bytes if they are gone."""
        row = self._random.choice(self._ledger.versions[file.channel, file.seq])
        batch = _chat(file.channel) | {"messages": b64encode(msgspec.msgpack.encode([msgspec.Raw(row)])).decode()}
        if self._random.random() < 0.7:
            await self.post("/restore/messages", batch)
        else:
            trim_count = trims_of(self._ledger.state_of(file.channel), channel_part(file.channel)).count
            await self.post("/restore/undelete", {"batches": [batch | {"trim_count": trim_count}]})
        if file.is_named and not file.is_doomed and await self.download(file) == 404:
            await self.call("POST", f"/file/restore?{urlencode(_message(file) | {'file': file.id})}", file.data)

    async def _erase(self, file: File) -> None:
        """Erase a user, in all chats or in one, or a message. The operator repeats a request that has failed."""
        ledger = self._ledger
        scope = Scope(*(file.uid, file.channel, file.seq)[: self._random.choice((1, 2, 3, 3, 3))])
        for _ in range(5):
            if scope.seq and self._read(file) is None:
                return
            ledger.erasures.append(scope)
            covered = {each: each.binding_count for each in ledger.files.values() if scope.covers(each)}
            if await self._request_erasure(scope):
                ledger.erasures.remove(scope)
                for each in (each for each, count in covered.items() if each.binding_count == count):
                    ledger.confirm_erasure(each)
                return
            await asyncio.sleep(1)

    async def _request_erasure(self, scope: Scope) -> bool:
        chat = _chat(scope.channel) if scope.channel else {}
        if scope.seq:
            return await self.post("/message/erase", chat | {"message_seq": scope.seq}) is not None
        answer = await self.post("/erase", chat | {"uid": scope.uid})
        while answer and answer["cursor"]:
            answer = await self.post("/erase", chat | {"uid": scope.uid, "cursor": answer["cursor"]})
        return answer is not None

    async def _delete(self, file: File) -> None:
        """Delete a sent file, or the newest one, whose upload may be running."""
        file = self._random.choice((file, [*self._ledger.files.values()][-1]))
        file.is_doomed, file.change_count = True, file.change_count + 1
        if await self.post("/file/delete", {"file": file.id}):
            file.is_deleted = True
            if file.id in self._cluster.store.files and file.id not in self._ledger.extra:
                self._cluster.report(f"not deleted on request: {file}")

    async def _purge(self, file: File) -> None:
        body = {"all": self._random.random() < 0.5}
        await asyncio.gather(*(self.post("/purge", body, node=node_id) for node_id in NODE_IDS))
