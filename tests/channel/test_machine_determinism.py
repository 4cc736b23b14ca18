"""Every process produces the same bytes from the same log, independent of its hash seed."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.channel.test_machine_batching import a_log, serial
from wukong.channel.schema.rows import encode

ROOT = Path(__file__).parents[2]


def digest() -> str:
    """Digest of all rows, replies and effects of a random log."""
    run = serial(a_log(Random(1), 300))
    found = hashlib.sha256()
    for key, value in sorted(run.rows().items()):
        found.update(key + value)
    for part in [*run.replies, *map(encode, run.effects)]:
        found.update(part)
    return found.hexdigest()


@pytest.mark.slow
def test_two_processes_with_different_hash_seeds_agree_on_every_byte() -> None:
    command = [sys.executable, "-m", "tests.channel.test_machine_determinism"]
    found = set()
    for hash_seed in ("0", "4242"):
        environ = {**os.environ, "PYTHONHASHSEED": hash_seed}
        run = subprocess.run(command, check=True, cwd=ROOT, env=environ, capture_output=True, text=True, timeout=60)
        found.add(run.stdout.strip())
    assert len(found) == 1
    assert len(found.pop()) == 64


if __name__ == "__main__":
    print(digest())
