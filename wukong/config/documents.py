"""Parses YAML and TOML files to trees of texts, with the line number of each key.

YAML values stay as typed: `on` is not a boolean, 0123 not octal and 1:30 not base 60. As in Go, only the first document
of a YAML file is used.
"""

import re
import tomllib
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import yaml
from yaml.composer import Composer

MAX_VALUES: Final = 10_000
"""Keys and values of a file. A few aliases of aliases would otherwise expand to billions."""
MAX_DEPTH: Final = 32

_TAG: Final = "tag:yaml.org,2002:"
# PyYAML is built without libyaml on some systems.
_LOADER_BASES: Final[tuple[Any, ...]] = (
    (Composer, yaml.CSafeLoader) if hasattr(yaml, "CSafeLoader") else (yaml.SafeLoader,)
)
# tomllib needs minutes for a key with thousands of parts.
_LONG_TOML_KEY: Final = re.compile(rf"""(?<![\w"'-])(?:[\w"'-]++\s*+\.\s*+){{{MAX_DEPTH}}}""")


class Document(NamedTuple):
    """A parsed YAML or TOML configuration file: its tree of values, and the line number of each key."""

    tree: object
    """Nested dicts and lists of texts and None."""
    lines: dict[str, int]
    """Line of each key path, from 1. `a[2].b` is a key in the second item of a list."""
    second_document_line: int = 0
    """First line of a second YAML document, which is ignored; 0 if there is none."""
    ignored_trees: tuple[object, ...] = ()
    """The trees of the second and later YAML documents."""


class _Loader(*_LOADER_BASES):  # type: ignore[misc]
    """YAML loader that accepts the same files as Go: tabs between tokens, and repeated anchors."""

    def __init__(self, text: str) -> None:
        _LOADER_BASES[-1].__init__(self, text)
        self.anchors: dict[str, yaml.Node] = {}

    def compose_node(self, parent: yaml.Node | None, index: int) -> yaml.Node | None:
        event = self.peek_event()
        if isinstance(event, yaml.ScalarEvent | yaml.CollectionStartEvent):
            self.anchors.pop(event.anchor or "", None)
        elif isinstance(event, yaml.AliasEvent) and event.anchor not in self.anchors:
            # PyYAML's error would print the value, which may be a secret.
            raise _yaml_error(event, "found an undefined alias; quote a value that starts with *")
        node: yaml.Node | None = super().compose_node(parent, index)
        return node


def read_yaml(text: str) -> Document:
    """Parse a YAML configuration text, with the line number of each key; all values stay texts.

    Raises yaml.YAMLError."""
    documents = yaml.compose_all(text, _Loader)
    builder = _TreeBuilder()
    lines = builder.lines
    first = next(documents, None)
    tree = None if first is None else builder.build(first)
    try:
        ignored = [document for document in documents if document.value]
        ignored_trees = tuple(map(_TreeBuilder().build, ignored))
    except yaml.MarkedYAMLError as error:  # Go does not parse the second document
        return Document(tree, lines, _line(error.problem_mark))
    return Document(tree, lines, _line(ignored[0].start_mark) if ignored else 0, ignored_trees)


def _line(mark: Any) -> int:  # any: libyaml has its own class of marks
    return int(mark.line) + 1


class _TreeBuilder:
    """Converts YAML nodes to dicts, lists and texts, and records the line of each key."""

    def __init__(self) -> None:
        self.lines: dict[str, int] = {}
        self._count = 0

    def build(self, node: yaml.Node, path: str = "", depth: int = 0) -> object:
        """Convert a YAML node and its children to dicts, lists and texts, within the limits of size and depth.

        Raises yaml.MarkedYAMLError."""
        self._count += 1
        if self._count > MAX_VALUES:
            raise _yaml_error(
                node,
                f"the file has more than {MAX_VALUES:,} keys and values, which is the limit for a configuration file",
            )
        if depth > MAX_DEPTH:
            raise _yaml_error(
                node, f"values are nested deeper than {MAX_DEPTH} levels; check the indentation and brackets"
            )
        if not node.tag.startswith(_TAG) or "/" in node.tag.removeprefix(_TAG):
            raise _yaml_error(node, "YAML tags are not supported; remove the tag, or quote a value that starts with !")
        if isinstance(node, yaml.ScalarNode):
            return None if node.tag == f"{_TAG}null" else node.value
        if isinstance(node, yaml.SequenceNode):
            return [self._item(item, f"{path}[{number}]", depth) for number, item in enumerate(node.value, 1)]
        return self._mapping(node, path, depth)

    def _item(self, item: yaml.Node, path: str, depth: int) -> object:
        if isinstance(item, yaml.CollectionNode):
            self.lines[path] = _line(item.start_mark)
        return self.build(item, path, depth + 1)

    def _mapping(self, node: yaml.Node, path: str, depth: int) -> dict[str, object]:
        mapping: dict[str, object] = {}
        merged: dict[str, object] = {}
        for key, value in node.value:
            if not isinstance(key, yaml.ScalarNode):
                raise _yaml_error(key, "a key must be a string, not a list or mapping")
            key_path = f"{path}.{key.value}" if path else key.value
            self.lines.setdefault(key_path, _line(key.start_mark))
            if key.tag == f"{_TAG}merge":
                for source in value.value if isinstance(value, yaml.SequenceNode) else [value]:
                    tree = self.build(source, key_path, depth + 1)
                    merged = {**tree, **merged} if isinstance(tree, dict) else merged
            elif key.value in mapping:
                raise _yaml_error(key, f"the key {key.value!r} appears twice; merge the two entries")
            else:
                mapping[key.value] = self.build(value, key_path, depth + 1)
        return {**merged, **mapping}


def _yaml_error(node: Any, text: str) -> yaml.MarkedYAMLError:  # any: a node or an event, of PyYAML or libyaml
    return yaml.MarkedYAMLError(problem=text, problem_mark=node.start_mark)


def read_toml(text: str) -> Document:
    """Parse the text of a TOML configuration file, with the line number of each key. Raises ValueError."""
    if match := _LONG_TOML_KEY.search(text):
        line = text.count("\n", 0, match.start()) + 1
        raise ValueError(f"a key has more than {MAX_DEPTH} dot-separated parts (at line {line})")
    return Document(tomllib.loads(text), dict(_toml_lines(text)))


def _toml_lines(text: str) -> Iterator[tuple[str, int]]:
    """Yield the lines of tables and keys, which tomllib does not return. Skips keys in inline tables."""
    prefix = ""
    counts = Counter[str]()
    for number, line in enumerate(text.splitlines(), 1):
        if match := re.match(r"\s*\[\[\s*([^\[\]]+?)\s*\]\]", line):
            name = _unquote(match[1])
            counts[name] += 1
            yield f"{name}[{counts[name]}]", number
            prefix = f"{name}[{counts[name]}]."
        elif match := re.match(r"\s*\[\s*([^\[\]]+?)\s*\]", line):
            prefix = _unquote(match[1]) + "."
        elif match := re.match(r"\s*([\w.\"'-]+)\s*=", line):
            yield prefix + _unquote(match[1]), number


def _unquote(name: str) -> str:
    return re.sub(r"[\"'\s]", "", name)
