import base64
import gzip
import json
from typing import Any

import pytest

from wukong.channel.integrations.webhooks import ChangeEvent
from wukong.channel.schema.effects import Message
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.channel.schema.rows import Settings
from wukong.webhook.payloads import (
    encode_change,
    encode_message,
    encode_offline_message,
    encode_status,
    join_array,
    request_id,
)

SETTINGS = Settings()
GROUP = ChannelId(2, "g")
PAIR = ChannelId(1, person_id("a", "b"))


def message(from_uid: str = "a") -> Message:
    return Message(2047193857731457024, 12, 2, 0, from_uid, "c1", 1_776_844_805, b'{"t')


def offline(channel: ChannelId, from_uid: str = "a", to_uids: tuple[str, ...] = ("b",), **options: Any) -> Any:
    options = {"is_cmd": False, "source_id": 1001, "compress_above": 0} | options
    return json.loads(encode_offline_message(channel, message(from_uid), SETTINGS, list(to_uids), **options))


def test_msg_notify_has_the_fields_of_wukongim() -> None:
    assert json.loads(encode_message(PAIR, message(), SETTINGS, is_cmd=False)) == {
        "header": {"no_persist": 0, "red_dot": 1, "sync_once": 0},
        "setting": 0,
        "message_id": 2047193857731457024,
        "message_idstr": "2047193857731457024",
        "client_msg_no": "c1",
        "message_seq": 12,
        "from_uid": "a",
        "channel_id": "b",
        "channel_type": 1,
        "expire": 0,
        "timestamp": 1776844805,
        "payload": base64.b64encode(b'{"t').decode(),
    }


def test_msg_notify_shows_the_suffix_of_commands_and_no_name_for_the_system_account() -> None:
    shown = json.loads(encode_message(GROUP, message("____system"), SETTINGS, is_cmd=True))
    assert (shown["channel_id"], shown["from_uid"]) == ("g____cmd", "")


def test_items_are_joined_to_an_array() -> None:
    assert join_array([]) == b"[]"
    assert json.loads(join_array([encode_status('u"-0-1-5-1-1'), encode_status("v-0-0-6-0-0")])) == [
        'u"-0-1-5-1-1',
        "v-0-0-6-0-0",
    ]


def test_msg_offline_has_the_channel_id_that_the_sender_used() -> None:
    # The receiver's uid, and the name of the system account.
    assert offline(PAIR)["channel_id"] == "b"
    assert offline(PAIR, "b", ("a",))["channel_id"] == "a"
    assert offline(GROUP)["channel_id"] == "g"
    shown = offline(ChannelId(1, person_id("____system", "b")), "____system")
    assert (shown["from_uid"], shown["channel_id"]) == ("____system", "b")


def test_msg_offline_shows_the_suffix_only_for_commands_to_subscribers() -> None:
    assert offline(ChannelId(8, "4077"), is_cmd=True)["channel_id"] == "4077____cmd"
    assert offline(GROUP, is_cmd=True)["channel_id"] == "g"
    assert offline(PAIR, is_cmd=True)["channel_id"] == "b"
    assert offline(ChannelId(8, "systemcmdonline"))["channel_id"] == "systemcmdonline"


def test_msg_offline_lists_recipients_and_node() -> None:
    shown = offline(GROUP, to_uids=("b", "c"))
    assert (shown["to_uids"], shown["source_id"]) == (["b", "c"], 1001)
    assert not {"compress", "compress_to_uids"} & shown.keys()


def test_many_recipients_are_compressed_as_standard_gzip() -> None:
    # WuKongIM's own gzip stream is truncated.
    shown = offline(GROUP, to_uids=("b", "c", "d"), compress_above=2)
    assert (shown["to_uids"], shown["compress"]) == ([], "gzip")
    assert json.loads(gzip.decompress(base64.b64decode(shown["compress_to_uids"]))) == ["b", "c", "d"]
    assert offline(GROUP, to_uids=("b", "c"), compress_above=2)["to_uids"] == ["b", "c"]


def test_a_request_id_depends_on_the_records_and_the_body() -> None:
    name = request_id("msg.notify", [(1, 5), (2, 7)], b"[]")
    assert len(name) == 32 and int(name, 16)
    assert request_id("msg.notify", [(1, 5), (2, 7)], b"[]") == name
    others = [
        request_id("msg.offline", [(1, 5), (2, 7)], b"[]"),
        request_id("msg.notify", [(1, 5), (2, 8)], b"[]"),
        request_id("msg.notify", [(1, 5), (2, 7)], b"[1]"),
    ]
    assert name not in others and len(set(others)) == 3


def test_a_msg_offline_that_another_node_repeats_has_the_same_request_id() -> None:
    def name(uid: str, node: int) -> str:
        body = encode_offline_message(GROUP, message(), SETTINGS, [uid], is_cmd=False, source_id=node, compress_above=0)
        return request_id("msg.offline", [(1, 5)], body)

    assert name("b", 1) == name("b", 1002) != name("c", 1)


@pytest.mark.parametrize(
    ("channel", "uid", "shown"),
    [
        (GROUP, "a", ("g", "a")),
        (PAIR, "a", ("b", "a")),
        (PAIR, "b", ("a", "b")),
        (PAIR, "", (PAIR.id, "")),
        (PAIR, SETTINGS.system_uid, (PAIR.id, "")),
    ],
)
def test_a_change_names_its_chat_and_its_user(channel: ChannelId, uid: str, shown: tuple[str, str]) -> None:
    event = ChangeEvent(7, 1_776_844_805_123, "reaction", uid, 12, 2047193857731457024, "👍")
    assert json.loads(encode_change(3, channel, event, SETTINGS)) == {
        "event_id": "1776844805123-3-7",
        "change": "reaction",
        "uid": shown[1],
        "channel_id": shown[0],
        "channel_type": channel.type,
        "message_id": 2047193857731457024,
        "message_idstr": "2047193857731457024",
        "message_seq": 12,
        "emoji": "👍",
        "timestamp": 1_776_844_805,
    }
