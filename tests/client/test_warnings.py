"""Warnings about mistakes that would otherwise lose messages unnoticed."""

import logging

import pytest

from tests.api.calls import Api
from tests.client.conftest import QUICK, miss, publish, texts
from wukong.client import AdminClient, State, connect


@pytest.fixture
def warnings(caplog):
    caplog.set_level(logging.WARNING, "wukong.client")
    return lambda: [each.getMessage() for each in caplog.records if each.name == "wukong.client"]


@pytest.mark.parametrize("has_provider", [False, True])
@pytest.mark.parametrize("events", [("reconnected", "gap"), ("gap", "reconnected")])
async def test_a_client_that_cannot_catch_up_warns_once(server, warnings, events, has_provider):
    provider = server.provider("b") if has_provider else None
    async with connect(server.tcp, "b", calls=False, sync=provider, backoff=QUICK, gap_wait_s=0) as b:
        await publish(server, "first")
        assert (await texts(b, 1), warnings()) == (["first"], [])
        for event in events:
            if event == "gap":
                await miss(server, "missed")
                await publish(server, "next")
                await texts(b, 1 + has_provider)
            else:
                server.of("b").cut()
                await server.until_logged_in("b", 2)
                await b.wait_for(State.SYNCED)
            assert [events[0] in text and "calls=False" in text for text in warnings()] == [True] * (not has_provider)


async def test_the_servers_hint_is_logged_once_per_client_and_path(warnings):
    async with Api() as api, AdminClient(api.url("")) as first, AdminClient(api.url("")) as second:
        await first.add_subscribers("g", 2, ["ann"])
        assert warnings() == []
        for admin in (first, first, second):
            await admin.add_subscribers("g", 2, ["ann "])
        await first.remove_subscribers("g", 2, ["ann "])
    paths = [text.split(":")[0].split()[-1] for text in warnings() if "`subscribers`" in text]
    assert paths == ["/channel/subscriber_add", "/channel/subscriber_add", "/channel/subscriber_remove"]


@pytest.mark.parametrize("options", [{"start": "unread"}, {"positions": {("g", 2): 1}}])
async def test_a_start_in_the_past_warns_if_the_client_cannot_fetch_messages(server, warnings, options):
    connect(server.tcp, "b", **options)
    assert warnings() == []
    connect(server.tcp, "b", calls=False, **options)
    assert ["calls=False" in text for text in warnings()] == [True]
