"""Pre-send hooks with a back end that changes and refuses messages, fails, hangs, and is killed."""

import asyncio
import os
import random
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Any

import pytest

from tests.plugins.fake_plugin import install_fake_plugin
from tests.scenarios.conftest import Clients, open_clients
from tests.support.files import file_settings, upload
from tests.support.hook_endpoint import (
    HookEndpoint,
    HookRequest,
    HookResponse,
    filter_words,
    hook_endpoint,
    stored_instead,
)
from tests.support.http import open_api, payload_of
from tests.support.server import ServerProcess, changed
from tests.support.wire import PERSON, SUCCESS, Kind, Unanswered, unique
from wukong.constants import SYNC_ONCE
from wukong.pre_send_hooks.hook import FAILURES_LIMIT_COUNT

Servers = Callable[..., ServerProcess]
CHECKED_MESSAGES = int(os.environ.get("CHECKED_MESSAGES", "1000"))
# A failed hook is retried sooner than in production.
SOON = changed("wukong.pre_send_hooks.hook.PAUSE_S", 0.2)
NO_RETRY = changed("wukong.pre_send_hooks.hook.PAUSE_S", 3_600)


@pytest.fixture
async def back_end() -> AsyncIterator[HookEndpoint]:
    async with hook_endpoint() as opened:
        yield opened


async def started(own_server: Servers, *entries: dict[str, Any], before: str = "", **settings: Any) -> ServerProcess:
    server = own_server(wukong={"beforeSend": list(entries), **settings})
    server.before = before
    await asyncio.to_thread(server.start)
    return server


@pytest.mark.parametrize("workers", [0, 1])
async def test_messages_of_every_kind_of_client_are_checked(
    own_server: Servers, back_end: HookEndpoint, workers: int
) -> None:
    back_end.answer = filter_words
    server = await started(own_server, {"url": back_end.url}, workers=workers)
    async with open_api(server.http_url) as api, open_clients(server, kinds=[*Kind]) as clients:
        room = unique("g")
        members = [f"u{n}" for n in range(len(Kind))]
        await api.create(room, [*members, "reader"])
        reader = await clients.connect("reader", Kind.TCP)
        for sender in [await clients.connect(uid) for uid in members]:
            reasons = [(await sender.send(room, text)).reason_code for text in (b"good", b"bad", b"worse")]
            assert reasons == [SUCCESS, SUCCESS, 13], sender.kind
            private = await sender.send("reader", b"bad", kind=PERSON)
            assert private.reason_code == SUCCESS
        await reader.until_received(3 * len(members))
        assert [message.payload for message in reader.of(room)] == [b"good", b"***"] * len(members)
        assert {request.body["channel_id"] for request in back_end.requests} == {room, "reader"}, (
            "as the sender wrote it"
        )
        await api.send("u0", room, b"worse")
        assert len(back_end.requests) == 4 * len(members), "messages of the API skip the hook"


@pytest.mark.parametrize("workers", [0, 1])
async def test_messages_of_the_api_are_checked_if_configured(
    own_server: Servers, back_end: HookEndpoint, workers: int
) -> None:
    back_end.answer = filter_words
    server = await started(own_server, {"url": back_end.url, "from": "all"}, workers=workers)
    async with open_api(server.http_url) as api:
        room = unique("g")
        await api.create(room, ["alice"])
        sending = {"channel_id": room, "channel_type": 2, "from_uid": "alice"}
        refused = await api.post("/message/send", {**sending, "payload": "d29yc2U=", "client_msg_no": "n1"})
        assert refused["data"]["reason"] == 13
        explained = await api.get("/message/explain", channel_id=room, channel_type=2, client_msg_no="n1")
        assert [each["outcome"] for each in explained["questions"]] == ["refused"]
        assert [each["covers"] for each in explained["nodes"]] == [True]
        await api.post("/message/send", {**sending, "payload": "YmFk"})
        found = await api.post("/channel/messagesync", {**sending, "login_uid": "alice", "limit": 10})
        assert list(map(payload_of, found["messages"])) == [b"***"]
        assert {request.body["device_flag"] for request in back_end.requests} == {99}

        batch = await api.post(
            "/message/sendbatch", {"from_uid": "a", "subscribers": ["b", "c"], "payload": "d29yc2U="}
        )
        assert batch["fail_uids"] == ["b", "c"]
        command = {"subscribers": ["b"], "header": {"sync_once": 1}, "payload": "d29yc2U="}
        assert (await api.post("/message/send", command))["data"]["reason"] == 13


