"""The scan for a user's content finds every channel that has some, in data of every log format and release."""

import shutil
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from tests.channel.environment import ChannelEnvironment
from tests.channel.steps import UIDS, keep_format, random_steps
from tests.released.write import DATA
from wukong.channel.authors import CONTENT_KINDS, REACTION_KIND, channels_with_content
from wukong.channel.messages.messages import messages_between
from wukong.channel.messages.reactions import reacted_seqs
from wukong.channel.messages.streams import loose_streams
from wukong.channel.queries import channel_heads
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.store.generations import Generations
from wukong.store.overlay import Overlay
from wukong.store.rocks import RocksStore

ALL = 1 << 40


def visit_every_channel(state: State) -> dict[str, set[bytes]]:
    """The key parts of the channels with each user's content. It reads every message, and no LAST_SENT_SEQ row."""
    found = defaultdict(set)
    for channel, _ in channel_heads(state, limit=ALL)[0]:
        part = channel_part(channel)
        for is_cmd in (False, True):
            for message in messages_between(state, part, is_cmd=is_cmd, first=1, last=ALL, limit=ALL):
                found[message.from_uid].add(part)
        for uid in UIDS:
            if any(read(state, part, uid, start=b"", limit=ALL)[0] for read in (loose_streams, reacted_seqs)):
                found[uid].add(part)
    return found


def scan(state: State, uid: str, limit: int = ALL, limit_bytes: int = ALL) -> set[bytes]:
    found: set[bytes] = set()
    for kind in (*CONTENT_KINDS, REACTION_KIND):
        start = b""
        while True:
            parts, start = channels_with_content(state, kind, uid, start=start, limit=limit, limit_bytes=limit_bytes)
            found |= parts
            if not start:
                break
    return found


@pytest.mark.slow
@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("log_format", list(reversed(range(1, NEWEST_FORMAT + 1))))
def test_the_scan_finds_all_content_after_random_commands(log_format: int) -> None:
    """The commands include imports, restores, retention, forgetting and deletions of channels."""
    print("seed", log_format)
    random, environment, checked_count = Random(log_format), ChannelEnvironment(head_limit=4096), 0
    steps = keep_format(random_steps(random, 1_000), log_format)
    for at in range(0, len(steps), 100):
        environment.run(steps[at : at + 100])
        for uid, parts in visit_every_channel(environment.state).items():
            assert parts <= scan(environment.state, uid), uid
            assert parts <= scan(environment.state, uid, random.randint(1, 8), random.choice((1, 100, ALL))), uid
            checked_count += len(parts)
        assert not scan(environment.state, "stranger")
    assert checked_count > 50


@pytest.mark.slow
@pytest.mark.parametrize("version", DATA)
def test_the_scan_finds_all_messages_that_a_released_version_has_stored(version: str, tmp_path: Path) -> None:
    checked_count = 0
    with closing(RocksStore(shutil.copytree(DATA[version] / "store", tmp_path / "store"))) as store:
        for slot in range(16):
            state = State(slot, Overlay(store).view(Generations(store).prefix(slot)))
            for uid, parts in visit_every_channel(state).items():
                assert parts <= scan(state, uid), uid
                checked_count += len(parts)
    assert checked_count
