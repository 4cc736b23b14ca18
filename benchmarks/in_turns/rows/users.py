"""Tokens, groups and their members."""

from functools import partial

from benchmarks.in_turns.checks import WrongResult
from benchmarks.in_turns.measuring import Load
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import Site, for_each, text
from wukong.constants import GROUP


@scenario("/user/token, 1 at a time", "/user/token, 64 at a time")
async def tokens(site: Site) -> Rows:
    uids: list[str] = []

    async def register(_: int) -> None:
        uids.append(uid := site.new_id())
        await site.set_token(uid, f"of-{uid}")

    async def verify() -> None:
        await for_each(uids[-20:], lambda uid: site.log_in(uid, token=f"of-{uid}"))
        try:
            await site.log_in(uids[0], token="another")
        except WrongResult:
            return
        raise WrongResult("a wrong token is accepted")

    yield Load(register, callers_count=1, verify=verify)
    yield Load(register, callers_count=64, verify=verify)


@scenario("Create a group of 5", "Create a group of 500", "Add 10,000 members")
async def groups(site: Site) -> Rows:
    last_members: list[tuple[str, str]] = []
    """A user and their group."""

    async def create(size: int, _: int = 0) -> None:
        members = site.new_uids(size)
        last_members.append((members[-1], await site.create_group(members)))

    async def add(_: int) -> None:
        (_, group), members = last_members[-1], site.new_uids(10_000)
        await site.add_members(group, members)
        last_members.append((members[-1], group))

    async def verify() -> None:
        """Only members can send."""
        await site.api_send(*last_members[-1], GROUP, text())

    yield Load(partial(create, 5), callers_count=4, verify=verify)
    yield Load(partial(create, 500), callers_count=4, verify=verify)
    yield Load(add, callers_count=1, count=1, prepare=partial(create, 1), verify=verify)


@scenario("Message to a group of 100,000 (500 online)")
async def huge_group(site: Site) -> Rows:
    yield Load(await site.connect_group(100_000, 500), callers_count=4)
