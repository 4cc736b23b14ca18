"""`wukong channel moderators`, `rules` and `data`: show or change what the back end decides for a chat."""

from enum import StrEnum
from typing import Annotated, Any

import msgspec
import typer

from wukong.cli.common.command import FailoverClient, api_command
from wukong.cli.common.options import OMITTED_TYPE, ChannelTypeOption
from wukong.cli.common.output import Result, warn_of_joined_uids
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


Chat = Annotated[
    str, typer.Argument(help="Channel id. Write a one-to-one chat as alice@bob --type person.", metavar="CHANNEL")
]


@app.command()
@api_command
async def moderators(
    admin: FailoverClient,
    channel: Chat,
    add: Annotated[
        list[str] | None, typer.Option(help="Make this member a moderator. Can be repeated.", metavar="UID")
    ] = None,
    remove: Annotated[
        list[str] | None, typer.Option(help="Remove the moderator role from this user. Can be repeated.", metavar="UID")
    ] = None,
    kind: ChannelTypeOption = 2,
) -> Result:
    """List or change a channel's moderators.

    The command applies --add and --remove, and then prints the moderators, one per line.

    Example: wukong channel moderators lunch --add alice
    """
    warn_of_joined_uids([*(add or ()), *(remove or ())], "repeat the option for each user")
    if add:
        await admin.add_moderators(channel, kind, add)
    if remove:
        await admin.remove_moderators(channel, kind, remove)
    if not add:
        await _check_omitted_type(admin, channel, kind)
    uids = await admin.moderators(channel, kind)
    return Result(uids, "\n".join(map(printable, uids)) or f"channel {printable(channel)} has no moderators")


@app.command()
@api_command
async def rules(
    admin: FailoverClient,
    channel: Chat,
    history: Annotated[
        History | None,
        typer.Option(help="Messages that members can read: `all`, or only those sent since they `joined`."),
    ] = None,
    post: Annotated[
        Who | None, typer.Option(help="Who can send messages: `members` or `moderators`.", metavar="WHO")
    ] = None,
    pin: Annotated[
        Who | None, typer.Option(help="Who can pin messages: `members` or `moderators`.", metavar="WHO")
    ] = None,
    mention_all: Annotated[
        Who | None, typer.Option(help="Who can mention everyone: `members` or `moderators`.", metavar="WHO")
    ] = None,
    edit_seconds: Annotated[
        str | None,
        typer.Option(
            help="How long authors can edit a message, in seconds. Use 0 to disable editing, or `none` for no limit.",
            metavar="N|none",
        ),
    ] = None,
    recall_seconds: Annotated[
        str | None,
        typer.Option(
            help="How long authors can recall a message, in seconds. Use 0 to disable recalls, or `none` for no limit.",
            metavar="N|none",
        ),
    ] = None,
    reports: Annotated[
        Reviewers | None,
        typer.Option(help="Who sees reported messages: only `operators`, or also `moderators`.", metavar="WHO"),
    ] = None,
    kind: ChannelTypeOption = 2,
) -> Result:
    """Show or change a channel's rules.

    Each option changes one rule. The command then prints all rules.

    Example: wukong channel rules lunch --history joined --edit-seconds 900
    """
    choices = {"history": history, "post": post, "pin": pin, "mention_all": mention_all, "reports": reports}
    limits = {"edit_seconds": edit_seconds, "recall_seconds": recall_seconds}
    changes: dict[str, Any] = {name: choice.value for name, choice in choices.items() if choice is not None}
    changes |= {name: _parse_time_limit(name, text) for name, text in limits.items() if text is not None}
    if changes:
        await admin.set_rules(channel, kind, **changes)
    else:
        await _check_omitted_type(admin, channel, kind)
    found = await admin.rules(channel, kind)
    return Result(found, "\n".join(f"{name}: {_NO_LIMIT if each is None else each}" for name, each in found.items()))


async def _check_omitted_type(admin: FailoverClient, channel: str, kind: int) -> None:
    """Without --type, fail if the id belongs to another kind of chat. The server checks a read only without a type."""
    if kind is OMITTED_TYPE:
        await admin.call("GET", "/channel/rules", query={"channel_id": channel})


def _parse_time_limit(name: str, text: str) -> int | None:
    if text != _NO_LIMIT and not text.isdecimal():
        raise ValueError(f"--{name.replace('_', '-')} must be a number of seconds, or {_NO_LIMIT} for no limit")
    return None if text == _NO_LIMIT else int(text)


@app.command()
@api_command
async def data(
    admin: FailoverClient,
    channel: Chat,
    text: Annotated[
        str | None,
        typer.Argument(help="JSON object that replaces the current data, or null to delete the data.", metavar="JSON"),
    ] = None,
    kind: ChannelTypeOption = 2,
) -> Result:
    """Show or replace a channel's custom data, which members receive with the chat.

    Example: wukong channel data lunch '{"name": "Lunch"}'
    """
    named = {"channel_id": channel, "channel_type": kind}
    if text is not None:
        try:
            new = msgspec.json.decode(text, type=msgspec.Raw)
        except msgspec.DecodeError as error:
            raise ValueError(f"the channel data is not valid JSON: {error}") from None
        await admin.call("POST", "/channel/data", body={**named, "data": new})
    else:
        await _check_omitted_type(admin, channel, kind)
    found = (await admin.ask(RawData, "GET", "/channel/data", query=named)).data
    return Result(found, printable(msgspec.json.format(bytes(found), indent=0).decode()))
