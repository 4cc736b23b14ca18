"""The EasySDK for JavaScript as published on npm (easyjssdk 2.0.5), in Node: JSON-RPC over WebSocket, on one node."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any
from uuid import uuid4

import pytest

from tests.compat.backend import WEB, BackEnd
from tests.compat.js_client import JsClient, Node, NodeUser, install
from tests.support.server import ServerProcess
from tests.support.waiting import until

PERSON, GROUP = 1, 2
SUCCESS, AUTH_FAIL, SUBSCRIBER_NOT_EXIST, KICK = 1, 2, 3, 12
TEXT = {"type": 1, "content": "héllo 你好 🌍"}
# A message stays in the retry queue until the client acknowledges it, however long a test takes.
SETTINGS = {"tokenAuthOn": True, "messageRetry": {"interval": "1h"}}


class User(NodeUser):
    """A client of the EasySDK. Its events are those of the SDK, and `sent`, `failed` and `pong` (see easy.mjs)."""

    def __init__(self, node: Node, uid: str, url: str, token: str, **options: object) -> None:
        super().__init__(node, uid)
        self.do("connect", url=url, uid=uid, token=token, **options)

    def send(self, channel: str, kind: int, payload: object) -> dict[str, Any]:
        """Send a message, and return the result of the SDK's `send`."""
        self.do("send", channel=channel, type=kind, payload=payload)
        return self.expect(event="sent")

    def kinds(self) -> set[str]:
        """Return the kinds of the events that `expect` has consumed."""
        return {event["event"] for event in self.seen}


Join = Callable[..., User]


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    install()
    with contextlib.closing(Node("easy.mjs")) as process:
        yield process


@pytest.fixture(scope="module", params=[2, 3], ids=["api-2", "api-3"])
def api_version(request: pytest.FixtureRequest) -> int:
    version: int = request.param
    return version


@pytest.fixture(scope="module")
def server(starts_server: None, tmp_path_factory: pytest.TempPathFactory, api_version: int) -> Iterator[ServerProcess]:
    process = ServerProcess(tmp_path_factory.mktemp("easy-js"), SETTINGS | {"wukong": {"apiVersion": api_version}})
    process.start()
    yield process
    process.stop()
    assert process.complaints() == []


@pytest.fixture
def backend(server: ServerProcess) -> Iterator[BackEnd]:
    with BackEnd(lambda uid: [server.http_url]) as serving:
        yield serving


@pytest.fixture
def join(node: Node, server: ServerProcess, backend: BackEnd) -> Iterator[Join]:
    """Connect a new user, and wait for the event that ends the login."""
    with contextlib.ExitStack() as stack:

        def join(name: str, *, token: str = "", outcome: str = "connect", **options: object) -> User:
            uid = f"{name}-{uuid4().hex[:8]}"
            registered = backend.login(uid)
            user = User(node, uid, server.ws_url, token or registered, **options)
            stack.callback(user.close)
            user.expect(event=outcome)
            return user

        yield join


def test_a_login_needs_the_right_token(join: Join, api_version: int) -> None:
    (result,) = join("a").seen
    assert (result["reasonCode"], result["serverVersion"], result["nodeId"]) == (
        SUCCESS,
        {2: 5, 3: 6}[api_version],
        1001,
    )
    rejected = join("b", token="wrong", outcome="failed")
    assert rejected.seen[-1]["code"] == AUTH_FAIL
    assert "connect" not in rejected.kinds()


def test_person_messages_arrive_in_both_directions_with_exact_ids(join: Join, backend: BackEnd) -> None:
    a, b = join("a"), join("b")
    ids = []
    for seq, (sender, recipient) in enumerate([(a, b), (b, a)], 1):
        ack = sender.send(recipient.uid, PERSON, TEXT)
        got = recipient.expect(event="message")
        assert (ack["reasonCode"], ack["messageSeq"]) == (SUCCESS, seq)
        assert (got["fromUid"], got["channelId"], got["channelType"]) == (sender.uid, sender.uid, PERSON)
        assert (got["messageId"], got["messageSeq"], got["payload"]) == (ack["messageId"], seq, TEXT)
        ids.append(got["messageId"])
    stored = backend.answer("/messages", a.uid, {"channel_id": b.uid, "channel_type": PERSON, "limit": 10})["messages"]
    assert ids == [str(row["message_id"]) for row in stored]
    # JavaScript would round such ids if they were numbers.
    assert all(int(each) > 2**53 for each in ids)