@pytest.mark.parametrize("workers", [0, 1])
async def test_only_the_sends_and_edits_of_the_back_end_are_marked_as_such(
    own_server: Servers, back_end: HookEndpoint, workers: int
) -> None:
    def take_marks() -> list[object]:
        marks = [request.body.get("from_backend", "absent") for request in back_end.requests]
        back_end.requests.clear()
        return marks

    server = await started(own_server, {"url": back_end.url, "from": "all"}, workers=workers)
    async with open_api(server.http_url) as api, open_clients(server) as clients:
        await api.create("room", ["alice"])
        room, content = {"channel_id": "room", "channel_type": 2}, {"payload": "aGk="}
        for kind in Kind:
            alice = await clients.connect("alice", kind, device_flag=99)
            message = {**room, "message_id": str((await alice.send("room", b"hi")).message_id)}
        for call, body in (
            ("edit", {**content, "version": "0", "epoch": "0", "request_id": "1"}),
            ("react", {"emoji": "a text"}),
        ):
            await api.post("/user/call", {"uid": "alice", "call": call, "body": message | body, "from_backend": True})
        assert take_marks() == ["absent"] * (len(Kind) + 2)

        for version, uid in enumerate(("alice", ""), start=1):
            edit = {"expected_version": str(version), "expected_content_epoch": "0", "request_id": f"by {uid}"}
            await api.post("/message/update", {**message, **edit, **content, "login_uid": uid})
        await api.send("alice", "room", b"hi")
        await api.post("/message/send", {**content, "subscribers": ["b"], "header": {"sync_once": 1}})
        await api.post("/message/sendbatch", {**content, "from_uid": "alice", "subscribers": ["b"]})
        assert take_marks() == [True] * 5


async def test_the_hook_is_not_called_for_messages_that_its_back_end_sends(
    own_server: Servers, back_end: HookEndpoint
) -> None:
    server = await started(own_server, {"url": back_end.url, "from": "all", "timeout": "20s"})
    async with open_api(server.http_url) as api, open_clients(server) as clients:
        await api.create("room", ["alice"])

        async def warn(request: HookRequest) -> HookResponse:
            body = {"channel_id": "alice", "channel_type": 1, "from_uid": "guard", "payload": "aGk="}
            headers = {"X-Wukong-Id": request.headers["x-wukong-id"]}
            async with api._session.post(f"{server.http_url}/message/send", json=body, headers=headers) as answer:
                assert answer.status == 200
            return HookResponse({"reason": 13})

        back_end.answer = warn
        alice = await clients.connect("alice")
        assert (await alice.send("room", b"hi")).reason_code == 13
        await alice.until_received(1)
        assert len(back_end.requests) == 1


async def test_a_hanging_hook_delays_messages_by_its_timeout_and_is_then_skipped(
    own_server: Servers, back_end: HookEndpoint
) -> None:
    back_end.answer = back_end.hang
    server = await started(own_server, {"url": back_end.url, "timeout": "300ms", "onFailure": "store"}, before=NO_RETRY)

    def count(outcome: str) -> float:
        """Ask the server, because the back end may read a request only after it has timed out."""
        return server.metrics()[f'wukong_before_send_total{{entry="{back_end.url}",outcome="{outcome}"}}']

    async with open_api(server.http_url) as api, open_clients(server) as clients:
        await api.create("room", ["alice"])
        alice = await clients.connect("alice")
        first = await asyncio.gather(*(alice.send("room", b"%d" % n) for n in range(20)))
        failed_count = count("failed")
        assert failed_count > FAILURES_LIMIT_COUNT, "the hook requests are concurrent"
        then = [await alice.send("room", b"%d" % n) for n in range(20)]
        assert {ack.reason_code for ack in (*first, *then)} == {SUCCESS}
        assert count("failed") < failed_count + FAILURES_LIMIT_COUNT, "the batch counts as at least one failure"
        assert count("failed") + count("unasked") == 40
        assert "no answer within 300 ms" in server.log_tail()


