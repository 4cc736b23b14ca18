"""A chat session of one user: sends typed lines, runs /commands and shows received messages."""

import asyncio
import json
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from wukong.cli.chat.edits import change_message
from wukong.cli.chat.message_streams import MessageStreams
from wukong.cli.chat.terminal import Terminal, single_line
from wukong.cli.common.output import explain_error, marked_text, unread_text
from wukong.client import AdminClient, ChannelType, Client, Event, Message, State, StateChange, text_payload
from wukong.client.errors import ApiError, ApiRefused, ClientError, describe_error
from wukong.util.tasks import cancel_and_wait

HISTORY_COUNT: Final = 10
HISTORY_LIMIT_COUNT: Final = 200
UNREAD_LIMIT_COUNT: Final = 10
SENDS_LIMIT_COUNT: Final = 32
SHOWN_CHANGES_COUNT: Final = 100

HELP: Final = """\
/to UID          chat with a person
/group ID        chat in a group
/history [N]     show the last N messages of this conversation (10)
/edit [#N] TEXT  replace the text of your last message, or of your message N
/recall [#N]     remove your last message, or your message N, for everyone
/members         members of this group
/add UID...      add members to this group
/who             your uid and the present conversation
/help            this list
/quit            end the chat (also Ctrl-C, Ctrl-D)"""


