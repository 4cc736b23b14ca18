"""Each SDK receives, replies, reconnects and resumes in every kind of chat, and gets what the history has."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from functools import cache

import pytest

from tests.scenarios.chats import table
from tests.scenarios.chats.conftest import User, serving
from tests.scenarios.chats.receivers import JsReceiver, PythonReceiver
from tests.scenarios.chats.table import Chat, Limit
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import until

KINDS = ("python", "python-calls", "python-http", "js", "js-backend")
QUICK = [(2, "python-calls"), (2, "python-http")]
CELLS = [(version, kind) for version in (2, 3) for kind in KINDS]


@pytest.fixture(scope="module")
def sites(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[int], ServerProcess]]:
    """The server of each API version, which starts when a test first needs it."""
    with ExitStack() as stack:
        yield cache(
            lambda version: stack.enter_context(serving(tmp_path_factory.mktemp("site"), {"apiVersion": version}))
        )


@pytest.fixture
def site(sites: Callable[[int], ServerProcess], version: int) -> ServerProcess:
    return sites(version)


class Journey:
    """A receiver behind a network that can fail, and the messages that it must get."""

    def __init__(self, kind: str, user: User) -> None:
        self.user, self.kind, self.is_js = user, kind, kind.startswith("js")
        self.receiver = (JsReceiver if self.is_js else PythonReceiver)(kind, user)
        self.address = ""
        self._required: dict[str, set[str]] = {row: set() for row in user.chats}
        self._is_online = asyncio.Event()
        self._is_online.set()
        self._writers: list[asyncio.StreamWriter] = []

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await self._is_online.wait()
        port = self.user.server.ws_port if self.is_js else self.user.server.tcp_port
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        self._writers.append(writer)
        await asyncio.gather(_copy(reader, far_writer), _copy(far_reader, writer))

    @asynccontextmanager
    async def running(self, start: str = "now") -> AsyncIterator[None]:
        await self.receiver.start(self.address, start)
        try:
            await self._wait_for_required()
            yield
        finally:
            await self.receiver.stop()

    @asynccontextmanager
    async def disconnected(self) -> AsyncIterator[None]:
        self._is_online.clear()
        self._writers.pop().transport.abort()
        await self.receiver.wait_until(is_connected=False)
        yield
        self._is_online.set()
        await self.receiver.wait_until(is_connected=True)
        await self._wait_for_required()

    async def write_live(self, word: str) -> None:
        await self.user.write_to_all(word)
        for words in self._required.values():
            words.add(word)
        await self._wait_for_required()

    async def write_while_away(self, word: str, *, is_read: bool = False, is_first_start: bool = False) -> None:
        """Send messages that the receiver has to fetch. is_read: the user has marked the chats as read before."""
        await self.user.write_to_all(word)
        for row, chat in self.user.chats.items():
            if self._find_limit(chat, is_read, is_first_start) is None:
                self._required[row].add(word)

    def _find_limit(self, chat: Chat, is_read: bool, is_first_start: bool) -> Limit | None:
        """The manual's reason why the receiver may not catch up in a chat."""
        if self.kind == "python":
            return table.NO_PROVIDER
        if chat.unlisted is table.NEVER_LISTED and self.kind == "python-calls" and not is_first_start:
            return None
        if chat.unlisted in (table.NEVER_LISTED, table.AGENT_IS_LIVE):
            return chat.unlisted
        if chat.unlisted is table.LISTED_ONCE_READ and self.kind == "python-http" and not is_read:
            return chat.unlisted
        return table.OWN_ARE_READ if is_first_start and chat.sender == self.user.uid else None

    async def reply(self, row: str, chat: Chat) -> None:
        assert self.receiver.names[row] == {(chat.id, chat.type)}, row
        is_accepted = await self.receiver.send(chat.id, chat.type, f"reply {row}")
        if chat.is_of_agent:
            assert not is_accepted, table.AGENT_NAMES_USER
            is_accepted = await self.receiver.send(chat.request_id, chat.type, f"reply {row}")
        assert is_accepted, row

    async def _wait_for_required(self) -> None:
        def find_missing() -> dict[str, set[str]]:
            missing = {row: words - set(self.receiver.words[row]) for row, words in self._required.items()}
            return {row: words for row, words in missing.items() if words}

        with suppress(TimeoutError):
            await until(lambda: not find_missing())
        assert find_missing() == {}

    async def compare_with_history(self, *words: str) -> None:
        """Check that each chat has stored these words, and that the received ones came once and in that order."""
        assert await self.user.read_histories() == {row: list(words) for row in self.user.chats}
        for row, chat in self.user.chats.items():
            received = self.receiver.words[row]
            assert received == [word for word in words if word in received and word not in ("old", "reply")], row
            assert self.receiver.names[row] == {(chat.id, chat.type)}, row
            if self.is_js and not chat.is_of_agent:
                assert await self.receiver.read_shown(chat.id, chat.type) == list(words), row


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while data := await reader.read(65_536):
            writer.write(data)


