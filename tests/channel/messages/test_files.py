"""The rules of files, one at a time. The random steps compare their combinations with the model."""

import pytest

from tests.channel.model_state import as_sent
from tests.channel.slot import Slot
from tests.channel.steps import FILE_IDS, naming
from wukong.channel import commands
from wukong.channel.cluster.file_store import file_store_claim
from wukong.channel.messages.files.ids import id_of_token, named_files, slot_of_file, upload_token
from wukong.channel.messages.files.rows import FileState, file_totals, read_file
from wukong.channel.messages.messages import stored_message
from wukong.channel.permissions import SUCCESS, SYSTEM_ERROR
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.field_types import MAX_I63
from wukong.channel.schema.formats import FILES_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import DAILY_LIMIT, NOT_FOUND, UPLOAD_EXPIRED, UPLOAD_USED
from wukong.channel.schema.row_keys import channel_part
from wukong.constants import NO_PERSIST
from wukong.limits import (
    DAY_MS,
    FILES_PER_COMMAND,
    HOUR_MS,
    MAX_FILE_BYTES,
    MAX_FILE_URLS_PER_MESSAGE,
    MAX_FILES_PER_MESSAGE,
    UPLOAD_ADDRESS_MS,
)

GROUP, OTHER = ChannelId(2, "g"), ChannelId(2, "other")
A, B, C, D = FILE_IDS[:4]


@pytest.fixture
def slot() -> Slot:
    return Slot()


def upload(slot: Slot, file_id: str, uid: str = "ann", channel: ChannelId = GROUP) -> None:
    reserve = commands.ReserveFile(file_id, channel, uid, 7, "image/png")
    for command in (reserve, commands.BeginUpload(file_id), commands.FinishUpload(file_id)):
        assert slot.do(command).reason == SUCCESS


def send(slot: Slot, *file_ids: str, uid: str = "ann", channel: ChannelId = GROUP) -> Message:
    seq = slot.do(commands.SendMessage(channel, False, uid, naming(*file_ids), trusted=True)).message_seq
    return as_sent(stored_message(slot.state, channel_part(channel), False, seq))


def send_new(slot: Slot, file_id: str, uid: str = "ann", channel: ChannelId = GROUP) -> Message:
    upload(slot, file_id, uid, channel)
    return send(slot, file_id, uid=uid, channel=channel)


def edit(slot: Slot, seq: int, *file_ids: str) -> None:
    old = stored_message(slot.state, channel_part(GROUP), False, seq)
    request = old.version, str(slot.index), bytes(8), naming(*file_ids)
    assert slot.do(commands.EditMessage(GROUP, seq, old.message_id, *request)).reason == SUCCESS


def recall(slot: Slot, message: Message, channel: ChannelId = GROUP) -> None:
    slot.do(commands.RecallMessage(channel, message.message_seq, message.message_id, message.from_uid))


def expire(slot: Slot, file_id: str) -> None:
    slot.do(commands.ExpireFiles([file_id], read_file(slot.state, file_id).state, slot.now_ms))


def states(slot: Slot, *file_ids: str) -> str:
    rows = (read_file(slot.state, file_id) for file_id in file_ids)
    return " ".join("gone" if row is None else row.state.name.lower() for row in rows)


# -- uploads --


def test_an_id_has_its_slot_and_not_the_secret_of_its_upload() -> None:
    file_id = id_of_token(upload_token(700, b"\xab" * 16))
    assert slot_of_file(file_id) == 700 and "abab" not in file_id
    assert named_files(f'"https:\\/\\/files\\/{file_id}\\/a.png"'.encode()) == [file_id]


