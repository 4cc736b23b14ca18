"""Requests about threads, for a node in memory."""

import json
from base64 import b64decode, b64encode

from tests.api.calls import GROUP, send
from tests.api.user_calls.users import User
from wukong.channel.schema.ids import ChannelId, Thread, sorted_channel


def text(content, *mentioned):
    mention = {"mention": {"uids": mentioned}} if mentioned else {}
    return b64encode(json.dumps({"type": 1, "content": content} | mention).encode()).decode()


def texts(messages):
    return [json.loads(b64decode(each["payload"])).get("content") for each in messages]


async def new_root(api, chat=GROUP, **fields):
    """Send a message from user a. Returns the fields by which calls and sends name its thread."""
    return chat | {"thread_root_message_id": (await send(api, **chat, **fields))["message_idstr"]}


async def reply(api, thread, content="hi", *mentioned, **fields):
    return await send(api, **thread, payload=text(content, *mentioned), **fields)


def as_channel(thread):
    """The fields by which the routes of WuKongIM v3 name a thread."""
    parent = ChannelId(thread["channel_type"], thread["channel_id"])
    return {"channel_id": Thread(parent, int(thread["thread_root_message_id"])).id, "channel_type": 13}


async def set_member(api, uid, *, is_member):
    await api.post(f"/channel/subscriber_{'add' if is_member else 'remove'}", GROUP | {"subscribers": [uid]})


async def entries(api, **fields):
    return (await User(api).call("sync", unlisted=True, **fields))["chats"]


async def fetch_replies(api, uid="b", chat=GROUP, after="0", **fields):
    """The replies that a client gets when it catches up."""
    found = []
    while True:
        page = await User(api, uid).call("replies", **chat, after=after, **fields)
        found, after = found + page["messages"], page["after"]
        if not page["more"]:
            return found


async def list_threads(api, uid="b", chat=GROUP, **fields):
    found, cursor = [], ""
    while True:
        page = await User(api, uid).call("threads", **chat, cursor=cursor, **fields)
        found, cursor = found + page["threads"], page["next"]
        if not cursor:
            return found


def root_ids(threads):
    return [each.get("root_message_id") or each["thread_root_message_id"] for each in threads]


def stored_id(thread):
    return sorted_channel(*as_channel(thread).values())
