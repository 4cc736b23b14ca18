"""The default of tokenAuthOn: only a local server needs no tokens."""

import pytest

from tests.config.loading import BARE, errors_of, load, without_file
from wukong.config.changed_defaults import Site, forecast_changes

LOCAL = "addr: 127.0.0.1:1\nwsAddr: 127.0.0.1:2\ncluster.addr: 127.0.0.1:3\n"
SECRET = "s" * 32
SITES = [
    {"WK_WSADDR": "[::]:2"},
    {"WK_ADDR": "10.0.0.1:1"},
    {"WK_EXTERNAL_WSADDR": "wss://im.example.com/ws"},
    {"WK_EXTERNAL_IP": "203.0.113.1"},
    {"WK_WUKONG_TRUSTEDPROXIES": "127.0.0.1"},
    {"WK_WUKONG_TOKENSECRET": SECRET},
    {"WK_CLUSTER_SECRET": SECRET, "WK_CLUSTER_ADDR": "0.0.0.0:3"},
]


@pytest.mark.parametrize("variables", SITES, ids=str)
def test_a_site_requires_tokens_unless_it_says_false(variables):
    assert without_file(**variables).token_auth_on
    for line in ("", "tokenAuthOn:", "tokenAuthOn: yes", "tokenAuth: false"):
        config, _ = load(LOCAL + line, BARE, **variables)
        assert config.token_auth_on and not config.states("tokenAuthOn")
        assert any(each.startswith("tokenAuthOn: is now true") for each in forecast_changes(Site(config)))
    config, _ = load(LOCAL + "stress: true\ntokenAuthOn: false", BARE, **variables)
    assert not config.token_auth_on and not config.is_local_only
    assert not any(each.startswith("tokenAuthOn") for each in forecast_changes(Site(config)))


@pytest.mark.parametrize("line", ["", "tokenAuthOn: true"])
def test_stress_alone_does_not_open_a_site(line):
    [error] = errors_of(f"stress: true\n{line}", BARE)
    assert error.startswith("stress: ") and "tokenAuthOn: false" in error


def test_a_local_server_needs_no_tokens():
    container = {"WK_HTTPADDR": "0.0.0.0:5001", "WUKONG_PUBLISHED_ON": "127.0.0.1"}
    assert without_file().is_local_only and without_file(**container).is_local_only
    assert load(LOCAL, BARE)[0].is_local_only
    assert without_file(**container | {"WUKONG_PUBLISHED_ON": "0.0.0.0"}).token_auth_on