async def test_a_message_that_requires_a_check_is_retried_until_it_is_checked(
    own_server: Servers, back_end: HookEndpoint
) -> None:
    server = await started(own_server, {"url": back_end.url, "timeout": "5s"})
    async with open_api(server.http_url) as api, open_clients(server) as clients:
        await api.create("room", ["alice"])
        await back_end.close()
        alice = await clients.connect("alice")
        alice.leaving = True
        with pytest.raises(Unanswered):
            await alice.send("room", b"1", client_msg_no="n1")
        await back_end.open()
        again = await clients.connect("alice")
        assert (await again.send("room", b"1", client_msg_no="n1")).message_seq == 1


async def test_by_default_a_hook_that_answers_403_lets_no_message_edit_or_reaction_through_a_worker(
    own_server: Servers, back_end: HookEndpoint
) -> None:
    async def forbid(request: HookRequest) -> HookResponse:
        return HookResponse({}, status=403)

    server = await started(own_server, {"url": back_end.url, "timeout": "5s", "from": "all"}, workers=1)
    async with open_api(server.http_url) as api, open_clients(server) as clients:
        await api.create("room", ["alice"])
        alice = await clients.connect("alice")
        room, content = {"channel_id": "room", "channel_type": 2}, {"payload": "YmFk"}
        message = {**room, "message_id": str((await alice.send("room", b"hi")).message_id)}
        back_end.answer = forbid
        edit = {**message, **content, "version": "0", "epoch": "0", "request_id": "1"}
        for path, body in (
            ("/message/send", {**room, **content, "from_uid": "alice"}),
            ("/user/call", {"uid": "alice", "call": "edit", "body": edit}),
            ("/user/call", {"uid": "alice", "call": "react", "body": {**message, "emoji": "bad"}}),
        ):
            assert (await api.call("POST", path, body)).status == 503, body
        alice.leaving = True
        with pytest.raises(Unanswered):
            await alice.send("room", b"bad")
        assert list(map(payload_of, await api.history("alice", "room"))) == [b"hi"]


async def test_a_running_server_switches_to_another_hook(own_server: Servers, back_end: HookEndpoint) -> None:
    server = await started(own_server)
    async with open_api(server.http_url) as api, open_clients(server) as clients:
        await api.create("room", ["alice"])
        alice = await clients.connect("alice")
        assert (await alice.send("room", b"worse")).reason_code == SUCCESS
        back_end.answer = filter_words
        server.settings["wukong"] = {"beforeSend": [{"url": back_end.url}]}
        server.write_config()
        os.kill(server.pid, signal.SIGHUP)
        async with asyncio.timeout(20):
            while (await alice.send("room", b"worse")).reason_code == SUCCESS:
                await asyncio.sleep(0.05)


PEOPLE = 100


class Sender:
    """A client that sends texts in order and repeats random SENDs. Like an SDK, it resends all unacknowledged messages
    in order after a reconnect."""

    def __init__(self, uid: str, room: str, clients: Clients, chance: random.Random) -> None:
        self.uid = uid
        self._room = room
        self._clients = clients
        self._chance = chance

    async def send_texts(self, count: int) -> None:
        waiting = list(range(count))
        while waiting:
            client = await self._clients.connect(self.uid)
            client.leaving = True  # the server may close it
            sent = []
            for n in waiting:
                for _ in range(1 + (self._chance.random() < 0.2)):
                    text = f"{self.uid} {n}".encode()
                    sent.append((n, client.send(self._room, text, client_msg_no=f"{self.uid}-{n}")))
                if self._chance.random() < 0.1:
                    await asyncio.sleep(self._chance.random() / 20)
            answers = await asyncio.gather(*(ack for _, ack in sent), return_exceptions=True)
            acknowledged = set()
            for (n, _), answer in zip(sent, answers, strict=True):
                if isinstance(answer, BaseException):
                    assert isinstance(answer, Unanswered), answer
                else:
                    assert answer.reason_code == SUCCESS
                    acknowledged.add(n)
            waiting = [n for n in waiting if n not in acknowledged]
            await client.close()


