"""Reports the variables of WuKongIM v3, which this server does not read.

The server does not start if ignoring one would open an address or turn a check off.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from wukong.config.keys import Config, environment_name
from wukong.config.sources import Setting
from wukong.config.values import Address, host_from_url
from wukong.config.wukongim_v3 import (
    HOOK,
    LISTENER_KEYS,
    NOTES,
    OUR_KEYS,
    has_hook,
    hook_failure_rule,
    is_on,
    read_tables,
)

# Variable -> v3's key.
_KEYS: Final = {environment_name(key): key for key in OUR_KEYS | NOTES}
# Sections that only v3 has. Other variables of v3 get the warning for unknown keys.
_SECTIONS: Final = ("node", "api", "gateway", "message", "presence", "delivery", "diagnostics", "prometheus", "mqtt")
_PREFIXES: Final = tuple(environment_name(f"{section}.") for section in (*_SECTIONS, HOOK))
_TOKENS: Final = "gateway.token_auth_on"
_ALLOWLISTS: Final = "message.person_whitelist_enabled"
_NOT_READ: Final = "of WuKongIM v3, which this server does not read"


def take_v3_variables(settings: dict[str, Setting]) -> list[Setting]:
    """Remove v3's variables from the settings and return them. Those that are also ours have their key as the path."""
    names = [
        name
        for name, each in settings.items()
        if each.variable and (name.upper() in _KEYS or name.upper().startswith(_PREFIXES))
    ]
    return [settings.pop(name) for name in names]


def check_v3_variables(
    variables: list[Setting], settings: Mapping[str, Setting], config: Config, errors: list[str], warnings: list[str]
) -> None:
    """Add an error or a warning for each variable of v3. settings: all others, among which v3's keys count too."""
    by_key = {key: each for key, each in settings.items() if key in OUR_KEYS and not each.is_empty}
    by_key |= {_KEYS[name]: each for each in variables if (name := each.variable.upper()) in _KEYS}
    values = {key: each.raw for key, each in by_key.items()}
    refused = set()
    for key, consequence in (*_opened_addresses(values, config), *_lost_checks(values, config)):
        setting = by_key[key]
        refused.add(setting.variable)
        errors.append(f"{setting.path}: is a {'variable' if setting.variable else 'key'} {_NOT_READ}, so {consequence}")
    # v3 needs both of these, so they show that the whole configuration was made for it.
    if values.keys() >= {"node.id", "node.data_dir"} and _TOKENS not in values and "tokenauthon" not in settings:
        errors.append(
            "tokenAuthOn: not set, so any token is accepted, but WK_NODE_ID and WK_NODE_DATA_DIR are variables of "
            "WuKongIM v3, which checks tokens by default; set WK_TOKENAUTHON to true or false"
        )
    warnings += [
        f"{each.variable}: is a variable {_NOT_READ}; {_advice(_KEYS.get(each.variable.upper(), ''))}"
        for each in variables
        if each.variable not in refused
    ]


def _advice(key: str) -> str:
    if key == _ALLOWLISTS:
        return "set WK_WHITELISTOFFOFPERSON to the opposite value instead"
    return f"set {environment_name(OUR_KEYS[key])} instead" if key in OUR_KEYS else NOTES.get(key, "remove it")


def _lost_checks(values: Mapping[str, object], config: Config) -> Iterator[tuple[str, str]]:
    """Yield v3's keys that turn on a check that the configuration lacks, each with the consequence and the remedy."""
    if is_on(values.get(_TOKENS, False)) and not config.token_auth_on:
        yield _TOKENS, "any token would be accepted; set tokenAuthOn or WK_TOKENAUTHON to true instead"
    if is_on(values.get(_ALLOWLISTS, False)) and config.whitelist_off_of_person:
        remedy = "set whitelistOffOfPerson or WK_WHITELISTOFFOFPERSON to false instead"
        yield _ALLOWLISTS, f"users' allowlists would not be checked; {remedy}"
    rule = hook_failure_rule(values)
    hooks = [hook for hook in config.wukong.pre_send_hooks if hook.url and hook.sent_by == "all"]
    if has_hook(values) and not any(hook.on_failure in (rule, "refuse") for hook in hooks):
        hook = f'[{{url: "URL", format: v3, onFailure: {rule}, from: all}}]'
        remedy = f"set wukong.beforeSend or WK_WUKONG_BEFORESEND to {hook} instead"
        yield f"{HOOK}.enabled", f"messages would be stored unchecked; {remedy}"


def _opened_addresses(values: Mapping[str, object], config: Config) -> Iterator[tuple[str, str]]:
    """Yield v3's keys whose address is narrower than our listener's, each with the consequence and the remedy."""
    listeners = config.listeners()
    for key, ours, wanted in _wanted_addresses(values):
        if ours in listeners and _is_wider(listeners[ours], wanted):
            yield key, f"the server would listen on {listeners[ours]}; set {environment_name(ours)} instead"


def _wanted_addresses(values: Mapping[str, object]) -> Iterator[tuple[str, str, str]]:
    """Yield v3's key, our key and the address of each listener that the values set."""
    yield from ((key, OUR_KEYS[key], str(raw)) for key, raw in values.items() if key.endswith(".listen_addr"))
    if "gateway.listeners" in values:
        listeners = read_tables(values["gateway.listeners"])
        for network, (ours, _) in LISTENER_KEYS.items():
            addresses = [str(each.get("address")) for each in listeners if each.get("network") == network]
            yield "gateway.listeners", ours, addresses[0] if addresses else "127.0.0.1:0"


def _is_wider(actual: Address, wanted_text: str) -> bool:
    """Whether a listener accepts connections that one at the wanted address would not get."""
    wanted = Address(host_from_url(wanted_text.strip()) or "0.0.0.0", 0)
    return not (actual.is_loopback or wanted.is_wildcard or actual.host == wanted.host)
