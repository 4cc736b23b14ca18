"""Keeps the passwords and secrets of WuKongIM's sample files, defaults and documentation from working.

A setting whose absence only closes something is ignored, so that the samples still start. Any other is an error,
because the server would be more open without it.
"""

import re
from collections.abc import Mapping
from typing import Final, cast

from wukong.config import values as value_types
from wukong.config.keys import config_keys
from wukong.config.pre_send_hooks import PreSendHookConfig
from wukong.config.slips import is_placeholder
from wukong.config.sources import Setting
from wukong.config.values import Account
from wukong.limits import MIN_CLUSTER_SECRET_CHARS

_PUBLIC: Final = re.compile(
    r"""pwd | guest | x{3,6} | secret_wukongim | wukongim_test_secret
    # WuKongIM v3
    | a1234567 | aa12345678 | admin123 | wukongim-dev-manager-secret | (demo-webhook|join|jwt|test|worker)-secret
    | local-(analysis|bench|smoke|worker)-.+ | the-same-secret-as-existing-nodes | 与现有节点相同的密钥
    | change[-_]?me([-_].*)? | replace-(with|this|local)-.+ | <dev-only-secret> | <password>""",
    re.VERBOSE | re.IGNORECASE,
)
_CAUSE: Final = "is known from WuKongIM's examples"
_ADVICE: Final = "one from `wukong cluster secret`"


def screen_secrets(
    values: dict[str, object], settings: Mapping[str, Setting], errors: list[str], warnings: list[str]
) -> None:
    """Disable accounts with public passwords, drop guessable JWT secrets, and add an error for other public secrets."""
    for key in config_keys():
        # The keys of a bucket open nothing on this server.
        if not (value := values.get(key.path)) or key.path.startswith("wukong.files.s3."):
            continue
        where = settings.get(key.path.lower(), key.path)
        items = value if isinstance(value, tuple) else (value,)
        if key.value_type in (value_types.accounts, value_types.moderators):
            accounts = cast("tuple[Account, ...]", items)
            public = [each for each in accounts if _is_public(each.password) or each.password == "secret"]
            values[key.path] = tuple(each._replace(password="") if each in public else each for each in accounts)
            warnings += [
                f"{where}: the password of {each.username} {_CAUSE}, so the account is disabled; choose another one"
                for each in public
            ]
        elif key.path in ("jwt.secret", "jwt.oldSecret"):
            if (kept := tuple(each for each in items if not _is_guessable(each))) != items:
                values[key.path] = kept if isinstance(value, tuple) else ""
                warnings.append(f"{where}: is ignored, because it can be guessed; remove it, or set {_ADVICE}")
        elif key.value_type in (value_types.secret, value_types.secrets) and any(map(_is_public, items)):
            errors.append(f"{where}: the value {_CAUSE}, so it protects nothing; replace it with {_ADVICE}")
        elif any(isinstance(each, PreSendHookConfig) and _is_public(each.v3_secret) for each in items):
            errors.append(f"{where}: a hook's secret {_CAUSE}, so it protects nothing; replace it with {_ADVICE}")


def _is_public(secret: str) -> bool:
    # Env files keep quotation marks in their values.
    return bool(_PUBLIC.fullmatch(secret.strip().strip("\"'")))


def _is_guessable(secret: str) -> bool:
    """Whether a JWT secret can be found by trying values against one login's token, which no throttle slows down."""
    is_monotonous = len(set(secret)) < 4 and len(secret) < 2 * MIN_CLUSTER_SECRET_CHARS
    return len(secret) < MIN_CLUSTER_SECRET_CHARS or is_monotonous or _is_public(secret) or is_placeholder(secret)
