"""Deleted content is returned by no route, sent on no connection, and in no later webhook, question or search."""

from pathlib import Path

import pytest

from tests.scenarios.deletion.marker_search import search_markers
from tests.scenarios.deletion.markers import BOT, Story
from tests.support.seeds import OFFSET

pytestmark = pytest.mark.cluster

TEXTS = {"payload", "edit", "stream"}
LIVE_MARKERS = {
    "/channel/messagesync": {*TEXTS, "reaction"},
    "/channel/thread/summaries": {"payload"},
    "/conversation/sync": TEXTS,
    "/message/eventsync": {"stream"},
    "/message/reports": {"payload", "stream"},
    "/message/report/context": {"payload", "stream"},
    "/message/search": TEXTS,
    "/message/sync": {"command"},
    "/cluster/messages": TEXTS,
    "/plugins/wk.plugin.search/usersearch": TEXTS,
    "/reaction/sync": {"reaction"},
    "/web/message/details": {"reaction"},
    "search": TEXTS,
    "forgetful": {"payload", "edit", "command"},
    "stalled": {*TEXTS, "command"},
    "msg.notify": {*TEXTS, "command"},
    "msg.offline": {*TEXTS, "command"},
    "msg.change": {"reaction"},
    BOT: {"payload", "edit"},
}
"""The kinds of markers that the test must find in some places, lest it passes because it sees nothing."""

BUGS = """
import wukong.channel.messages.edits as edits, wukong.webhook.sender as sender
from wukong.gateway.pool.pool import GatewayPool
edits.replace = lambda message, real=edits.replace, **new: real(message, **new if 'flags' not in new else {})
sender._is_reaction_deleted = lambda *arguments: False
GatewayPool.change_content = lambda self, change: None
"""


@pytest.mark.parametrize(("seed", "workers", "fronts"), [(OFFSET + 1, 0, 0), (OFFSET + 2, 1, 0), (OFFSET + 3, 0, 1)])
async def test_deleted_markers_are_nowhere_and_live_ones_are_found(
    tmp_path: Path, seed: int, workers: int, fronts: int
) -> None:
    sightings = await search_markers(tmp_path, Story, seed, workers=workers, fronts=fronts)
    assert not sightings.faults, sightings.report()
    assert {place: kinds & sightings.kinds(place) for place, kinds in LIVE_MARKERS.items()} == LIVE_MARKERS
    replies = {marker for each in sightings.story.messages if each.chat.root_id for marker in each.markers}
    assert replies & sightings.story.deleted.keys() and replies & sightings.seen["/user/call"]


async def test_planted_bugs_are_found(tmp_path: Path) -> None:
    sightings = await search_markers(tmp_path, Story, 1, bug=BUGS)
    assert not any("never answered" in fault for faults in sightings.faults.values() for fault in faults)
    assert sightings.faults.keys() >= {
        "/channel/messagesync",
        "/cluster/messages",
        "msg.notify",
        "search",
        "msg.change",
        "forgetful",
        "stalled",
    }
