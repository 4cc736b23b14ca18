from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.scenarios.recovery.accidents.site import Site
from tests.support.second_user import public_folder


@pytest.fixture
def backed_up_site(starts_server: None, tmp_path: Path) -> Iterator[Site]:
    """A single server whose job has copied two full backups to a restic repository."""
    with public_folder(tmp_path) as folder, closing(Site(folder, 1, 1, None)) as site:
        site.cluster.start()
        site.cluster.send("red", "ann", "a photo", b"", b"its bytes")
        site.back_up_by_hand()
        site.job(is_daily=True)
        yield site
