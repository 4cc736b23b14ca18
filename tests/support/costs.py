"""The markers by which `scripts/test` and CI choose tests, and the check that keeps them true.

slow        starts a server or a browser, needs another program, uses Hypothesis, or takes over about 0.1 s with all its
            cases. `scripts/test` leaves it out. A longer test may stay quick if it catches bugs that no other quick
            test catches, and a cheap test of a safety rule always stays quick (docs/design/testing.md)
cluster     starts the processes of a cluster. It is slow too, and CI runs it with lagging followers
smoke       is slow, but `scripts/test` runs it, because it shows the main job or a safety rule from end to end
long        is slow, and `.ci/run --short` omits it. groups.py already omits the tests that have a browser or an S3
            store among their fixtures, but a test that gets one in another way needs this marker
exhaustive  is slow, and `.ci/run` omits it, because it checks the tests or benchmarks themselves.
            `scripts/test all` runs it

tests/released/conftest.py adds `long` to the cases for releases other than 0.1, 0.9 and the newest.
A fixture passes a marker on to its tests by requesting `starts_server` or `starts_cluster`.
In the folders that quick.py lists, `scripts/test` loads only the files that have a smoke test.
"""

from collections.abc import Set

MARKERS_OF_FIXTURES = {"browser": "slow", "starts_server": "slow", "starts_cluster": "cluster"}

present_markers: Set[str] | None = None
"""The markers of the running test. None outside pytest, as in a benchmark."""


def is_marked(name: str) -> bool:
    """Whether the running test has a marker. True outside pytest."""
    return present_markers is None or name in present_markers


def require_marker(name: str) -> None:
    """Fail the running test unless it has a marker."""
    assert is_marked(name), f"add @pytest.mark.{name}: see tests/support/costs.py"
