import asyncio

import pytest

from tests.cli.chat.script import Script
from tests.support.binary_client import connect
from tests.support.fake_server import GROUP, PERSON, FakeServer
from wukong.cli.chat.session import HELP, ChatSession
from wukong.client import AdminClient, Backoff, ChannelType, Kicked, State, StateChange


@pytest.fixture
def terminal() -> Script:
    return Script()


async def talk(server: FakeServer, terminal: Script, *, admin: AdminClient | None = None) -> None:
    """Run a chat of ann with ben until she quits."""
    conversation = ChatSession(terminal, "ann", admin)
    conversation.select_channel("ben", ChannelType.PERSON)
    async with connect(server.tcp, "ann", on_state=conversation.on_state) as client:
        await conversation.run(client)


async def test_typed_lines_are_sent_in_order_before_the_chat_ends(terminal: Script) -> None:
    async with FakeServer() as server:
        terminal.enter("one", "  ", "two", "//three", "/group tea", "four", "/quit", "never")
        server.channel("tea", GROUP)
        await talk(server, terminal)
        rows = server.channel("ben", PERSON, "ann").messages
        assert [row.payload for row in rows] == [
            b'{"type":1,"content":"one"}',
            b'{"type":1,"content":"two"}',
            b'{"type":1,"content":"/three"}',
        ]
        assert [row.payload for row in server.channel("tea", GROUP).messages] == [b'{"type":1,"content":"four"}']
    own = [line for line, style in terminal.shown if style == "own"]
    assert len(own) == 4
    assert "ann > ben: one  [1]" in own[0]
    assert "ann #tea: four  [1]" in own[-1]
    assert terminal.prompt == "ann > #tea: "


async def test_messages_are_shown_with_sender_and_channel(terminal: Script) -> None:
    async with FakeServer() as server:
        chat = asyncio.create_task(talk(server, terminal))
        await terminal.until_shown("connected")
        await server.store("ann", PERSON, "ben", b'{"type":1,"content":"hi"}')
        assert (await terminal.until_shown("ben: hi"))[1] == ""
        server.channel("tea", GROUP).members.add("ann")
        await server.store("tea", GROUP, "eve\x1b[2J", b"\x1b[1mbold")
        await terminal.until_shown("eve\\x1b[2J #tea: \\x1b[1mbold")
        await server.store("tea", GROUP, "ben", b'{"type":99,"cmd":"typing"}', flags=4)
        await server.store("tea", GROUP, "ben", b'{"type": 99, "cmd": "typing"}', flags=4)
        await server.store("tea", GROUP, "", b"news", flags=4)
        await terminal.until_shown("system #tea: [command] news")
        assert not any("typing" in line for line, _ in terminal.shown)
        await server.store("ben", PERSON, "ann", b"from my phone")
        await terminal.until_shown("ann > ben: from my phone")
        terminal.enter(None)
        await chat


async def test_refused_message_is_shown_with_advice(terminal: Script) -> None:
    async with FakeServer() as server:
        server.on_send = lambda session, packet: (0, 3)
        terminal.enter("hello", None)
        await talk(server, terminal)
    line, style = await terminal.until_shown("not sent: hello")
    assert "wukong channel add" in line
    assert style == "fault"


async def test_kick_ends_the_chat(terminal: Script) -> None:
    async with FakeServer() as server:
        chat = asyncio.create_task(talk(server, terminal))
        session = await server.until_logged_in("ann")
        await session.kick(12, "login in other device")
        with pytest.raises(Kicked):
            await chat


