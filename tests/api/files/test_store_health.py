"""The probe and the failed uploads in a node's status."""

import asyncio
import errno
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from msgspec.structs import replace

from tests.api.files.site import DATA, Site, running_site
from tests.support.odd_bucket import OddBucket, ranged, running_odd_bucket
from tests.support.waiting import until
from wukong.api.files import store_health, transfer_history
from wukong.files import probe
from wukong.files.owner import read_owner, write_owner
from wukong.util.tasks import cancel_and_wait


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(probe, "RETRY_DELAY_S", 0)
    monkeypatch.setattr(store_health, "RETRY_S", 0.002)


@pytest.fixture
async def bucket() -> AsyncIterator[OddBucket]:
    async with running_odd_bucket() as running:
        yield running


@pytest.fixture
async def on_bucket(bucket: OddBucket, tmp_path) -> AsyncIterator[Site]:
    async with running_site(tmp_path, s3=bucket.config()) as running:
        yield running


@asynccontextmanager
async def watching(site: Site) -> AsyncIterator[None]:
    task = asyncio.create_task(site.files.health.run())
    try:
        yield
    finally:
        await cancel_and_wait([task])


async def status(site: Site, query: str = "?probe=1") -> dict:
    return await site.api.get(f"/file/status{query}")


async def try_uploads(site: Site, count: int = 3, body=lambda: DATA) -> set[int]:
    return {(await site.request("PUT", (await site.reserve())["uploadUrl"], data=body())).status for _ in range(count)}


def count_probes(bucket: OddBucket) -> int:
    return sum(each.startswith("PUT probes/node") for each in bucket.requests)


def is_gauge_failing(site: Site) -> bool:
    return next(each for each in site.sweeper.metrics() if each.name == "wukong_file_store_failing").read()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "step", "text"),
    [
        ({"denied": "PUT|DELETE"}, "write", "cannot write a test file or delete a test file: s3://chat-files at"),
        ({"denied": "GET probes"}, "read", "access is denied"),
        ({"ignored": "PUT"}, "read", "cannot find a file that was just written"),
        ({"send_range": lambda data, a, b: ranged(data, a, b, body=data[: b - a + 1])}, "range", "different bytes"),
        ({"denied": "LIST"}, "list", "access is denied"),
        ({"list_names": lambda names, after: []}, "list", "does not list"),
        ({"denied": "DELETE"}, "delete", "access is denied"),
        ({"ignored": "DELETE"}, "delete", "keeps the object"),
    ],
)
async def test_the_step_that_fails_is_named_until_the_store_works_again(bucket, on_bucket, fault, step, text) -> None:
    healthy = dict(vars(bucket))
    vars(bucket).update(fault)
    for query in ("?probe=1", "?probe=1", ""):
        found = await status(on_bucket, query)
        assert (found["problem"], found["probe"]["failed_step"]) == ("unreachable", step)
        assert text in found["detail"]
    assert is_gauge_failing(on_bucket)
    assert len(bucket.contents) == 1 + (step == "delete")
    assert ("delete a test file" in on_bucket.sweeper.obstacle) == (step in ("write", "delete"))
    vars(bucket).update(healthy)
    assert await on_bucket.store.list_files("", 9) == []
    async with watching(on_bucket):
        await until(lambda: not is_gauge_failing(on_bucket))
    assert list(bucket.contents) == ["owner"]


async def test_a_read_only_directory_names_the_setting_of_systemd(site: Site, monkeypatch) -> None:
    def refuse(*_):
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    assert (await status(site))["probe"] == {"failed_step": "", "versions": "", "warning": ""}
    monkeypatch.setattr(site.store, "_create", refuse)
    assert "add the directory to ReadWritePaths" in (await status(site))["detail"]


@pytest.mark.slow
@pytest.mark.parametrize("change", [{"installation": "other"}, {"epoch": 7}, {"state": "moving"}, {"state": "moved"}])
async def test_only_the_owner_writes_a_probe(bucket: OddBucket, on_bucket: Site, change: dict) -> None:
    await write_owner(on_bucket.store, replace(await read_owner(on_bucket.store), **change))
    bucket.requests.clear()
    await on_bucket.files.health.request_probe()
    assert "probe" not in await status(on_bucket)
    assert set(bucket.requests) == {"GET owner"}


async def test_polling_finds_a_bad_store_but_adds_no_versions(bucket: OddBucket, on_bucket: Site, monkeypatch) -> None:
    for _ in range(3):
        assert (await status(on_bucket, ""))["problem"] == ""
    assert count_probes(bucket) == 1
    monkeypatch.setattr(store_health, "FRESH_S", 0)
    bucket.denied = "PUT"
    assert (await status(on_bucket, ""))["problem"] == "unreachable"
    bucket.denied = ""
    bucket.keep_versions()
    bucket.requests.clear()
    for _ in range(3):
        found = await status(on_bucket, "")
        assert (found["problem"], found["probe"]["versions"]) == ("", "kept")
    assert "lifecycle rule" in found["probe"]["warning"]
    assert count_probes(bucket) == 1


