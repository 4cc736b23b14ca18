"""Hints for callers of refused or suspicious requests: what to send instead, in plain English.

The error texts themselves cannot be improved, because back ends compare them.
"""

import json
import typing
from functools import cache
from itertools import islice
from typing import Any
from urllib.parse import urlencode

import msgspec

from wukong.api.http.body import BodyError, WrongEncoding, parse_json
from wukong.api.http.encoding import to_utf_8
from wukong.api.http.fields import Required, description_of
from wukong.client.error_hints import translate_error
from wukong.limits import KIB
from wukong.util.printable import is_invisible

# Go's name of a type -> what to send.
_EXPECTED_TEXTS = {
    "string": "a string in quotation marks",
    "[]string": 'a list of strings, such as ["alice", "bob"]',
    "[]uint8": "a base64 string",
    "slice": "a list in square brackets",
    "map[string]string": "an object whose values are strings",
    "uint8": "a whole number from 0 to 255, without quotation marks",
    "uint32": "a whole number from 0 to 4294967295, without quotation marks",
    "uint64": "a whole number of 0 or more, without quotation marks",
    "int": "a whole number, without quotation marks",
    "int64": "a whole number, without quotation marks",
}
_ACTUAL_TEXTS = {"bool": "true or false", "string": "a string", "array": "a list", "object": "an object"}

_ID_FIELDS = ("uid", "uids", "channel_id", "from_uid", "login_uid", "subscribers")
_CHECKED_IDS_LIMIT_COUNT = 1_000
PARSED_LIMIT_BYTES = 128 * KIB
_FIELDS_LIMIT_COUNT = 100


def read_fields(data: bytes) -> dict[str, Any]:
    """The fields of an accepted body, including unknown ones, with names in lower case. Empty for a long body."""
    fields = parse_json(to_utf_8(data)) if len(data) <= PARSED_LIMIT_BYTES else None
    return {name.casefold(): value for name, value in islice((fields or {}).items(), _FIELDS_LIMIT_COUNT)}


def field_types_of(kind: Any) -> dict[str, Any]:
    """Type hints of a struct's fields; empty for other types."""
    is_struct = isinstance(kind, type) and issubclass(kind, msgspec.Struct)
    return typing.get_type_hints(kind, include_extras=True) if is_struct else {}


@cache
def required_fields(kind: type) -> dict[str, Required]:
    """Fields that a request of this type needs, with their descriptions."""
    field_types = field_types_of(kind)
    required = {field.name for field in msgspec.structs.fields(kind) if field.required} if field_types else set()
    texts = {name: description_of(hint) for name, hint in field_types.items()}
    return {
        name: text if isinstance(text, Required) else Required(text)
        for name, text in texts.items()
        if name in required or isinstance(text, Required)
    }


def missing_fields(request: Any) -> dict[str, str]:
    """Required fields that are missing or empty in a body or query, with their descriptions."""
    kind: type = type(request)
    return {
        name: text
        for name, text in required_fields(kind).items()
        if not _has_value(request, name) and not (text.alternative and _has_value(request, text.alternative))
    }


def hint_for_accepted(request: Any, example: Any, *, is_strict: bool) -> str:
    """Write a hint for the body or query of an accepted request; "" if it looks right."""
    missing = missing_fields(request)
    hint = describe_missing(_without_intended_zeros(missing, request, is_strict=is_strict), example) if missing else ""
    return hint or _describe_stray_blanks(request)


def _without_intended_zeros(missing: dict[str, str], request: Any, *, is_strict: bool) -> dict[str, str]:
    """The missing fields of an accepted request, without the zeros that its sender must have meant.

    Omitting such a field would have given it another default, or caused a strict route to refuse the request."""
    kind: type = type(request)
    explicit = _fields_with_intended_zeros(kind, is_strict=is_strict)
    return {name: text for name, text in missing.items() if name not in explicit or getattr(request, name) != 0}


@cache
def _fields_with_intended_zeros(kind: type, *, is_strict: bool) -> frozenset[str]:
    fields = msgspec.structs.fields(kind)
    return frozenset(field.name for field in fields if (is_strict if field.required else field.default))


