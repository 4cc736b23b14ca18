"""The generated pages of the manual: configuration keys, commands and metrics."""

import re

import pytest

from scripts.docs.reference import keys, metrics
from scripts.docs.reference.common import ROOT, CannotGenerate
from scripts.docs.reference.pages import fill_page, select_names
from scripts.docs.reference.translations import checksum, translate
from wukong.config.wukongim_keys import IGNORED_KEYS, UNSUPPORTED_KEYS


@pytest.mark.parametrize("folder", ["docs", "docs/zh"])
def test_every_key_and_metric_has_one_row(folder: str) -> None:
    for page, names in (("configuration.md", keys.descriptions()), ("metrics.md", metrics.find_metrics())):
        rows = re.findall(r"^\| `([^`]+)` \|", (ROOT / folder / page).read_text(), re.MULTILINE)
        assert sorted(rows) == sorted(names)


def test_the_configuration_page_lists_the_keys_that_are_ignored() -> None:
    _, _, section = (ROOT / "docs/configuration.md").read_text().partition("## Ignored WuKongIM settings")
    named = set(re.findall(r"`([^`]+)`", section))
    assert {each.lower() for each in named} == {*(pattern.lower() for pattern in IGNORED_KEYS), *UNSUPPORTED_KEYS}


@pytest.mark.parametrize("page", ["operating.md", "resources.md", "troubleshooting.md", "metrics.md"])
def test_every_metric_that_a_page_names_exists(page: str) -> None:
    named = set(re.findall(r"`(wukong_[a-z_]+)", (ROOT / "docs" / page).read_text()))
    assert named - metrics.find_metrics().keys() == set()


def test_a_part_is_replaced_and_the_text_around_it_stays() -> None:
    start = "Before.\n\n<!-- scripts/generate-reference: keys * -->\n"
    texts = dict.fromkeys(keys.descriptions(), "A | B.")
    page = fill_page(f"{start}outdated\n<!-- end -->\n\nAfter.\n", texts, "en")
    assert page.startswith(start) and page.endswith("<!-- end -->\n\nAfter.\n") and "outdated" not in page
    assert {
        r"| `wukong.backupOverdueAfter` | ≥ 1s, `off` | `36h` | A \| B. *Reloadable.* |",
        r"| `cluster.nodeId` | 1–1023 | `1001` | A \| B. |",
        r"| `demo.on` | boolean | *derived* | A \| B. |",
        r"| `cluster.seed` | list | | A \| B. |",
    } <= set(page.splitlines())


def test_a_name_goes_into_the_table_with_the_longest_pattern_and_needs_one() -> None:
    assert select_names(["b", "a.x", "a.y"], ["a.*"], ["*", "a.*", "a.y*"]) == ["a.x"]
    with pytest.raises(CannotGenerate, match="b matches no table"):
        select_names(["b", "a.x"], ["a.*"], ["a.*"])


@pytest.mark.parametrize("page", ["configuration.md", "zh/configuration.md"])
@pytest.mark.parametrize("name", ["novelty", "wukong.novelty"])
def test_a_new_setting_needs_a_chosen_table(page: str, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    texts = keys.descriptions() | {name: "New."}
    monkeypatch.setattr(keys, "descriptions", lambda: texts)
    with pytest.raises(CannotGenerate, match=f"{name} matches no table"):
        fill_page((ROOT / "docs" / page).read_text(), texts, "en")


@pytest.mark.parametrize(
    ("english", "problem"),
    [
        ({"mode": "Changed."}, f"translate: mode {checksum('Changed.')} Changed."),
        ({"mode": "The mode.", "addr": "New."}, f"translate: addr {checksum('New.')} New."),
        ({}, "delete the line of mode"),
    ],
)
def test_a_translation_that_is_outdated_missing_or_unused_is_named(english: dict[str, str], problem: str) -> None:
    translations = f"# A comment.\n\nmode {checksum('The mode.')} 运行 模式\n"
    assert translate({"mode": "The mode."}, translations) == {"mode": "运行 模式"}
    with pytest.raises(CannotGenerate) as failure:
        translate(english, translations)
    assert str(failure.value).splitlines()[1:] == [problem]


def test_a_metric_whose_text_is_computed_is_refused_with_its_place() -> None:
    with pytest.raises(CannotGenerate, match=r"node\.py:2: .* plain strings"):
        list(metrics.metrics_in('text = "Nodes."\ngauge("wukong_nodes", text, read)', "node.py"))
