from collections.abc import Iterator

import pytest

from tests.cli.conftest import RunWukong
from tests.cli.files.site import Site, contents_of


@pytest.fixture(scope="module")
def shared_site(starts_server: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Site(tmp_path_factory.mktemp("site")).running() as site:
        yield site


@pytest.fixture
def site(shared_site: Site) -> Iterator[Site]:
    """A server that owns its store, and has no files."""
    owner = (shared_site.store / "owner").read_bytes()
    yield shared_site
    (shared_site.store / "owner").write_bytes(owner)

    async def delete_all(admin) -> None:
        for file in (await admin.ask_object("GET", "/file/list"))["files"]:
            await admin.delete_file(file["id"])

    shared_site.call(delete_all)
    for name in contents_of(shared_site.store):
        next(shared_site.store.rglob(name)).unlink()


@pytest.fixture
def on_site(site: Site, wukong: RunWukong, monkeypatch: pytest.MonkeyPatch) -> RunWukong:
    monkeypatch.setenv("WUKONG_API", site.http_url)
    monkeypatch.setenv("WUKONG_TCP", f"127.0.0.1:{site.tcp_port}")
    return wukong
