"""`wukong context`: saves servers under a name, so that commands need no address and token."""

from typing import Annotated

import typer

from wukong.cli.common import contexts
from wukong.cli.common.command import command
from wukong.cli.common.options import DEFAULT_API, Api, Tcp, Token, Yes, default_tcp_address, parse_api_urls
from wukong.cli.common.output import Result, confirm
from wukong.util.printable import printable

app = typer.Typer(no_args_is_help=True, help="Save the addresses and tokens of servers, and switch between them.")

Name = Annotated[str, typer.Argument(help="Name of the saved server.", metavar="NAME")]


@app.command()
@command
def add(name: Name, api: Api = DEFAULT_API, tcp: Tcp = "", token: Token = "") -> Result:
    """Save a server's address and token under a name.

    This replaces a saved server with the same name. Without --tcp, the client address is port 5100 on the API's host.

    Example: wukong context add prod --api http://node1:5001 --token "$TOKEN"
    """
    if not name.strip():
        raise typer.BadParameter("the server's name must not be empty", param_hint="NAME")
    tcp = tcp or default_tcp_address(parse_api_urls(api)[0])
    saved = contexts.load()
    saved.servers[name] = contexts.Server(api, tcp, token)
    contexts.save(saved)
    is_current = saved.current == name
    hint = "" if is_current else f"; `wukong context use {printable(name)}` makes it the default"
    return Result({"name": name, "api": api, "tcp": tcp, "current": is_current}, f"{printable(name)}: saved{hint}")


@app.command()
@command
def use(
    name: Annotated[
        str, typer.Argument(help="Name of a saved server. Omit it to use the server on this machine.")
    ] = "",
) -> Result:
    """Use a saved server by default in later commands.

    Options and environment variables take precedence over the saved server. `serve`, `doctor`, `bench` and `demo`
    ignore it.

    Example: wukong context use prod
    """
    saved = contexts.load()
    if name:
        _check_saved(saved.servers, name)
    saved.current = name
    contexts.save(saved)
    return Result({"current": name}, f"commands use {printable(name) or 'the server on this machine'}")


@app.command("list")
@command
def list_() -> Result:
    """List the saved servers.

    An asterisk marks the default server. Tokens are not shown.

    Example: wukong context list
    """
    saved = contexts.load()
    value, lines = [], []
    for name, server in sorted(saved.servers.items()):
        value.append({"name": name, "api": server.api, "tcp": server.tcp, "current": name == saved.current})
        lines.append(f"{'*' if name == saved.current else ' '} {printable(name)}  {printable(server.api)}")
    return Result(value, "\n".join(lines) or "no saved servers")


@app.command()
@command
def remove(name: Name, yes: Yes = False) -> Result:
    """Remove a server from the list of saved servers.

    The server itself is not affected.

    Example: wukong context remove prod
    """
    saved = contexts.load()
    _check_saved(saved.servers, name)
    if saved.servers[name].token and not yes:
        confirm(f"Delete {printable(name)} and its saved token?", allow_unattended=True)
    del saved.servers[name]
    if saved.current == name:
        saved.current = ""
    contexts.save(saved)
    return Result({"name": name}, f"{printable(name)}: removed")


def _check_saved(servers: dict[str, contexts.Server], name: str) -> None:
    if name not in servers:
        raise ValueError(f"no server is saved as {name!r}; saved servers: {', '.join(sorted(servers)) or 'none'}")
