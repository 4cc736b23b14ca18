"""Events that wait, are built or were refused follow the deletion of their message."""

import pytest

from tests.support.waiting import until
from tests.webhook.backend import GROUP, NOTIFY, OFFLINE_EVENT, FakeBackEnd
from tests.webhook.conftest import Make
from wukong.channel.commands import AddDeadLetter, AdvanceWebhooks, EraseMessages, ReleaseDeadLetters
from wukong.channel.integrations import webhooks
from wukong.webhook import offline_messages
from wukong.webhook.delivery import MemoryBudget

ERASE = EraseMessages(GROUP, False, "a", [1])


async def test_a_message_that_is_erased_while_its_body_waits_for_memory_causes_no_msg_offline(
    make: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offline_messages, "PAGE_UIDS", 1)
    acquire = MemoryBudget.acquire

    async def erase_meanwhile(budget: MemoryBudget, size_bytes: int) -> None:
        await env.execute(GROUP.id, ERASE)
        await acquire(budget, size_bytes)

    monkeypatch.setattr(MemoryBudget, "acquire", erase_meanwhile)
    env = await make(main := FakeBackEnd()).start(webhook_events=[OFFLINE_EVENT])
    await env.send()
    await env.send()
    await env.until_delivered()
    assert main.seqs(event=OFFLINE_EVENT) == [2]


async def test_a_repeated_dead_letter_has_no_erased_content(make: Make) -> None:
    env = await make(main := FakeBackEnd()).start(webhook_events=[NOTIFY, OFFLINE_EVENT])
    main.crash()
    await env.send()
    kinds = (webhooks.NOTIFY, webhooks.OFFLINE)
    for kind in kinds:
        await env.execute(GROUP.id, AddDeadLetter(kind, 1, 5, "HTTP 400", 1_000))
        await env.execute(GROUP.id, AdvanceWebhooks(kind, 1))
    await env.execute(GROUP.id, ERASE)
    for kind in kinds:
        assert (await env.execute(GROUP.id, ReleaseDeadLetters(kind, [1], True))).count == 1
    main.recover()
    await until(lambda: bool(main.items(NOTIFY)) and not env.waiting)
    assert [(item["revoke"], item["payload"]) for item in main.items(NOTIFY)] == [(1, "eyJ0eXBlIjowfQ==")]
    assert main.items(OFFLINE_EVENT) == []