@pytest.mark.slow
async def test_the_pause_between_failing_probes_grows_if_they_leave_versions(bucket, on_bucket, monkeypatch) -> None:
    monkeypatch.setattr(store_health, "FRESH_S", 0)
    bucket.keep_versions()
    bucket.denied = "LIST"
    started_s = asyncio.get_running_loop().time()
    async with watching(on_bucket):
        await until(lambda: count_probes(bucket) >= 9)
    assert asyncio.get_running_loop().time() - started_s > store_health.RETRY_S * 2**8


async def test_uploads_that_keep_failing_are_a_problem_although_the_probe_passes(bucket, on_bucket, monkeypatch):
    bucket.denied = "PUT .*wkfile"
    assert await try_uploads(on_bucket, 2) == {409}
    assert (await status(on_bucket))["problem"] == ""
    await try_uploads(on_bucket, 1)
    found = await status(on_bucket)
    assert (found["probe"]["failed_step"], is_gauge_failing(on_bucket)) == ("upload", True)
    assert "the last 3 uploads have failed: s3://chat-files" in found["detail"]
    with monkeypatch.context() as later:
        later.setattr(store_health, "FAILING_S", 0)
        assert not is_gauge_failing(on_bucket)
    bucket.denied = ""
    await on_bucket.upload()
    assert not is_gauge_failing(on_bucket)


async def test_a_failed_upload_starts_probes_which_end_the_problem_after_the_repair(bucket, on_bucket) -> None:
    health = on_bucket.files.health
    async with watching(on_bucket):
        await until(lambda: health.probe)
        bucket.denied = "PUT"
        await try_uploads(on_bucket)
        await until(lambda: health.fault.step == "write")
        bucket.denied = ""
        await until(lambda: health.problem is None)


@pytest.mark.slow
async def test_a_client_that_breaks_or_delays_its_uploads_causes_no_problem(bucket, on_bucket, monkeypatch) -> None:
    async def too_short() -> AsyncIterator[bytes]:
        yield DATA[:5]

    async def slow() -> AsyncIterator[bytes]:
        yield DATA[:5]
        await until(lambda: on_bucket.files.transferred_bytes["upload"] % len(DATA))
        await asyncio.sleep(2 * transfer_history.SLOW_CLIENT_S)
        yield DATA[5:]

    assert await try_uploads(on_bucket, 4, too_short) == {400}
    monkeypatch.setattr(transfer_history, "SLOW_CLIENT_S", 0.02)
    bucket.denied = "PUT .*wkfile"
    assert await try_uploads(on_bucket, 4, slow) == {409}
    assert (await status(on_bucket))["problem"] == ""


def answer_versioning(bucket: OddBucket, content: str) -> None:
    bucket.versioning = lambda: web.Response(text=f"<VersioningConfiguration>{content}</VersioningConfiguration>")


async def test_polling_finds_a_bad_store_that_gives_writes_version_ids(bucket, on_bucket, monkeypatch) -> None:
    bucket.headers = {"PUT": {"x-amz-version-id": "v1"}}
    assert (await status(on_bucket, ""))["probe"]["versions"] == "possible"
    monkeypatch.setattr(store_health, "FRESH_S", 0)
    bucket.denied = "GET (?!owner)"
    assert (await status(on_bucket, ""))["probe"]["failed_step"] == "read"


async def test_downloads_that_keep_failing_are_a_problem_although_the_probe_passes(bucket, on_bucket) -> None:
    bucket.keep_versions()
    url, _ = await on_bucket.send_file()
    bucket.denied = "GET .*wkfile"
    for _ in range(3):
        assert (await status(on_bucket, ""))["problem"] == ""
        assert await on_bucket.download(url) == 503
    found = await status(on_bucket, "")
    assert (found["problem"], found["probe"]["failed_step"]) == ("unreachable", "download")
    assert "the last 3 downloads have failed: s3://chat-files" in found["detail"]
    bucket.denied = ""
    assert await on_bucket.download(url) == DATA
    await until(lambda: not is_gauge_failing(on_bucket))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("content", "without_headers", "with_id_of_write"),
    [
        ("", "", ""),
        ("<Status>Enabled</Status>", "kept", "kept"),
        ("<Status>Suspended</Status>", "possible", "possible"),
        ("<Status>Enabled</Status><ExcludedPrefixes><Prefix>a</Prefix></ExcludedPrefixes>", "", "possible"),
    ],
)
async def test_the_bucket_says_whether_it_keeps_versions(bucket, on_bucket, content, without_headers, with_id_of_write):
    answer_versioning(bucket, content)
    assert (await status(on_bucket))["probe"]["versions"] == without_headers
    bucket.headers = {"PUT": {"x-amz-version-id": "v1"}}
    assert (await status(on_bucket))["probe"]["versions"] == with_id_of_write
    bucket.keep_versions()
    assert (await status(on_bucket))["probe"]["versions"] == "kept"


@pytest.mark.slow
@pytest.mark.parametrize("code", [200, 301, 403, 501])
async def test_the_headers_decide_if_the_bucket_does_not_say(bucket: OddBucket, on_bucket: Site, code: int) -> None:
    bucket.versioning = lambda: web.Response(status=code, text="<ListBucketResult></ListBucketResult>")
    bucket.headers = {"PUT": {"x-amz-version-id": "v1"}}
    found = await status(on_bucket)
    assert (found["problem"], found["probe"]["versions"]) == ("", "possible")
