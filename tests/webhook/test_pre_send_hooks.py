"""Back ends as pre-send hooks over HTTP."""

import asyncio
import hmac
import json
from collections.abc import AsyncIterator
from typing import Any

import msgspec
import pytest

from tests.pre_send_hooks.fake_hooks import FakeHookClient, make_request
from tests.support.clock import FakeClock
from tests.support.hook_endpoint import HookEndpoint, HookRequest, HookResponse, hook_endpoint
from wukong.channel.schema.ids import ChannelId
from wukong.config import load_config
from wukong.limits import MAX_EDIT_BYTES
from wukong.pre_send_hooks.hook import FAILED, PreSendHook
from wukong.pre_send_hooks.messages import HookFailed, HookOverloaded, HookResult
from wukong.pre_send_hooks.pipeline import Decision, PreSendHooks
from wukong.webhook.pre_send_hooks import ConfiguredHooks, HttpHookClient
from wukong.webhook.signature import sign


@pytest.fixture
async def back_end() -> AsyncIterator[HookEndpoint]:
    async with hook_endpoint() as opened:
        yield opened


@pytest.fixture
async def client(back_end: HookEndpoint) -> AsyncIterator[HttpHookClient]:
    made = HttpHookClient(back_end.url + "?key=1", FakeClock(), connections=2)
    yield made
    await made.close()


def reply(body: Any, status: int = 200, **headers: str) -> Any:  # any: JSON, and a coroutine function
    async def answer(request: HookRequest) -> HookResponse:
        return HookResponse(body, status, headers)

    return answer


LARGEST = msgspec.to_builtins({"payload": b"x" * MAX_EDIT_BYTES})


@pytest.mark.parametrize(
    ("body", "result"),
    [
        ({}, HookResult()),
        ({"payload": "aGk="}, HookResult(b"hi")),
        ({"reason": 13}, HookResult(None, 13)),
        ({"reason": 13, "payload": "aGk=", "why": "words"}, HookResult(b"hi", 13)),
        # Go writes fields that are not set like this.
        ({"payload": None, "reason": 0}, HookResult()),
        ({"payload": "", "reason": 1}, HookResult(None, 1)),
        # The answers of WuKongIM v3.
        ({"allow": True}, HookResult()),
        ({"allow": True, "reason_code": 200, "payload": "aGk="}, HookResult(b"hi")),
        ({"allow": False, "reason_code": 200}, HookResult(None, 200)),
        ({"allow": False, "reason": 100}, HookResult(None, 100)),
        ({"allow": False}, HookResult(None, 11)),
        ({"allow": False, "reason": "spam"}, HookResult(None, 11)),
        ({"allow": False, "reason_code": 200, "reason": "spam", "payload": {}}, HookResult(None, 200)),
        ({"allow": False, "reason": 1}, HookResult(None, 11)),
        ({"allow": False, "reason_code": 1}, HookResult(None, 11)),
        ({"allow": False, "reason_code": 256, "payload": "aGk="}, HookResult(None, 11)),
        (LARGEST, HookResult(b"x" * MAX_EDIT_BYTES)),
    ],
)
async def test_a_response_stores_changes_or_refuses_a_message(
    client: HttpHookClient, back_end: HookEndpoint, body: Any, result: HookResult
) -> None:
    back_end.answer = reply(body)
    assert await client.call(make_request()) == result


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (reply({}, 500), "HTTP 500"),
        (reply({}, 204), "HTTP 204, not 200"),
        (reply({}, 307, Location="/elsewhere"), "HTTP 307"),
        (reply(b"OK"), "response must be"),
        (reply(b""), "response must be"),
        (reply([]), "response must be"),
        (reply({"refuse": True}), "response must be"),
        (reply({"allow": None}), "response must be"),
        (reply({"allow": "false"}), "response must be"),
        (reply({"reason_code": 200}), "response must be"),
        (reply({"payload": "no base64!"}), "response must be"),
        (reply({"reason": "13"}), "response must be"),
        (reply({"payload": "x" * 2 * MAX_EDIT_BYTES}), "incomplete or larger than"),
    ],
)
async def test_any_other_response_is_a_failure(
    client: HttpHookClient, back_end: HookEndpoint, answer: Any, why: str
) -> None:
    back_end.answer = answer
    with pytest.raises(HookFailed, match=why):
        await client.call(make_request())
    assert len(back_end.requests) == 1


