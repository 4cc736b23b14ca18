"""Table of bots: set in slot 0, copied to every slot."""

import pytest

from tests.channel.slot import Slot
from wukong.channel.commands import OP_ADD, OP_CLEAR, OP_REMOVE, OP_SET, BindBot
from wukong.channel.integrations.bots import all_bots, find_bot
from wukong.limits import MAX_BOT_PLUGINS, MAX_BOTS

URL = "http://10.0.0.5/answer"


def test_a_url_replaces_plugins_and_a_plugin_replaces_the_url() -> None:
    slot = Slot()
    for plugin in ("one", "two"):
        slot.do(BindBot("helper", OP_ADD, plugin=plugin))
    assert [each.number for each in all_bots(slot.state)["helper"].plugins] == ["one", "two"]
    slot.do(BindBot("helper", OP_SET, url=URL, is_whole=True))
    bot = all_bots(slot.state)["helper"]
    assert (bot.url, bot.is_whole, bot.plugins) == (URL, True, [])
    slot.do(BindBot("helper", OP_ADD, plugin="one"))
    assert (all_bots(slot.state)["helper"].url, len(all_bots(slot.state)["helper"].plugins)) == ("", 1)
    slot.do(BindBot("helper", OP_REMOVE, plugin="one"))
    assert all_bots(slot.state) == {}


def test_every_slot_has_a_copy_also_after_a_restart() -> None:
    slot = Slot()
    slot.do(BindBot("helper", OP_SET, url=URL))
    assert slot.state.bots == set(), "before the copy has come"
    slot.deliver()
    slot.restart()
    assert slot.state.bots == {"helper"}
    assert find_bot(slot.state, "helper") == all_bots(slot.state)["helper"]
    slot.do(BindBot("helper", OP_CLEAR))
    slot.deliver()
    slot.restart()
    assert slot.state.bots == set() and find_bot(slot.state, "helper") is None


@pytest.mark.slow
def test_bots_and_plugins_per_bot_are_limited() -> None:
    slot = Slot()
    for number in range(MAX_BOTS):
        assert slot.do(BindBot(f"bot{number}", OP_SET, url=URL)).reason == 1
    assert slot.do(BindBot("another", OP_SET, url=URL)).reason == 15
    assert slot.do(BindBot("bot1", OP_SET, url=URL)).reason == 1, "which is there already"
    for number in range(MAX_BOT_PLUGINS):
        assert slot.do(BindBot("bot1", OP_ADD, plugin=f"p{number}")).reason == 1
    assert slot.do(BindBot("bot1", OP_ADD, plugin="another")).reason == 15
    assert len(all_bots(slot.state)["bot1"].plugins) == MAX_BOT_PLUGINS
