"""Generator of the JavaScript client's types for the calls of a user, from the table of calls."""

import json
import typing
from collections.abc import Mapping

from scripts.lib.api_docs import Schema
from scripts.lib.js_types import TypeWriter
from wukong.api.docs.openapi import Schemas
from wukong.api.user_calls.fields import ChatFields
from wukong.api.user_calls.table import CallKind
from wukong.channel.shapes import MessageShape
from wukong.constants import TYPES_WITHOUT_CONVERSATIONS


def declare_calls(calls: Mapping[str, CallKind]) -> str:
    """The content of answers.ts."""
    collector = Schemas()
    bodies = {name: collector.of(kind.fields) for name, kind in calls.items()}
    answers = {name: collector.of(typing.get_type_hints(kind.run)["return"]) for name, kind in calls.items()}
    schemas = collector.components()
    writer = TypeWriter(schemas, bodies, is_raw=True)
    switches = _find_switches(schemas["Entry"], schemas[writer.type_of(bodies["set_chat"])])
    reads = [name for name, kind in calls.items() if not kind.is_change]
    parts = [
        writer.interface("Bodies", _object_of(bodies, "The body of each call.")),
        writer.interface("Answers", _object_of(answers, "The answer of each call.")),
        writer.interface("ChatSwitches", _object_of(switches, "A user's own settings of a chat.")),
        f"/** @internal */\nexport const CHAT_SWITCHES = {json.dumps(list(switches))} as const;\n",
        f"/** @internal */\nexport const READ_CALLS: readonly string[] = {json.dumps(reads)};\n",
        f"/** @internal */\nexport const LIVE_TYPES: readonly number[] = {json.dumps(TYPES_WITHOUT_CONVERSATIONS)};\n",
        *writer.interfaces(),
    ]
    return "\n".join(parts)


def find_history_calls(calls: Mapping[str, CallKind]) -> list[str]:
    """The calls in a chat whose answer has messages, at any depth. An app refuses them all by refusing `history`."""
    return [name for name, kind in calls.items() if issubclass(kind.fields, ChatFields) and _returns_messages(kind)]


def _returns_messages(kind: CallKind) -> bool:
    collector = Schemas()
    collector.of(typing.get_type_hints(kind.run)["return"])
    return MessageShape.__name__ in collector.components()


def _find_switches(entry: Schema, set_chat: Schema) -> Schema:
    """The boolean fields of an entry that `set_chat` sets."""
    fields = entry["properties"].items()
    return {name: field for name, field in fields if field.get("type") == "boolean" and name in set_chat["properties"]}


def _object_of(properties: Schema, description: str) -> Schema:
    return {"description": description, "properties": properties, "required": list(properties)}
