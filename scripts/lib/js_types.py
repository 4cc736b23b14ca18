"""TypeScript declarations for JSON schemas, as the generators of the JavaScript package write them."""

import json
import re
from collections.abc import Iterable

from scripts.lib.api_docs import Schema

_ID_NAME = re.compile(r"(\w+_)?message_ids?|conn_id|begun_since|completed_coverage|tombstones_retained_since")
_ID_FIELDS = {"AllowedShape.id", "ConnectionShape.id", "ConversationShape.version", "ConversationSyncBody.version"}
_BYTES_KINDS = {"payload": "payload", "stream_data": "text"}
_KIND_TYPES = {"id": "string", "payload": "Payload", "text": "string"}
_SIMPLE_TYPES = {"string": "string", "integer": "number", "number": "number", "boolean": "boolean", "null": "null"}

_ABOUT_CONVERTED = re.compile(r",? in base64|(\. )?JavaScript rounds (it|them)(: use \w+ there)?")
"""Words of a field's description that are wrong once the client has converted the field."""


def field_kind(owner: str, name: str, schema: Schema) -> str:
    """How the client converts a field: "id" for integers that JavaScript would round, "payload", "text", or ""."""
    text = json.dumps(schema)
    if "contentEncoding" in text:
        return _BYTES_KINDS.get(name, "")
    is_large = _ID_NAME.fullmatch(name) or f"{owner}.{name}" in _ID_FIELDS or "nanoseconds" in text
    return "id" if is_large and '"integer"' in text else ""


def comment(text: str | None, indent: str = "") -> str:
    return f"{indent}/** {' '.join(text.split()).replace('*/', '* /')} */\n" if text else ""


def member(name: str, type_name: str, *, is_required: bool, is_written: bool) -> str:
    """Declare a field. is_written: programs pass it, and the client omits `undefined` as if the field were absent."""
    label = name if name.isidentifier() else json.dumps(name)
    return f"{label}: {type_name}" if is_required else f"{label}?: {type_name}{' | undefined' * is_written}"


def union(values: Iterable[object]) -> str:
    return " | ".join(map(json.dumps, dict.fromkeys(values)))


def references(schema: object) -> set[str]:
    """Names of the schemas that a part of the document refers to."""
    return set(re.findall(r'"#/components/schemas/(\w+)"', json.dumps(schema)))


class TypeWriter:
    """Declares named schemas. bodies: the schemas of requests. is_raw: payloads stay in base64."""

    def __init__(self, schemas: Schema, bodies: object, *, is_raw: bool = False) -> None:
        self._schemas = schemas
        self._is_raw = is_raw
        # Schemas of request bodies, and of their fields.
        self._written = references(bodies)
        while nested := references([schemas[name] for name in self._written]) - self._written:
            self._written |= nested

    def type_of(self, schema: Schema, kind: str = "") -> str:
        if "$ref" in schema:
            return str(schema["$ref"].rpartition("/")[2])
        if "anyOf" in schema:
            return " | ".join(dict.fromkeys(self.type_of(each, kind) for each in schema["anyOf"]))
        if "enum" in schema:
            return union(schema["enum"])
        if "prefixItems" in schema:
            return f"[{', '.join(map(self.type_of, schema['prefixItems']))}]"
        if schema.get("type") == "array":
            item = self.type_of(schema.get("items", {}), kind)
            return f"({item})[]" if "|" in item else f"{item}[]"
        if schema.get("type") == "object":
            return f"Record<string, {self.type_of(schema.get('additionalProperties') or {})}>"
        if kind and schema.get("type") != "null":
            return _KIND_TYPES[kind]
        return _SIMPLE_TYPES.get(schema.get("type", ""), "any")

    def interfaces(self) -> list[str]:
        return [self.interface(*each) for each in sorted(self._schemas.items())]

    def interface(self, name: str, schema: Schema) -> str:
        if "properties" not in schema:
            return f"export type {name} = {self.type_of(schema)};\n"
        fields = ""
        for key, field in schema["properties"].items():
            kind, text = field_kind(name, key, field), field.get("description", "")
            if self._is_raw and kind != "id":
                kind = ""
            is_required, is_written = key in schema.get("required", ()), name in self._written
            declaration = member(key, self.type_of(field, kind), is_required=is_required, is_written=is_written)
            fields += f"{comment(_ABOUT_CONVERTED.sub('', text) if kind else text, '  ')}  {declaration};\n"
        return f"{comment(schema.get('description'))}export interface {name} {{\n{fields}}}\n"
