"""Random accidents around backups. A restore has all that was saved, or refuses if there are two histories.

A seed draws the site and the steps, but not their timing. SEEDS=1-20 or SEEDS=3,8 runs other seeds, and -s shows their
steps. WITHOUT=purge,power_cut skips events.
"""

import os
import random
import sys
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.scenarios.recovery.accidents.site import Site
from tests.scenarios.recovery.accidents.steps import EVENTS, Step, begin, damaged_database, play_round
from tests.support.released import released_program
from tests.support.second_user import public_folder
from tests.support.seeds import seeds
from tests.support.server import ROOT

pytestmark = [pytest.mark.timeout(1200), pytest.mark.skipif(sys.platform != "linux", reason="the job is for Linux")]
# Seed 7 has three nodes and a bucket, and begins with 0.8.
SEEDS = seeds([7])
WITHOUT = os.environ.get("WITHOUT", "").split(",")


class Plan(NamedTuple):
    """first_version: the release with which the site begins; empty for today's version."""

    seed: int
    node_count: int
    has_bucket: bool
    first_version: str
    events: list[Step]


def draw_plan(seed: int) -> object:
    rng = random.Random(f"plan {seed}")
    site = rng.choice((1, 3)), rng.random() < 0.5, rng.choice(("0.7", "0.8", "", ""))
    plan = Plan(seed, *site, [each for each in rng.sample(EVENTS, len(EVENTS)) if each.__name__ not in WITHOUT])
    marker = pytest.mark.cluster if plan.node_count > 1 else pytest.mark.slow
    return pytest.param(plan, marks=(marker, pytest.mark.long), id=str(seed))


@pytest.mark.parametrize("plan", [draw_plan(seed) for seed in SEEDS])
def test_a_restore_has_all_that_was_saved_and_the_job_deletes_only_what_is_replaced(
    tmp_path: Path, plan: Plan, request: pytest.FixtureRequest
) -> None:
    seaweed = request.getfixturevalue("seaweed") if plan.has_bucket else None
    print(f"\nseed {plan.seed}: nodes {plan.node_count}, bucket {plan.has_bucket}, first version {plan.first_version}")
    with public_folder(tmp_path) as folder, closing(Site(folder, plan.seed, plan.node_count, seaweed)) as site:
        begin(site, released_program(plan.first_version) if plan.first_version else ROOT)
        for event in plan.events:
            print(f"seed {plan.seed}: {event.__name__}")
            play_round(site, event)


def test_a_single_server_with_a_damaged_database_loses_nothing(backed_up_site: Site) -> None:
    """The usual seed has three nodes, for which this event takes another course."""
    play_round(backed_up_site, damaged_database)
