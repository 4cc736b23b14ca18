"""A program for a released SDK. It prints a user's notices from the system account, and replies to the last."""

import asyncio
import sys

from wukong.client import AdminClient, HttpSyncProvider, connect, text_payload


async def main(api_url: str, address: str, uid: str, way: str, last_notice: str) -> None:
    async with AdminClient(api_url) as admin:
        await admin.set_token(uid, "secret")
        sync = None if way == "calls" else HttpSyncProvider(admin, uid)
        options = {"calls": sync is None, "sync": sync, "start": "unread", "positions": {("", 1): 0}}
        async with connect(address, uid, token="secret", **options) as client:
            await admin.send_message(uid, 1, text_payload(last_notice))
            async for message in client:
                print(message.text)
                if message.text == last_notice:
                    # More replies than notices, so that their seqs could hide later notices.
                    for number in range(3):
                        await client.send(message.channel_id, message.channel_type, text_payload(f"reply {number}"))
                    return


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
