"""A bot that answers every message with its own words, and forgets nothing over restarts.

    python examples/echo_bot.py --uid echo [--positions echo.json] [--tcp ...] [--user-token ...]

It needs only its own user's token, and a server with wukong.userCalls.
Where it was is kept in a file: after a crash it goes on with the first message it has not answered. An answer is sent
under a number made of the message's id, so a message that is handled twice is still answered once.
"""

import argparse
import asyncio
import contextlib
import json
import os
import signal
from pathlib import Path

try:
    import wukong.client as im
except ImportError:  # the client alone is installed
    import wukong_client as im


def load(path: Path | None) -> tuple[dict[tuple[str, int], int], str | None]:
    if path is None or not path.exists():
        return {}, None
    stored = json.loads(path.read_text())
    return {(channel_id, channel_type): seq for channel_id, channel_type, seq in stored["positions"]}, stored["epoch"]


def save(path: Path | None, bot: im.Client) -> None:
    if path is not None:
        rows = [[channel_id, channel_type, seq] for (channel_id, channel_type), seq in bot.positions.items()]
        # Written beside and moved into place, so that a crash leaves the old file or the new one.
        beside = path.with_suffix(".new")
        beside.write_text(json.dumps({"positions": rows, "epoch": bot.epoch}))
        beside.replace(path)


async def answer(bot: im.Client, message: im.Message) -> None:
    # No answer to itself on another device, to the system account, to commands, or to recalled messages.
    if message.from_uid in ("", bot.uid) or message.sync_once or message.recalled:
        return
    # For a file, `text` is its JSON. That has the file's secret URL, which a recall would not remove from the answer.
    is_json = message.text.startswith("{") and message.text.encode() == message.payload
    reply = im.text_payload("you sent something without text" if is_json else f"you said: {message.text}")
    number = f"echo-{message.message_id}"
    while True:
        try:
            # The answer to a reply goes to its thread.
            chat, root_id = (message.channel_id, message.channel_type), message.thread_root_message_id
            await bot.send(*chat, reply, thread_root_message_id=root_id, client_msg_no=number)
        except im.SendTimeout:
            # Safe with the same number: the server stores it once.
            continue
        except im.SendRefused as refusal:
            print(f"no answer to {message.from_uid}: {refusal}")
        return


async def close_at_signal(bot: im.Client) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    await stop.wait()
    await bot.close()


async def main(tcp: str, user_token: str | None, uid: str, positions: Path | None) -> None:
    stored_positions, epoch = load(positions)
    bot = im.connect(
        tcp,
        uid,
        token=user_token,
        positions=stored_positions,
        epoch=epoch,
        start="unread",
        retry_first=True,
        on_state=lambda change: print(f"{change.state.value} {change.error or ''}".rstrip(), flush=True),
    )
    closing = asyncio.create_task(close_at_signal(bot))
    with contextlib.suppress(im.ClientClosed):
        async with bot:
            save(positions, bot)
            async for message in bot:
                await answer(bot, message)
                save(positions, bot)
    closing.cancel()


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--uid", default="echo")
    parser.add_argument("--positions", type=Path, default=None)
    parser.add_argument("--tcp", default=os.environ.get("WUKONG_TCP", "127.0.0.1:5100"))
    parser.add_argument("--user-token", default=os.environ.get("WUKONG_USER_TOKEN"), help="the token of --uid")
    asyncio.run(main(**vars(parser.parse_args())))
