"""Reports settings whose key this server does not have: misspelt, unsupported, or a section with a value."""

import difflib
from collections.abc import Mapping
from typing import Final

from wukong.config.keys import ENVIRONMENT_PREFIX, OWN_PREFIX, config_keys, environment_name
from wukong.config.sources import Setting
from wukong.config.wukongim_keys import IGNORED_KEYS, UNSUPPORTED_KEYS
from wukong.util.printable import is_invisible

# Further unknown keys are only counted, because finding a similar key for each takes long.
_MAX_REPORTED: Final = 50


def report_unknown_keys(settings: Mapping[str, Setting], errors: list[str], warnings: list[str]) -> None:
    """Add a warning or error for each setting whose key this server does not have, with a suggestion if possible.

    Most are warnings, because WuKongIM ignores unknown keys."""
    forms = {
        path: key.value_type.expected_form for key in config_keys() for path in (key.path, key.fallback_path) if path
    }
    known = {path.lower(): path for path in forms}
    ignored = [pattern.lower() for pattern in IGNORED_KEYS]
    sections = [*known, *ignored, *UNSUPPORTED_KEYS]
    nested: set[str] = set()
    unknown_count = 0
    for lowered, setting in settings.items():
        if lowered in known or is_ignored(lowered, ignored):
            continue
        is_section = any(path.startswith(f"{lowered}.") for path in sections)
        if lowered in UNSUPPORTED_KEYS:
            if not setting.is_empty and setting.raw != "false":
                warnings.append(UNSUPPORTED_KEYS[lowered])
        elif is_section:
            if not setting.is_empty:
                (errors if f"{lowered}." == OWN_PREFIX else warnings).append(
                    f"{setting}: is a section and cannot have a value; indent its settings below it, as `name: value` "
                    "with an ASCII colon and a space"
                )
        elif (parent := _parent_key(lowered, known)) is not None:
            if parent not in nested:
                errors.append(f"{setting}: {parent} must be {forms[parent]}, not a section with nested keys")
            nested.add(parent)
        elif (unknown_count := unknown_count + 1) <= _MAX_REPORTED:
            similar = _similar_key(setting, known)
            hint = f"did you mean {similar}?" if similar else "see docs/configuration.md for all settings"
            if invisible := next(filter(is_invisible, setting.path), ""):
                hint = f"it contains the character U+{ord(invisible):04X}; use a plain space"
            warnings.append(f"{setting}: unknown key, ignored; {hint}")
    if unknown_count > _MAX_REPORTED:
        warnings.append(f"{unknown_count - _MAX_REPORTED:,} more unknown keys, ignored")


def _similar_key(setting: Setting, known: Mapping[str, str]) -> str:
    """Suggest a key for an unknown one: the same name in another section, or a similar name; "" for none."""
    lowered = setting.path.lower()
    variables = {path: environment_name(path) for path in known.values()}
    # A variable's name in a file suggests the key, in the environment the variable.
    names = {**known, **{name.lower(): name if setting.variable else path for path, name in variables.items()}}
    is_variable = lowered.startswith(ENVIRONMENT_PREFIX.lower())
    candidates = [name for name in names if name.startswith(ENVIRONMENT_PREFIX.lower()) == is_variable]
    last_part = lowered.rpartition(".")[2]
    namesakes = [name for name in candidates if name.rpartition(".")[2] == last_part]
    if len(namesakes) == 1:
        return names[namesakes[0]]
    close = difflib.get_close_matches(lowered, candidates, n=1, cutoff=0.8)
    return names[close[0]] if close else ""


def is_ignored(lowered: str, ignored: list[str]) -> bool:
    """Whether a lower-case key or variable is one of WuKongIM's that have no effect here and get no warning."""
    forms = (form for pattern in ignored for form in (pattern, environment_name(pattern).lower()))
    return any(lowered == form or (form.endswith("*") and lowered.startswith(form[:-1])) for form in forms)


def _parent_key(lowered: str, known: Mapping[str, str]) -> str | None:
    parts = lowered.split(".")
    parents = (known.get(".".join(parts[:count])) for count in range(1, len(parts)))
    return next((path for path in parents if path), None)
