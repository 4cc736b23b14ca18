"""Recipients of messages, and the fields that they see."""

import msgspec
import pytest

from wukong.channel.schema.effects import EventPush, FanOut, Message
from wukong.channel.schema.ids import ChannelId, person_id
from wukong.dispatch import recipients

SYSTEM = "____system"


def fan_out(channel: ChannelId, *, sender: str = "a", is_cmd: bool = False, to: list[str] | None = None) -> FanOut:
    message = Message(9, 1, recipients.RED_DOT | 8, 0, sender, "no", 0, b"x", recipients=to)
    return FanOut(channel, is_cmd, message, 1, 0)


@pytest.mark.parametrize(
    ("channel", "named", "have_members"),
    [
        (ChannelId(1, person_id("a", "b")), {"a", "b"}, False),
        (ChannelId(1, person_id("a", "a")), {"a"}, False),
        (ChannelId(2, "g"), set(), True),
        (ChannelId(9, "g"), set(), True),
        (ChannelId(3, "visitor|desk"), {"visitor"}, True),
        (ChannelId(10, "visitor"), {"visitor"}, True),
        (ChannelId(11, "a@bot"), {"a", "bot"}, False),
    ],
)
def test_recipients_follow_from_members_and_id(channel: ChannelId, named: set[str], have_members: bool) -> None:
    assert set(recipients.non_member_recipients(channel, None)) == named
    assert recipients.includes_members(channel, None) is have_members


def test_explicit_recipients_are_part_of_the_message() -> None:
    assert list(recipients.non_member_recipients(ChannelId(2, "g"), ["x", "y"])) == ["x", "y"]
    assert not recipients.includes_members(ChannelId(2, "g"), [])


@pytest.mark.parametrize(
    ("channel", "sender", "others", "own"),
    [
        (ChannelId(1, person_id("a", "b")), "a", ("a", "a"), ("a", "b")),
        (ChannelId(1, person_id("a", "a")), "a", ("a", "a"), ("a", "a")),
        (ChannelId(1, person_id(SYSTEM, "b")), SYSTEM, ("", ""), ("", "b")),
        (ChannelId(2, "g"), "a", ("a", "g"), ("a", "g")),
        (ChannelId(2, "g"), SYSTEM, ("", "g"), ("", "g")),
        (ChannelId(11, "a@bot"), "a", ("a", "bot"), ("a", "bot")),
        (ChannelId(11, "a@bot"), "bot", ("bot", "bot"), ("bot", "bot")),
    ],
)
def test_recipients_see_the_channel_id_that_they_use(
    channel: ChannelId, sender: str, others: tuple[str, str], own: tuple[str, str]
) -> None:
    effect = fan_out(channel, sender=sender)
    assert recipients.recv_fields_for_others(effect)[:2] == others
    assert recipients.recv_fields_for_sender(effect)[:2] == own


def test_the_senders_other_devices_get_no_red_dot_and_no_recv_has_dup() -> None:
    effect = fan_out(ChannelId(2, "g"))
    assert recipients.recv_fields_for_others(effect)[2] == recipients.RED_DOT
    assert recipients.recv_fields_for_sender(effect)[2] == 0


def test_commands_to_listed_users_show_the_channel_with_its_suffix_when_stored() -> None:
    stored = fan_out(ChannelId(8, "123"), is_cmd=True, to=["x"])
    live_only = fan_out(ChannelId(8, "systemcmdonline"), to=["x"])
    assert recipients.recv_fields_for_others(stored)[1] == "123____cmd"
    assert recipients.recv_fields_for_others(live_only)[1] == "systemcmdonline"


def test_event_data_has_the_fields_that_clients_read() -> None:
    push = EventPush(
        ChannelId(1, "a@b"), "b", "m", "main", "e", "t", "a", 1 << 60, 2, "open", "private", 9, b'{"n": 1.0}'
    )
    assert msgspec.json.decode(recipients.encode_event_data(push, push.shown_id)) == {
        "client_msg_no": "m",
        "channel_id": "b",
        "channel_type": 1,
        "from_uid": "a",
        "message_id": 1 << 60,
        "event_key": "main",
        "msg_event_seq": 2,
        "stream_status": "open",
        "visibility": "private",
        "payload": {"n": 1.0},
    }
    bare = msgspec.json.decode(
        recipients.encode_event_data(msgspec.structs.replace(push, visibility="", payload=b""), "g")
    )
    assert not bare.keys() & {"visibility", "payload"}
