"""`wukong demo`: checks that a new member of a channel gets the next message."""

from dataclasses import asdict
from typing import Annotated, Final

import typer

from wukong.cli.common.command import FailoverClient, api_command
from wukong.cli.common.options import Tcps
from wukong.cli.common.output import EXIT_REFUSED, Result, make_table

_LEGEND: Final = (
    "scene:    the example above",
    "fresh:    a user is added to a new channel, and a message follows immediately",
    "stream:   users are added while messages are being sent continuously",
    "commands: a user is added between two command messages",
)


@api_command
async def demo(
    admin: FailoverClient,
    count: Annotated[
        int, typer.Option("--count", help="Number of rounds in each test.", metavar="N", min=1, max=100_000)
    ] = 1_000,
    wait: Annotated[
        float, typer.Option("--wait", help="How long to wait for each delivery.", metavar="SECONDS", min=0.1)
    ] = 5.0,
    tcp: Tcps = "",
) -> Result:
    """Check that new channel members receive every message sent after they were added.

    The test works with any server that implements WuKongIM's API. Exits with status 1 if any message was lost,
    duplicated, delivered out of order or rejected.

    The test's users, channels and messages remain on the server and reach its webhook, so use a test server.

    Example: wukong demo --api http://127.0.0.1:5001 --tcp 127.0.0.1:5100 --count 200
    """
    from rich.console import Group

    from wukong.cli.common.api_clients import client_addresses
    from wukong.cli.common.progress import progress
    from wukong.cli.demo.variants import Demo
    from wukong.client.connection.transport import host_and_port
    from wukong.util.process import raise_file_limit

    raise_file_limit()
    # Report a wrong address before the test starts.
    await admin.route()
    addresses = [host_and_port(address) for address in await client_addresses(admin.nodes, tcp)]
    with progress() as update:
        received, results = await Demo([*admin.nodes], addresses, update, wait).run(count)
    columns = ("expected", "missed", "duplicates", "out of order", "refused", "seconds")
    results_table = make_table("test", *columns, numbers=columns)
    for result in results:
        name, *numbers, seconds = asdict(result).values()
        style = None if result.is_clean else "bold red"
        results_table.add_row(name, *(f"{number:,}" for number in numbers), f"{seconds:.1f}", style=style)
    is_clean = all(result.is_clean for result in results)
    lines = ["Channel ch_123: user 123 sends messages while users 456 and 789 are added."]
    for uid, texts in received.items():
        lines.append(f"  {uid} received: {', '.join(texts) or ('nothing (the sender)' if uid == '123' else '-')}")
    success = "Every member got every message sent after they were added, once and in order."
    failure = "Members missed messages sent after they were added, or got them twice or out of order."
    title = "\nDeliveries to members:"
    text = Group(*lines, title, results_table, "", *_LEGEND, "", success if is_clean else failure)
    value = {"scene": received, "variants": [asdict(result) for result in results]}
    return Result(value, text, 0 if is_clean else EXIT_REFUSED)
