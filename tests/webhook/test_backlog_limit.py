"""The limits of backlog and dead letters drop the oldest events, on the leader of their slot."""

import asyncio

import pytest

from tests.support.stack import NODE_ID
from tests.support.waiting import until
from tests.webhook.backend import GROUP, NOTIFY, OFFLINE_EVENT, FakeBackEnd
from tests.webhook.conftest import Make
from tests.webhook.limited_site import LimitedBackend, LimitedSite
from wukong.channel.schema.ids import ChannelId
from wukong.webhook import backlog_limit, dispatcher


@pytest.mark.slow
async def test_one_chat_may_fill_the_backlog_and_over_the_limit_the_oldest_events_are_dropped(
    make: Make, caplog: pytest.LogCaptureFixture
) -> None:
    env = await make(main := FakeBackEnd(lambda event, data: False), count_per_push=5, backlog_bytes=8_000).start()
    while env.sender.backlog_bytes() < 7_500:
        await env.send()
    kept = env.waiting
    await asyncio.sleep(0.05)
    assert env.waiting == kept and not env.sender.totals.dropped
    for _ in range(kept):
        await env.send()
    await until(lambda: env.sender.backlog_bytes() <= 8_000)
    # One row serves two kinds of events, which are dropped together.
    dropped = env.sender.totals.dropped
    await until(lambda: dropped[NOTIFY] == dropped[OFFLINE_EVENT] > kept // 2)
    main.recover()
    await env.until_delivered()
    assert main.seqs()[-1] == main.seqs(event=OFFLINE_EVENT)[-1] == 2 * kept
    assert main.seqs() == sorted(main.seqs()) and len(main.seqs()) >= kept // 2
    assert sum(record.levelname == "ERROR" for record in caplog.records) == 1


async def test_only_the_leader_of_the_oldest_events_drops_some(make: Make) -> None:
    env = await make(FakeBackEnd(lambda event, data: False), backlog_bytes=1_000).start(webhook_events=[NOTIFY])
    old = env.node.slot("g")
    assert env.node.slot("h") != old
    await env.send()
    env.node.leadership(old, None, 2)
    await asyncio.sleep(0.005)
    for _ in range(50):
        await env.send(ChannelId(2, "h"))
    await asyncio.sleep(0.05)
    assert env.waiting == 51
    env.node.leadership(old, NODE_ID, 3)
    await until(lambda: sum(state.slot_row.webhooks.size_bytes for state in env.node.states) <= 1_000)
    assert env.node.states[old].slot_row.webhooks.records == 0


@pytest.mark.slow
async def test_over_the_limit_the_oldest_dead_letters_are_dropped(make: Make) -> None:
    env = await make(
        main := FakeBackEnd(lambda event, data: data[0]["channel_id"] == "g"),
        count_per_push=1,
        dead_letters_bytes=1_000,
    ).start(webhook_events=[NOTIFY])
    for number in range(30):
        await env.send(ChannelId(2, f"odd{number}"))
    await env.send_until_delivered()
    await until(lambda: env.sender.totals.dropped[NOTIFY] > 0 and env.sender.totals.refused == {NOTIFY: 30})
    await asyncio.sleep(0.05)
    assert 0 < env.sender.dead_letter_counts()[NOTIFY] == 30 - env.sender.totals.dropped[NOTIFY]
    assert (env.waiting, env.sender.totals.refused) == (0, {NOTIFY: 30}), "dropped events were queued again"
    assert sum(state.slot_row.webhooks.dropped for state in env.node.states) == env.sender.totals.dropped[NOTIFY]
    assert main.seqs()


async def test_the_backlog_is_dropped_when_the_webhook_is_removed(make: Make) -> None:
    env = await make(None).start()
    await env.send()
    await asyncio.sleep(0.05)
    assert env.waiting == 1
    await env.set(webhook_on=False)
    await env.until_delivered()


async def test_an_exception_does_not_end_the_task(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    env = await make(None).start()
    await env.send(GROUP)
    ids = backlog_limit.webhooks.pending_ids
    monkeypatch.setattr(backlog_limit.webhooks, "pending_ids", lambda *arguments, **options: [])
    await env.set(webhook_on=False)
    await asyncio.sleep(0.05)
    monkeypatch.setattr(backlog_limit.webhooks, "pending_ids", ids)
    await env.until_delivered()


@pytest.mark.parametrize("chats_count", [1, 600])
async def test_a_long_backlog_stays_on_disk_and_arrives_in_order(
    make: Make, monkeypatch: pytest.MonkeyPatch, chats_count: int
) -> None:
    monkeypatch.setattr(dispatcher, "QUEUES_LIMIT", 20)
    monkeypatch.setattr(dispatcher, "UNSENT_LIMIT_COUNT", 50)
    env = await make(main := FakeBackEnd(lambda event, data: False)).start(webhook_events=[NOTIFY])
    for number in range(600):
        await env.send(ChannelId(2, f"chat{number % chats_count}"))
    env.lead(False)
    env.lead(True)
    tries_count = len(main.tries)
    await until(lambda: len(main.tries) > tries_count + 100)
    queues = [queue for slot in env.sender._dispatchers[0]._slots.values() for queue in slot.queues.values()]
    assert 0 < sum(queue.waiting_count + len(queue.in_flight) for queue in queues) <= 250
    main.recover()
    await env.until_delivered()
    assert [item["message_seq"] for item in main.items(NOTIFY)] == [1 + n // chats_count for n in range(600)]


def test_a_long_backlog_leaves_the_disk_while_it_is_delivered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatcher, "QUEUES_LIMIT", 40)
    monkeypatch.setattr(dispatcher, "_READ_RECORDS", 4)
    site = LimitedSite(LimitedBackend(answer_s=0.5, outage_status=502), count_per_push=4, requests_limit=4)

    async def work() -> None:
        env = site.nodes[0]
        names = [name for number in range(6_000) if env.node.slot(name := f"chat{number}") == 0]
        await env.send_together(env.send(ChannelId(2, name)) for name in names[:1_200])
        await asyncio.sleep(0.2)
        site.backend.outage_status = 0
        await asyncio.sleep(25)
        assert 0 < env.waiting < 1_000

    site.run(work)