def test_an_address_takes_one_upload_that_begins_within_an_hour(slot: Slot) -> None:
    for file_id in (A, B):
        slot.do(commands.ReserveFile(file_id, GROUP, "ann", 7, ""))
    assert slot.do(commands.FinishUpload(A)).reason == UPLOAD_USED
    slot.now_ms += UPLOAD_ADDRESS_MS - 1
    assert [slot.do(commands.BeginUpload(each)).reason for each in (A, A, C)] == [SUCCESS, UPLOAD_USED, NOT_FOUND]
    slot.now_ms += 1
    assert slot.do(commands.BeginUpload(B)).reason == UPLOAD_EXPIRED
    assert slot.do(commands.FinishUpload(A)).reason == SUCCESS


def test_the_proposer_learns_that_a_file_was_deleted_during_its_upload(slot: Slot) -> None:
    slot.do(commands.ReserveFile(A, GROUP, "ann", 7, ""))
    slot.do(commands.BeginUpload(A))
    for command in (commands.DeleteFile(A), commands.DropFiles([A])):
        slot.do(command)
        assert slot.do(commands.FinishUpload(A)).reason == NOT_FOUND


def test_sizes_that_would_overflow_the_totals_are_refused(slot: Slot) -> None:
    send(slot, A, B, C)
    for file_id in (A, B, C):
        assert slot.do(commands.ReserveFile(file_id, GROUP, "ann", MAX_I63, "")).reason == SYSTEM_ERROR
        assert slot.do(commands.ReviveFile(file_id, GROUP, 1, MAX_I63, "")).reason == SYSTEM_ERROR
        slot.do(commands.ReserveFile(file_id, GROUP, "ann", MAX_FILE_BYTES, ""))
    assert file_totals(slot.state)[FileState.RESERVED] == (3, 3 * MAX_FILE_BYTES)


def test_the_quota_counts_24_hours_and_says_when_a_file_fits(slot: Slot) -> None:
    slot.now_ms += HOUR_MS - slot.now_ms % HOUR_MS
    for _ in range(2):
        assert slot.do(commands.CountUpload("ann", 5, 10)).reason == SUCCESS
        slot.now_ms += HOUR_MS
    refusals = [slot.do(commands.CountUpload("ann", size, 10)) for size in (5, 6)]
    assert [(each.reason, each.retry_after_ms / HOUR_MS) for each in refusals] == [(DAILY_LIMIT, 22), (DAILY_LIMIT, 23)]
    slot.now_ms += refusals[0].retry_after_ms
    assert slot.do(commands.CountUpload("ann", 5, 10)).reason == SUCCESS


def test_an_upload_under_a_clock_that_was_ahead_does_not_use_up_the_quota(slot: Slot) -> None:
    for step_ms in (365 * DAY_MS, -365 * DAY_MS):
        slot.now_ms += step_ms
        assert slot.do(commands.CountUpload("ann", 10, 10)).reason == SUCCESS


def test_the_first_node_that_asks_may_claim_the_store(slot: Slot) -> None:
    for node, is_complete, expected in ((2, False, (2, False)), (3, False, (2, False)), (3, True, (3, True))):
        slot.do(commands.ClaimFileStore(node, is_complete))
        slot.do(commands.ClaimFileStore(1, False))
        assert file_store_claim(slot.state) == expected


# -- binding --


def test_only_a_stored_message_of_its_chat_and_uploader_binds_a_complete_file(slot: Slot) -> None:
    upload(slot, A)
    slot.do(commands.ReserveFile(B, GROUP, "ann", 7, ""))
    send(slot, A, uid="bob")
    send(slot, A, channel=OTHER)
    slot.do(commands.SendMessage(GROUP, True, "ann", naming(A), trusted=True))
    slot.do(commands.SendMessage(GROUP, False, "ann", naming(A), flags=NO_PERSIST, trusted=True))
    assert slot.do(commands.SendMessage(GROUP, False, "ann", naming(A))).reason != SUCCESS
    assert states(slot, A) == "unsent"
    send(slot, A, B)
    assert states(slot, A, B) == "live reserved"


