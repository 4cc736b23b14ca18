"""Two people, a group, one message: the shortest useful program. Start a server first: scripts/serve

python examples/quickstart.py [--api http://127.0.0.1:5001] [--tcp 127.0.0.1:5100] [--token BACKEND_TOKEN]
"""

import argparse
import asyncio
import os

try:
    from wukong.client import AdminClient, ChannelType, connect, text_payload
except ImportError:  # the client alone is installed
    from wukong_client import AdminClient, ChannelType, connect, text_payload


async def main(api: str, tcp: str, token: str | None) -> None:
    async with AdminClient(api, token) as admin:
        # A back end's work: who is in the group. When this returns, both get whatever is sent from then on.
        await admin.create_channel("quickstart", subscribers=["alice", "bob"])

        # The users' work, with tokens that the back end gives them. With their own calls nothing is missed, even if the
        # connection is lost in between.
        async with (
            connect(tcp, "alice", token=await admin.new_token("alice")) as alice,
            connect(tcp, "bob", token=await admin.new_token("bob")) as bob,
        ):
            sent = await alice.send("quickstart", ChannelType.GROUP, text_payload("noon?"))
            print(f"alice: stored as message {sent.message_seq} of the group")
            message = await anext(bob)
            print(f"bob:   {message.from_uid} writes: {message.text}")

            await bob.send("alice", ChannelType.PERSON, text_payload("yes"))
            message = await anext(alice)
            print(f"alice: {message.from_uid} writes: {message.text}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--api", default=os.environ.get("WUKONG_API", "http://127.0.0.1:5001"))
    parser.add_argument("--tcp", default=os.environ.get("WUKONG_TCP", "127.0.0.1:5100"))
    parser.add_argument("--token", default=os.environ.get("WUKONG_TOKEN"), help="the server's backendToken")
    asyncio.run(main(**vars(parser.parse_args())))