class ChatSession:
    """A running `wukong chat`: sends the terminal's lines through an SDK client and shows received messages.

    admin: for history, members and edits; None if the HTTP API is not available.
    """

    def __init__(self, terminal: Terminal, uid: str, admin: AdminClient | None) -> None:
        self._terminal = terminal
        self._uid = uid
        self._admin = admin
        self.has_lost_input = False
        """Whether a line was neither sent nor recognized as a command."""
        self._channel_id = ""
        self._channel_type = int(ChannelType.PERSON)
        self._streams = MessageStreams()
        self._send_slots = asyncio.Semaphore(SENDS_LIMIT_COUNT)
        self._send_tasks: set[asyncio.Task[None]] = set()
        # An own change is both the result of its command and a received message.
        self._shown_changes: deque[tuple[int, int, int]] = deque(maxlen=SHOWN_CHANGES_COUNT)

    def select_channel(self, channel_id: str, channel_type: int) -> None:
        """Switch the chat to a channel: lines typed from now on go there, and the prompt shows it."""
        self._channel_id = channel_id
        self._channel_type = channel_type
        target = single_line(channel_id) or "nobody"
        if channel_type != ChannelType.PERSON:
            target = f"#{target}"
        self._terminal.prompt = f"{single_line(self._uid)} > {target}: "

    def on_state(self, change: StateChange) -> None:
        """Show each successful login, the first one too, and each wait for a reconnect. Callback of the SDK client."""
        if change.state is State.WAITING:
            for message, text in self._streams.interrupt():
                self._terminal.show(self._format_message(message, text))
            cause = describe_error(change.error) if change.error is not None else "no reason"
            text = f"connection lost ({single_line(cause)}), next attempt in {change.retry_in_s:.1f} s"
            self._terminal.show(text, "note")
        elif change.state is State.CONNECTED:
            self._terminal.show("connected", "note")

    async def run(self, client: Client) -> None:
        """Chat until the user quits. Raises the client's error if that ends first."""
        receiver = asyncio.create_task(self._show_messages(client))
        input_task = asyncio.create_task(self._read_input(client))
        try:
            await asyncio.wait((receiver, input_task), return_when=asyncio.FIRST_COMPLETED)
            if input_task.done():
                input_task.result()
                await self._wait_for_answers()
            else:
                receiver.result()
        finally:
            await cancel_and_wait([receiver, input_task, *self._send_tasks])

    async def _wait_for_answers(self) -> None:
        """Wait for the SENDACKs of the last messages before the program ends. Each send has a timeout."""
        for _ in range(SENDS_LIMIT_COUNT):
            await self._send_slots.acquire()

    def on_event(self, event: Event) -> None:
        """Pass a stream event to its message, and show the message if it is complete. Callback of the SDK client."""
        if (completed := self._streams.handle_event(event)) is not None:
            self._terminal.show(self._format_message(*completed))

    async def _show_messages(self, client: Client) -> None:
        async for message in client:
            if message.sync_once and _is_typing(message.payload):
                continue  # pages send one every few seconds
            if message.version:
                self._show_change(message)
            elif (text := self._streams.complete_text(message)) is not None:
                self._terminal.show(self._format_message(message, text))

    def _show_change(self, message: Message) -> None:
        # With the time, because a server that was restored from a backup uses versions again.
        change = message.message_id, message.version, message.updated_at_ms
        if change not in self._shown_changes:
            self._shown_changes.append(change)
            self._show_stored(message)

    def _show_stored(self, message: Message) -> None:
        """Show a message in its current state, for /history and when it has changed, for example by an edit or recall.

        The line has the time at which it was sent. Own messages have their number, for /edit.
        """
        line = self._format_message(message, marked_text(message))
        if message.from_uid == self._uid:
            self._terminal.show(f"{line}  [{message.message_seq}]", "own")
        else:
            self._terminal.show(line)

    def _format_message(self, message: Message, text: str) -> str:
        sender = single_line(message.from_uid) or "system"
        if message.channel_type != ChannelType.PERSON:
            sender = f"{sender} #{single_line(message.channel_id)}"
        elif message.from_uid == self._uid:
            # This user sent it from another device, so the channel is the recipient.
            sender = f"{sender} > {single_line(message.channel_id)}"
        mark = "[command] " if message.sync_once else ""
        return f"{_format_time(message.timestamp)} {sender}: {mark}{single_line(text)}"

    async def _read_input(self, client: Client) -> None:
        while (line := await self._read_line()) is not None:
            line = line.strip()
            if not line:
                continue
            if line.startswith("//"):
                line = line[1:]
            elif line.startswith("/"):
                if not await self._run_command(client, line[1:]):
                    return
                continue
            if not self._channel_id:
                self._report_lost_input("choose a recipient first: /to UID or /group ID")
                continue
            # Acquiring the semaphore here, not in the task, keeps messages in the order in which they were typed.
            await self._send_slots.acquire()
            task = asyncio.create_task(self._send(client, self._channel_id, self._channel_type, line))
            self._send_tasks.add(task)
            task.add_done_callback(self._send_tasks.discard)

    async def _read_line(self) -> str | None:
        try:
            return await self._terminal.read_line()
        except ValueError as error:
            self._report_lost_input(str(error))
            return None

    def _report_lost_input(self, text: str) -> None:
        self.has_lost_input = True
        self._terminal.show(text, "fault")

    async def _send(self, client: Client, channel_id: str, channel_type: int, text: str) -> None:
        try:
            sent = await client.send(channel_id, channel_type, text_payload(text))
        except (ClientError, ValueError) as error:
            self._report_lost_input(f"not sent: {single_line(text)} -- {single_line(explain_error(error)[0])}")
        else:
            target = f"{'> ' if channel_type == ChannelType.PERSON else '#'}{single_line(channel_id)}"
            sender = f"{_format_time(time.time())} {single_line(self._uid)} {target}"
            self._terminal.show(f"{sender}: {single_line(text)}  [{sent.message_seq}]", "own")
        finally:
            self._send_slots.release()

    async def _run_command(self, client: Client, line: str) -> bool:
        """Run a /command. Return False if the user quits."""
        parts = line.split()
        name, arguments = (parts[0], parts[1:]) if parts else ("help", [])
        match name, arguments:
            case (("quit" | "q" | "exit"), _):
                return False
            case "help", _:
                for row in HELP.splitlines():
                    self._terminal.show(row, "note")
            case "to", [uid]:
                self.select_channel(uid, ChannelType.PERSON)
            case "group", [channel_id]:
                self.select_channel(channel_id, ChannelType.GROUP)
            case "who", _:
                self._terminal.show(f"you are {self._uid}, chatting with {self._channel_id or 'nobody'}", "note")
            case "history", _ if not arguments or arguments[0].isdecimal():
                count = int(arguments[0]) if arguments else HISTORY_COUNT
                await self._with_api(lambda admin: self._show_history(admin, min(count, HISTORY_LIMIT_COUNT)))
            case (("edit" | "recall"), _):
                await self._with_api(lambda admin: self._change(client, admin, name, line.partition(name)[2].strip()))
            case "members", []:
                await self._with_api(self._show_members)
            case "add", [_, *_]:
                await self._with_api(lambda admin: self._add(admin, arguments))
            case _:
                self._report_lost_input(f"/{' '.join(parts)}: no such command; /help lists the commands")
        return True

    async def _with_api(self, action: Callable[[AdminClient], Awaitable[None]]) -> None:
        if self._admin is None or not self._channel_id:
            no_recipient = "choose a recipient first: /to UID or /group ID"
            text = (
                "this command needs the HTTP API, which is not available; restart the chat with --api URL"
                if self._admin is None
                else no_recipient
            )
            self._terminal.show(text, "fault")
            return
        try:
            await action(self._admin)
        except ApiError as error:
            self._terminal.show(single_line(explain_error(error)[0]), "fault")

    async def show_unread(self) -> None:
        """When the chat starts without --unread, list the conversations with most unread messages; needs the API."""
        if self._admin is None:
            return
        try:
            unread = [each for each in await self._admin.conversations(self._uid) if each.unread or each.marked_unread]
        except ApiError as error:
            self._terminal.show(single_line(explain_error(error)[0]), "fault")
            return
        for conversation in sorted(unread, key=lambda conversation: -conversation.unread)[:UNREAD_LIMIT_COUNT]:
            command = "/to" if conversation.channel_type == ChannelType.PERSON else "/group"
            count, channel_id = conversation.unread or 1, single_line(conversation.channel_id)
            self._terminal.show(f"{unread_text(conversation)}: {command} {channel_id}, then /history {count}", "note")

    async def _show_history(self, admin: AdminClient, count: int) -> None:
        page = await admin.sync_messages(self._uid, self._channel_id, self._channel_type, limit=count)
        for message in page.messages:
            self._show_stored(message)
        if not page.messages:
            self._terminal.show("no messages yet", "note")

    async def _change(self, client: Client, admin: AdminClient, command: str, arguments: str) -> None:
        # The user's last message may not be stored yet.
        await asyncio.gather(*self._send_tasks)
        channel = self._channel_id, self._channel_type
        try:
            message = await change_message(client, admin, channel, command, arguments)
        except (ClientError, ValueError) as error:
            reason = error.msg if isinstance(error, ApiRefused) and error.code else explain_error(error)[0]
            self._terminal.show(f"/{command}: {single_line(reason)}", "fault")
        else:
            self._show_change(message)

    async def _show_members(self, admin: AdminClient) -> None:
        uids = await admin.subscribers(self._channel_id, self._channel_type)
        self._terminal.show(", ".join(map(single_line, uids)) or "no members", "note")

    async def _add(self, admin: AdminClient, uids: Sequence[str]) -> None:
        await admin.add_subscribers(self._channel_id, self._channel_type, uids)
        self._terminal.show(f"added: {', '.join(map(single_line, uids))}", "note")


def _is_typing(payload: bytes) -> bool:
    """Whether a payload is the command `typing`."""
    with suppress(ValueError, RecursionError):
        match json.loads(payload):
            case {"cmd": "typing"}:
                return True
    return False


def _format_time(timestamp: float) -> str:
    return time.strftime("%H:%M:%S", time.localtime(timestamp))
