"""What the plan of a restore finds in each command of the log."""

import tracemalloc
from typing import Any, get_args

import pytest
from msgspec import inspect

from wukong.backup.changes.change_list import Change, Details, Kind
from wukong.backup.changes.restrictions import HARMLESS_COMMANDS, Restrictions
from wukong.channel import commands as c
from wukong.channel.messages.deletion.erasure_records import erasure_digest
from wukong.channel.schema.ids import ChannelId, Thread
from wukong.channel.schema.row_keys import channel_part
from wukong.cli.backup.plan_changes import changes_to_json, describe_changes

LUNCH, ANN = ChannelId(2, "lunch"), ChannelId(1, "ann")


def read(*commands: c.Command, limit_count: int = 100) -> Restrictions:
    found = Restrictions(limit_count)
    for at_ms, command in enumerate(commands):
        found.read(command, at_ms)
    return found


def deny(op: int, *uids: str, of: ChannelId = LUNCH) -> c.Command:
    return c.UpdateList(of, c.LIST_DENY, op, list(uids))


def allow(op: int, *uids: str, of: ChannelId = LUNCH) -> c.Command:
    return c.UpdateList(of, c.LIST_ALLOW, op, list(uids))


def example_of(kind: Any) -> Any:
    """Return a value of a type from `inspect.type_info`. A struct gets only its required fields."""
    if isinstance(kind, inspect.StructType | inspect.NamedTupleType):
        return kind.cls(*(example_of(field.type) for field in kind.fields if field.required))
    values = {inspect.StrType: "a", inspect.IntType: 1, inspect.BytesType: b"", inspect.BoolType: True}
    return [] if isinstance(kind, inspect.ListType) else values[type(kind)]


def test_every_command_is_classified() -> None:
    others = set(c.Command.__subclasses__()) - HARMLESS_COMMANDS - {c.Guarded}
    unknown = [each for each in others if not Restrictions(1).read(example_of(inspect.type_info(each)), 1)]
    assert unknown == [], "handle it in Restrictions if it takes access or content away, or list it as harmless"
    assert [each for each in HARMLESS_COMMANDS if each.revokes_access is not c.Command.revokes_access] == []


def test_an_erasure_in_a_chat_is_named_once_for_all_its_threads() -> None:
    thread, record = Thread(LUNCH, 7).channel, c.RecordErasure(erasure_digest("a", channel_part(LUNCH)))
    found = read(record, c.EraseMessages(thread, False, "a", [1]), c.EraseFiles("a", thread))
    assert [(each["kind"], each["channel_id"]) for each in changes_to_json(found)] == [("erasure", "lunch")]
    assert found.unnamed_erasures == 0


