"""`wukong search`: finds messages by their words."""

from typing import TYPE_CHECKING, Annotated

import typer

from wukong.cli.common.command import SCAN_TIMEOUT_S, FailoverClient, api_command
from wukong.cli.common.options import ChannelTypeOption, channel_name
from wukong.cli.common.output import Result, local_time, marked_text, message_value
from wukong.util.printable import printable

if TYPE_CHECKING:
    from wukong.client import Message


@api_command
async def search(
    admin: FailoverClient,
    words: Annotated[list[str], typer.Argument(help="The message contains all of them.", metavar="WORDS")],
    uid: Annotated[str, typer.Option("--uid", "-u", help="Only messages that this user may read.")] = "",
    channel: Annotated[str, typer.Option("--channel", help="Only in this channel; for two people uid@uid.")] = "",
    kind: ChannelTypeOption = 2,
    sender: Annotated[str, typer.Option("--from", help="Only messages from this user.")] = "",
    limit: Annotated[int, typer.Option("--limit", "-n", help="Number of messages.", min=1, max=100)] = 20,
) -> Result:
    """Find messages by their words, the newest first.

    Example: wukong search noon lunch

    Example: wukong search 北京 --uid alice --json
    """
    admin.timeout_s = SCAN_TIMEOUT_S
    page = await admin.search(
        " ".join(words), uid=uid, channel_id=channel, channel_type=kind, from_uid=sender, limit=limit
    )
    text = "\n".join(map(_line, page.messages)) or "no message contains these words"
    fields = ("channel_id", "channel_type", "message_seq", "from_uid", "timestamp", "text")
    return Result([message_value(message, *fields) for message in page.messages], text)


def _line(message: "Message") -> str:
    where = f"{channel_name(message.channel_type, message.channel_id)} {message.message_seq}"
    return printable(f"{local_time(message.timestamp)}  {where}  {message.from_uid}: {marked_text(message)}")
