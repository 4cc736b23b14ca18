"""Removes passwords, tokens and secrets from the output and the support archive of `wukong doctor`. Pure.

Known secrets are replaced everywhere. In texts of unknown origin, everything that looks like a secret is replaced too.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from wukong.channel.messages.files.ids import ID_PATTERN, TOKEN_PATTERN
from wukong.config import MASK, Account, Config, config_keys
from wukong.config.pre_send_hooks import PreSendHookConfig
from wukong.config.values import split_user_info

SHORT_CHARS: Final = 6
"""Shorter secrets are replaced only as whole words: "a" is part of every text."""

_LOOKS_SECRET: Final = (
    # user:password@ of a URL, also with a slash in the password
    (re.compile(r"(://)(?:[^/\s:\[]+:(?!\d+/)[^\s\"]+|[^/\s]+)@"), rf"\1{MASK}@"),
    # a JWT
    (re.compile(r"\beyJ[\w-]+\.[\w-]+\.[\w-]+"), MASK),
    (re.compile(r"(?i)\b(bearer\s+)\S+"), rf"\1{MASK}"),
    # the addresses with which a file is downloaded or uploaded, as a proxy logs them
    (re.compile(rf"{ID_PATTERN}[^\s\"']*|(?<=/upload/){TOKEN_PATTERN}"), MASK),
    # the console's login link, which a server without managerToken logs at its start
    (re.compile(r"(#login=)[\w-]+"), rf"\1{MASK}"),
    # token=..., "password": "..."
    (
        re.compile(
            r"""(?ix)
            ([\w.-]*(?:token|secret|passw(?:or)?d|authorization|(?:api|access)[_-]?key(?:[_-]?id)?|signature|credential)["']?\s*[:=]\s*)
            ("(?:[^"\\]|\\.)*"|'[^']*'|[^\s,;&]+)
            """
        ),
        rf"\1{MASK}",
    ),
)


def config_secrets(config: Config) -> set[str]:
    """Return the values of a configuration that `wukong doctor` must mask, including passwords in URLs."""
    values = (key.value_of(config) for key in config_keys() if key.value_type.sensitive)
    return _secrets_in(tuple(filter(None, values)))


def environment_secrets(environ: Mapping[str, str]) -> set[str]:
    """Return the secrets in WK_, WUKONG_ and AWS_ variables, which are masked even without a valid configuration."""
    secret_names = re.compile(r"^(WK|WUKONG|AWS)_.*(TOKEN|SECRET|PASSWORD|ACCESS_?KEY(_?ID)?)$")
    secrets = {value for name, value in environ.items() if secret_names.match(name) and value}
    for name, value in environ.items():
        if name.startswith("WK_") and "://" in value:
            secrets |= url_secrets(value)
        elif name in ("WK_AUTH_USERS", "WK_AUTH_MODERATORS"):
            secrets |= {part.split(":")[1] for part in value.split() if ":" in part}
    return secrets


def _secrets_in(value: object) -> set[str]:
    if isinstance(value, Account):
        return {value.password}
    if isinstance(value, PreSendHookConfig):
        return _secrets_in(value.url) | ({value.v3_secret} - {""})
    if isinstance(value, tuple):
        return set().union(*map(_secrets_in, value))
    text = str(value)
    return url_secrets(text) if "://" in text else {text}


def url_secrets(url: str) -> set[str]:
    """Return the parts of a URL that may be secret: its user information and its query."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return {url}
    # Masking a short value, as in ?v=1, would also mask that number in addresses and metrics.
    query_values = (value for _, value in parse_qsl(parts.query) if len(value) >= SHORT_CHARS)
    user_info = split_user_info(url)[1]
    passwords = (parts.password or "", user_info.partition(":")[2])
    return {*passwords, user_info, parts.query, *query_values} - {""}


class Redactor:
    """Replaces secrets in texts and JSON values."""

    def __init__(self, secrets: Iterable[str]) -> None:
        spellings = {form for secret in secrets if secret for form in (secret, quote(secret, safe=""), unquote(secret))}
        # Longest first, because one secret may be part of another.
        sorted_secrets = sorted(spellings, key=lambda secret: (-len(secret), secret))
        patterns = [
            re.escape(secret) if len(secret) >= SHORT_CHARS else rf"(?<!\w){re.escape(secret)}(?!\w)"
            for secret in sorted_secrets
        ]
        self._pattern = re.compile("|".join(patterns)) if patterns else None

    def redact(self, text: str) -> str:
        """Replace all known secrets in a text."""
        return text if self._pattern is None else self._pattern.sub(MASK, text)

    def redact_log(self, text: str) -> str:
        """Mask the known secrets in a log's text, and everything that looks like a token or password."""
        for pattern, replacement in _LOOKS_SECRET:
            text = pattern.sub(replacement, text)
        return self.redact(text)

    def redact_value(self, value: Any) -> Any:  # any: JSON in, JSON out
        """Replace known secrets in all texts of a JSON value.

        Do this before encoding: JSON escapes quotes and backslashes, which would hide a secret.
        """
        if isinstance(value, str):
            return self.redact(value)
        if isinstance(value, Mapping):
            return {self.redact(str(key)): self.redact_value(item) for key, item in value.items()}
        if isinstance(value, list | tuple):
            return [self.redact_value(item) for item in value]
        return value
