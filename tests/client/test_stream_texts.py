"""The text of streamed messages as `on_event` receives it, against a real server."""

import asyncio
import json
import random
from typing import Any

import pytest

from tests.client.connection.test_calls import GROUP, PERSON, Scene, node, scene
from tests.support.seeds import seeds
from tests.support.waiting import until
from tests.support.wire import unique
from wukong.client import Event, stream_texts
from wukong.client.stream_texts import StreamTexts

__all__ = ["node", "scene"]
pytestmark = pytest.mark.slow


class Stream:
    """A message that Ann streams, and the events that Ben's callback has received."""

    def __init__(self, scene: Scene, channel_type: int = GROUP) -> None:
        self._scene = scene
        self._names = {
            "channel_id": scene.group if channel_type == GROUP else scene.ben,
            "channel_type": channel_type,
            "from_uid": scene.ann,
            "client_msg_no": unique("stream"),
        }
        self.written = self.shown = ""
        self.types: list[str] = []
        self.last_payload: object = None

    async def begin(self) -> None:
        body = self._names | {"is_stream": 1, "payload": "e30="}
        await self._scene.admin.ask(object, "POST", "/message/send", body=body)

    async def post(self, kind: str, /, **payload: Any) -> None:
        event = {"event_id": unique("event"), "event_type": f"stream.{kind}", "payload": payload}
        await self._scene.admin.ask(object, "POST", "/message/event", body=self._names | event)

    async def add(self, *deltas: str) -> None:
        for delta in deltas:
            self.written += delta
            await self.post("delta", kind="text", delta=delta)

    async def replace(self, text: str) -> None:
        self.written = text
        await self.post("snapshot", kind="text", text=text)

    def on_event(self, event: Event) -> None:
        data = json.loads(event.data)
        assert data["client_msg_no"] == self._names["client_msg_no"]
        self.types.append(event.type.removeprefix("stream."))
        self.last_payload = payload = data.get("payload")
        if event.type == "stream.delta":
            self.shown += payload["delta"]
        elif event.type == "stream.snapshot":
            self.shown = payload["text"]

    async def until_shown(self) -> None:
        await until(lambda: self.shown == self.written)

    async def finish(self) -> list[str]:
        await self.post("finish")
        await until(lambda: "finish" in self.types)
        assert self.shown == self.written
        return self.types


@pytest.mark.smoke
@pytest.mark.parametrize("channel_type", [GROUP, PERSON])
async def test_text_from_a_reconnect_arrives_once_without_a_further_event(scene: Scene, channel_type: int) -> None:
    stream = Stream(scene, channel_type)
    await scene.connect(on_event=stream.on_event)
    await stream.begin()
    await stream.add("süß ")
    await stream.until_shown()
    assert scene.call_count("history") == 0
    async with scene.offline():
        await stream.add("und ", "好")
    await stream.until_shown()
    await stream.add("!")
    assert await stream.finish() == ["delta", "delta", "delta", "finish"]


async def test_a_missed_snapshot_and_a_missed_end_arrive(scene: Scene) -> None:
    stream = Stream(scene)
    await scene.connect(on_event=stream.on_event)
    await stream.begin()
    await stream.add("noon")
    await stream.until_shown()
    async with scene.offline():
        await stream.replace("nine")
        await stream.post("error", error="timeout")
    await until(lambda: "error" in stream.types)
    assert stream.last_payload == {"error": "timeout"}
    assert await stream.finish() == ["delta", "snapshot", "error", "finish"]


@pytest.mark.parametrize("has_ended", [False, True])
async def test_a_fetched_message_brings_its_whole_text_as_events(scene: Scene, has_ended: bool) -> None:
    stream = Stream(scene)
    await scene.connect(on_event=stream.on_event)
    async with scene.offline():
        await stream.begin()
        await stream.add("a", "b")
        if has_ended:
            await stream.post("finish")
    await scene.take(1)
    await stream.until_shown()
    assert await stream.finish() == ["delta", *["close"] * has_ended, "finish"]
    assert await scene.texts(0) == [] and stream.types.count("finish") == 1


@pytest.mark.parametrize("channel_type", [GROUP, PERSON])
async def test_a_stream_that_began_before_the_login_arrives_from_its_beginning(scene: Scene, channel_type: int) -> None:
    stream = Stream(scene, channel_type)
    await stream.begin()
    await stream.add("early ")
    await scene.connect(on_event=stream.on_event)
    await stream.add("late")
    assert "snapshot" not in await stream.finish()


async def test_events_beyond_the_limit_are_not_held_and_a_snapshot_fills_their_gap(scene: Scene, monkeypatch) -> None:
    monkeypatch.setattr(stream_texts, "HELD_LIMIT_BYTES", 1)
    stream = Stream(scene)
    await stream.begin()
    await stream.add("early ")
    await scene.connect(on_event=stream.on_event)
    await stream.add("late")
    await stream.until_shown()
    assert await stream.finish() == ["delta", "snapshot", "finish"]


async def test_the_oldest_stream_is_forgotten_and_its_held_events_are_passed_on(monkeypatch) -> None:
    monkeypatch.setattr(stream_texts, "STREAMS_LIMIT_COUNT", 2)
    received: list[Event] = []
    texts = StreamTexts("ben", None, received.append)  # type: ignore[arg-type]
    for number in "abc":
        data = {"client_msg_no": number, "channel_id": "g", "channel_type": GROUP}
        texts.handle_event(Event(number, "stream.finish", 0, json.dumps(data).encode()))
    assert [event.id for event in received] == ["a"]


@pytest.mark.parametrize("seed", seeds([1]))
async def test_the_text_is_exact_although_the_connection_breaks_at_random(scene: Scene, seed: int) -> None:
    dice, stream = random.Random(seed), Stream(scene)
    await scene.connect(on_event=stream.on_event)
    await stream.begin()
    await scene.take(1)
    for number in range(60):
        if dice.random() < 0.15:
            asyncio.get_running_loop().call_later(dice.random() / 200, scene.link.cut)
        await (stream.replace if number < 30 and dice.random() < 0.1 else stream.add)(f"{number}é ")
    assert (await stream.finish())[-1] == "finish"
