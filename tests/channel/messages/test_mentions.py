"""Limits of the index of mentions. The model tests its rules."""

import json

import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import RaiseFormat, RecallMessage, SendMessage, TrimMessages
from wukong.channel.messages.mentions import newest_mention
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import EXACT_MENTIONS_FORMAT, EXTRAS_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.schema.rows import UserRow
from wukong.limits import MAX_MENTIONS_PER_MESSAGE, MAX_STRING_BYTES, MENTIONING_PAYLOAD_BYTES

GROUP = ChannelId(2, "g")
BOB = b'{"mention":{"uids":["bob"]}}'
BOTH_INDEXES = pytest.mark.parametrize("log_format", [EXTRAS_FORMAT, NEWEST_FORMAT])


def after_others(count: int) -> bytes:
    return json.dumps({"mention": {"uids": [*map(str, range(count)), "bob"]}}).encode()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("payload", "is_mentioned"),
    [
        pytest.param(b'{"mention" : {"uids" :\n[ "\\"]" , "b\\u006fb" ]}}', True, id="spaces and escapes"),
        pytest.param(b'{"mention":{"all":true}}', True, id="all as a boolean"),
        pytest.param(b'{"mention":{"all":10}}', False, id="another number"),
        pytest.param(after_others(MAX_MENTIONS_PER_MESSAGE - 1), True, id="the last uid"),
        pytest.param(after_others(MAX_MENTIONS_PER_MESSAGE), False, id="one uid too many"),
        pytest.param(BOB.ljust(MENTIONING_PAYLOAD_BYTES), True, id="the largest payload"),
        pytest.param(BOB.ljust(MENTIONING_PAYLOAD_BYTES + 1), False, id="one byte too many"),
        pytest.param(b'{"mention":{"uids":["\\ud800","\xff","\\x","\n","bob"]}}', False, id="invalid texts"),
        pytest.param(b'{"deep":' + b"[" * 30_000 + BOB, False, id="deep nesting"),
        pytest.param(b'{"mention":{"uids":["bob",7],"all":"no"}}', True, id="a number after the uid"),
        pytest.param(b'{"mention":{"uids":"x","all":1}}', True, id="all beside odd uids"),
        pytest.param(b'{"mention":{"uids":[["bob"],{"a":"bob"},""]}}', False, id="texts inside of odd items"),
        pytest.param(b'{"reply":' + BOB + b"}", False, id="a quotation"),
        pytest.param(b'{"a":"\\\\","b":"}\\"{[",' + BOB[1:], True, id="brackets in texts"),
        pytest.param(BOB[:-1] + b',"mention":null}', False, id="the last of two fields"),
        pytest.param(b"[" + BOB + b"]", False, id="no object"),
    ],
)
@BOTH_INDEXES
def test_a_mention_counts_in_valid_json_within_the_limits(payload: bytes, is_mentioned: bool, log_format: int) -> None:
    slot = Slot(format=log_format)
    slot.do(SendMessage(GROUP, False, "alice", payload, trusted=True))
    assert newest_mention(slot.state, channel_part(GROUP), "bob", UserRow(), 1) == is_mentioned


@pytest.mark.parametrize(("log_format", "count"), [(EXTRAS_FORMAT - 1, 3), (EXTRAS_FORMAT, 1), (NEWEST_FORMAT, 1)])
def test_retention_searches_one_large_payload_per_command(log_format: int, count: int) -> None:
    slot = Slot(format=log_format)
    for _ in range(3):
        slot.do(
            SendMessage(GROUP, False, "alice", b'"mention" "uids":["'.ljust(MENTIONING_PAYLOAD_BYTES), trusted=True)
        )
    assert slot.do(TrimMessages(GROUP, False, 3)).message_seq == count


def send(slot: Slot, payload: bytes, *, uid: str = "alice", channel: ChannelId = GROUP) -> int:
    return slot.do(SendMessage(channel, False, uid, payload, trusted=True)).message_id


def newest_for_bob(slot: Slot) -> int:
    return newest_mention(slot.state, channel_part(GROUP), "bob", UserRow(), 1 << 40)


def index_keys(slot: Slot, channel: ChannelId = GROUP) -> list[bytes]:
    of_channel = row_keys.CHANGES + channel_part(channel) + row_keys.MENTION
    return [key for key in slot.rows() if key.startswith((row_keys.EXACT_MENTION, of_channel)) and key != of_channel]


@pytest.mark.slow
@pytest.mark.parametrize(("log_format", "count"), [(EXTRAS_FORMAT, 500), (NEWEST_FORMAT, 2_000)])
def test_quotations_do_not_hide_a_mention(log_format: int, count: int) -> None:
    slot = Slot(format=log_format)
    send(slot, b'{"mention":{"all":1}}')
    for _ in range(count):
        send(slot, b'{"reply":{"mention":{"all":1,"uids":["bob"]}}}')
    assert newest_for_bob(slot) == 1


@BOTH_INDEXES
def test_a_users_own_mentions_do_not_hide_that_of_another(log_format: int) -> None:
    slot = Slot(format=log_format)
    for uid in ("alice", *["bob"] * 40):
        send(slot, b'{"mention":{"all":1}}', uid=uid)
    assert newest_for_bob(slot) == 1


def test_odd_items_and_quoted_lists_before_a_uid_do_not_hide_it() -> None:
    slot = Slot()
    odd = [1, None, "", ["a"], {"b": "c"}, "again", "\ud800"] * 200
    send(slot, json.dumps({"replies": [{"uids": ["x"]}] * 9, "mention": {"uids": [*odd, "bob"]}}).encode())
    assert newest_for_bob(slot) == 1


def test_a_message_has_at_most_the_documented_mentions_under_short_keys() -> None:
    slot, channel = Slot(), ChannelId(2, "g" * MAX_STRING_BYTES)
    lists = {name: {"uids": [f"{name}{number}" for number in range(150)]} for name in ("mention", "a", "b", "c")}
    send(slot, json.dumps(lists).encode(), channel=channel)
    assert [len(key) for key in index_keys(slot, channel)] == [34] * MAX_MENTIONS_PER_MESSAGE


def test_rows_of_format_7_are_still_found_and_deleted() -> None:
    slot = Slot(format=7)
    send(slot, BOB)
    second_id = send(slot, BOB)
    slot.do(RaiseFormat(EXACT_MENTIONS_FORMAT))
    slot.deliver()
    third_id = send(slot, BOB)
    assert newest_for_bob(slot) == 3
    slot.do(RecallMessage(GROUP, 3, third_id, "alice"))
    assert newest_for_bob(slot) == 2
    slot.do(RecallMessage(GROUP, 2, second_id, "alice"))
    assert newest_for_bob(slot) == 1
    slot.do(TrimMessages(GROUP, False, 1))
    assert index_keys(slot) == []
