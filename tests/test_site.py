"""The documentation site: what its generator gets, and what is added to the generator's pages."""

import json
import re
from pathlib import Path

import pytest

from scripts.docs.build_site import CHINESE, ENGLISH, Language, SiteSources, convert_warnings
from scripts.docs.tables import label_tables


@pytest.mark.slow
@pytest.mark.parametrize(("language", "other", "heading"), [(ENGLISH, CHINESE, "Start it"), (CHINESE, ENGLISH, "启动")])
def test_the_home_page_does_not_repeat_the_menu_whose_pages_all_exist(
    language: Language, other: Language, heading: str, tmp_path: Path
) -> None:
    SiteSources(language, tmp_path).write(other)
    menu = json.dumps(json.loads((tmp_path / "mkdocs.yml").read_text())["nav"])
    pages = re.findall(r'"([^"]+\.md)"', menu)
    assert [page for page in pages if not (tmp_path / "docs" / page).exists()] == []
    home = (tmp_path / "docs/index.md").read_text()
    assert f"## {heading}" in home
    assert sum(f"({page})" in home for page in pages) < len(pages) / 4


def test_a_warning_becomes_a_box_with_all_its_paragraphs_and_a_quotation_stays() -> None:
    page = "> [!WARNING]\n> One\n> two.\n>\n> Three.\n\n> A guarantee.\n"
    box = '!!! warning "警告"\n\n    One\n    two.\n    \n    Three.\n'
    assert convert_warnings(page, CHINESE) == f"{box}\n> A guarantee.\n"


def table_of(headings: list[str], *rows: list[str]) -> str:
    head = "".join(f"<th>{each}</th>" for each in headings)
    body = "".join(f"<tr>{''.join(f'<td>{each}</td>' for each in row)}</tr>" for row in rows)
    return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"


def test_each_cell_of_a_wide_table_gets_the_heading_of_its_column() -> None:
    row = ["wukong.httpBodyBytes", "", "The longest body that the API accepts"]
    page = label_tables(table_of(["<code>Key</code>", "", 'If "on" &amp; set'], row, row))
    assert page.startswith("<table data-wide>")
    assert re.findall(r'<td data-label="([^"]*)"', page) == ["Key", "", "If &quot;on&quot; &amp; set"] * 2


def test_a_chinese_list_of_routes_can_break_between_them() -> None:
    routes = "、".join(["<code>/message/sendbatch</code>"] * 3)
    assert label_tables(table_of(["接口", "其他"], [routes, routes])).count("、<wbr><code>") == 4


def test_a_table_that_fits_a_phone_stays_a_table_and_chinese_characters_count_twice() -> None:
    narrow = table_of(["Status", "Meaning"], ["0", "A long text that wraps in its column. " * 5], ["a" * 8, "b"])
    assert label_tables(narrow) == narrow
    assert "data-wide" in label_tables(narrow.replace("a" * 8, "字" * 8))
