"""`wukong chat`: a chat client for the terminal."""

from typing import Annotated

import typer

from wukong.cli.common.options import DEFAULT_API, Api, Tcp, Token, UserToken
from wukong.cli.common.output import run, warn


def chat(
    uid: Annotated[str, typer.Option("--uid", "-u", help="Your uid.")],
    to: Annotated[str, typer.Option("--to", help="Chat with this person.")] = "",
    group: Annotated[str, typer.Option("--group", help="Chat in this group.")] = "",
    device_flag: Annotated[int, typer.Option("--device-flag", help="0 app, 1 web, 2 PC.", min=0, max=255)] = 2,
    unread: Annotated[bool, typer.Option("--unread", help="Start with all unread messages.")] = False,
    tcp: Tcp = "",
    user_token: UserToken = "",
    api: Api = DEFAULT_API,
    token: Token = "",
) -> None:
    """Chat with a person or in a group. Messages appear while you type; /help lists the commands.

    After a lost connection, missed messages are fetched over the HTTP API. Without the API the chat works, but does not
    show them, and has no edits and recalls. Input from a pipe is sent line by line.

    A streamed text that ends with … is unfinished or has broken off; /history shows all that is stored.

    Example: wukong chat --uid alice --to bob

    Example: wukong chat --uid alice --group lunch
    """
    if to and group:
        raise typer.BadParameter("give either --to or --group")
    import logging

    from wukong.cli.chat.session import ChatSession
    from wukong.cli.chat.terminal import open_terminal
    from wukong.cli.common.api_clients import LocalAdminClient, client_addresses
    from wukong.client import ApiError, ChannelType, HttpSyncProvider, connect

    async def chat_until_quit() -> None:
        async with LocalAdminClient(api, token) as admin:
            has_api = True
            try:
                await admin.health()
            except ApiError as error:
                has_api = False
                warn(f"no history, and no messages that are missed while the connection is lost: {error}")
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
                sync=provider,
                changes=provider,
                start="unread" if unread else "now",
                on_state=session.on_state,
                on_event=session.on_event,
            ) as client:
                await session.run(client)

    # The chat shows changes of the connection itself.
    logging.getLogger("wukong.client").setLevel(logging.CRITICAL)
    run(chat_until_quit())