async def test_history_and_members_commands(terminal: Script) -> None:
    row = {
        "message_seq": 1,
        "from_uid": "ben",
        "channel_id": "tea",
        "channel_type": 2,
        "timestamp": 0,
        "payload": "aGk=",
    }
    answers = {
        "/channel/messagesync": (200, {"messages": [row]}),
        "/channel/subscribers": (200, {"subscribers": ["ann", "ben"], "next": ""}),
        "/channel/subscriber_add": (200, {"status": 200}),
    }
    async with FakeServer() as server, FakeServer(answers) as api, AdminClient(api.url) as admin:
        terminal.enter("/group tea", "/history 5", "/members", "/add cid dan", "/who", "/help", None)
        await talk(server, terminal, admin=admin)
        assert next(request.body.get("limit") for request in api.requests if request.body) == 5
        assert api.requests[-1].body["subscribers"] == ["cid", "dan"]
    shown = [line for line, _ in terminal.shown]
    assert any(line.endswith("ben #tea: hi") for line in shown)
    assert "ann, ben" in shown
    assert "added: cid, dan" in shown
    assert "you are ann, chatting with tea" in shown
    assert HELP.splitlines()[0] in shown


async def test_chat_works_without_the_http_api(terminal: Script) -> None:
    refused = {"/channel/messagesync": (400, {"msg": "not today", "status": 400})}
    async with FakeServer() as server, FakeServer(refused) as api, AdminClient(api.url) as admin:
        for number, (admin_client, fault) in enumerate(
            (
                (None, "this command needs the HTTP API, which is not available; restart the chat with --api URL"),
                (admin, "not today"),
            ),
            1,
        ):
            terminal.enter("/history", "hello", None)
            await talk(server, terminal, admin=admin_client)
            assert (await terminal.until_shown(fault))[1] == "fault"
            await terminal.until_shown(f"ann > ben: hello  [{number}]")


async def test_unknown_commands_and_messages_without_recipient_are_not_sent(terminal: Script) -> None:
    lines = ("/nonsense", "/to", "/history x", "/history ²", "/add")
    async with FakeServer() as server:
        conversation = ChatSession(terminal, "ann", None)
        conversation.select_channel("", ChannelType.PERSON)
        terminal.enter(*lines, "hello", None)
        async with connect(server.tcp, "ann") as client:
            await conversation.run(client)
        assert server.sends == []
    faults = [f"{line}: no such command; /help lists the commands" for line in lines]
    assert terminal.shown == [(fault, "fault") for fault in (*faults, "choose a recipient first: /to UID or /group ID")]


async def test_message_is_sent_after_a_reconnect(terminal: Script) -> None:
    async with FakeServer() as server:
        conversation = ChatSession(terminal, "ann", None)
        conversation.select_channel("ben", ChannelType.PERSON)
        backoff = Backoff(base_s=0.01, cap_s=0.02)
        async with connect(server.tcp, "ann", on_state=conversation.on_state, backoff=backoff) as client:
            chat = asyncio.create_task(conversation.run(client))
            (await server.until_logged_in("ann")).cut()
            assert (await terminal.until_shown("connection lost"))[1] == "note"
            terminal.enter("hello", None)
            await chat
    await terminal.until_shown("ann > ben: hello  [1]")


def test_lost_connection_is_shown_with_its_reason(terminal: Script) -> None:
    change = StateChange(State.WAITING, ConnectionRefusedError(111, "Connect call failed"), 1.25)
    ChatSession(terminal, "ann", None).on_state(change)
    assert terminal.shown == [("connection lost (connection refused), next attempt in 1.2 s", "note")]


async def test_unread_conversations_are_listed(terminal: Script) -> None:
    rows = [
        {"channel_id": "tea", "channel_type": 2, "unread": 3},
        {"channel_id": "ben", "channel_type": 1, "unread": 12},
        {"channel_id": "cid", "channel_type": 1, "unread": 0},
    ]
    async with FakeServer({"/conversation/sync": (200, rows)}) as api, AdminClient(api.url) as admin:
        await ChatSession(terminal, "ann", admin).show_unread()
        api.answers = {}
        await ChatSession(terminal, "ann", admin).show_unread()
    await ChatSession(terminal, "ann", None).show_unread()
    lines = [line for line, _ in terminal.shown]
    assert lines[:2] == ["12 unread: /to ben, then /history 12", "3 unread: /group tea, then /history 3"]
    assert terminal.shown[2][1] == "fault"
