"""No password or secret of WuKongIM's examples works, and ignoring one opens nothing."""

import json

import pytest

from tests.api.accounts import logins
from tests.config.loading import errors_of, load
from wukong.config import config_keys, values
from wukong.config.keys import environment_name

OWN = "a-secret-that-only-this-site-has-0123456789"
PUBLIC = [
    *("pwd", "guest", "xxxxx", "secret_wukongim", "wukongim_test_secret", "a1234567", "change-me", "CHANGE-ME-NOW"),
    *("wukongim-dev-manager-secret", "local-analysis-capability-only", "demo-webhook-secret", "'change-me'"),
    *("the-same-secret-as-existing-nodes", "replace-with-a-random-64-character-secret-before-production-use!"),
]
PROTECTING = [
    key.path
    for key in config_keys()
    if key.value_type in (values.secret, values.secrets) and not key.path.startswith(("jwt.", "wukong.files.s3."))
]


@pytest.mark.parametrize("password", [*PUBLIC, "secret"])
def test_an_account_with_a_public_password_is_disabled(password):
    users = json.dumps([f"root:{password}:*", f"guest:{OWN}:[*:r]"])
    config, warnings = load(f"auth.users: {users}", WK_AUTH_MODERATORS=f"mia:{password}")
    accounts = logins(*config.auth.users, *config.auth.moderators)
    assert not any(accounts.authenticate(name, each) for name in ("root", "mia") for each in (password, ""))
    assert accounts.authenticate("guest", OWN)
    assert sum("the account is disabled" in each for each in warnings) == 2


def test_disabled_accounts_do_not_bring_back_the_default_guest():
    config, _ = load("auth.users: ['admin:pwd:*', 'guest:guest:[*:r]']")
    accounts = logins(*config.auth.users)
    assert not accounts.authenticate("guest", "guest") and not accounts.authenticate_guest("guest", "guest")


@pytest.mark.parametrize("secret", [*PUBLIC, "0123456789abcde", "a" * 20, "${THE_SECRET_OF_THE_CONSOLE}"])
def test_a_guessable_jwt_secret_is_ignored(secret):
    config, warnings = load(f"jwt.oldSecret: {json.dumps([secret, OWN])}", WK_JWT_SECRET=secret)
    assert (config.jwt.secret, config.jwt.old_secret) == ("", (OWN,))
    assert sum("can be guessed" in each for each in warnings) == 2


@pytest.mark.parametrize("path", PROTECTING)
def test_any_other_public_secret_is_an_error_that_names_its_setting(path):
    secret, variable = PUBLIC[-1], environment_name(path)
    assert f"{path}: the value is known" in "\n".join(errors_of(f"{path}: {secret}"))
    assert f"(from {variable}): the value is known" in "\n".join(errors_of("", **{variable: secret}))


def test_the_public_secret_of_a_hook_is_an_error():
    hook = "{url: 'http://127.0.0.1:9/hook', format: v3, secret: replace-with-strong-before-send-secret}"
    assert "a hook's secret is known" in "\n".join(errors_of(f"wukong.beforeSend: [{hook}]"))
