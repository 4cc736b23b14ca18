"""The package's public interfaces: SDK, commands and configuration keys. See interfaces.py.

Run as a script it describes the package `wukong` that it finds, which may be an older one.
"""

import enum
import inspect
import json
from typing import Any

import typer

import wukong.client
from wukong.cli.main import app
from wukong.config.keys import config_keys, environment_name

Tree = dict[str, Any]


def of_package() -> Tree:
    return {
        "sdk": {name: _of_value(getattr(wukong.client, name)) for name in wukong.client.__all__},
        "commands": _of_command("wukong", typer.main.get_command(app)),
        "keys": {key.path: environment_name(key.path) for key in config_keys()},
    }


def _of_value(value: Any) -> Tree:
    if not isinstance(value, type):
        return {"parameters": _parameters(value)} if callable(value) else {}
    if issubclass(value, enum.Enum):
        return {"members": {member.name: member.value for member in value}}
    found: Tree = {"is a": {base.__name__: {} for base in value.__mro__[1:]}}
    if not issubclass(value, BaseException):
        found["parameters"] = _parameters(value)
    ours = [base for base in value.__mro__ if base.__module__.startswith("wukong.")]
    names = {name for base in ours for name in (*vars(base), *inspect.get_annotations(base))}
    found["members"] = {
        name: {"parameters": _parameters(member)} if inspect.isroutine(member := getattr(value, name, None)) else {}
        for name in sorted(names)
        if not name.startswith("_")
    }
    return found


_VARIADIC = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


def _parameters(function: Any) -> Tree:
    found: Tree = {}
    for place, (name, parameter) in enumerate(inspect.signature(function).parameters.items()):
        found[name] = {} if parameter.kind is parameter.KEYWORD_ONLY else {"place": place}
        if parameter.default is parameter.empty and parameter.kind not in _VARIADIC:
            found[name]["must be given"] = True
    return found


def _of_command(path: str, command: Any) -> Tree:
    if hasattr(command, "commands"):
        return {
            name: described
            for each, inner in command.commands.items()
            for name, described in _of_command(f"{path} {each}", inner).items()
        }
    found: Tree = {}
    arguments = 0
    for parameter in command.params:
        described: Tree = {"must be given": True} if parameter.required else {}
        if parameter.param_type_name == "argument":
            arguments += 1
            names = [f"argument {arguments}"]
        else:
            names = [*parameter.opts, *parameter.secondary_opts]
            described["takes a value"] = not (parameter.is_flag or parameter.count)
        if parameter.multiple if hasattr(parameter, "multiple") else parameter.nargs == -1:
            described["several"] = True
        found |= dict.fromkeys(names, described)
    return {path: found}


if __name__ == "__main__":
    print(json.dumps(of_package()))
