"""File of the servers saved by `wukong context`, and of the one that commands use by default."""

from collections.abc import MutableMapping, Sequence
from pathlib import Path
from typing import Final

import msgspec
import typer

from wukong.cli.common.output import warn

# They concern this machine, or put load on a server, which an operator should ask for explicitly.
COMMANDS_WITHOUT_CONTEXT: Final = {
    "serve",
    "config",
    "setup",
    "context",
    "completion",
    "version",
    "doctor",
    "bench",
    "demo",
}
VARIABLES: Final = {"api": "WUKONG_API", "tcp": "WUKONG_TCP", "token": "WUKONG_TOKEN"}


class Server(msgspec.Struct):
    api: str
    tcp: str
    token: str


class Contexts(msgspec.Struct):
    """Content of the contexts file: the servers saved by `wukong context`, and the default one."""

    current: str = ""
    """Name of the server that commands use; "" for the one on this machine."""
    servers: dict[str, Server] = {}


def contexts_file() -> Path:
    return Path(typer.get_app_dir("wukong")) / "servers.json"


def load() -> Contexts:
    """Read the contexts file; no servers if it is missing. Raises ValueError, OSError."""
    try:
        return msgspec.json.decode(contexts_file().read_bytes(), type=Contexts)
    except FileNotFoundError:
        return Contexts()
    except msgspec.MsgspecError:
        raise ValueError(f"{contexts_file()} is damaged; correct or delete it") from None


def save(contexts: Contexts) -> None:
    from wukong.cli.common.private_files import write_private_file

    contexts_file().parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_private_file(contexts_file(), msgspec.json.format(msgspec.json.encode(contexts)).decode(), Path.replace)


def apply_current_context(name: str, arguments: Sequence[str], environ: MutableMapping[str, str]) -> None:
    """Before a command runs, set the WUKONG_* variables to the default saved server, unless the user names one.

    A server that the user names gets none of these values, so that the token is never sent to it.
    """
    option = "--to" if name == "import" else "--api"
    names_server = any(argument == option or argument.startswith(f"{option}=") for argument in arguments)
    if name in COMMANDS_WITHOUT_CONTEXT or names_server or environ.get(VARIABLES["api"]):
        return
    try:
        contexts = load()
    except (ValueError, OSError) as error:
        warn(f"saved servers are ignored: {error}")
        return
    server = contexts.servers.get(contexts.current)
    for key, variable in VARIABLES.items():
        if not environ.get(variable) and (value := getattr(server, key, "")):
            environ[variable] = value