@pytest.mark.timeout(900)
async def test_all_messages_arrive_once_and_in_order_however_the_hook_fails(
    own_server: Servers, back_end: HookEndpoint
) -> None:
    count = CHECKED_MESSAGES
    seed = random.randrange(1 << 32)
    print("seed", seed)
    chance = random.Random(seed)
    numbers = iter(range(1 << 40))

    async def change_half(request: HookRequest) -> HookResponse:
        await asyncio.sleep(chance.uniform(0.005, 0.05))
        # The result differs on each call, as a timestamp would.
        return stored_instead(request.payload + b" %d" % next(numbers)) if chance.random() < 0.5 else HookResponse()

    async def inject_faults() -> None:
        """Disturb the back end after each tenth of the hook requests."""
        for n in range(1, 10):
            while len(back_end.requests) < n * count // 10:
                await asyncio.sleep(0.01)
            if n % 3:
                await back_end.close()
                await asyncio.sleep(chance.uniform(0, 0.2))
                await back_end.open()
            else:
                back_end.answer = back_end.hang
                await asyncio.sleep(chance.uniform(0, 3))
                back_end.answer = change_half

    back_end.answer = change_half
    server = await started(own_server, {"url": back_end.url, "timeout": "2s"}, before=SOON)
    async with open_api(server.http_url) as api, open_clients(server, kinds=[*Kind]) as clients:
        people = [f"u{n}" for n in range(PEOPLE)]
        await api.create("room", people)
        injecting = asyncio.ensure_future(inject_faults())
        await asyncio.gather(*(Sender(uid, "room", clients, chance).send_texts(count // PEOPLE) for uid in people))
        await injecting
        stored: dict[str, list[int]] = {uid: [] for uid in people}
        for message in await api.history("u0", "room"):
            uid, n, *_ = payload_of(message).decode().split()
            stored[uid].append(int(n))
        assert stored == {uid: list(range(count // PEOPLE)) for uid in people}


async def test_a_hook_is_told_the_file_in_a_text_that_a_worker_has_received(
    own_server: Servers, back_end: HookEndpoint
) -> None:
    server = await started(own_server, {"url": back_end.url}, workers=1, files=file_settings())
    async with open_api(server.http_url) as api, open_clients(server) as clients:
        await api.create(room := unique("g"), ["ann"])
        url = await upload(api, "ann", room, b"picture")
        await (await clients.connect("ann")).send(room, f"look: {url}".encode())
        other = await upload(api, "ann", room, b"picture")
        await (await clients.connect("ann")).send(room, other.encode(), flags=SYNC_ONCE)
    assert [request.body.get("files") for request in back_end.requests] == [
        [{"id": each.split("/")[4], "size": 7, "type": "image/png"}] for each in (url, other)
    ]


async def test_a_required_plugin_that_cannot_start_holds_messages_back_after_a_restart(own_server: Servers) -> None:
    server = own_server(wukong={"workers": 1})
    path = install_fake_plugin(server.directory / "plugins")
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api, asyncio.timeout(30):
        while not await api.get("/plugins"):
            await asyncio.sleep(0.05)
        await api.post("/user/systemuids_add", {"uids": ["news"]})  # follows the plugin's row in the log of slot 0
    server.kill()
    path.chmod(0o600)
    await asyncio.to_thread(server.start)
    async with open_clients(server) as clients:
        alice = await clients.connect("alice")
        alice.leaving = True
        with pytest.raises(Unanswered):
            await alice.send("bob", b"bad", kind=PERSON)


@pytest.mark.parametrize("workers", [0, 1])
async def test_a_filter_that_has_never_connected_checks_the_first_message(own_server: Servers, workers: int) -> None:
    server = own_server(wukong={"workers": workers}, plugin={"timeout": "20s"})
    install_fake_plugin(server.directory / "plugins").chmod(0o600)
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api, open_clients(server) as clients, asyncio.timeout(60):
        alice = await clients.connect("alice")
        alice.leaving = True
        answer = asyncio.ensure_future(alice.send("bob", b"bad", kind=PERSON))
        while "messages are held back" not in str(await api.get("/cluster/status")):
            await asyncio.sleep(0.05)
        (server.directory / "plugins" / "probe.wkp").chmod(0o700)
        with suppress(Unanswered):  # the plugin has started slowly
            assert (await answer).reason_code == 13
