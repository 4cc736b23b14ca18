import ast
from pathlib import Path

from wukong.channel.schema import row_keys

PREFIXES = {name: value for name, value in vars(row_keys).items() if isinstance(value, bytes)}


def test_no_two_kinds_of_rows_have_the_same_prefix() -> None:
    assert len(set(PREFIXES.values())) == len(PREFIXES)


def test_a_prefix_begins_with_another_only_where_no_scan_mixes_them_up() -> None:
    longer = {name for name, value in PREFIXES.items() if len(value) > 1 and value[:1] in PREFIXES.values()}
    # CONTENT_EPOCH is a whole key, and webhook records are scanned with their kinds, which are below 16.
    assert longer == {"RESTORED_MARK", "SEND_BAN_VERSION", "WEBHOOK_ONLINE_LIST", "WEBHOOK_KEPT_MEMBER"}


def test_only_the_table_spells_out_prefixes() -> None:
    table = Path(row_keys.__file__)
    found = [
        f"{path.name}:{node.lineno}"
        for path in table.parent.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if path != table and isinstance(node, ast.Constant) and isinstance(node.value, bytes) and node.value.isalpha()
    ]
    assert found == []
