"""Pytest plugin of `scripts/test`: slow files start first, so that no process ends a long run alone with one."""

import pytest

SLOW_PATHS = (
    # Files that mostly wait run beside those that only compute.
    "tests/simulation/",
    "tests/plugins/",
    "tests/test_",
    "tests/compat/",
    "tests/console/",
    "tests/cluster/test_",
    "tests/scenarios/",
    "tests/cli/",
    "tests/released/",
    "tests/webhook/",
    "tests/client/",
    "tests/gateway/",
    "tests/fronts/",
    "tests/cluster/",
    "tests/channel/",
    "tests/search/",
    "tests/api/",
)
_SHARED_SERVERS = {"deployment", "server", "cluster"}


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    # The shared servers of the scenarios use CPU time until the run ends, so their files start last.
    late_files = {
        item.path
        for item in items
        if item.nodeid.startswith("tests/scenarios/") and _SHARED_SERVERS & set(getattr(item, "fixturenames", ()))
    }

    def rank(item: pytest.Item) -> int:
        if item.path in late_files:
            return len(SLOW_PATHS) + 1
        return next((at for at, path in enumerate(SLOW_PATHS) if item.nodeid.startswith(path)), len(SLOW_PATHS))

    items.sort(key=rank)
