"""Reports the variables of WuKongIM v3, which this server does not read.

The server does not start if ignoring one would open an address or turn a check off.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from wukong.config.keys import Config, Slip, environment_name
from wukong.config.pre_send_hooks import EMPTY_SECRET
from wukong.config.sources import Setting
from wukong.config.values import Address, format_duration, host_from_url
from wukong.config.wukongim_v3_gaps import duration_ms, find_obstacles
from wukong.config.wukongim_v3_keys import (
    ALL_KEYS,
    HOOK,
    KEYS_BY_VARIABLE,
    LISTENER_KEYS,
    MAX_AGE,
    OUR_KEYS,
    Values,
    has_hook,
    hook_failure_rule,
    is_on,
    read_tables,
)

# Sections that only v3 has. Other variables of v3 get the warning for unknown keys.
_SECTIONS: Final = ("node", "api", "gateway", "message", "presence", "delivery", "diagnostics", "prometheus", "mqtt")
_PREFIXES: Final = tuple(environment_name(f"{section}.") for section in (*_SECTIONS, HOOK))
_TOKENS: Final = "gateway.token_auth_on"
_ALLOWLISTS: Final = "message.person_whitelist_enabled"
_NOT_READ: Final = "of WuKongIM v3, which this server does not read"


def is_v3_variable(name: str) -> bool:
    """Whether a variable is one of v3, or is in a section that only v3 has."""
    return name in KEYS_BY_VARIABLE or name.startswith(_PREFIXES)


def take_v3_variables(settings: dict[str, Setting]) -> list[Setting]:
    """Remove v3's variables from the settings and return them. Those that are also ours have their key as the path."""
    names = [name for name, each in settings.items() if each.variable and is_v3_variable(name.upper())]
    return [settings.pop(name) for name in names]


def check_v3_variables(
    variables: list[Setting], settings: Mapping[str, Setting], config: Config, errors: list[str], warnings: list[str]
) -> None:
    """Add an error or a warning for each variable of v3. settings: all others, among which v3's keys count too."""
    by_key = _settings_by_key(variables, settings)
    values = {key: each.raw for key, each in by_key.items()}
    refused = {by_key[key].variable for key, _ in find_obstacles(values)}  # reported as slips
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
        f"{each.variable}: is a variable {_NOT_READ}; {_advice(KEYS_BY_VARIABLE.get(each.variable.upper(), ''))}"
        for each in variables
        if each.variable not in refused
    ]


def find_v3_slips(variables: list[Setting], settings: Mapping[str, Setting], config: Config) -> Iterator[Slip]:
    """Yield a slip for each other setting of v3 that must not be ignored. The arguments are those of the check."""
    by_key = _settings_by_key(variables, settings)
    values = {key: each.raw for key, each in by_key.items()}
    problems = list(find_obstacles(values))
    if (max_age_ms := duration_ms(values, MAX_AGE)) and not config.wukong.retention_max_age_ms:
        remedy = f"set wukong.retentionMaxAge or WK_WUKONG_RETENTIONMAXAGE to {format_duration(max_age_ms)} instead"
        problems.append((MAX_AGE, f"this server does not read it, so messages would be kept forever; {remedy}"))
    secret = str(values.get(f"{HOOK}.secret", "")).strip()
    hook_secrets = [hook.v3_secret or config.webhook.v3_secret for hook in config.wukong.pre_send_hooks if hook.url]
    if secret and hook_secrets and secret not in hook_secrets:
        problems.append((f"{HOOK}.secret", f"this server does not sign with it; {_advice(f'{HOOK}.secret')}"))
    for key, text in problems:
        yield Slip(OUR_KEYS.get(key, key), f"{by_key[key]}: is a setting of WuKongIM v3, but {text}", generation=3)
    # The gap that a converted file has for the secret.
    if (gap := settings.get("webhook.secret")) is not None and gap.is_empty and (config.webhook.on or hook_secrets):
        yield Slip("webhook.secret", f"{gap}: {EMPTY_SECRET}", generation=3)


def _settings_by_key(variables: list[Setting], settings: Mapping[str, Setting]) -> dict[str, Setting]:
    by_key = {key: each for key, each in settings.items() if key in ALL_KEYS}
    by_key |= {
        KEYS_BY_VARIABLE[name]: each for each in variables if (name := each.variable.upper()) in KEYS_BY_VARIABLE
    }
    return {key: each for key, each in by_key.items() if not each.is_empty}


def _advice(key: str) -> str:
    if key == f"{HOOK}.secret":
        return "put it into the hook's entry in wukong.beforeSend, as `secret`"
    if key == "log.level":
        return "set WK_LOGGER_LEVEL to a number from 1 (debug) to 4 (error) instead"
    if key == _ALLOWLISTS:
        return "set WK_WHITELISTOFFOFPERSON to the opposite value instead"
    return f"set {environment_name(OUR_KEYS[key])} instead" if key in OUR_KEYS else "remove it"


def _lost_checks(values: Values, config: Config) -> Iterator[tuple[str, str]]:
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


def _opened_addresses(values: Values, config: Config) -> Iterator[tuple[str, str]]:
    """Yield v3's keys whose address is narrower than our listener's, each with the consequence and the remedy."""
    listeners = config.listeners()
    for key, ours, wanted in _wanted_addresses(values):
        if ours in listeners and _is_wider(listeners[ours], wanted):
            yield key, f"the server would listen on {listeners[ours]}; set {environment_name(ours)} instead"


def _wanted_addresses(values: Values) -> Iterator[tuple[str, str, str]]:
    """Yield v3's key, our key and the address of each listener that the values set."""
    yield from (
        (key, OUR_KEYS[key], str(raw))
        for key, raw in values.items()
        if key in OUR_KEYS and key.endswith(".listen_addr")
    )
    if "gateway.listeners" in values:
        listeners = read_tables(values["gateway.listeners"])
        for network, (ours, _, _) in LISTENER_KEYS.items():
            addresses = [str(each.get("address")) for each in listeners if each.get("network") == network]
            yield "gateway.listeners", ours, addresses[0] if addresses else "127.0.0.1:0"


def _is_wider(actual: Address, wanted_text: str) -> bool:
    """Whether a listener accepts connections that one at the wanted address would not get."""
    wanted = Address(host_from_url(wanted_text.strip()) or "0.0.0.0", 0)
    return not (actual.is_loopback or wanted.is_wildcard or actual.host == wanted.host)
