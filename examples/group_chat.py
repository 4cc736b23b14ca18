"""A group whose members come and go. Who is a member when a message is sent gets it.

    python examples/group_chat.py [--api http://127.0.0.1:5001] [--tcp 127.0.0.1:5100]

Your back end decides over the HTTP API who is a member; users talk over their own connections.
"""

import argparse
import asyncio
import os

try:
    from wukong.client import AdminClient, ChannelType, Client, SendRefused, connect, text_payload
except ImportError:  # the client alone is installed
    from wukong_client import AdminClient, ChannelType, Client, SendRefused, connect, text_payload

GROUP = "hikers"


async def say(client: Client, text: str) -> None:
    await client.send(GROUP, ChannelType.GROUP, text_payload(text))


async def show_next(client: Client) -> None:
    """A client gets the messages of all its conversations, so each window picks its own."""
    async for message in client:
        if (message.channel_id, message.channel_type) == (GROUP, ChannelType.GROUP):
            print(f"{client.uid} reads: {message.from_uid}: {message.text}")
            return


async def main(api: str, tcp: str, token: str | None) -> None:
    async with AdminClient(api, token) as admin:
        await admin.create_channel(GROUP, subscribers=["alice", "bob"])
        async with (
            connect(tcp, "alice", token=await admin.new_token("alice")) as alice,
            connect(tcp, "bob", token=await admin.new_token("bob")) as bob,
            connect(tcp, "carol", token=await admin.new_token("carol")) as carol,
        ):
            await say(alice, "Sunday?")
            await show_next(bob)

            await admin.add_subscribers(GROUP, ChannelType.GROUP, ["carol"])
            await say(alice, "welcome, Carol")
            await show_next(bob)
            await show_next(carol)

            await admin.remove_subscribers(GROUP, ChannelType.GROUP, ["bob"])
            try:
                await say(bob, "am I still here?")
            except SendRefused:
                print("bob is no member any more")


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--api", default=os.environ.get("WUKONG_API", "http://127.0.0.1:5001"))
    parser.add_argument("--tcp", default=os.environ.get("WUKONG_TCP", "127.0.0.1:5100"))
    parser.add_argument("--token", default=os.environ.get("WUKONG_TOKEN"), help="the server's backendToken")
    asyncio.run(main(**vars(parser.parse_args())))