@pytest.fixture
async def journey(kind: str, user: User) -> AsyncIterator[Journey]:
    journey = Journey(kind, user)
    with closing(await asyncio.start_server(journey.relay, "127.0.0.1", 0)) as listener:
        journey.address = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        yield journey


@pytest.mark.parametrize(
    ("version", "kind"), [pytest.param(*cell, marks=[pytest.mark.smoke] * (cell in QUICK)) for cell in CELLS]
)
async def test_a_program_that_replies_reconnects_and_resumes_gets_each_message_once(journey: Journey) -> None:
    await journey.user.write_to_all("old")
    async with journey.running():
        await journey.write_live("first")
        for _ in range(2):
            await journey.user.in_each_chat(journey.reply)
        await journey.write_live("second")
        async with journey.disconnected():
            await journey.write_while_away("missed")
        await journey.write_live("third")
    await journey.write_while_away("waiting")
    async with journey.running("unread"):
        await journey.write_live("last")
        await journey.compare_with_history(
            "old", "first", "reply", "reply", "second", "missed", "third", "waiting", "last"
        )


@pytest.mark.parametrize(("version", "kind"), [cell for cell in CELLS if cell[1] != "python"])
async def test_a_program_gets_the_chats_that_begin_while_it_reconnects(journey: Journey) -> None:
    async with journey.running():
        async with journey.disconnected():
            await journey.write_while_away("missed")
        await journey.write_live("last")
        await journey.compare_with_history("missed", "last")


@pytest.mark.parametrize(("version", "kind"), [cell for cell in CELLS if cell[1] != "python"])
async def test_a_new_program_begins_with_the_unread_messages(journey: Journey) -> None:
    await journey.user.write_to_all("old")
    await journey.user.mark_all_read()
    await journey.write_while_away("unread", is_read=True, is_first_start=True)
    async with journey.running("unread"):
        await journey.write_live("last")
        await journey.compare_with_history("old", "unread", "last")


@pytest.mark.parametrize(("version", "kind"), [(2, "python-calls"), (2, "js"), (2, "js-backend")])
async def test_a_program_marks_a_chat_as_read_by_the_id_of_its_messages(journey: Journey, user: User) -> None:
    async def mark_read(row: str, chat: Chat) -> None:
        if not chat.is_of_agent:
            await journey.receiver.mark_read(chat.id, chat.type)

    async with journey.running():
        await journey.write_live("first")
        await user.in_each_chat(mark_read)
    listed = [chat for chat in user.chats.values() if chat.unlisted not in (table.NEVER_LISTED, table.AGENT_IS_LIVE)]
    entries = (await user.admin.user_call(user.uid, "sync"))["chats"]
    unread = {(entry["channel_id"], entry["channel_type"]): entry["unread"] for entry in entries}
    assert unread == {(chat.request_id, chat.type): 0 for chat in listed}


@pytest.mark.parametrize("limit", table.LIMITS, ids=lambda limit: limit.sentence)
def test_the_manual_states_what_a_chat_does_not_support(limit: Limit) -> None:
    assert limit.sentence in " ".join((ROOT / "docs" / limit.page).read_text().split())
