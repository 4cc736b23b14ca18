"""While nodes build their search index, every endpoint, SDK and command says that messages are missing."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.cluster import ClusterProcesses, running_cluster
from tests.support.forkserver import run_wukong
from tests.support.http import Api
from tests.support.node import run
from tests.support.search_build import SearchBuild, wait_for_page
from tests.support.server import ROOT, also_in_workers, changed
from tests.support.wire import unique
from wukong.client import AdminClient, ApiUnavailable, ChannelType, connect
from wukong.client.connection import calls
from wukong.client.tokens import sign_token

pytestmark = pytest.mark.timeout(180)
TOKEN, SECRET = "an-operator-s-token", "s" * 32


@pytest.fixture(scope="module")
def build(tmp_path_factory: pytest.TempPathFactory) -> SearchBuild:
    return SearchBuild(tmp_path_factory.mktemp("build"))


@pytest.fixture(scope="module")
def nodes(
    starts_cluster: None, build: SearchBuild, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ClusterProcesses]:
    """Node 1 is one process, node 2 has a worker, and there is a front. Three hidden messages end a page."""
    own = {"userCalls": ["read", "search"], "tokenSecret": SECRET, "slotCount": 2}
    settings = {"tokenAuthOn": True, "managerToken": TOKEN, "wukong": own}
    workers = {1: {"wukong": {"workers": 0}}, 2: {"wukong": {"workers": 1}}}
    before = build.hook + also_in_workers(changed("wukong.api.data.text_search._CANDIDATES_LIMIT_COUNT", 3))
    options = {"own_settings": workers, "secret": unique("a-secret"), "fronts": 1, "proxied": False, "before": before}
    with running_cluster(tmp_path_factory.mktemp("search"), 2, settings, **options) as started:
        yield started
        assert started.complaints() == []


@pytest.fixture
async def admin(nodes: ClusterProcesses) -> AsyncIterator[AdminClient]:
    async with AdminClient(nodes[1].http_url, TOKEN) as opened:
        yield opened


async def write(admin: AdminClient, uid: str, *texts: str) -> str:
    """Send the texts to a new group of this user, and return its id."""
    await admin.create_channel(group := unique("team"), subscribers=[uid])
    for text in texts:
        payload = json.dumps({"type": 1, "content": text}).encode()
        await admin.send_message(group, ChannelType.GROUP, payload, from_uid=uid)
    return group


async def wait_until_indexed(nodes: ClusterProcesses, text: str) -> None:
    for node in nodes:
        async with AdminClient(node.http_url, TOKEN) as admin:
            await wait_for_page(admin, text, lambda page: bool(page.messages))


def seqs_of(page: dict[str, Any]) -> list[int]:
    return [each["message_seq"] for each in page["messages"]]


async def test_the_endpoints_flag_the_last_page_and_fail_instead_of_an_empty_one(
    nodes: ClusterProcesses, admin: AdminClient, build: SearchBuild
) -> None:
    await write(admin, "ann", "heron old", "heron new")
    await wait_until_indexed(nodes, "heron new")
    for node in nodes:
        async with aiohttp.ClientSession(headers={"token": TOKEN}) as session:
            api = Api(node.http_url, session)
            request = {"uid": "ann", "call": "search", "body": {"text": "heron"}}
            async with build.holding(admin, "heron", 1):
                page = await api.post("/user/call", request)
                assert (seqs_of(page), page["incomplete"]) == ([2], True)
                request["body"] = {"text": "heron", "cursor": page["next"]}
                failures = [
                    await api.call("POST", "/user/call", request),
                    await api.call("GET", "/message/search?text=heron+old"),
                    await api.call("POST", "/plugins/wk.plugin.search/search", {"payload": {"content": "heron"}}),
                ]
                for failure in failures:
                    assert (failure.status, failure.body["incomplete"]) == (503, True)
                    assert "not searchable yet" in failure.body["msg"]
                assert failures[0].body["code"] == "unavailable"
            page = await api.post("/user/call", request)
            assert (seqs_of(page), page["next"], "incomplete" in page) == ([1], "", False)


async def test_a_page_that_ends_at_its_size_limit_leaves_the_flag_to_the_next_one(
    admin: AdminClient, build: SearchBuild
) -> None:
    await write(admin, "fay", *["swan" + " " * 25_000] * 12)
    async with build.holding(admin, "swan", 11):
        first = await admin.user_call("fay", "search", {"text": "swan"})
        second = await admin.user_call("fay", "search", {"text": "swan", "cursor": first["next"]})
    assert (seqs_of(first) + seqs_of(second), "incomplete" in first) == ([*range(12, 1, -1)], False)
    assert second["incomplete"]


async def test_the_python_client_reports_it_immediately_through_every_gateway(
    nodes: ClusterProcesses, admin: AdminClient, build: SearchBuild, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A client that repeated the call would run into its timeout.
    monkeypatch.setattr(calls, "REPEATS_LIMIT_COUNT", 1_000)
    await write(admin, "ben", "stork old", "stork new")
    await wait_until_indexed(nodes, "stork new")
    async with build.holding(admin, "stork", 1):
        for gateway in nodes.all:
            async with connect(gateway.ws_url, "ben", token=sign_token(SECRET, "ben"), calls=True) as client:
                page = await client.call("search", {"text": "stork"})
                assert (seqs_of(page), page["incomplete"]) == ([2], True)
                with pytest.raises(ApiUnavailable, match="not searchable yet") as failed:
                    await client.call("search", {"text": "stork", "cursor": page["next"]}, timeout=20)
                assert (failed.value.code, failed.value.incomplete) == ("unavailable", True)


async def test_the_admin_client_never_returns_an_incomplete_result_that_looks_empty(
    admin: AdminClient, build: SearchBuild
) -> None:
    await write(admin, "cora", "crane old", "crane new")
    async with build.holding(admin, "crane", 1):
        found = await admin.search("crane")
        assert ([each.text for each in found.messages], found.incomplete) == (["crane new"], True)
        for search in (admin.search("crane old"), admin.user_call("cora", "search", {"text": "crane old"})):
            with pytest.raises(ApiUnavailable) as failed:
                await search
            assert failed.value.incomplete
    async with build.holding(admin, "", 0):
        assert (await admin.search("crane")).incomplete
        with pytest.raises(ApiUnavailable) as failed:
            await admin.search("nowhere")
        assert failed.value.incomplete
    rest = await admin.search("crane", cursor=found.cursor)
    assert ([each.text for each in rest.messages], rest.incomplete) == (["crane old"], False)


async def test_the_command_prints_the_hits_so_far_with_a_warning_and_follows_empty_pages(
    nodes: ClusterProcesses, admin: AdminClient, build: SearchBuild
) -> None:
    async def search(*arguments: str) -> tuple[int, str, str]:
        return await asyncio.to_thread(run_wukong, "search", *arguments, "--api", nodes[1].http_url, "--token", TOKEN)

    await write(admin, "dan", "egret old", "egret new")
    async with build.holding(admin, "egret", 1):
        status, out, err = await search("egret")
        assert (status, "egret new" in out, "egret old" in out) == (3, True, False)
        assert "aren't searchable yet" in err
        assert (await search("egret", "old"))[:2] == (3, "")
        status, out, _ = await search("egret", "old", "--json")
        assert (status, list(json.loads(out))) == (3, ["error"])

    group = await write(admin, "dan", *["egret deleted"] * 8)
    await wait_until_indexed(nodes, "egret deleted")
    await admin.user_call("dan", "set_chat", {"channel_id": group, "channel_type": 2, "deleted": True})
    await admin.send_message(group, ChannelType.GROUP, b"{}", from_uid="dan")
    first = await admin.search("egret", uid="dan", limit=2)
    assert (first.messages, bool(first.cursor)) == ([], True)
    status, out, err = await search("egret", "--uid", "dan", "--limit", "2", "--json")
    assert (status, [each["text"] for each in json.loads(out)], err) == (0, ["egret new", "egret old"], "")


async def test_the_javascript_client_reports_it_through_the_handler(
    nodes: ClusterProcesses, admin: AdminClient, build: SearchBuild, tmp_path: Path
) -> None:
    await write(admin, "eve", "ibis old", "ibis new")
    await wait_until_indexed(nodes, "ibis new")
    script = ROOT / "tests/scenarios/js/incomplete-search.test.mjs"
    async with build.holding(admin, "ibis", 1):
        await asyncio.to_thread(run, tmp_path, "node", str(script), WUKONG_API=nodes[2].http_url, WUKONG_TOKEN=TOKEN)
