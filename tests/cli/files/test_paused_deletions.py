"""Output of the commands while a clone uses the file store. tests/scenarios/files/test_clone.py has real clones."""

import msgspec
import pytest

from tests.cli.conftest import RunWukong
from tests.cli.test_retention import FORGOTTEN, IS_BOT
from tests.support.fake_server import FakeServer, in_thread
from wukong.api.files.holder import _CONFLICT
from wukong.cli.files.server import FileStatus

CONFLICT = _CONFLICT.format(place="/files", node=1001)
STATUS = FileStatus("directory", "/files", "", "unreachable", CONFLICT, "", "0", {}, 0, conflict=CONFLICT)
ROUTES = {
    "/file/status": (200, msgspec.to_builtins(STATUS)),
    "/file/delete": (503, {"status": 503, "msg": CONFLICT}),
    "/erase": (200, {"erased": 2, "cursor": ""}),
    "/user/forget": FORGOTTEN,
    "/user/erase": IS_BOT,
}


@pytest.mark.parametrize("options", [(), ("--forget",)])
def test_erase_warns_that_the_deletion_of_files_is_paused(wukong: RunWukong, options: tuple[str, ...]) -> None:
    with in_thread(FakeServer(ROUTES)) as api:
        result = wukong("erase", "ann", "--yes", *options, "--api", api.url)
    assert (result.exit_code, f"their deletion is paused: {CONFLICT}" in result.stderr) == (0, True)


@pytest.mark.parametrize("status", [401, 503])
def test_erase_succeeds_if_it_cannot_read_the_status_of_the_files(wukong: RunWukong, status: int) -> None:
    with in_thread(FakeServer(ROUTES | {"/file/status": (status, {"status": status, "msg": "no"})})) as api:
        result = wukong("erase", "ann", "--yes", "--api", api.url)
    assert (result.exit_code, result.stderr) == (0, "")


def test_delete_gives_only_the_advice_for_a_clone(wukong: RunWukong) -> None:
    with in_thread(FakeServer(ROUTES)) as api:
        result = wukong("files", "delete", "wkfile" + "0" * 36, "--yes", "--api", api.url)
    assert (result.exit_code, result.stderr.endswith(f"{CONFLICT}\n")) == (3, True)
