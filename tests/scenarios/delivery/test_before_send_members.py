"""The scenarios of joining and leaving, repeated with a pre-send hook."""

import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.scenarios.conftest import Deployment, check_audit
from tests.scenarios.delivery.test_adding_members import (  # noqa: F401 -- these are the tests
    test_a_member_added_just_before_the_message_gets_it,
    test_members_added_one_by_one_get_all_later_messages,
    test_parallel_adds_to_a_busy_channel_store_every_member_exactly_once,
)
from tests.scenarios.delivery.test_leaving_members import (  # noqa: F401
    test_a_member_who_is_removed_and_added_again_gets_later_messages,
    test_a_reset_while_messages_flow_never_empties_the_channel,
)
from tests.support.server import ROOT, ServerProcess, free_ports


@pytest.fixture(scope="module")
def checked_server(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    (port,) = free_ports(1)
    entry = {"url": f"http://127.0.0.1:{port}/", "from": "all", "timeout": "10s", "onFailure": "refuse"}
    process = ServerProcess(tmp_path_factory.mktemp("checked"), {"wukong": {"beforeSend": [entry]}})
    command = [sys.executable, "-u", "examples/check.py", "--words", "darn", "--port", str(port)]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as back_end:
        assert back_end.stdout is not None
        back_end.stdout.readline()
        process.start()
        yield process
        check_audit(process)
        assert process.stop() == 0, process.log_tail()
        assert process.complaints() == []
        back_end.terminate()


@pytest.fixture
def deployment(checked_server: ServerProcess) -> Deployment:
    return Deployment([checked_server])