def _has_value(request: Any, name: str) -> bool:
    value = getattr(request, name)
    return bool(value.strip() if isinstance(value, str) else value)


def _describe_stray_blanks(request: Any) -> str:
    """Write the hint for an accepted request with an id that starts or ends with a blank; "" without such an id."""
    kind: type = type(request)
    for name in _id_fields_of(kind):
        if value := getattr(request, name):
            for text in value[:_CHECKED_IDS_LIMIT_COUNT] if isinstance(value, list) else (value,):
                if hint := describe_stray_blank(name, text):
                    return hint
    return ""


@cache
def _id_fields_of(kind: type) -> list[str]:
    return [name for name in _ID_FIELDS if hasattr(kind, name)]


def describe_stray_blank(name: str, text: str) -> str:
    """Write the hint for one id in the field `name`; "" unless the id starts or ends with a blank."""
    # The space is the only blank that counts as printable.
    if (" " in text or not text.isprintable()) and text.strip() and (_is_blank(text[0]) or _is_blank(text[-1])):
        return f"`{name}` starts or ends with a space or an invisible character, which makes it a different id."
    return ""


def _is_blank(character: str) -> bool:
    return character == " " or is_invisible(character)


def describe_missing(fields: dict[str, str], example: Any) -> str:
    """Write the hint that names a request's missing fields and shows a working example; "" if none is missing."""
    if isinstance(example, dict):
        # An empty list is right if the example has one.
        fields = {name: text for name, text in fields.items() if example.get(name) != []}
    if not fields:
        return ""
    problems = (f"`{name}` is missing or empty: {_to_sentence(text)}" for name, text in fields.items())
    return " ".join(problems) + _example_text(example)


def hint_for_refusal(text: str, request: Any, example: Any) -> str:
    """Write a hint for a request that its handler refused; "" if the error text is clear by itself."""
    hint = describe_missing(missing_fields(request), example)
    return hint or ("" if text.isascii() else _to_sentence(translate_error(text)))


def hint_for_body(error: BodyError, kind: Any, example: Any) -> str:
    """Write a hint for a body that cannot be decoded."""
    if isinstance(error, WrongEncoding):
        return f"{_to_sentence(error.text)} Send JSON in UTF-8."
    if not error.expected:
        problem = "there is no body" if error.text == "EOF" else f"the body is not JSON: {error.text}"
        return f"{_to_sentence(problem)}{_example_text(example)}"
    expected = _EXPECTED_TEXTS.get(error.expected, "an object in braces")
    actual = _ACTUAL_TEXTS.get(error.actual, error.actual)
    problem = f"contains {actual}; each value in it" if error.is_in_item else f"is {actual}; it"
    if not error.field:
        return f"The body {problem} has to be {expected}.{_example_text(example)}"
    explanation = f"{_describe_field(kind, error.field)}{_example_text(example)}"
    if error.actual == "text":
        return f"`{error.field}` is not valid base64. {explanation}"
    return f"`{error.field}` {problem} has to be {expected}. {explanation}"


def _describe_field(kind: Any, path: str) -> str:
    """Description of a field by its path, such as `channels.channel_id`."""
    hint: Any = kind
    for name in path.split("."):
        # For a list, look for the field in the type of its items.
        owner = next(
            (candidate for candidate in (hint, *_nested_args(hint)) if name in field_types_of(candidate)), None
        )
        hint = field_types_of(owner).get(name)
    return _to_sentence(description_of(hint))


def _nested_args(hint: Any) -> list[Any]:
    return [nested for argument in typing.get_args(hint) for nested in (argument, *_nested_args(argument))]


def _to_sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}." if text else ""


def _example_text(example: Any) -> str:
    """Format the end of a hint: an example of a body, or of the query of a GET; "" without an example."""
    if example is None:
        return ""
    text = example if isinstance(example, str) else json.dumps(example, ensure_ascii=False)
    return f" This works: {text}"


def hint_for_strict_body(example: Any) -> str:
    """Write a hint for a strictly decoded body, whose error text names the fault: only an example."""
    return _example_text(example).strip()


def format_query(example: Any) -> Any:
    """Format the example of a query as part of a URL; None stays None."""
    return f"?{urlencode(example)}" if example else None