async def test_a_hook_request_is_signed_like_a_webhook(client: HttpHookClient, back_end: HookEndpoint) -> None:
    client.secret = "0123456789-0123456789"
    await client.call(make_request(b"hi"))
    (request,) = back_end.requests
    stamp, name = request.headers["x-wukong-timestamp"], request.headers["x-wukong-id"]
    assert request.headers["x-wukong-signature"] == sign(client.secret, int(stamp), name, request.raw)
    assert request.path == "/check?key=1"
    assert (request.body["from_uid"], request.payload) == ("alice", b"hi")


async def test_a_restart_of_the_back_end_fails_no_request(client: HttpHookClient, back_end: HookEndpoint) -> None:
    await client.call(make_request())
    await back_end.close()
    await back_end.open()
    assert await client.call(make_request()) == HookResult()


class Pipeline(PreSendHooks):
    """Pre-send hooks that follow a configuration."""

    def __init__(self) -> None:
        super().__init__(FakeClock())
        self.configured_hooks = ConfiguredHooks(self, FakeClock())

    def set_config(self, *entries: dict[str, Any], **variables: str) -> None:
        config, _ = load_config(
            None, {"WK_WUKONG_BEFORESEND": json.dumps(list(entries)), **variables}, local_defaults=True
        )
        self.configured_hooks.apply_config(config)


@pytest.fixture
async def pipeline(back_end: HookEndpoint) -> AsyncIterator[Pipeline]:
    yield (pipeline := Pipeline())
    await pipeline.configured_hooks.stop()


async def test_a_hook_in_the_format_of_v3_gets_its_query_and_seven_fields(
    back_end: HookEndpoint, pipeline: Pipeline
) -> None:
    edit = msgspec.structs.replace(
        make_request(channel_type=1, session=0),
        channel_id="bob",
        channel=ChannelId(1, "bob@alice"),
        edited=True,
        is_user_change=True,
    )
    entry = {"url": back_end.url + "?key=1"}
    for each in (entry, entry | {"format": "v3"}):
        pipeline.set_config(each)
        await pipeline.run(edit)
    ours, v3 = back_end.requests
    assert (ours.path, ours.body["channel_id"]) == ("/check?key=1", "bob")
    assert v3.path == "/check?key=1&event=msg.before_send"
    assert v3.raw == (
        b'{"from_uid":"alice","channel_id":"bob@alice","channel_type":1,"client_msg_no":"no","payload":"aGk=",'
        b'"no_persist":false,"sync_once":false}'
    )


@pytest.mark.parametrize(("fields", "secret"), [({}, b"shared"), ({"secret": "own"}, b"own")])
async def test_a_hook_has_the_signature_of_v3_with_its_own_secret_or_else_that_of_the_webhook(
    back_end: HookEndpoint, pipeline: Pipeline, fields: dict[str, str], secret: bytes
) -> None:
    pipeline.set_config({"url": back_end.url, **fields}, WK_WEBHOOK_SECRET="shared")
    await pipeline.run(make_request())
    (request,) = back_end.requests
    signed = request.headers["x-wk-timestamp"].encode() + b"." + request.raw
    assert request.headers["x-wk-signature"] == "sha256=" + hmac.digest(secret, signed, "sha256").hex()


async def test_a_reloaded_configuration_keeps_unchanged_hooks(back_end: HookEndpoint, pipeline: Pipeline) -> None:
    first, second = {"url": back_end.url}, {"url": back_end.url, "channelTypes": ["1"]}
    pipeline.set_config(first)
    await pipeline.run(make_request())
    (kept,) = pipeline.hooks
    pipeline.set_config(second, first)
    assert [hook.channel_types for hook in pipeline.hooks] == [{1}, frozenset()]
    assert kept in pipeline.hooks
    assert len({hook.name for hook in pipeline.hooks}) == 2, "their metrics have different labels"
    assert kept.counts == {"stored": 1}
    pipeline.set_config()
    assert pipeline.hooks == ()


