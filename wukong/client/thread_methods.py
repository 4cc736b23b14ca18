"""The methods of `Client` that read, list and follow threads."""

from abc import ABC, abstractmethod

from wukong.client.models import Confirmation, MessageRowsPage, Page, ThreadRowsPage, ThreadsPage
from wukong.client.requests import Json
from wukong.client.thread_names import call_body, root_field


class ThreadMethods(ABC):
    """Base class of `Client`. Its methods need `calls`, and raise the errors of `call`."""

    @abstractmethod
    async def _call[T](self, kind: type[T], name: str, body: Json) -> T: ...

    async def thread_replies(
        self, channel_id: str, channel_type: int, thread_root_message_id: int, *, after_seq: int = 0, limit: int = 100
    ) -> Page:
        """Return one page of a thread's replies, oldest first. For the next page, pass the last one's `thread_seq`."""
        body = _thread_body(channel_id, channel_type, thread_root_message_id, above=after_seq, limit=limit)
        return (await self._call(MessageRowsPage, "history", body)).to_page()

    async def threads(
        self,
        channel_id: str,
        channel_type: int,
        *,
        following: bool = False,
        unread: bool = False,
        cursor: str = "",
        limit: int = 100,
    ) -> ThreadsPage:
        """Return one page of a chat's threads, the one with the newest reply first.

        following: only those that the user follows. unread: only those of them with unread replies.
        """
        body = call_body(channel_id, channel_type, following=following, unread=unread, cursor=cursor, limit=limit)
        return (await self._call(ThreadRowsPage, "threads", body)).to_page()

    async def follow_thread(self, channel_id: str, channel_type: int, thread_root_message_id: int) -> None:
        """Count a thread's later replies as unread, and notify the user of them. Replying also follows a thread."""
        await self._call(Confirmation, "follow", _thread_body(channel_id, channel_type, thread_root_message_id))

    async def unfollow_thread(self, channel_id: str, channel_type: int, thread_root_message_id: int) -> None:
        """Stop following a thread until the user replies or is mentioned. The iteration still delivers its replies."""
        await self._call(Confirmation, "unfollow", _thread_body(channel_id, channel_type, thread_root_message_id))

    async def mark_thread_read(
        self, channel_id: str, channel_type: int, thread_root_message_id: int, *, seq: int | None = None
    ) -> None:
        """Mark the replies of a followed thread as read: all, or those up to the `thread_seq` in `seq`."""
        await self._call(Confirmation, "read", _thread_body(channel_id, channel_type, thread_root_message_id, seq=seq))


def _thread_body(channel_id: str, channel_type: int, root_id: int, **more: object) -> Json:
    # Without a root, the call would act on the chat itself.
    if not (root := root_field(root_id)):
        raise ValueError("thread_root_message_id is 0; pass the message_id of the message that the thread answers")
    return call_body(channel_id, channel_type, **root, **more)
