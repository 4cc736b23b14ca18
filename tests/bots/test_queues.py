"""The questions that wait for one bot."""

from wukong.bots.queues import BotQueues
from wukong.channel.schema.ids import ChannelId


def test_an_attempt_may_end_after_its_slot_has_moved_to_another_leader():
    bot = BotQueues("helper", 1)
    queue = bot.add(0, ChannelId(2, "team"), 1)
    bot.discard_slot(0)
    bot.finish(queue)
    assert (bot.waiting_count, bot.queues) == (0, {})