async def test_a_configured_plugin_gets_its_position_and_settings(back_end: HookEndpoint, pipeline: Pipeline) -> None:
    plugin = PreSendHook(
        "wk.plugin.words", FakeHookClient(), FakeClock(), timeout_ms=1_500, refuses_on_failure=True, priority=7
    )
    pipeline.add(plugin)
    pipeline.set_config({"url": back_end.url})
    assert [hook is plugin for hook in pipeline.hooks] == [False, True]
    named = {"plugin": "wk.plugin.words", "onFailure": "store", "channelTypes": [2]}
    pipeline.set_config(named, {"url": back_end.url})
    assert [hook is plugin for hook in pipeline.hooks] == [True, False]
    assert (plugin.refuses_on_failure, plugin.timeout_ms, plugin.channel_types) == (False, 1_000, {2})
    pipeline.set_config()
    assert (plugin.refuses_on_failure, plugin.timeout_ms, plugin.channel_types) == (True, 1_500, frozenset())


async def test_a_request_in_progress_completes_after_its_hook_is_removed(
    back_end: HookEndpoint, pipeline: Pipeline
) -> None:
    arrived, answered = asyncio.Event(), asyncio.Event()

    async def slowly(request: HookRequest) -> HookResponse:
        arrived.set()
        await answered.wait()
        return HookResponse({"reason": 13})

    back_end.answer = slowly
    pipeline.set_config({"url": back_end.url})
    running = asyncio.ensure_future(pipeline.run(make_request()))
    await arrived.wait()
    pipeline.set_config()
    answered.set()
    assert (await running).reason == 13


async def test_a_removed_hook_still_checks_a_message_that_waits_for_an_earlier_hook(
    back_end: HookEndpoint, pipeline: Pipeline
) -> None:
    arrived, answered = asyncio.Event(), asyncio.Event()

    async def answer(request: HookRequest) -> HookResponse:
        if request.path.endswith("second"):
            return HookResponse({"reason": 13})
        arrived.set()
        await answered.wait()
        return HookResponse()

    back_end.answer = answer
    first = {"url": back_end.url, "timeout": "1m"}
    pipeline.set_config(first, {"url": back_end.url + "/second"})
    removed = pipeline.hooks[1]
    running = asyncio.ensure_future(pipeline.run(make_request()))
    await arrived.wait()
    pipeline.set_config(first)
    removed.timeout_ms = 1  # the message waits for longer than this timeout
    (closing,) = pipeline.configured_hooks._closing
    await asyncio.wait([closing], timeout=0.02)
    removed.timeout_ms = 1_000
    answered.set()
    assert (await running).reason == 13
    await closing


async def test_a_hook_follows_its_configuration(back_end: HookEndpoint, pipeline: Pipeline) -> None:
    pipeline.set_config({"url": back_end.url, "timeout": "10ms", "channelTypes": "1 2", "from": "all"})
    back_end.answer = back_end.hang
    assert pipeline.applies_to(make_request(session=0))
    assert not pipeline.applies_to(make_request(channel_type=3))
    with pytest.raises(HookFailed):
        await pipeline.run(make_request())
    pipeline.set_config({"url": back_end.url, "timeout": "10ms", "onFailure": "store"})
    assert await pipeline.run(make_request()) == Decision()
    assert pipeline.hooks[0].counts == {FAILED: 2}


@pytest.mark.parametrize("limit", ["HEADERS_TIMEOUT_S", "TOTAL_TIMEOUT_S"])
async def test_a_hook_gets_its_whole_timeout_although_webhooks_get_less(
    back_end: HookEndpoint, pipeline: Pipeline, limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def reject_slowly(request: HookRequest) -> HookResponse:
        await asyncio.sleep(0.05)
        return HookResponse({"reason": 100})

    monkeypatch.setattr(f"wukong.webhook.transport.{limit}", 0.001)
    back_end.answer = reject_slowly
    pipeline.set_config({"url": back_end.url, "timeout": "1m"})
    assert (await pipeline.run(make_request())).reason == 100


async def test_status_429_means_that_a_hook_is_overloaded(client: HttpHookClient, back_end: HookEndpoint) -> None:
    back_end.answer = reply({}, 429)
    with pytest.raises(HookOverloaded, match="HTTP 429"):
        await client.call(make_request())
