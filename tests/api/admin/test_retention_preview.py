"""GET /retention/kept: stored messages, and how many a policy would delete."""

from urllib.parse import urlencode

import pytest

from tests.api.calls import Api
from tests.api.retention_calls import OTHER, G, keep, keep_type, run, write
from tests.support.clock import START_MS
from wukong.api.admin import retention_preview
from wukong.channel.schema.ids import ChannelId
from wukong.limits import DAY_MS

INFO = ChannelId(6, "news")


@pytest.mark.slow
@pytest.mark.parametrize("limits", [{"days": 3}, {"count": 4}, {"bytes": 200}, {"days": 2, "count": 8}, {"count": 99}])
async def test_the_preview_of_a_policy_matches_what_it_deletes(api: Api, limits: dict[str, int]) -> None:
    for _ in range(6):
        await write(api, 2)
        await write(api, 1, channel=OTHER)
        await write(api, 1, channel=INFO)
        api.stack.clock.ms += DAY_MS
    query = "&".join(f"{name}={value}" for name, value in limits.items())
    one = await api.get(f"/retention/kept?channel_id=g&channel_type=2&{query}")
    assert one == {
        "kept": [{"channel_type": 2, "channels": 1, "messages": 12, "oldest": START_MS // 1000, **one_beyond(one)}],
        "complete": True,
    }
    await keep(api, OTHER)  # for ever: the type's policy is not for it
    everything = await api.get(f"/retention/kept?channel_type=2&{query}")
    assert (everything["kept"][0]["messages"], one_beyond(everything)) == (18, one_beyond(one))
    await keep_type(api, 2, **limits)
    assert await run(api) == (one["kept"][0]["beyond"], 1)


@pytest.mark.parametrize("limits", [{"days": 1}, {"count": 1}, {"bytes": 60}])
async def test_command_messages_are_counted_too(api: Api, limits: dict[str, int]) -> None:
    for _ in range(3):
        await write(api, 1, channel=OTHER, flags=4)
        api.stack.clock.ms += DAY_MS
        await write(api, 1)
        await write(api, 1, flags=4)
    (kept,) = (await api.get(f"/retention/kept?{urlencode(limits)}"))["kept"]
    assert (kept["channels"], kept["messages"], kept["oldest"], kept["beyond_channels"]) == (2, 9, START_MS // 1000, 2)
    await keep_type(api, 2, **limits)
    assert await run(api) == (kept["beyond"], 1)


def one_beyond(answer: dict[str, list[dict[str, int]]]) -> dict[str, int]:
    return {name: answer["kept"][0][name] for name in ("beyond", "beyond_channels")}


async def test_every_type_is_counted_and_a_timeout_marks_the_result_incomplete(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await api.get("/retention/kept") == {"kept": [], "complete": True}
    await write(api, 2, channel=INFO)
    await write(api, 3, channel=G)
    found = [(each["channel_type"], each["messages"]) for each in (await api.get("/retention/kept"))["kept"]]
    assert found == [(2, 3), (6, 2)]
    monkeypatch.setattr(retention_preview, "TIME_LIMIT_S", -1.0)
    assert await api.get("/retention/kept") == {"kept": [], "complete": False}
