"""Which servers call the bots of data that has required tokens."""

import pytest

from tests.support.memory_store import MemoryStore
from wukong.app.rehearsal import is_rehearsal
from wukong.channel.schema.rows import Settings
from wukong.channel.state import State
from wukong.config import load_config
from wukong.store.overlay import Overlay


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, True),
        ({"WK_TOKENAUTHON": "true"}, False),
        ({"WK_MANAGERTOKEN": "m" * 40}, False),
        ({"WK_WUKONG_TOKENSECRET": "s" * 40}, False),
        ({"WK_WUKONG_TRUSTEDPROXIES": "127.0.0.1"}, False),
    ],
)
def test_only_a_server_that_asks_for_no_token_is_a_rehearsal(tmp_path, variables, expected):
    config, _ = load_config(None, {"WK_DATADIR": str(tmp_path), **variables}, local_defaults=True)
    state = State(0, Overlay(MemoryStore()).view(b"s"))
    state.settings = Settings(token_auth_on=True)
    assert is_rehearsal(config, state) == expected
