"""`wukong chat`: a chat client for the terminal."""

from typing import Annotated

import typer

from wukong.cli.common.options import DEFAULT_API, Api, DeviceFlagOption, DeviceId, Tcp, Token, UserToken
from wukong.cli.common.output import EXIT_REFUSED, is_interactive, run, warn


def chat(
    uid: Annotated[str, typer.Option("--uid", "-u", help="The user to log in as.")],
    to: Annotated[str, typer.Option("--to", help="Open a one-to-one chat with this user.", metavar="UID")] = "",
    group: Annotated[str, typer.Option("--group", help="Open this group.", metavar="CHANNEL")] = "",
    device_flag: DeviceFlagOption = 2,
    device_id: DeviceId = "",
    unread: Annotated[bool, typer.Option("--unread", help="Show all unread messages first.")] = False,
    tcp: Tcp = "",
    user_token: UserToken = "",
    api: Api = DEFAULT_API,
    token: Token = "",
) -> None:
    """Chat with a user or in a group from the terminal.

    Incoming messages appear while you type. Enter /help to list the chat commands. Piped input is sent as one message
    per line, and the exit status is 1 if a line could not be sent.

    After a reconnect, missed messages are fetched over the HTTP API. You can chat without access to the API, but missed
    messages, edits and recalls are then unavailable.

    A streamed message that ends with … is still in progress or was interrupted. Enter /history to see the text stored
    so far.

    Example: wukong chat --uid alice --to bob

    Example: wukong chat --uid alice --group lunch
    """
    if to and group:
        raise typer.BadParameter("specify either --to or --group")
    import logging

    from wukong.cli.chat.session import ChatSession
    from wukong.cli.chat.terminal import open_terminal
    from wukong.cli.common.api_clients import LocalAdminClient, client_addresses
    from wukong.client import ApiError, ChannelType, HttpSyncProvider, connect

    async def chat_until_quit() -> ChatSession:
        async with LocalAdminClient(api, token) as admin:
            has_api = True
            try:
                await admin.health()
            except ApiError as error:
                has_api = False
                warn(
                    "cannot load history or fetch missed messages after a reconnect, because the HTTP API is "
                    f"unavailable: {error}"
                )
            session = ChatSession(open_terminal(), uid, admin if has_api else None)
            session.select_channel(group or to, ChannelType.GROUP if group else ChannelType.PERSON)
            if not unread:
                await session.show_unread()
            provider = HttpSyncProvider(admin, uid) if has_api else None
            async with connect(
                (await client_addresses([admin], tcp))[0],
                uid,
                token=user_token,
                device_flag=device_flag,
                device_id=device_id,
                calls=False,
                sync=provider,
                changes=provider,
                start="unread" if unread else "now",
                on_state=session.on_state,
                on_event=session.on_event,
            ) as client:
                await session.run(client)
            return session

    # The chat shows changes of the connection itself.
    logging.getLogger("wukong.client").setLevel(logging.CRITICAL)
    # Checked first, because the end of a pipe closes stdin.
    is_piped = not is_interactive()
    if run(chat_until_quit()).has_lost_input and is_piped:
        raise typer.Exit(EXIT_REFUSED)
