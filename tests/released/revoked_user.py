"""A program for a released SDK. It sends a message for each line of its input, and prints the outcome."""

import asyncio
import sys
from pathlib import Path

from wukong.client import LoginRefused, connect, text_payload


async def main(address: str, uid: str, token_file: str, way: str) -> None:
    read_token = Path(token_file).read_text
    async with connect(address, uid, token=read_token if way == "function" else read_token()) as client:
        print("connected", flush=True)
        while text := await asyncio.to_thread(sys.stdin.readline):
            try:
                await client.send("bob", 1, text_payload(text.strip()))
            except LoginRefused:
                print("refused", flush=True)
                return
            print("sent", flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
