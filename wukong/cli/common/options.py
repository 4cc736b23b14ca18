"""Options that several commands share, and the parsers of their values. No heavy imports: every `--help` loads this."""

from pathlib import Path
from typing import Annotated, Any, Final
from urllib.parse import urlsplit

import typer

from wukong.constants import ChannelType
from wukong.util import paths
from wukong.util.printable import describe_stray_characters, printable

DEFAULT_API: Final = "http://127.0.0.1:5001"
DEFAULT_TCP: Final = "127.0.0.1:5100"

# Names of channel types on the command line: person, group, customer-service, topic, ...
CHANNEL_TYPES: Final = {
    each.name.removeprefix("COMMUNITY_").lower().replace("_", "-"): int(each) for each in ChannelType
}
OMITTED_TYPE: Final = ChannelType.GROUP
"""The value of an omitted --type. `--type group` gives a plain int, so `is` tells them apart."""


def channel_type_name(kind: int) -> str:
    """Format a channel type as the value of --type."""
    return next((name for name, number in CHANNEL_TYPES.items() if number == kind), str(kind))


def channel_name(kind: int, channel_id: str = "") -> str:
    """Format a channel for output: `group lunch`, or without an id `every group`."""
    name = channel_type_name(kind) if kind in CHANNEL_TYPES.values() else f"type {kind}"
    return f"{name} {printable(channel_id)}" if channel_id else f"every {name}"


def parse_channel_type(text: str | int) -> int:
    """Parse --type, a name or a number. Typer passes the default too, which is a number already."""
    if isinstance(text, int):
        return OMITTED_TYPE if text == OMITTED_TYPE else text
    if text.lower() in CHANNEL_TYPES:
        return CHANNEL_TYPES[text.lower()]
    if text.isascii() and text.isdigit() and 0 < int(text) < 256:
        return int(text)
    raise typer.BadParameter(f"{text!r} is not a channel type; specify a number or one of {', '.join(CHANNEL_TYPES)}")


def parse_api_url(text: str) -> str:
    """Check the address of an HTTP API, such as --api, and return it with a scheme and without a slash at the end."""
    if not text.strip():
        raise typer.BadParameter("the address is empty; specify http://HOST:PORT")
    if text.strip().isdecimal():
        raise typer.BadParameter(f"{text} is only a port; include the host, as in 127.0.0.1:{text}")
    if "://" not in text:
        text = f"http://{text}"
    if not text.startswith(("http://", "https://")):
        raise typer.BadParameter(f"{text!r} is not an http:// or https:// URL")
    try:
        is_address = urlsplit(text).port != 0 and not urlsplit(text).netloc.endswith(":")
    except ValueError:
        is_address = False
    if not is_address:
        raise typer.BadParameter(f"{text!r} is not a valid URL; use the form http://HOST:PORT")
    return text.rstrip("/")


def path(text: str) -> Path:
    """Parse a path option: expands `~`, which shells leave alone in `--data=~/im`, and refuses an empty text.

    An empty text comes from an unset variable and must not mean the current directory.
    """
    if not text:
        raise typer.BadParameter("the path is empty; specify a file or directory")
    return Path(text).expanduser()


def file(text: str) -> Path:
    """Parse an option that names an existing file. Raises BadParameter if the file is missing or unreachable."""
    try:
        if not paths.exists(found := path(text)):
            raise typer.BadParameter(f"{printable(text)} does not exist")
    except OSError as error:
        raise typer.BadParameter(f"{printable(text)} cannot be read: {error.strerror}") from None
    return found


def refuse_empty_filter(name: str, value: str | None, everything: str) -> None:
    """Raise BadParameter for an empty filter, so that a script's unset variable doesn't select everything."""
    if value == "":
        raise typer.BadParameter(f"{name} is empty; specify a value, or omit it to select {everything}")


def clean_token(text: str) -> str:
    """Strip white space around a token, and warn about characters that tokens rarely have, such as quotation marks.

    The server refuses a wrong token without a reason.
    """
    text = text.strip()
    if strange := describe_stray_characters(text):
        typer.echo(f"wukong: check the token: {strange}", err=True)
    return text


def split_addresses(text: str) -> list[str]:
    return [each.strip() for each in text.split(",") if each.strip()]


def default_tcp_address(api: str) -> str:
    """Return the usual client port on the host of an API's URL, as host:port."""
    host = urlsplit(api).hostname or ""
    return f"{f'[{host}]' if ':' in host else host}:{DEFAULT_TCP.rpartition(':')[2]}"


def parse_api_urls(text: str) -> list[str]:
    return [parse_api_url(each) for each in split_addresses(text)]


Api = Annotated[
    str,
    typer.Option(
        "--api",
        envvar="WUKONG_API",
        help="URL of the server's HTTP API. Separate several nodes with commas.",
        metavar="URL",
        callback=lambda text: ",".join(parse_api_urls(text)) or parse_api_url(""),
    ),
]
Tcp = Annotated[
    str,
    typer.Option(
        "--tcp",
        envvar="WUKONG_TCP",
        help="Address that clients connect to: HOST:PORT or a ws:// URL.",
        metavar="ADDRESS",
        show_default="from the API",
    ),
]
Tcps = Annotated[
    str,
    typer.Option(
        "--tcp",
        envvar="WUKONG_TCP",
        help="Address that clients connect to, as HOST:PORT. Separate several nodes with commas.",
        metavar="ADDRESS",
        show_default="from the API",
    ),
]
Token = Annotated[
    str,
    typer.Option(
        "--token",
        envvar="WUKONG_TOKEN",
        help="The server's managerToken. Not needed on the server's own machine.",
        callback=clean_token,
    ),
]
UserToken = Annotated[
    str,
    typer.Option(
        "--user-token",
        envvar="WUKONG_USER_TOKEN",
        help="The user's login token, if the server requires one.",
        callback=clean_token,
    ),
]
DeviceFlagOption = Annotated[
    int,
    typer.Option("--device-flag", help="Device type: 0 for app, 1 for web, 2 for PC.", metavar="N", min=0, max=255),
]
DeviceId = Annotated[
    str, typer.Option("--device-id", help="The device to log in as, if the token is for only one.", metavar="ID")
]
ThreadOption = Annotated[
    int,
    typer.Option(
        "--thread", help="Use the thread of the message with this id.", metavar="ID", min=0, show_default=False
    ),
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
AsJson = Annotated[bool, typer.Option("--json", help="Print the result as JSON.")]


def channel_type_option(default: str) -> Any:  # any: typer declares it so
    """Return the --type option, which takes a channel type. default: the default value as `--help` shows it."""
    return typer.Option(
        "--type",
        "-t",
        help="Channel type: a name such as person, group or topic, or its number.",
        parser=parse_channel_type,
        metavar="TYPE",
        show_default=default,
        autocompletion=lambda incomplete: [name for name in CHANNEL_TYPES if name.startswith(incomplete)],
    )


ChannelTypeOption = Annotated[int, channel_type_option("group")]
