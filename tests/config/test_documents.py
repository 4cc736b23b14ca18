"""YAML and TOML files: values as typed, and limits for size and nesting."""

import subprocess
import sys
import time

import pytest
import yaml

from tests.config.loading import BARE, errors_of, load
from wukong.config.documents import read_yaml

pytestmark = pytest.mark.slow


ALIASES = "".join(f"a{n}: &a{n} {{{', '.join(f'k{item}: *a{n - 1}' for item in range(8))}}}\n" for n in range(1, 9))
LARGE = {
    "many keys": ("yaml", "".join(f"key{n}: value\n" for n in range(50_000)), "more than 10,000 keys and values"),
    "nested aliases": ("yaml", "a0: &a0 {b: c}\n" + ALIASES, "more than 10,000 keys and values"),
    "40 levels": (
        "yaml",
        "\n".join(" " * n + "a:" for n in range(40)),
        "line 34: values are nested deeper than 32 levels",
    ),
    "1,300 levels": ("yaml", "\n".join(" " * n + "a:" for n in range(1_300)), "nested too deeply"),
    "a long value": (
        "yaml",
        "managerToken: " + "${" * 400_000,
        "managerToken: the value is longer than 16,384 characters",
    ),
    "a TOML key of many parts": (
        "toml",
        f"mode = 'release'\n[{'a . ' * 100_000}a]",
        "more than 32 dot-separated parts (at line 2)",
    ),
    "brackets in TOML": ("toml", "a = " + "[" * 900_000, "nested too deeply"),
}


def test_yaml_values_stay_as_typed() -> None:
    text = "a:\ton\t# c\nb: [\n\t0123, ~, '~']\nc: &x {d: 1:30}\ne: *x\nf: {<<: *x, g: 1}\n---\nf: 1\n"
    tree = {"a": "on", "b": ["0123", None, "~"], "c": {"d": "1:30"}, "e": {"d": "1:30"}, "f": {"d": "1:30", "g": "1"}}
    document = read_yaml(text)
    assert (document.tree, document.second_document_line) == (tree, 8)
    lines = {"a": 1, "b": 2, "c": 4, "c.d": 4, "e": 5, "f.g": 6}
    assert {key: document.lines[key] for key in lines} == lines


@pytest.mark.parametrize("text", ["a: 1\na: 2", "a: !!python/name:os.system x", "a: !secret x", "? [a]\n: b"])
def test_invalid_yaml_is_an_error(text: str) -> None:
    with pytest.raises(yaml.YAMLError):
        read_yaml(text)


def test_many_unknown_keys_are_counted() -> None:
    _, warnings = load("httpAddr: 127.0.0.1:5001\n" + "".join(f"initNodes{n}: a\n" for n in range(4_000)), BARE)
    assert "3,950 more unknown keys, ignored" in warnings
    assert len(warnings) < 60


@pytest.mark.parametrize("name", LARGE)
def test_oversized_file_is_refused_quickly(name: str) -> None:
    suffix, text, error = LARGE[name]
    started_s = time.process_time()
    assert error in "\n".join(errors_of(text, BARE, f"wk.{suffix}"))
    assert time.process_time() - started_s < 5


def test_list_of_addresses_is_not_a_long_toml_key() -> None:
    proxies = ", ".join(f'"10.0.{n}.0/24"' for n in range(100))
    config, _ = load(f"[wukong] # {'.' * 100}\ntrustedProxies = [{proxies}]\n", BARE, "wk.toml")
    assert len(config.wukong.trusted_proxies) == 100


def test_yaml_is_read_without_libyaml() -> None:
    code = """
import yaml
del yaml.CSafeLoader
from wukong.config.documents import read_yaml
print(read_yaml("a: &x {b: 0123}\\nc: *x\\n").tree)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "{'a': {'b': '0123'}, 'c': {'b': '0123'}}\n"
