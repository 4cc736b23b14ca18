"""Rules that keep the OpenAPI document usable for client generators, which scripts/test-generated-clients runs."""

import json
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from scripts.lib.api_docs import DOCUMENT_FILE, Schema, all_operations
from scripts.lib.js_types import references

DOCUMENT = json.loads(DOCUMENT_FILE.read_text("utf-8"))
SCHEMAS = DOCUMENT["components"]["schemas"]
ENDPOINTS = [operation for methods in DOCUMENT["paths"].values() for operation in methods.values()]
WEBHOOKS = [methods["post"] for methods in DOCUMENT["webhooks"].values()]
OPERATION_IDS = [operation["operationId"] for operation in ENDPOINTS + WEBHOOKS]
NULL = {"type": "null"}


def objects_with(keyword: str, value: Any = DOCUMENT) -> Iterator[Schema]:
    """Find the objects that have a keyword, at any depth."""
    if isinstance(value, dict):
        if keyword in value:
            yield value
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from objects_with(keyword, item)


def input_fields() -> dict[str, Schema]:
    """The fields that backends write, in requests and in their responses to the server."""
    names = references([each.get("requestBody") for each in ENDPOINTS] + [each["responses"] for each in WEBHOOKS])
    while nested := references([SCHEMAS[name] for name in names]) - names:
        names |= nested
    return {f"{name}.{key}": field for name in names for key, field in SCHEMAS[name]["properties"].items()}


def test_names_stay_distinct_without_their_case_and_punctuation() -> None:
    types = [*SCHEMAS, *DOCUMENT["components"]["responses"]]
    tags = [tag["name"] for tag in DOCUMENT["tags"]]
    for names in (OPERATION_IDS, types, tags, *(schema["properties"] for schema in SCHEMAS.values())):
        counts = Counter(re.sub(r"[\W_]", "", name).lower() for name in names)
        assert [name for name, count in counts.items() if count > 1] == []


def test_no_endpoint_shares_its_tag_and_therefore_its_java_class_with_a_webhook() -> None:
    assert {each["tags"][0] for each in ENDPOINTS}.isdisjoint(each["tags"][0] for each in WEBHOOKS)


def test_unions_have_only_forms_that_java_clients_can_decode() -> None:
    for union in objects_with("anyOf"):
        options = [each for each in union["anyOf"] if each != NULL]
        assert {} not in options, union
        assert len(options) == 1 or all("$ref" in each for each in options), union


def test_enums_have_a_type() -> None:
    assert [each for each in objects_with("enum") if "type" not in each] == []


def test_no_default_makes_an_optional_field_mandatory_in_typescript() -> None:
    fields = input_fields()
    assert [name for name, field in fields.items() if "default" in field] == []
    assert fields["MuteBody.channel_type"]["x-default"] == 2


def test_go_clients_omit_an_unset_field_instead_of_sending_null() -> None:
    nullable = {name: field for name, field in input_fields().items() if NULL in field.get("anyOf", [])}
    assert "RulesBody.edit_seconds" in nullable
    assert [name for name, field in nullable.items() if not field.get("x-omitempty")] == []


def test_go_clients_can_decode_an_unsigned_hash() -> None:
    assert SCHEMAS["AllowedShape"]["properties"]["id"]["x-go-type"] == "uint64"


def test_files_are_binary_instead_of_text() -> None:
    binary = "application/octet-stream"
    assert {each[binary]["schema"].get("format") for each in objects_with(binary)} == {"binary"}


def test_each_endpoint_says_whether_it_is_safe_to_retry_and_whether_it_rejects_null() -> None:
    for operation in all_operations():
        described = DOCUMENT["paths"][operation.path][operation.method.lower()]
        text = described.get("description", "")
        assert described["x-can-repeat"] == ("Safe to retry" in text) == operation.can_repeat, operation.path
        assert ("Strict body" in text) == bool(operation.strict and operation.body), operation.path


def test_released_schema_names_and_operation_ids_stay() -> None:
    released = json.loads((Path(__file__).parents[2] / "released/interfaces.json").read_text())["openapi"]
    assert released["schemas"].keys() - SCHEMAS.keys() == set()
    # The id of /docs/ collided with that of /docs in Go.
    assert released["operations"].keys() - set(OPERATION_IDS) <= {"get_docs_"}