def test_every_kind_of_change_has_a_line() -> None:
    found = Restrictions(1)
    for kind in get_args(Kind):
        found.changes.add(Change(kind, "ann", LUNCH, 1, "name"), Details(1))
    assert len(set(describe_changes(found))) == len(get_args(Kind))


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        ([c.Guarded(c.RemoveMembers(LUNCH, ["a", "b"]), 1, 1, 0)], ["removed_member a", "removed_member b"]),
        ([c.RemoveMembers(LUNCH, ["a"]), c.PutChannel(LUNCH, add=["a", "b"])], ["rejoined_member a"]),
        ([c.RemoveMembers(LUNCH, ["a"]), c.PutChannel(ChannelId(2, "other"), add=["a"])], ["removed_member a"]),
        ([c.PutChannel(LUNCH, c.ChannelInfo(), ["a"])], []),
        ([c.PutChannel(LUNCH, add=["a"], reset=True)], ["replaced_members"]),
        ([c.RemoveAllMembers(LUNCH)], ["replaced_members"]),
        ([c.ExpireMembers(LUNCH, [("a", 1), ("b", 1)]), c.AddTemporaryMembers(LUNCH, ["b"])], ["expired_member a"]),
        ([c.Disband(LUNCH)], ["disbanded"]),
        ([c.PutChannel(LUNCH, c.ChannelInfo(disband=True))], ["disbanded"]),
        ([c.Disband(LUNCH), c.PutChannel(LUNCH, c.ChannelInfo())], []),
        ([c.SetModerators(LUNCH, ["a", "b"], False), c.SetModerators(LUNCH, ["b"], True)], ["removed_moderator a"]),
        ([deny(c.OP_ADD, "a", "b"), deny(c.OP_REMOVE, "b")], ["denied a"]),
        ([deny(c.OP_ADD, "a"), deny(c.OP_SET, "b")], ["replaced_denylist"]),
        ([deny(c.OP_SET, "b"), deny(c.OP_ADD, "a"), deny(c.OP_CLEAR)], []),
        ([c.BlockUser("ann", "a", True), c.BlockUser("ann", "b", True), deny(c.OP_REMOVE, "b", of=ANN)], ["denied a"]),
        ([allow(c.OP_REMOVE, "a", "b"), allow(c.OP_ADD, "b")], ["disallowed a", "extended_allowlist"]),
        ([allow(c.OP_SET, "a")], ["replaced_allowlist"]),
        ([allow(c.OP_ADD, "a"), allow(c.OP_REMOVE, "b"), allow(c.OP_CLEAR)], []),
        ([allow(c.OP_ADD, "a", of=ANN)], []),
        ([allow(c.OP_CLEAR, of=ANN)], ["replaced_allowlist"]),
        ([c.SetToken("a", 0, b"1", 1), c.SetToken("a", 0, b"2", 1), c.QuitDevices("a", [0])], ["token a", "logout a"]),
        ([c.QuitDevice("a", [0], "x"), c.QuitDevice("a", [0], "y"), c.QuitSession("a", [0], 1)], ["logout a"] * 2),
        ([c.SetFileAccess(bytes(32))], ["private_files"]),
        ([c.ReplaceFileSecret(bytes(32)), c.EndDownloadKeys(bytes(16))], ["file_secret"]),
        ([c.SetFileAccess(bytes(32)), c.SetFileAccess(b"")], []),
        ([c.ImportToken("a", 0, b"", 1, True)], ["token a"]),
        ([c.MuteAsModerator(LUNCH, "a", "mod", 60)], ["moderator_mute a"]),
        ([c.MuteAsModerator(LUNCH, "a", "mod", 60), c.MuteInChannel(LUNCH, "a", False)], []),
        ([c.MuteInChannel(LUNCH, "a", True), c.MuteAsModerator(LUNCH, "a", "mod", 0)], ["mute a"]),
        ([c.UpdateSystemUids(c.OP_REMOVE, ["a", "b"]), c.UpdateSystemUids(c.OP_ADD, ["b"])], ["system_account a"]),
        ([c.RecallMessage(LUNCH, 1, 1, "a"), c.EditMessage(LUNCH, 2, 2, 0, "", b"", b"")], ["recall a", "edit"]),
        ([c.React(LUNCH, 1, 1, "a", ""), c.React(LUNCH, 1, 1, "b", "👍")], ["withdrawn_reaction a"]),
        ([c.UpdateConversation(LUNCH, "a", c.CONVERSATION_OP_DELETE)], ["deleted_chat a"]),
        ([c.UpdateConversation(LUNCH, "a", c.CONVERSATION_OP_CLEAR), c.ReportMessage(LUNCH, 1, "a")], []),
        ([c.PutRetention(LUNCH), c.TrimMessages(LUNCH, False, 1)], ["retention_policy", "retention"]),
        ([c.EraseStream(LUNCH, "a", "no"), c.DeleteFile("id")], ["erasure a", "deleted_file"]),
        ([c.SetChatRules(LUNCH, True, True, edit_s=0), c.SetChatRules(LUNCH, None, False, recall_s=-1)], ["rule"] * 2),
        ([c.SetSlowMode(LUNCH, 5), c.SetChatData(LUNCH, b"")], ["slow_mode", "chat_data"]),
        ([c.BindBot("a", c.OP_CLEAR), c.PutPlugin(0, "own"), c.PutPlugin(1, "other")], ["bot a", "plugin"]),
        ([c.PutSettings(b"")], ["settings"]),
        ([c.PutSettings(b"", initial=True)], []),
    ],
)
def test_a_restriction_is_found_unless_it_was_lifted_again(commands: list[c.Command], expected: list[str]) -> None:
    assert [f"{each['kind']} {each['uid']}".strip() for each in changes_to_json(read(*commands))] == expected


@pytest.mark.slow
def test_a_busy_site_fills_neither_the_plan_nor_the_memory() -> None:
    found = Restrictions(100)
    tracemalloc.start()
    try:
        for number in range(10_000):
            found.read(c.RemoveMembers(ChannelId(2, f"group-{number}"), [f"user-{number}"]), number)
            found.read(c.SetToken(f"user-{number}", 0, b"", 1), number)
        assert tracemalloc.get_traced_memory()[1] < 500_000
    finally:
        tracemalloc.stop()
    found.read(c.RestrictUser("troll", c.BAN_USER, True), 10_000)
    lines = describe_changes(found)
    assert len(lines) < 30 and lines[0].endswith("banned user troll")
    assert 'and up to 9,980 more of the kind "removed_member"' in "".join(lines)
