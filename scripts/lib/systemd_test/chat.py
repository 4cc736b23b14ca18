"""Users of the guide's app, who reach it over TLS. This program runs inside the test's machine.

Usage: chat.py send NAME | find NAME | connect COUNT | post-photos | check-photos
"""

import asyncio
import base64
import json
import os
import resource
import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
from wukong_client import ChannelType, Client, LoginRefused, connect, sign_token, text_payload

HOST = "im.example.com"
LUNCH = "lunch", ChannelType.GROUP
TIMEOUT_S = 300
PHOTO = Path("/srv/users/photo.jpg")
OLD_TOKEN = PHOTO.with_name("token")


def content_of(name: str) -> bytes:
    return name.encode() * 500_000


@asynccontextmanager
async def logged_in(site: aiohttp.ClientSession, uid: str, url: str = f"wss://{HOST}/ws") -> AsyncIterator[Client]:
    async with site.post(f"https://{HOST}/token", params={"me": uid}) as response:
        token = await response.text()
    async with connect(url, uid, token=token) as client:
        yield client


async def send(site: aiohttp.ClientSession, name: str) -> None:
    """Send a file, and a question that the bot answers to a member who is connected over TCP."""
    async with site.get(f"https://{HOST}/") as page:
        assert f"wss://{HOST}/ws" in await page.text()
    async with logged_in(site, "alice") as alice, logged_in(site, "bob", f"{HOST}:5100") as bob:
        sent = await alice.send_file(*LUNCH, content_of(name), name=name)
        await alice.send(*LUNCH, text_payload("Where do we eat?"))
        async for message in bob:
            if message.message_seq > sent.message_seq and message.text == "Good question, Alice Adams.":
                break
    await find(site, name)


async def find(site: aiohttp.ClientSession, name: str) -> None:
    assert await download(site, name) == content_of(name)


async def download(site: aiohttp.ClientSession, name: str) -> bytes | None:
    """Return the file with this name from the group's history, or None if no message has it."""
    async with logged_in(site, "bob") as bob:
        chat = {"channel_id": "lunch", "channel_type": 2}
        history = await bob.call("history", chat)
        payloads = [json.loads(base64.b64decode(each["payload"])) for each in history["messages"] if each["payload"]]
        if not (urls := [each["url"] for each in payloads if each.get("name") == name]):
            return None
        (url,) = urls
        async with site.get(url, raise_for_status=False) as response:
            is_private = response.status != 200
        if is_private:
            (url,) = (await bob.call("file_urls", {**chat, "urls": [url]}))["urls"]
    async with site.get(url) as response:
        return await response.read()


async def post_photos(site: aiohttp.ClientSession) -> None:
    """Let Alice and Bob send a photo each, and keep a token of Bob's."""
    for uid in ("alice", "bob"):
        async with logged_in(site, uid) as user:
            await user.send_file(*LUNCH, await asyncio.to_thread(PHOTO.read_bytes), name=f"{uid}.jpg")
        assert await download(site, f"{uid}.jpg")
    OLD_TOKEN.write_text(sign_token(os.environ["WK_WUKONG_TOKENSECRET"], "bob"))


async def check_photos(site: aiohttp.ClientSession) -> None:
    """Check that only Alice's photo is left, and that Bob's old token is revoked."""
    assert await download(site, "alice.jpg") == await asyncio.to_thread(PHOTO.read_bytes)
    assert await download(site, "bob.jpg") is None
    try:
        async with connect(f"wss://{HOST}/ws", "bob", token=OLD_TOKEN.read_text()):
            raise AssertionError("the revoked token was accepted")
    except LoginRefused:
        pass


async def connect_many(count: int) -> None:
    """Keep this many clients connected at once, and send a message to each."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    secret, tls = os.environ["WK_WUKONG_TOKENSECRET"], ssl.create_default_context()
    logins = asyncio.Semaphore(50)
    all_connected = asyncio.Barrier(count)

    async def take_part(number: int) -> None:
        uid = f"user{number}"
        async with AsyncExitStack() as stack:
            async with logins:
                token = sign_token(secret, uid)
                client = connect(f"wss://{HOST}/ws", uid, token=token, tls=tls, calls=False)
                await stack.enter_async_context(client)
            await all_connected.wait()
            await client.send(
                f"user{(number + 1) % count}", ChannelType.PERSON, text_payload("hello"), timeout=TIMEOUT_S
            )
            assert (await anext(client)).text == "hello"
            await all_connected.wait()

    await asyncio.gather(*map(take_part, range(count)))


async def main(action: str, *arguments: str) -> None:
    async with asyncio.timeout(TIMEOUT_S), aiohttp.ClientSession(raise_for_status=True) as site:
        if action == "connect":
            await connect_many(int(arguments[0]))
        else:
            actions = {"send": send, "find": find, "post-photos": post_photos, "check-photos": check_photos}
            await actions[action](site, *arguments)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
