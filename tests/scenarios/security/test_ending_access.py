"""The table and the procedures in docs/ending-access.md.

They run on one node. With ACCESS_CLUSTER=1, they also run on three nodes with workers and a front.
"""

import asyncio
import os
import re
import shlex
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.scenarios.conftest import ONE, THREE, open_clients
from tests.scenarios.operation.manual import blocks_under, run_on
from tests.scenarios.security.access_site import BACKEND_TOKEN, MANAGER_TOKEN, WEB, Person, Site
from tests.support.cluster import merged, running_cluster
from tests.support.files import file_settings
from tests.support.http import SpreadApi
from tests.support.pages import DOCS
from tests.support.ports import free_port
from tests.support.server import ServerProcess
from tests.support.skips import require_programs
from tests.support.waiting import TIMEOUT_S
from tests.support.webhooks import webhook_receiver
from tests.support.wire import PERSON, unique

PAGE = (DOCS / "ending-access.md").read_text()
SLOT_COUNT = 3


def read_table() -> dict[str, dict[str, str]]:
    [table] = re.findall(r"^\| Action \|.*?\n\n", PAGE, re.MULTILINE | re.DOTALL)
    (_, *ways), _, *rows = (line.strip("| ").split(" | ") for line in table.strip().splitlines())
    return {action: dict(zip(ways, cells, strict=True)) for action, *cells in rows}


TABLE = read_table()


def own_settings(directory: Path) -> dict[str, Any]:
    files = file_settings(dir=str(directory / "files"), access="members")
    return {"manager": {"on": True, "addr": f"127.0.0.1:{free_port()}"}, "wukong": {"files": files}}


@pytest.fixture(scope="module", params=[ONE, THREE] if os.environ.get("ACCESS_CLUSTER") else [ONE])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    directory = tmp_path_factory.mktemp("access")
    with webhook_receiver() as webhook:
        settings = {
            "tokenAuthOn": True,
            "managerToken": MANAGER_TOKEN,
            "backendToken": BACKEND_TOKEN,
            "webhook": {"httpAddr": webhook.address, "focusEvents": ["msg.offline"]},
            "wukong": {"slotCount": SLOT_COUNT, "userCalls": ["read"], "searchOn": False},
        }
        if request.param == "cluster":
            own = {number: merged(own_settings(directory), {"wukong": {"workers": 2}}) for number in (1, 2, 3)}
            with running_cluster(directory, 3, settings, own_settings=own, secret=unique("secret"), fronts=1) as nodes:
                yield Site(list(nodes), nodes.fronts, webhook)
            assert nodes.complaints() == []
            return
        node = ServerProcess(directory / "node", merged(settings, own_settings(directory)))
        node.start()
        yield Site([node], [], webhook)
        node.kill()
        assert node.complaints() == []


@pytest.fixture
async def person(site: Site) -> AsyncIterator[Person]:
    async with (
        aiohttp.ClientSession(headers={"token": MANAGER_TOKEN}) as http,
        aiohttp.ClientSession(headers={"X-Wukong-Console": "1"}, cookie_jar=aiohttp.DummyCookieJar()) as browser,
        open_clients() as clients,
    ):
        api = SpreadApi([node.http_url for node in site.nodes], http, fence_slots=SLOT_COUNT)
        async with asyncio.timeout(TIMEOUT_S):
            for _ in site.nodes:
                while (status := await api.get("/file/status"))["problem"] or status["access"] != "members":
                    await asyncio.sleep(0.05)
        made = Person(site, api, clients, browser)
        await made.get_access()
        yield made


async def post(person: Person, path: str, **fields: Any) -> None:
    """Send a request about the person, and follow its cursor."""
    if path == "/user/revoke_tokens":
        person.expect_revocation()
    while cursor := (await person.api.post(path, {"uid": person.uid, **fields})).get("cursor"):
        fields["cursor"] = cursor


async def set_flags(person: Person, path: str, **flags: int) -> None:
    await person.api.post(path, {"channel_id": person.uid, "channel_type": PERSON, **flags})


async def run_commands(person: Person, block: str) -> None:
    node = person.site.nodes[0]
    if "/user/revoke_tokens" in block:
        person.expect_revocation()
    for line in block.replace("alice", person.uid).splitlines():
        if line.startswith("wukong "):
            await asyncio.to_thread(run_on, node, line)
            continue
        require_programs("curl")
        command = line.replace("http://127.0.0.1:5001", node.http_url).replace("$TOKEN", BACKEND_TOKEN)
        assert node.http_url in command
        await asyncio.to_thread(subprocess.run, shlex.split(command), check=True, timeout=TIMEOUT_S)


ACTIONS: dict[str, Callable[[Person], Awaitable[None]]] = {
    "Removal from the group": lambda p: p.api.remove(p.group, [p.uid]),
    "`/user/mute`": lambda p: post(p, "/user/mute"),
    "`/user/ban`": lambda p: post(p, "/user/ban"),
    "`/channel/info` with `ban`": lambda p: set_flags(p, "/channel/info", ban=1),
    "Logout from all devices": lambda p: post(p, "/user/device_quit", device_flag=-1),
    "`/user/revoke_tokens`": lambda p: post(p, "/user/revoke_tokens"),
    "`/user/forget`": lambda p: post(p, "/user/forget"),
    "`/user/erase`": lambda p: post(p, "/user/erase"),
    "New stored token at level 0 or 2": lambda p: post(p, "/user/token", token="new", device_flag=WEB, device_level=2),
    "New `wukong.tokenSecret`": lambda p: p.site.reload(token_secret=p.secret.upper(), account=p.account),
    "`wukong files replace-secret`": lambda p: run_commands(p, "wukong files replace-secret --yes"),
    "New console password": lambda p: p.site.reload(token_secret=p.secret, account=f"{p.uid}:the-new-password"),
}


@pytest.mark.parametrize("action", list(TABLE | ACTIONS))
async def test_an_action_ends_the_access_that_the_manual_says(person: Person, action: str) -> None:
    assert set((await person.remaining_access()).values()) == {"Yes"}
    await ACTIONS[action](person)
    assert await person.remaining_access() == TABLE[action]


@pytest.mark.parametrize(
    ("heading", "at_first", "without_ban"),
    [
        ("An employee leaves", "`/user/ban`", "Logout from all devices"),
        ("A password changes", "`/user/revoke_tokens`", "`/user/revoke_tokens`"),
        ("A phone is lost, or a token was copied", "`/user/revoke_tokens`", "`/user/revoke_tokens`"),
        ("If you can't revoke tokens yet", "`/user/ban`", "Logout from all devices"),
    ],
)
async def test_a_procedure_ends_access_and_stored_tokens_and_links_do_not_return(
    person: Person, heading: str, at_first: str, without_ban: str
) -> None:
    [block] = blocks_under(heading)
    await run_commands(person, block)
    assert await person.remaining_access() == TABLE[at_first]
    await post(person, "/user/unban")
    assert await person.remaining_access() == TABLE[without_ban]


async def test_no_token_creates_a_deleted_account_again(person: Person) -> None:
    [block] = blocks_under("An account is deleted")
    await run_commands(person, block)
    assert await person.remaining_access() == TABLE["`/user/erase`"]


@pytest.mark.parametrize("path", ["/channel/info", "/channel"])
async def test_setting_a_users_flags_without_ban_keeps_the_ban(person: Person, path: str) -> None:
    await post(person, "/user/ban")
    await set_flags(person, path, allow_stranger=1)
    assert (await person.remaining_access())["Signed token"] == "No"
