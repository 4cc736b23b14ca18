"""`wukong backlog`: lists or discards what is waiting for the webhook, bots and plugins."""

from typing import Annotated, Any, Final

import typer

from wukong.api.monitoring.problem import format_duration
from wukong.cli.common.command import FailoverClient, api_command
from wukong.cli.common.options import Yes
from wukong.cli.common.output import Result, confirm, make_table
from wukong.cli.common.progress import progress
from wukong.errors import WukongError
from wukong.util.metrics import format_bytes
from wukong.util.printable import printable

app = typer.Typer(no_args_is_help=True, help="List or discard what is waiting for the webhook, bots and plugins.")

_NOTHING_WAITS: Final = "nothing is waiting"
_SINGLE_QUEUES: Final = ("webhook", "refused", "dropped")
"""These names are known, so it is no mistake if such a queue is empty."""
_CONTENTS: Final = {
    "webhook": "waiting events",
    "refused": "refused events",
    "bot": "unanswered questions",
    "plugin": "waiting messages",
    "dropped": "the record of events that were already dropped",
}


@app.command("list")
@api_command
async def list_backlogs(admin: FailoverClient) -> Result:
    """List the queues that are not empty.

    Example: wukong backlog list
    """
    from rich.text import Text

    backlogs = await _read_backlogs(admin)
    table = make_table("queue", "entries", "size", "oldest", "contents", numbers=("entries", "size", "oldest"))
    for each in backlogs:
        age = format_duration(each["oldest_s"]) if each["oldest_s"] else ""
        name = Text(printable(each["queue"]))
        table.add_row(name, f"{each['entries']:,}", format_bytes(each["bytes"]), age, _contents(each))
    return Result({"backlogs": backlogs}, table if backlogs else _NOTHING_WAITS)


@app.command()
@api_command
async def discard(
    admin: FailoverClient,
    as_json: bool,
    queues: Annotated[
        list[str] | None,
        typer.Argument(
            help="Queues from `wukong backlog list`, such as webhook, bot:UID or plugin:NAME.",
            metavar="[QUEUE]...",
            show_default=False,
        ),
    ] = None,
    all_: Annotated[bool, typer.Option("--all", help="Discard all queues.")] = False,
    yes: Yes = False,
) -> Result:
    """Discard a backlog, so that it is never delivered, and free its disk space.

    This also works on a full disk. Messages stay in their chats.

    Example: wukong backlog discard webhook
    """
    if bool(queues) == all_:
        raise typer.BadParameter("specify either queues from `wukong backlog list`, or --all")
    backlogs = {each["queue"]: each for each in await _read_backlogs(admin)}
    if unknown := [name for name in queues or () if name not in backlogs and name not in _SINGLE_QUEUES]:
        names = ", ".join(map(printable, backlogs)) or "none"
        raise WukongError(f"nothing is waiting in {printable(unknown[0])}; the queues that are not empty: {names}")
    chosen = [each for name, each in backlogs.items() if all_ or name in (queues or ())]
    if chosen and not yes:
        lines = [f"{printable(each['queue'])}: {_contents(each)} ({each['entries']:,})" for each in chosen]
        confirm("\n".join([*lines, "Discard these entries? They will never be delivered."]), as_json=as_json)
    counts = {each["queue"]: await _discard(admin, each["queue"], each["entries"]) for each in chosen}
    lines = [f"{printable(name)}: {count:,} discarded" for name, count in counts.items()]
    return Result({"discarded": counts}, "\n".join(lines) or _NOTHING_WAITS)


async def _discard(admin: FailoverClient, queue: str, total_count: int) -> int:
    """Discard a queue in as many requests as the server needs. Returns the number of entries."""
    done_count, more = 0, True
    with progress() as show:
        while more:
            show(f"discarding {printable(queue)}: {done_count:,} of {total_count:,}", done_count, total_count)
            answer = await admin.ask_object("POST", "/backlog/discard", "entries", "more", body={"queue": queue})
            done_count, more = done_count + answer["entries"], answer["more"]
    return done_count


async def _read_backlogs(admin: FailoverClient) -> list[dict[str, Any]]:
    backlogs: list[dict[str, Any]] = (await admin.ask_object("GET", "/backlog", "backlogs"))["backlogs"]
    return backlogs


def _contents(backlog: dict[str, Any]) -> str:
    return _CONTENTS.get(backlog["queue"].partition(":")[0], "")
