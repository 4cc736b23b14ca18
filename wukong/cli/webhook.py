"""`wukong webhook`: lists, resends or discards webhook events that the back end refused."""

from typing import Annotated, Any

import typer

from wukong.cli.common.command import FailoverClient, api_command
from wukong.cli.common.options import Yes, channel_name, refuse_empty_filter
from wukong.cli.common.output import Result, confirm, format_count, local_time
from wukong.util.printable import printable_values

app = typer.Typer(no_args_is_help=True, help="List, resend or discard webhook events that your backend rejected.")

Ids = Annotated[
    list[str] | None,
    typer.Argument(help="Event ids from `wukong webhook refused`.", metavar="[ID]...", show_default=False),
]
All = Annotated[bool, typer.Option("--all", help="Select all rejected events, or all of the type given by --event.")]
Event = Annotated[
    str | None,
    typer.Option("--event", "-e", help="Select only events of this type, such as msg.notify.", show_default=False),
]


@app.command()
@api_command
async def refused(
    admin: FailoverClient,
    event: Event = None,
    limit: Annotated[
        int, typer.Option("--limit", "-n", help="Maximum number of events to list.", metavar="N", min=1)
    ] = 100,
) -> Result:
    """List the webhook events that your backend rejected while it was accepting other events.

    Example: wukong webhook refused --event msg.offline
    """
    events: list[dict[str, Any]] = []
    event, cursor = event or "", ""
    while True:
        query = {"event": event, "cursor": cursor, "limit": min(limit - len(events), 1_000)}
        page = await admin.ask_object("GET", "/webhook/refused", "refused", "counts", query=query)
        events += page["refused"]
        cursor = page["cursor"]
        if not cursor or len(events) >= limit:
            refused_events = {"refused": events, "counts": page["counts"]}
            return Result(refused_events, _describe_events(printable_values(refused_events), event))


@app.command()
@api_command
async def repeat(admin: FailoverClient, ids: Ids = None, all_: All = False, event: Event = None) -> Result:
    """Resend rejected webhook events after you have fixed your backend.

    Example: wukong webhook repeat --all
    """
    return await _release(admin, "repeat", _selection(ids, all_, event), "queued again")


@app.command()
@api_command
async def drop(
    admin: FailoverClient, as_json: bool, ids: Ids = None, all_: All = False, event: Event = None, yes: Yes = False
) -> Result:
    """Discard rejected webhook events, so that your backend never receives them.

    Example: wukong webhook drop 3.2.1045
    """
    selection = _selection(ids, all_, event)
    if all_:
        refuse_empty_filter("--event", event, "events of all types")
    if not yes:
        selected = f"all refused {event or 'events'}" if all_ else format_count(len(ids or []), "refused event")
        confirm(f"Discard {selected}? The backend will never receive them.", as_json=as_json, allow_unattended=not all_)
    return await _release(admin, "drop", selection, "discarded")


def _selection(ids: list[str] | None, all_: bool, event: str | None) -> dict[str, Any]:
    if bool(ids) == all_:
        raise typer.BadParameter("specify either event ids or --all")
    if event and not all_:
        raise typer.BadParameter("--event needs --all")
    return {"all": True, "event": event or ""} if all_ else {"ids": ids}


async def _release(admin: FailoverClient, action: str, selection: dict[str, Any], done: str) -> Result:
    """Resend or discard the selected refused webhook events, in as many requests as the server needs.

    The server works for a few seconds per request, so that none runs into a timeout.
    """
    total, more = 0, True
    while more:
        answer = await admin.ask_object("POST", f"/webhook/refused/{action}", "events", "more", body=selection)
        total += answer["events"]
        more = answer["more"]
    return Result({"events": total}, f"{format_count(total, 'event')} {done}")


def _describe_events(refused_events: dict[str, Any], event: str) -> str:
    lines = [
        f"{row['id']}  {local_time(row['since'] / 1000)}  {row['event']}  "
        f"{row['reason']}, {row['tries']} tries: {_describe_event(row)}"
        for row in refused_events["refused"]
    ]
    total = sum(count for name, count in refused_events["counts"].items() if event in ("", name))
    if total > len(lines):
        lines.append(f"and {total - len(lines):,} more; raise --limit to show them")
    return "\n".join(lines) or "no refused events"


def _describe_event(event: dict[str, Any]) -> str:
    if event["entries"]:
        return " ".join(event["entries"])
    message = f"message {event['message_idstr']} by {event['from_uid']}" if event["message_id"] else "a deleted message"
    if "change" in event:
        message = f"{event['change']} by {event['from_uid'] or 'the backend'} at message_seq {event['message_seq']}"
    return f"{message} in {channel_name(event['channel_type'], event['channel_id'])}"
