"""Reserved disk space, and warning levels."""

import pytest

from wukong.limits import GIB, MIB
from wukong.store.disk_usage import DiskLevel, DiskUsage, disk_level, reserve_bytes_for, write_buffer_bytes_for


@pytest.mark.parametrize(
    ("total", "wanted", "reserve"),
    [
        (1000 * GIB, None, GIB),
        (10 * GIB, None, GIB // 2),
        (10 * GIB, 3 * GIB, 3 * GIB),
        (GIB, MIB, 48 * MIB),
        (200 * MIB, None, 20 * MIB),
        (60 * MIB, MIB, 15 * MIB),
    ],
)
def test_the_reserve_is_the_configured_one_but_enough_for_the_store_and_the_log(
    total: int, wanted: int | None, reserve: int
) -> None:
    assert reserve_bytes_for(total, wanted) == reserve


@pytest.mark.parametrize("total", [512 * MIB, GIB, 15 * GIB, 100 * GIB])
def test_the_default_reserve_is_enough_for_the_store(total: int) -> None:
    assert reserve_bytes_for(total, None) == min(GIB, total // 20)
    assert write_buffer_bytes_for(total) <= 32 * MIB


def test_each_level_ends_at_twice_the_free_space_at_which_it_begins() -> None:
    level, levels = DiskLevel.OK, []
    for free in (50, 11, 9, 4, 3, 1, 3, 4, 7, 8, 19, 20):
        level = disk_level(DiskUsage(free * GIB, 100 * GIB), 4 * GIB, level)
        levels.append(int(level))
    assert levels == [0, 0, 1, 1, 2, 3, 3, 2, 2, 1, 1, 0]
    assert disk_level(DiskUsage(11 * GIB, 100 * GIB, 8 * GIB), 4 * GIB) == DiskLevel.FULL, (
        "space that the store is about to use does not count as free"
    )
