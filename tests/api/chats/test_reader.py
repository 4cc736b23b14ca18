"""No route reads messages without the checks of `open_chat` by omission."""

import ast
from pathlib import Path

import msgspec
import pytest

from tests.api.calls import Api, create_group, send
from tests.support.routes import DECLARED_OPERATIONS
from tests.support.stack import Stack
from wukong import api as api_package
from wukong.api.http.route import Ok, Operation, needs_dialect, post
from wukong.api.messages.history import LogBody, MessagesShape
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings
from wukong.channel.shapes import ConversationShape


@pytest.mark.parametrize(
    ("body", "answer"), [(LogBody, Ok), (msgspec.Struct, MessagesShape), (msgspec.Struct, list[ConversationShape])]
)
def test_a_route_with_a_reader_or_with_messages_fails_at_import_unless_it_says_whom_it_checks(body, answer) -> None:
    async def handler(self, body):
        raise NotImplementedError

    handler.__annotations__ = {"body": body, "return": answer}
    with pytest.raises(TypeError, match=r"/new returns messages or has login_uid.*open_chat"):
        post("/new")(handler)
    post("/new", trusts_caller=True)(handler)
    post("/new", for_operators=True)(handler)


CHECKED = [each for each in DECLARED_OPERATIONS if needs_dialect(each)]
SECRET = "c2VjcmV0"


@pytest.mark.slow
@pytest.mark.parametrize("operation", CHECKED, ids=lambda each: each.path)
async def test_with_api_version_3_every_checked_route_refuses_a_stranger_or_gives_them_no_message(
    operation: Operation,
) -> None:
    async with Api(await Stack().start(Settings(format=NEWEST_FORMAT, api_version=3))) as api:
        await create_group(api, "alice", channel_id="lunch")
        sent = await send(api, channel_id="lunch", from_uid="alice", payload=SECRET, client_msg_no="hello-1")
        request = operation.example | {"login_uid": "eve", "uid": "eve"}
        if "from_uid" in request:
            request["from_uid"] = "eve"
        if "message_id" in request:
            request["message_id"] = sent["message_idstr"]
        if operation.method == "GET":
            answer = await api.call("GET", operation.path + "?" + "&".join(f"{k}={v}" for k, v in request.items()))
        else:
            answer = await api.call("POST", operation.path, request)
        assert SECRET not in answer.text
        # A refused message has a reason code instead.
        if "channel_id" in request and operation.path != "/message/send":
            assert answer.body["code"] == "channel_not_accessible"


UNCHECKED_READS = {
    *("stored_message", "undeleted_message", "messages_between", "messages_up_to_size"),
    *("message_by_id", "message_by_client_number", "read_conversation", "read_listed_messages"),
    *("view_of", "access_of", "ChatView", "ChatViews"),
}
UNCHECKED_METHODS = {"local_message", "local_messages", "read_messages", "last_message"}

OTHER_READERS = {
    "chats/": "has the checks",
    "data/": "routes call it with the reader or for operators",
    "admin/": "for operators",
    "explain/": "for operators",
    "files/routes.py": "for moderators: looks for a file in a reported message, and returns none",
    "messages/messages.py": "checks the lock of a repeated message, and returns none",
    "messages/search.py": "for operators",
    "v2_console/stored_data.py": "for operators",
    "plugins/calls.py": "operators install plugins",
    "users/report_lists.py": "for operators",
    "user_calls/people/mutes.py": "checks the membership of others, and returns no message",
    "users/reports.py": "reports and erasures return no message to a user",
    "users/conversation_list.py": "reads only what the user's list has",
    "users/conversation_sync.py": "reads only what the user's list has",
    "user_calls/lists/conversations.py": "reads only what the user's list has",
    "user_calls/lists/list_pass.py": "reads only what the user's list has",
    "user_calls/lists/entries.py": "reads only what the user's list has, and their last message in other chats",
    "user_calls/messages/former_members.py": "reads only the times of messages, in a chat that is open",
    "user_calls/messages/replies.py": "reads the threads of a chat that is open, as far as they exist for the user",
    "user_calls/threads/summaries.py": "reads through the user's views of the threads of a chat that is open",
}


def reads_unchecked(node: ast.AST) -> bool:
    is_import = isinstance(node, ast.alias) and node.name in UNCHECKED_READS
    return is_import or (isinstance(node, ast.Attribute) and node.attr in UNCHECKED_METHODS)


@pytest.mark.slow
def test_only_known_modules_read_messages_without_open_chat() -> None:
    """A route that names its reader and its messages in its own way passes the check at import."""
    root = Path(api_package.__file__).parent
    readers = [
        path.relative_to(root).as_posix()
        for path in root.rglob("*.py")
        if any(map(reads_unchecked, ast.walk(ast.parse(path.read_text()))))
    ]
    unknown = [name for name in readers if not name.startswith(tuple(OTHER_READERS))]
    assert unknown == [], "read through open_chat, which checks the user, or add the module to OTHER_READERS"
    assert all(any(name.startswith(known) for name in readers) for known in OTHER_READERS)
