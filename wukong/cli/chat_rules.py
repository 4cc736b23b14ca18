"""`wukong channel moderators`, `rules` and `data`: show or change what the back end decides for a chat."""

from enum import StrEnum
from typing import Annotated, Any

import msgspec
import typer

from wukong.cli.common.command import FailoverClient, api_command
from wukong.cli.common.options import ChannelTypeOption
from wukong.cli.common.output import Result
from wukong.util.printable import printable

app = typer.Typer()

_NO_LIMIT = "none"


class History(StrEnum):
    ALL = "all"
    JOINED = "joined"


class Who(StrEnum):
    MEMBERS = "members"
    MODERATORS = "moderators"


class Reviewers(StrEnum):
    OPERATORS = "operators"
    MODERATORS = "moderators"


class RawData(msgspec.Struct):
    """Response of GET /channel/data. It is not decoded, so that numbers keep their digits."""

    channel_id: str
    data: msgspec.Raw


Chat = Annotated[str, typer.Argument(help="The channel's id; alice@bob for a chat of two.", metavar="CHANNEL")]


@app.command()
@api_command
async def moderators(
    admin: FailoverClient,
    channel: Chat,
    add: Annotated[list[str] | None, typer.Option(help="Make this member a moderator.", metavar="UID")] = None,
    remove: Annotated[list[str] | None, typer.Option(help="Take the role from this user.", metavar="UID")] = None,
    kind: ChannelTypeOption = 2,
) -> Result:
    """List a channel's moderators, one a line. The options change the list first.

    Example: wukong channel moderators lunch --add alice
    """
    if add:
        await admin.add_moderators(channel, kind, add)
    if remove:
        await admin.remove_moderators(channel, kind, remove)
    uids = await admin.moderators(channel, kind)
    return Result(uids, "\n".join(map(printable, uids)) or f"channel {printable(channel)} has no moderators")


@app.command()
@api_command
async def rules(
    admin: FailoverClient,
    channel: Chat,
    history: Annotated[History | None, typer.Option(help="What members read: all, or since they joined.")] = None,
    post: Annotated[Who | None, typer.Option(help="Who may send.")] = None,
    pin: Annotated[Who | None, typer.Option(help="Who may pin.")] = None,
    mention_all: Annotated[Who | None, typer.Option(help="Whose mention of everybody counts.")] = None,
    edit_seconds: Annotated[str | None, typer.Option(help="How long authors may edit.", metavar="N|none")] = None,
    recall_seconds: Annotated[str | None, typer.Option(help="How long authors may recall.", metavar="N|none")] = None,
    reports: Annotated[Reviewers | None, typer.Option(help="Whether moderators see reported messages too.")] = None,
    kind: ChannelTypeOption = 2,
) -> Result:
    """Show a channel's rules. Each option changes one of them first.

    Example: wukong channel rules lunch --history joined --edit-seconds 900
    """
    choices = {"history": history, "post": post, "pin": pin, "mention_all": mention_all, "reports": reports}
    limits = {"edit_seconds": edit_seconds, "recall_seconds": recall_seconds}
    changes: dict[str, Any] = {name: choice.value for name, choice in choices.items() if choice is not None}
    changes |= {name: _parse_time_limit(name, text) for name, text in limits.items() if text is not None}
    if changes:
        await admin.set_rules(channel, kind, **changes)
    found = await admin.rules(channel, kind)
    return Result(found, "\n".join(f"{name}: {_NO_LIMIT if each is None else each}" for name, each in found.items()))


def _parse_time_limit(name: str, text: str) -> int | None:
    if text != _NO_LIMIT and not text.isdecimal():
        raise ValueError(f"--{name.replace('_', '-')} is a number of seconds, or {_NO_LIMIT} for no limit")
    return None if text == _NO_LIMIT else int(text)


@app.command()
@api_command
async def data(
    admin: FailoverClient,
    channel: Chat,
    text: Annotated[
        str | None, typer.Argument(help="A JSON object that replaces the data; null deletes it.", metavar="JSON")
    ] = None,
    kind: ChannelTypeOption = 2,
) -> Result:
    """Show the data that members get with the chat. With JSON, replace it first.

    Example: wukong channel data lunch '{"name": "Lunch"}'
    """
    named = {"channel_id": channel, "channel_type": kind}
    if text is not None:
        try:
            new = msgspec.json.decode(text, type=msgspec.Raw)
        except msgspec.DecodeError as error:
            raise ValueError(f"the data is not JSON: {error}") from None
        await admin.call("POST", "/channel/data", body={**named, "data": new})
    found = (await admin.ask(RawData, "GET", "/channel/data", query=named)).data
    return Result(found, printable(msgspec.json.format(bytes(found), indent=0).decode()))