def test_a_link_neither_keeps_a_file_nor_ends_it(slot: Slot) -> None:
    original, first_link, second_link = send_new(slot, A), send(slot, A), send(slot, A)
    recall(slot, first_link)
    assert states(slot, A) == "live"
    recall(slot, original)
    edit(slot, second_link.message_seq, A, A)
    assert states(slot, A) == "released"


def test_an_edit_releases_binds_and_takes_back_files(slot: Slot) -> None:
    send_new(slot, A)
    upload(slot, B)
    for named, expected in (([B], "released live"), ([A, B], "live live"), ([], "released released")):
        edit(slot, 1, *named)
        assert states(slot, A, B) == expected


@pytest.mark.parametrize(
    ("log_format", "too_many"),
    [
        (FILES_FORMAT, [B] * MAX_FILES_PER_MESSAGE),
        (NEWEST_FORMAT, [B] * MAX_FILE_URLS_PER_MESSAGE),
        (NEWEST_FORMAT, [f"wkfile0006{number:032x}" for number in range(MAX_FILES_PER_MESSAGE)]),
    ],
    ids=["repeats in format 12", "repeats", "files"],
)
def test_a_file_after_too_many_ids_is_a_link(log_format: int, too_many: list[str]) -> None:
    slot = Slot(format=log_format)
    upload(slot, A)
    send(slot, *too_many[1:], A)
    assert states(slot, A) == "live"
    edit(slot, 1, *too_many, A)
    assert states(slot, A) == "released"


def test_an_album_that_names_each_file_twice_keeps_all_of_them(slot: Slot) -> None:
    album = [f"wkfile0005{number:032x}" for number in range(MAX_FILES_PER_MESSAGE)]
    for file_id in album:
        upload(slot, file_id)
    send(slot, *album)
    edit(slot, 1, *sorted(album * 2))
    assert set(states(slot, *album).split()) == {"live"}


@pytest.mark.parametrize(("log_format", "stored"), [(FILES_FORMAT, b""), (NEWEST_FORMAT, b"d" * 32)])
def test_a_file_keeps_the_checksum_of_its_upload_from_format_13_on(log_format: int, stored: bytes) -> None:
    slot = Slot(format=log_format)
    slot.do(commands.ReserveFile(A, GROUP, "ann", 7, "image/png"))
    slot.do(commands.BeginUpload(A))
    slot.do(commands.FinishUpload(A, b"d" * 32))
    recall(slot, send(slot, A))
    assert read_file(slot.state, A).digest == stored


def test_a_message_without_a_file_reads_no_row_of_files(slot: Slot, monkeypatch: pytest.MonkeyPatch) -> None:
    send_new(slot, A)
    keys, get = [], slot.state.get
    monkeypatch.setattr(slot.state, "get", lambda key: (keys.append(key), get(key))[1])
    message = send(slot)
    edit(slot, message.message_seq)
    recall(slot, message)
    assert keys and not any(key.startswith((row_keys.FILE, row_keys.FILE_TOTALS)) for key in keys)


# -- deletion --


def test_a_forgotten_users_files_stay_and_no_row_of_them_has_the_uid(slot: Slot) -> None:
    slot.do(commands.CountUpload("annabel", 7, 10))
    send_new(slot, A, "annabel")
    upload(slot, B, "annabel")
    slot.do(commands.ForgetUser("annabel"))
    slot.do(commands.Disband(GROUP))
    assert states(slot, A, B) == "live unsent"
    assert not any(b"annabel" in key + row for key, row in slot.rows().items() if key.startswith((b"CF", b"Cdu")))


