"""A bot's answer between the response of its program and the log."""

import asyncio
from dataclasses import dataclass
from typing import Final

from wukong.bots.pre_send_hooks import check_answer
from wukong.bots.reply_writer import OMISSION, ReplyRefused, ReplyWriter
from wukong.channel.messages.bot_answers import encode_text
from wukong.pre_send_hooks.pipeline import PreSendHooks
from wukong.protocol.reasons import reason_text

ANSWERED: Final = "answered"
SILENT: Final = "silent"
FAILED: Final = "failed"


@dataclass(eq=False)
class Answer:
    """A program's response to one question. If it cannot be stored at once, `store` can be called again."""

    reply: ReplyWriter
    """Has the text of a stream."""
    is_whole: bool = False
    """A stream is collected and stored as one message."""
    is_checked: bool = False
    """A pre-send hook must see it first."""
    payload: bytes | None = None
    """Of a response that is not a stream."""
    is_by_plugin: bool = False
    """A plugin has the question, and sends the answer itself."""
    handover: asyncio.Future[bool] | None = None
    """Set if it is still open whether the plugin handles the question, see handovers.py."""
    has_begun: bool = False
    """The stream has had more than comments."""
    error: str = ""
    """Why it is incomplete."""
    is_broken: bool = False
    """The error is a failure of the program, not a limit of this answer."""

    async def store(self, hooks: PreSendHooks) -> str:
        """Store the answer and close its question. Returns the outcome for metrics.

        Raises as the methods of ReplyWriter do, and BadResponse if a pre-send hook fails."""
        payload, text = self.payload, self.reply.text
        if self.is_whole and self.error:
            # A whole message carries no error.
            text = f"{text.rstrip()} {OMISSION}".lstrip()
        if self.is_whole and text:
            payload = encode_text(text)
        if payload is not None and self.is_checked:
            payload, reason = await check_answer(hooks, self.reply, payload)
            if reason:
                await self.reply.abandon()
                raise ReplyRefused(
                    f"a pre-send hook in wukong.beforeSend returned {reason_text(reason)} (reason {reason})"
                )
        if payload is not None:
            await self.reply.send_whole(payload)
        else:
            await self.reply.finish(self.error)
        if self.error:
            return FAILED
        return ANSWERED if payload is not None or text or self.is_by_plugin else SILENT
