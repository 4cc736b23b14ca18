"""The JavaScript client's quick tests in sdk/js/test, which need no server."""

import gzip
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.downloads import download_environment
from tests.support.node import check_result, run
from tests.support.skips import require_programs

ROOT = Path(__file__).parents[1]


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_quick_tests_pass() -> None:
    require_programs("node", "npm")
    check_result(
        subprocess.run(
            [ROOT / "scripts/test-js"], env=download_environment(), capture_output=True, text=True, check=False
        )
    )


def test_the_manual_states_the_sizes_of_the_client() -> None:
    package = ROOT / "sdk/js"
    stated_kb = re.findall(r"(\d+) KB", (package / "README.md").read_text())[:2]
    stated_kb += re.findall(r"(\d+) KB", (ROOT / "docs/mini-programs.md").read_text())
    sizes = [len(gzip.compress((package / name).read_bytes())) for name in ("wukong-client.js", "lib/client-source.js")]
    sizes.append(sum(each.stat().st_size for each in (package / "lib/wechat").iterdir()))
    assert [int(each) * 1000 for each in stated_kb] == pytest.approx(sizes, rel=0.05)


@pytest.mark.slow
@pytest.mark.parametrize("reporter", ["tap", "spec"])
def test_a_failure_begins_with_the_names_of_the_failed_tests(tmp_path: Path, reporter: str) -> None:
    (tmp_path / "some.mjs").write_text("""
        import { test } from "node:test";
        test("one fails", () => Promise.reject(new Error()));
        test("two passes", () => {});
        test("three fails (forwarded)", () => Promise.reject(new Error()));
    """)
    with pytest.raises(pytest.fail.Exception, match=r"^one fails; three fails \(forwarded\)\n"):
        run(tmp_path, "node", f"--test-reporter={reporter}", "some.mjs")