def test_a_user_can_chat_in_a_group_as_soon_as_they_are_added(join: Join, backend: BackEnd, api_version: int) -> None:
    a, b = join("a"), join("b")
    group = backend.create_group(a.uid)
    if api_version == 3:
        b.do("send", channel=group, type=GROUP, payload=TEXT)
        rejected = b.expect(event="failed")
        assert (rejected["code"], rejected["text"]) == (SUBSCRIBER_NOT_EXIST, "ReasonSubscriberNotExist")
    else:
        # This SDK takes every result for success.
        rejected = b.send(group, GROUP, TEXT)
        assert (rejected["reasonCode"], rejected["messageSeq"]) == (SUBSCRIBER_NOT_EXIST, 0)
    backend.call("", "/channel/subscriber_add", {"channel_id": group, "channel_type": GROUP, "subscribers": [b.uid]})
    for seq, (sender, recipient) in enumerate([(a, b), (b, a)], 1):
        sender.send(group, GROUP, TEXT)
        got = recipient.expect(event="message")
        assert (got["fromUid"], got["channelId"], got["channelType"]) == (sender.uid, group, GROUP)
        assert (got["messageSeq"], got["payload"]) == (seq, TEXT)


async def test_acknowledged_messages_leave_the_retry_queue(join: Join, backend: BackEnd) -> None:
    a, b = join("a"), join("b")
    for seq in (1, 2, 3):
        a.send(b.uid, PERSON, TEXT)
        assert b.expect(event="message")["messageSeq"] == seq
    await until(lambda: backend.call("", "/varz")["retry_queue"] == 0)
    # A disconnect would empty the queue too.
    assert b.send(a.uid, PERSON, TEXT)["reasonCode"] == SUCCESS
    assert b.kinds() == {"connect", "message", "sent"}


def test_a_streamed_message_arrives_as_custom_events(join: Join, backend: BackEnd) -> None:
    a = join("a")
    group = backend.create_group(a.uid, "writer")
    number = backend.stream(group, GROUP, "writer", ["你", "好"])
    assert a.expect(event="message")["clientMsgNo"] == number
    events = [a.expect(event="customevent") for _ in range(3)]
    assert [event["type"] for event in events] == ["stream.delta", "stream.delta", "stream.close"]
    assert [event["data"]["payload"]["delta"] for event in events[:2]] == ["你", "好"]
    assert {event["data"]["client_msg_no"] for event in events} == {number}


def test_the_sdk_chats_with_a_client_of_the_binary_protocol(join: Join, backend: BackEnd) -> None:
    with contextlib.closing(Node()) as other_node:
        easy, other = join("a"), JsClient(other_node, f"b-{uuid4().hex[:8]}", backend)
        ack = easy.send(other.uid, PERSON, TEXT)
        got = other.expect(event="message")
        assert (got["from"], got["id"], got["text"]) == (easy.uid, ack["messageId"], TEXT["content"])
        other.send(easy.uid, PERSON, TEXT["content"])
        ack = other.expect(event="sendack")
        got = easy.expect(event="message")
        assert (got["fromUid"], got["messageId"], got["payload"]) == (other.uid, ack["id"], TEXT)


def test_pings_are_answered(join: Join) -> None:
    a = join("a", pingMs=50)
    for _ in range(5):
        a.expect(event="pong")
    assert a.kinds() == {"connect", "pong"}


def test_a_kick_is_final_and_reports_its_reason(join: Join, backend: BackEnd) -> None:
    a = join("a")
    backend.call("", "/user/device_quit", {"uid": a.uid, "device_flag": WEB})
    assert a.expect(event="disconnect")["reasonCode"] == KICK
    a.do("send", channel="b", type=PERSON, payload=TEXT)
    assert a.expect(event="failed")["text"].startswith("Not connected")
    assert "reconnecting" not in a.kinds()


def test_the_sdk_reconnects_after_a_server_restart(join: Join, server: ServerProcess) -> None:
    a, b = join("a"), join("b")
    a.send(b.uid, PERSON, {"n": 1})
    b.expect(event="message")
    server.stop()
    # Restart on the same ports.
    server.run_with(server.directory / "wk.yaml")
    server.wait_ready()
    for user in (a, b):
        user.expect(event="connect")
    assert a.send(b.uid, PERSON, {"n": 2})["messageSeq"] == 2
    assert b.expect(event="message")["payload"] == {"n": 2}
