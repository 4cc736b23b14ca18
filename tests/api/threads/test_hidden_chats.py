"""A backend that hides a chat as the manual of 0.16 describes it also hides the chat's replies."""

from tests.api.calls import GROUP, create_group
from tests.api.threads.calls import as_channel, new_root, reply, text
from tests.api.user_calls.users import User
from wukong.api.user_calls.table import CALLS
from wukong.constants import ALL_GRANTS

OPEN = {"channel_id": "open", "channel_type": 2}


def is_hidden(row):
    return row.items() >= GROUP.items()


async def forward(api, name, body, **options):
    """Forward a call. This refuses those that name the hidden chat, and filters the responses about many chats."""
    if is_hidden(body):
        return None
    request = {"uid": "b", "call": name, "body": body, "grants": ALL_GRANTS} | options
    answer = (await api.call("POST", "/user/call", request)).body
    if isinstance(answer, list):
        return [row for row in answer if not is_hidden(row)]
    if name == "sync" and "chats" in answer:
        answer["chats"] = [
            {"tag": each["tag"], "hidden": True} if is_hidden(each) else each for each in answer["chats"]
        ]
    return answer


async def test_no_call_returns_a_reply_of_a_hidden_chat(api):
    """test_search.py covers the hits of a search, which need a search process."""
    for chat in (GROUP, OPEN):
        await create_group(api, "a", "b", **chat)
        await api.post("/channel/moderator_add", chat | {"uids": ["b"]})
        await api.post("/channel/rules", chat | {"reports": "moderators"})
    thread, user = await new_root(api), User(api, grants=ALL_GRANTS)
    reply_id = (await reply(api, thread, "secret", "b"))["message_idstr"]
    for name in ("pin", "report"):
        await user.call(name, **thread, message_id=reply_id)
    root_id, payload = thread["thread_root_message_id"], text("secret", "b")
    fields = {"message_id": reply_id, "seqs": [1], "after": "0", "roots": [root_id], "emoji": "x", "unlisted": True}
    places = [{}, OPEN, as_channel(thread), {"chats": [as_channel(thread)]}, {"channel_id": "g", "channel_type": 13}]
    places += [each | {"thread_root_message_id": root_id} for each in places]
    assert payload in str(await user.call("replies", **GROUP, **fields))
    for name in CALLS:
        for place in places:
            for options in ({}, {"is_member": True}, {"dry_run": True}):
                answer = str(await forward(api, name, fields | place, **options))
                assert payload not in answer and f"'{reply_id}'" not in answer.partition("'last_id'")[0], (name, place)
