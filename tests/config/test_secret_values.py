"""Secrets stay out of errors, warnings and shown settings, also where they are not in a setting for secrets."""

import pytest

from tests.config.loading import load
from wukong.config import masked_settings
from wukong.errors import ConfigError

KEY = r'"-----BEGIN PRIVATE KEY-----\nHIDDEN\n-----END PRIVATE KEY-----"'


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ("plugin.install: [http://u:HIDDEN@h/a.wkp]", "plugin.install: http://***@h/a.wkp cannot be installed"),
        ("plugin.install: ['http://h/a.wkp?key=HIDDEN#sha256=ab']", "http://h/a.wkp?***#sha256=ab"),
        (f"wssConfig.keyFile: {KEY}", "'wssConfig.keyFile': '***'"),
        (f"wssAddr: wss://127.0.0.1:0\nwssConfig: {{certFile: a, keyFile: {KEY}}}", "keyFile: is the content of a PEM"),
        (f"wukong.tokenPublicKey: {KEY}", "tokenPublicKey: is the content of a PEM file"),
        ("cluster: {secret:HIDDEN}", "cluster.secret:***: unknown key"),
        ("wukong.beforeSend: [{url:http://u:HIDDEN@h/}]", "wukong.beforeSend[1].url:***: is unknown"),
        ("webhook.httpAddr: http://u:HIDDEN/1@h/", "webhook.httpAddr: has an invalid host or port"),
    ],
)
def test_a_misplaced_secret_is_not_shown(content: str, expected: str) -> None:
    try:
        config, warnings = load(content)
        output = str([masked_settings(config), warnings])
    except ConfigError as error:
        output = str([error.errors, error.warnings])
    assert "HIDDEN" not in output
    assert expected in output
