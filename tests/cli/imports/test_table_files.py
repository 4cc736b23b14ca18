"""Tables as editors and spreadsheets save them. test_input_files.py tests their meaning for an import."""

import pytest

from wukong.cli.imports.table_files import parse_rows


@pytest.mark.parametrize(
    ("text", "cells"),
    [
        ('alice,"first\nsecond line"\nbob,x', [["alice", "first\nsecond line"], ["bob", "x"]]),
        ('alice\n"bob\ncarol', [["alice"], ["bob"], ["carol"]]),
        ('o"neil\np"q', [['o"neil'], ['p"q']]),
        ("\ufeffalice \u200b\r\n\r\n# a remark\r\nbob;;\r\ncarol;c;", [["alice"], ["bob"], ["carol", "c"]]),
        (
            "+----+-----+\n| id | uid |\n+----+-----+\n|  1 | bob |\n+----+-----+\n1 row in set",
            [["id", "uid"], ["1", "bob"]],
        ),
        (" id | uid \n----+-----\n  1 | bob\n(1 row)", [["id", "uid"], ["1", "bob"]]),
        ("```csv\nuid\n\x1b[1;32mbob\x1b[0m\n```\n", [["uid"], ["bob"]]),
        ("name\tuid\tage\n\tbob\t5", [["name", "uid", "age"], ["", "bob", "5"]]),
        ("\tuid\n0\tbob", [["", "uid"], ["0", "bob"]]),
        (" name | uid \n------+-----\n      | bob", [["name", "uid"], ["", "bob"]]),
        ("\t2\tlunch\n\t2\ttea", [["2", "lunch"], ["2", "tea"]]),
        ("uid\n\tbob", [["uid"], ["bob"]]),
    ],
    ids=[
        "a cell of two lines",
        "a quote that is never closed",
        "quotes within words",
        "invisible signs",
        "from mysql",
        "from psql",
        "from a chat or a terminal",
        "an empty first cell before a tab",
        "an empty first cell in the header",
        "an empty first cell from psql",
        "an indented table",
        "an indented list",
    ],
)
def test_tables_of_all_formats(text: str, cells: list[list[str]]) -> None:
    assert [line.cells for line in parse_rows(text)] == cells


def test_line_numbers_are_those_of_an_editor() -> None:
    assert [line.number for line in parse_rows('a\n\n"b\nc"\n# no\nd')] == [1, 3, 6]