@pytest.mark.parametrize(
    ("erasure", "expected"),
    [
        (commands.EraseFiles("ann"), "erased erased erased released"),
        (commands.EraseFiles("ann", GROUP), "erased erased released released"),
        (commands.EraseFiles("ann", GROUP, 1), "erased unsent released released"),
        (commands.EraseFiles("ann", None, 1), "released unsent released released"),
    ],
)
def test_an_erasure_finds_the_files_of_its_scope_that_no_message_names(
    slot: Slot, erasure: commands.EraseFiles, expected: str
) -> None:
    recall(slot, send_new(slot, A))
    upload(slot, B)
    recall(slot, send_new(slot, C, channel=OTHER), OTHER)
    recall(slot, send_new(slot, D, "bob"))
    slot.do(erasure)
    assert states(slot, A, B, C, D) == expected


def test_an_erasure_takes_many_files_in_slices(slot: Slot) -> None:
    for number in range(FILES_PER_COMMAND + 1):
        upload(slot, f"wkfile{number:036x}")
    assert [slot.do(commands.EraseFiles("ann")).count for _ in range(3)] == [FILES_PER_COMMAND, 1, 0]


def test_only_a_restore_brings_an_erased_file_back(slot: Slot) -> None:
    first = send_new(slot, A)
    upload(slot, B)
    edit(slot, 1, B)
    slot.do(commands.EraseMessages(GROUP, False, "ann", [1]))
    slot.do(commands.EraseFiles("ann"))
    slot.do(commands.RestoreMessages(GROUP, [first]))
    edit(slot, 1, A, B)
    assert states(slot, A, B) == "live erased"


def test_a_report_holds_a_released_file_until_it_is_closed_but_not_an_erased_one(slot: Slot) -> None:
    for file_id in (A, B):
        message = send_new(slot, file_id)
        slot.do(commands.ReportMessage(GROUP, message.message_seq, "bob", content=commands.ReportedContent(b"copy")))
        recall(slot, message)
    slot.do(commands.EraseFiles("ann", GROUP, 2))
    slot.now_ms += DAY_MS
    expire(slot, A)
    expire(slot, B)
    assert states(slot, A, B) == "released deleting" and read_file(slot.state, A).since_ms >= slot.now_ms
    slot.do(commands.ReportMessage(GROUP, 1, on=False))
    slot.now_ms += DAY_MS
    expire(slot, A)
    assert states(slot, A) == "deleting"


def test_a_late_expiry_spares_a_file_that_has_changed_since_it_was_due(slot: Slot) -> None:
    message = send_new(slot, A)
    slot.do(commands.TrimMessages(GROUP, False, 1))
    late = commands.ExpireFiles([A], FileState.RELEASED, slot.now_ms)
    slot.now_ms += 1
    for change, expected in (
        (commands.RestoreMessages(GROUP, [message]), "live"),
        (commands.TrimMessages(GROUP, False, 1), "released"),
    ):
        for command in (change, late, commands.DropFiles([A])):
            slot.do(command)
        assert states(slot, A) == expected


def test_a_file_whose_deletion_has_begun_returns_only_with_its_bytes(slot: Slot) -> None:
    message, revive = send_new(slot, A), commands.ReviveFile(A, GROUP, 1, 7, "image/png")
    slot.do(commands.TrimMessages(GROUP, False, 1))
    expire(slot, A)
    assert slot.do(revive).reason == NOT_FOUND
    slot.do(commands.RestoreMessages(GROUP, [message]))
    assert slot.do(revive).reason == UPLOAD_USED and states(slot, A) == "deleting"
    for command, expected in (
        (commands.DropFiles([A]), "gone"),
        (revive, "receiving"),
        (revive, "receiving"),
        (commands.FinishUpload(A), "live"),
    ):
        assert slot.do(command).reason == SUCCESS and states(slot, A) == expected


def test_no_backup_brings_back_a_file_that_was_deleted_on_request(slot: Slot) -> None:
    send_new(slot, A)
    slot.do(commands.DeleteFile(A))
    slot.do(commands.DropFiles([A]))
    assert slot.do(commands.ReviveFile(A, GROUP, 1, 7, "image/png")).reason == NOT_FOUND
