"""The operator's files of users and channels for an import."""

from collections.abc import Callable
from pathlib import Path

import pytest

from wukong.cli.imports import table_files
from wukong.cli.imports.input_files import Users, read_channels, read_users
from wukong.cli.imports.state import ChannelOverrides


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "file"


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        " alice\nbob\n\n用户\nalice\n",
        "alice\r\nbob\r\n用户\r\n",
        '"alice"\n"bob"\n"用户"\n',
        "alice,bob,用户\n",
        "alice,\nbob,\n用户,\n",
        "uid\nalice\nbob\n用户\n",
        "id,User ID,name\n1,alice,Alice A.\n2,bob,\n3,用户,张三\n",
        'sep=;\nuid;note\nalice;"first; and\nsecond line"\nbob;\n用户;x\n',
        "Our users\n\nname\tuid\nA\talice\nB\tbob\nC\t用户\n",
        '["alice", "bob", "用户"]',
        '// exported today\n[\n"alice",\n# left\n"bob",\n"用户"\n]',
        '```json\n["alice", "bob", "用户"]\n```',
        '{"uid": "alice", "age": 5}\n{"uid": "bob", "age": 6}\n{"uid": "用户", "age": 7}',
        "uid\nalice\nuid\nbob\n用户\n",
        " uid\n-----\n alice\n bob\n 用户\n(3 rows)\n",
        '[{"uid": "alice", "age": 5}, {"uid": "bob"}, {"uid": "用户"}]',
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le"])
def test_user_file_formats(file: Path, text: str, encoding: str) -> None:
    file.write_bytes(text.encode(encoding))
    assert list(read_users(file).uids) == ["alice", "bob", "用户"]


def test_header_cells_are_possible_uids(file: Path) -> None:
    file.write_text("user\nalice\n")
    assert read_users(file) == Users(["alice"], ["user"])


def test_table_without_a_uid_column_is_refused(file: Path) -> None:
    file.write_text("1,alice\n2,bob\n")
    with pytest.raises(ValueError, match="line 1: the table has 2 columns, but none named uid"):
        read_users(file)


def test_channel_lines(file: Path) -> None:
    file.write_text(
        "# channels of the shop\n2 lunch\ngroup with a space\n\n1 bob@alice\n"
        '{"channel_id": "g", "channel_type": 2, "subscribers": ["a"], "ban": 1, "unknown": 5}\n'
    )
    assert read_channels(file) == [
        ChannelOverrides("lunch", 2),
        ChannelOverrides("with a space", 2),
        ChannelOverrides("bob@alice", 1),
        ChannelOverrides("g", 2, subscribers=["a"], ban=True),
    ]


@pytest.mark.parametrize(
    "text",
    [
        "2 lunch\r\ngroup a, b\r\n1 bob@alice\r\n",
        "channel_type;channel_id\n2.0;lunch\n2,00;a, b\n1E+00;bob@alice\n",
        "// exported today\n2 lunch\n2.0 a, b\n1 bob@alice\n",
        '2,lunch\n2,"a, b"\nPerson,bob@alice\n',
        'Channels\nname;channel_type;channel_id\nx;2;lunch\ny;group;"a, b"\nz;1;bob@alice\n',
        '[{"channel_id":"lunch","channel_type":2},{"channel_id":"a, b","channel_type":2},'
        '{"channel_id":"bob@alice","channel_type":1}]',
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_channel_file_formats(file: Path, text: str, encoding: str) -> None:
    file.write_bytes(text.encode(encoding))
    assert read_channels(file) == [
        ChannelOverrides("lunch", 2),
        ChannelOverrides("a, b", 2),
        ChannelOverrides("bob@alice", 1),
    ]


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("lunch", "is not a channel type"),
        ("0 lunch", "is not a channel type"),
        ("256 lunch", "is not a channel type"),
        ("2", "the channel's id is missing"),
        ('{"channel_id": "g"}', "channel_type"),
        ("{", "Input data was truncated"),
        ('{"channel_id": "b@a", "channel_type": 1, "subscribers": ["a"]}', "must not have subscribers"),
    ],
)
def test_error_names_the_line(file: Path, line: str, words: str) -> None:
    file.write_text(f"2 fine\n{line}\n")
    with pytest.raises(ValueError, match=words) as error:
        read_channels(file)
    assert "line 2" in str(error.value)


def test_binary_and_oversized_files_are_refused(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write_bytes("alice\n张三\n".encode("gbk"))
    with pytest.raises(ValueError, match=r"line 2: neither UTF-8 nor UTF-16 text\. Save the file as UTF-8"):
        read_users(file)
    monkeypatch.setattr(table_files, "FILE_LIMIT_BYTES", 1)
    with pytest.raises(ValueError, match="larger than"):
        read_users(file)


@pytest.mark.parametrize(
    ("read", "text", "words"),
    [
        (read_users, "uid,name\n", "line 1: the file has only a header"),
        (read_users, "id,uid\n1,1001\nTotal,1001\n", "line 3: 'Total' looks like a row of totals"),
        (read_users, "uid\n1001\n1.38E+10\n", "line 3: '1.38E.10' looks like a missing value or a formatted number"),
        (read_users, "uid\n1001.0\n", "line 2: '1001.0' looks like"),
        (read_users, "uid\n#N/A\n", "line 2: '#N/A' looks like"),
        (read_users, "Details,,Values\nid,uid,age\n1,alice,5\n2,bob\n", "line 2: this looks like the header"),
        (read_users, 'Our users\n[\n"alice"\n]', "line 2: a JSON array starts here"),
        (read_users, '[\n"alice",\n{"uid": null}\n]', "line 3: each object must have a uid"),
        (read_users, '{"users": ["alice"]}', "line 1: each object must have a uid"),
        (read_users, '[\n"alice"\n"bob"\n]', "line 3: JSON is malformed"),
        (read_channels, "channel_id,channel_type\n", "line 1: the file has only a header"),
        (read_channels, "channel_id,channel_type\nlunch,2\nTotal,2\n", "line 3: 'Total' looks like a row of totals"),
        (read_channels, "channel_id,channel_type\nlunch,2.5\n", "line 2: '2.5' is not a channel type"),
        (read_channels, "channel_id,channel_type\nlunch,\n", "line 2: the channel type is missing"),
        (read_channels, "channel_id,channel_type\n1001.0,2\n", "line 2: '1001.0' looks like"),
        (read_channels, '[\n{"channel_id": "a", "channel_type": 2},\n{"channel_id": "b"}]', "line 3: .*channel_type"),
    ],
)
def test_line_that_is_no_data_is_named(file: Path, read: Callable[[Path], object], text: str, words: str) -> None:
    file.write_text(text)
    with pytest.raises(ValueError, match=words):
        read(file)


def test_json_may_have_ids_that_a_table_may_not(file: Path) -> None:
    file.write_text('["1001.0", "Total"]')
    assert read_users(file) == Users(["1001.0", "Total"])


def test_a_one_to_one_chat_may_have_its_users_in_either_order(file: Path) -> None:
    file.write_text("person alice@bob\nperson bob@alice\n")
    assert {each.channel.id for each in read_channels(file)} == {"bob@alice"}
