"""Backward compatibility of the interfaces that programs, scripts and dashboards use."""

import json
from typing import Any

import pytest

from tests.released.interfaces import INTERFACES, of_server
from tests.released.package import of_package

RELEASED = json.loads(INTERFACES.read_text())

MUST = "must be given"

CORRECTED: dict[str, str] = {
    "routes/GET /cluster/status/answers/200/troubles/null": "only servers before 0.3 omitted the list",
    "keys/webhook.msgNotifyEventRetryMaxCount": "it is accepted but ignored, so that no event is dropped",
}
"""Intentional differences, with their reasons."""


@pytest.fixture(scope="module")
def today(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    return of_package() | of_server(None, tmp_path_factory.mktemp("node"))


def breaking_changes(then: Any, now: Any, path: str = "") -> list[str]:
    """Return the entries that were removed or changed, or have become required."""
    if not (isinstance(then, dict) and isinstance(now, dict)):
        return [] if then == now else [f"{path}: {now}, was {then}"]
    faults = [f"{path}/{name}" for name in then if name not in now and name != MUST]
    new = {name: each for name, each in now.items() if name not in then}
    faults += [
        f"{path}/{name}: new" for name, each in new.items() if name == MUST or (isinstance(each, dict) and MUST in each)
    ]
    return faults + [
        fault for name in then if name in now for fault in breaking_changes(then[name], now[name], f"{path}/{name}")
    ]


@pytest.mark.parametrize("part", RELEASED)
def test_everything_that_was_released_is_still_there(today: dict[str, Any], part: str) -> None:
    assert [fault for fault in breaking_changes(RELEASED[part], today[part], part) if fault not in CORRECTED] == []
