"""The call `commands` with a client's own cursor."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from tests.api.calls import GROUP, PAYLOAD, Api, create_group
from tests.api.user_calls.users import User
from tests.support.stack import Stack
from wukong.api.chats import command_reader
from wukong.channel.commands import AcknowledgeCommands, SendMessage
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import FanOut
from wukong.channel.schema.rows import Settings
from wukong.constants import NO_PERSIST
from wukong.limits import DAY_MS, HOUR_MS
from wukong.util.work_queue import TimeSlice

KINDS = {
    "members": {},
    "named": {"channel_id": "", "channel_type": 0, "subscribers": ["b", "c"]},
    "person": {"channel_id": "b", "channel_type": 1},
}


@pytest.fixture(params=[1, 16])
async def api(request: pytest.FixtureRequest) -> AsyncIterator[Api]:
    async with Api(await Stack(slot_count=request.param).start()) as api:
        await create_group(api, "a", "b")
        yield api


async def command(api: Api, kind: str = "members", **fields: Any) -> str:
    """Send a command message that reaches user b. Returns its id."""
    api.stack.clock.ms += 1
    body = {**GROUP, "from_uid": "a", "payload": PAYLOAD, "header": {"sync_once": 1}}
    await api.post("/message/send", body | KINDS[kind] | fields)
    return str(api.stack.effects_of(FanOut)[-1].message.message_id)


async def one_of_each(api: Api) -> list[str]:
    return [await command(api, kind) for kind in KINDS]


@dataclass
class Program:
    """A client of user b."""

    api: Api
    since: str = "0"
    unread: bool = False
    after: list[str] = field(default_factory=list)

    async def read_page(self, *, received: bool = False) -> list[str]:
        body = {"since": self.since, "unread": self.unread, "after": self.after, "received": received}
        ids = [row["message_idstr"] for row in await User(self.api).call("commands", **body)]
        self.after += ids
        return ids

    async def read(self, *, received: bool = False) -> list[str]:
        found = []
        while page := await self.read_page(received=received):
            found += page
        return found


async def start(api: Api, *, unread: bool = False) -> Program:
    return Program(api, (await User(api).call("sync"))["last_id"], unread)


async def phone(api: Api, *, acknowledges: bool = True) -> list[str]:
    """The command messages that a device gets from /message/sync."""
    rows = await api.post("/message/sync", {"uid": "b", "limit": 1000})
    if acknowledges:
        await api.post("/message/syncack", {"uid": "b", "last_message_seq": 1})
    return [row["message_idstr"] for row in rows]


def recent_rows(api: Api) -> list[bytes]:
    """The keys of the rows that lead to acknowledged command messages, and those of their entries in the queue."""
    keys = [key for state in api.stack.node.states for key, _ in state.scan(b"\x00", b"\xff")]
    return [key for key in keys if row_keys.RECENT_NAMED_CMD in (key[:2], key[9:11])]


async def test_a_program_gets_each_command_since_its_start_whatever_the_phone_has_acknowledged(api: Api) -> None:
    await one_of_each(api)
    program = await start(api)
    sent = [each for _ in range(35) for each in await one_of_each(api)]
    await phone(api)
    sent += await one_of_each(api)
    assert await program.read() == sent
    later = await one_of_each(api)
    assert await phone(api) == sent[-3:] + later
    assert await program.read() == later


async def test_a_new_program_gets_earlier_commands_only_if_they_are_unacknowledged_and_it_asks(api: Api) -> None:
    await one_of_each(api)
    await phone(api)
    waiting = await one_of_each(api)
    plain, asking = await start(api), await start(api, unread=True)
    assert await plain.read(received=True) == []
    assert await asking.read_page() == await phone(api, acknowledges=False) == waiting
    assert await asking.read(received=True) == await phone(api) == []


async def test_a_program_acknowledges_only_what_it_has_received_and_nothing_behind_a_waiting_command(api: Api) -> None:
    await create_group(api, "a", "b", channel_id="other")
    waiting = await one_of_each(api)
    program = await start(api)
    behind = await one_of_each(api)
    await command(api, channel_id="other")
    await program.read()
    unseen = await command(api, channel_id="other")
    # The phone's page has the last command too, and is not the program's to acknowledge.
    await phone(api, acknowledges=False)
    assert await program.read_page(received=True) == [unseen]
    assert await phone(api) == [*waiting, *behind, unseen]


async def test_a_long_run_of_received_commands_is_acknowledged_in_steps(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command_reader, "acknowledgeable_count", lambda uid: 2)
    program = await start(api)
    program.after = [await command(api, "named") for _ in range(5)]
    assert await program.read(received=True) == await phone(api) == []
    assert [each.seq for each in api.stack.committed() if isinstance(each, AcknowledgeCommands)] == [2, 4, 5]


async def test_a_call_without_new_commands_writes_nothing(api: Api) -> None:
    program = await start(api)
    await one_of_each(api)
    await program.read(received=True)
    count = len(api.stack.committed())
    assert await program.read(received=True) == []
    assert len(api.stack.committed()) == count


async def test_a_page_of_large_commands_ends_early_and_skips_none(api: Api) -> None:
    program = await start(api)
    sent = [await command(api, kind, payload="A" * 200_000) for kind in reversed(KINDS)]
    assert [await program.read_page() for _ in range(3)] == [sent[:2], sent[2:], []]


async def test_a_command_that_is_sent_during_a_call_makes_no_program_skip_another(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = await start(api)
    sent = await one_of_each(api)
    pauses, pausing = iter(range(40)), asyncio.Lock()

    class BusyTimeSlice(TimeSlice):
        async def yield_if_expired(self) -> None:
            async with pausing:
                if next(pauses, None) is not None:
                    sent.extend(await one_of_each(api))

    monkeypatch.setattr(command_reader, "TimeSlice", BusyTimeSlice)
    assert sorted(await program.read()) == sent


async def test_a_former_member_gets_the_commands_of_their_memberships(api: Api) -> None:
    program, sent = await start(api), []
    for _ in range(2):
        sent.append(await command(api))
        await api.post("/channel/subscriber_remove", {**GROUP, "subscribers": ["b"]})
        await command(api)
        await phone(api)
        assert await Program(api, program.since).read() == sent
        await api.post("/channel/subscriber_add", {**GROUP, "subscribers": ["b"]})
    sent.append(await command(api))
    await phone(api)
    assert await program.read() == sent
    await api.post("/channel/rules", {**GROUP, "history": "joined"})
    assert await Program(api).read() == sent[-1:]


async def test_a_user_gets_no_command_that_names_only_others(api: Api) -> None:
    await command(api, "named", subscribers=["a", "c"])
    assert await Program(api, unread=True).read() == []


async def test_acknowledged_commands_end_after_a_week_with_their_rows_and_others_stay(api: Api) -> None:
    program = await start(api)
    sent = await one_of_each(api)
    await phone(api)
    sent += await one_of_each(api)
    for passed_ms, expected in ((7 * DAY_MS - 1_000, sent), (HOUR_MS + 1_000, sent[3:])):
        assert len(recent_rows(api)) == 2
        api.stack.clock.ms += passed_ms
        # The log's time advances, and each new expiring row clears old ones.
        for channel in {effect.channel for effect in api.stack.effects_of(FanOut)}:
            unstored = SendMessage(channel, True, "a", b"", str(passed_ms), NO_PERSIST, trusted=True)
            await api.stack.execute(channel.id, unstored)
        assert await Program(api, program.since).read() == expected
    assert recent_rows(api) == []


async def test_the_next_holder_of_a_forgotten_uid_gets_no_earlier_command(api: Api) -> None:
    for _ in range(2):
        await one_of_each(api)
        await phone(api)
        api.stack.clock.ms += 2 * HOUR_MS
    await api.post("/user/forget", {"uid": "b"})
    assert recent_rows(api) == []
    await api.post("/channel/subscriber_add", {**GROUP, "subscribers": ["b"]})
    sent = await one_of_each(api)
    await phone(api)
    assert await Program(api).read() == sent


async def test_a_restarted_node_finds_acknowledged_commands(api: Api) -> None:
    sent = await one_of_each(api)
    await phone(api)
    for state in api.stack.node.states:
        state.reload()
    assert await Program(api).read() == sent


async def test_format_15_keeps_no_row_so_it_lacks_acknowledged_commands_to_named_recipients() -> None:
    async with Api(await Stack().start(Settings(format=15))) as api:
        await create_group(api, "a", "b")
        members, _, person = await one_of_each(api)
        await phone(api)
        waiting = await one_of_each(api)
        assert await Program(api).read() == [members, person, *waiting]
        assert recent_rows(api) == []


@pytest.mark.parametrize("body", [{"since": 5}, {"since": "-1"}, {"since": "0", "after": ["x"]}])
async def test_a_cursor_has_only_message_ids_as_text(body: dict[str, Any]) -> None:
    async with Api() as api:
        assert (await User(api).refusal("commands", **body))[0] == 400
