"""The operators' lists of reports and of reported messages, and their pages."""

from typing import Any
from unittest.mock import Mock
from urllib.parse import urlencode

import pytest

from tests.api.calls import Api, create_group
from wukong.api.users import report_lists
from wukong.channel.commands import ReportMessage
from wukong.channel.schema.ids import ChannelId

COUNTS = {("g", 2): 60, ("g1", 1): 3, ("g", 1): 2, ("h", 1): 2, ("h", 2): 1}
PICTURE = "cGljdHVyZQ=="


@pytest.fixture(autouse=True)
async def reported(api: Api) -> None:
    for (name, seq), count in sorted(COUNTS.items()):
        await create_group(api, "troll", channel_id=name)
        await api.stack.client_sends(ChannelId(2, name), "troll", b"picture")
        for number in range(count):
            await api.stack.execute(name, ReportMessage(ChannelId(2, name), seq, f"u{number}"))


async def reports(api: Api, **query: Any) -> list[Any]:
    return await api.get(f"/message/reports?{urlencode(query)}")


def names(rows: list[Any]) -> list[tuple[str, int, str]]:
    return [(each["channel_id"], each["message_seq"], each["uid"]) for each in rows]


@pytest.mark.slow
@pytest.mark.parametrize("limit", [1, 7, 55])
@pytest.mark.parametrize("only", [{}, {"channel_id": "g"}, {"channel_id": "g", "message_seq": 2}])
async def test_pages_have_each_selected_report_once(api: Api, only: dict[str, Any], limit: int) -> None:
    whole, found = await reports(api), await reports(api, **only, limit=limit)
    assert (len(whole), len(found)) == (sum(COUNTS.values()), limit)
    while page := await reports(api, **only, limit=limit, cursor=found[-1]["cursor"]):
        found += page
    assert names(found) == names([each for each in whole if only.items() <= each.items()])


async def test_a_page_has_each_payload_once_and_the_whole_list_up_to_a_limit(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(report_lists, "REPORTED_PAYLOADS_LIMIT_BYTES", 15)
    assert [each["payload"] for each in await reports(api, channel_id="h", limit=9)] == [PICTURE, "", PICTURE]
    assert [each["payload"] for each in await reports(api, channel_id="h")] == [PICTURE, PICTURE, ""]


async def test_reported_messages_come_in_pages_with_the_most_reported_first(api: Api) -> None:
    pages = [await api.get("/message/reported?limit=3")]
    pages.append(await api.get(f"/message/reported?limit=2&cursor={pages[0]['next']}"))
    found = [((each["channel_id"], each["message_seq"]), each["count"]) for page in pages for each in page["messages"]]
    assert (found, pages[1]["total"], pages[1]["next"]) == (list(COUNTS.items()), 5, "")


def counted(page: Any) -> list[tuple[str, int, int]]:
    return [(each["channel_id"], each["message_seq"], each["count"]) for each in page["messages"]]


@pytest.mark.slow
@pytest.mark.parametrize(("ranking_limit", "count_of_scans"), [(5, 1), (3, 2), (2, 4)])
async def test_paging_counts_all_messages_only_once_for_each_ranking(
    api: Api, monkeypatch: pytest.MonkeyPatch, ranking_limit: int, count_of_scans: int
) -> None:
    monkeypatch.setattr(report_lists, "RANKING_LIMIT_COUNT", ranking_limit)
    monkeypatch.setattr(report_lists, "reported_messages", read := Mock(wraps=report_lists.reported_messages))
    pages = [await api.get("/message/reported?limit=1")]
    reads_per_scan = read.call_count
    while cursor := pages[-1]["next"]:
        pages.append(await api.get(f"/message/reported?limit=1&cursor={cursor}"))
    assert [each for page in pages for each in counted(page)] == [(*key, count) for key, count in COUNTS.items()]
    assert read.call_count == count_of_scans * reads_per_scan


async def test_a_later_page_has_the_present_counts_and_no_closed_message(api: Api) -> None:
    cursor = (await api.get("/message/reported?limit=1"))["next"]
    await api.post("/message/report/close", {"channel_id": "g", "channel_type": 2, "message_seq": 1})
    await api.stack.execute("h", ReportMessage(ChannelId(2, "h"), 1, "late"))
    page = await api.get(f"/message/reported?limit=2&cursor={cursor}")
    assert (counted(page), page["total"]) == ([("g1", 1, 3), ("h", 1, 3)], 4)


async def test_a_cursor_from_another_node_gets_no_older_ranking(api: Api) -> None:
    key, rank = (await api.get("/message/reported?limit=1"))["next"].split(".")
    await api.stack.client_sends(ChannelId(2, "h"), "troll", b"picture")
    await api.stack.execute("h", ReportMessage(ChannelId(2, "h"), 3, "late"))
    a_ms_later = f"{int(key, 16) + 1:0{len(key)}x}"
    assert counted(await api.get(f"/message/reported?cursor={a_ms_later}.{rank}"))[-1] == ("h", 3, 1)


@pytest.mark.parametrize(
    ("query", "expected"),
    [("per_channel=1", [("g", 2, 2), ("g1", 1, 1), ("h", 1, 2)]), ("channel_id=g", [("g", 2, 2), ("g", 1, 2)])],
)
async def test_the_list_can_have_one_channel_or_the_first_of_each(api: Api, query: str, expected: list[Any]) -> None:
    found = (await api.get(f"/message/reported?{query}"))["messages"]
    assert [(each["channel_id"], each["message_seq"], each["channel_total"]) for each in found] == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    "query",
    ["s?limit=-1", "s?limit=x", "s?cursor=x", "s?message_seq=1", "ed?limit=0", "ed?limit=1001", "ed?cursor=0.x"],
)
async def test_an_invalid_parameter_is_named(api: Api, query: str) -> None:
    answer = await api.call("GET", f"/message/report{query}")
    assert (answer.status, query.split("?")[1].split("=")[0] in answer.body["msg"]) == (400, True)
