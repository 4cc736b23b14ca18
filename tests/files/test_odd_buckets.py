"""Stores that differ from S3 in their ranges, their lists or their version ids."""

import random
from collections.abc import AsyncIterator

import pytest

from tests.files.stores import new_id, put, read
from tests.support.odd_bucket import OddBucket, ranged, running_odd_bucket, whole
from wukong.files import bucket_listing
from wukong.files.bucket import BucketStore
from wukong.files.probe import Probe
from wukong.files.store import CHUNK_BYTES, StoredFile, StoreError, object_name

pytestmark = pytest.mark.slow


SIZE = 3 * CHUNK_BYTES + 5
RANGES = [(0, SIZE), (0, 1), (1, 2), (7, SIZE), (CHUNK_BYTES, 2 * CHUNK_BYTES), (SIZE - 1, SIZE)]


@pytest.fixture
async def bucket() -> AsyncIterator[OddBucket]:
    async with running_odd_bucket() as running:
        yield running


@pytest.fixture
async def store(bucket: OddBucket) -> AsyncIterator[BucketStore]:
    yield (store := BucketStore(bucket.config()))
    await store.close()


@pytest.mark.parametrize(
    "send_range",
    [
        pytest.param(lambda data, first, last: ranged(data, first, last, 200), id="the range with 200"),
        pytest.param(lambda data, first, last: whole(data), id="the file with 200"),
        pytest.param(lambda data, first, last: whole(data, 206), id="the file with 206"),
        pytest.param(lambda data, first, last: ranged(data, 0, len(data) - 1), id="a longer range"),
        pytest.param(lambda data, first, last: ranged(data, first, (first + last) // 2), id="a shorter range"),
    ],
)
async def test_a_range_has_its_own_bytes_whatever_the_store_sends(bucket: OddBucket, store: BucketStore, send_range):
    file_id, bucket.send_range = await put(store, data := random.randbytes(SIZE)), send_range
    for start, end in RANGES:
        assert await read(store, file_id, start, end) == data[start:end]
    with pytest.raises(StoreError, match="shorter than expected"):
        await read(store, file_id, 0, SIZE + 1)


async def test_a_range_whose_body_is_the_whole_file_is_never_completed(bucket: OddBucket, store: BucketStore) -> None:
    file_id = await put(store, random.randbytes(SIZE))
    bucket.send_range = lambda data, first, last: ranged(data, first, last, body=data)
    for start, end in RANGES[1:]:
        received = 0
        with pytest.raises(StoreError, match="more bytes"):
            async for chunk in store.read(file_id, start, end):
                received += len(chunk)
        assert received < end - start


def add_files(bucket: OddBucket, count: int) -> list[StoredFile]:
    ids = sorted(new_id(random.randrange(4)) for _ in range(count))
    bucket.contents |= {"owner": b"", **dict.fromkeys(map(object_name, ids), b"x")}
    return [StoredFile(each, 1) for each in ids]


async def list_all(store: BucketStore) -> list[StoredFile]:
    found: list[StoredFile] = []
    while page := await store.list_files(found[-1].id if found else "", 500):
        found += page
    return found


def as_rclone_lists(names: list[str], after: str) -> list[str]:
    names = sorted(names, key=lambda name: name[::-1])
    return names[names.index(after) + 1 :] if after in names else names


@pytest.mark.parametrize("count", [600, 2800])
@pytest.mark.parametrize(
    "list_names",
    [
        pytest.param(lambda names, after: names, id="ignores start-after"),
        pytest.param(lambda names, after: [name for name in reversed(names) if name > after], id="backwards"),
        pytest.param(lambda names, after: [x for x in names[::2] + names[1::2] if x > after], id="two sorted parts"),
        as_rclone_lists,
    ],
)
async def test_all_files_are_listed_in_order_whatever_the_stores_order(bucket, store, list_names, count: int) -> None:
    files, bucket.list_names = add_files(bucket, count), list_names
    # As on a node that gets a cursor from another one.
    assert await store.list_files(files[-10].id, 3) == files[-9:-6]
    assert await list_all(store) == files


async def test_a_store_that_lists_as_s3_is_not_read_from_its_start_for_each_page(bucket, store) -> None:
    files = add_files(bucket, 9000)
    assert await store.list_files(files[-10].id, 3) == files[-9:-6]
    assert len(bucket.requests) == 4
    assert await store.list_files(files[5000].id, 500) == files[5001:5501]
    assert len(bucket.requests) == 5


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"page_count": 0}, "returns the same page"),
        (
            {"list_names": lambda names, after: [x for x in names[1:-1] + names[:1] if x > after or x == names[0]]},
            "consistently in name order",
        ),
        ({"list_names": as_rclone_lists}, "has over 2700 files"),
    ],
)
async def test_a_list_that_cannot_be_completed_is_an_error(bucket, store, monkeypatch, change: dict, cause: str):
    monkeypatch.setattr(bucket_listing, "SCAN_LIMIT_COUNT", 2700)
    add_files(bucket, 3100)
    vars(bucket).update(change)
    with pytest.raises(StoreError, match=cause):
        await list_all(store)


ID, MARKER = "x-amz-version-id", {"x-amz-delete-marker": "true"}


@pytest.mark.parametrize(
    ("written", "deleted", "versions"),
    [
        ({}, {}, ""),
        ({ID: "null"}, {ID: "null"}, ""),
        ({ID: "null"}, {ID: "null", **MARKER}, "possible"),
        ({ID: "v1"}, {}, "possible"),
        ({}, MARKER, "kept"),
        ({ID: "v1"}, {ID: "v2"}, "kept"),
    ],
)
async def test_only_a_deletion_proves_that_versions_are_kept(bucket, store, written, deleted, versions: str) -> None:
    bucket.headers = {"PUT": written, "DELETE": deleted}
    await (probe := Probe(store, 1)).run()
    assert (probe.failures, probe.versions) == ({}, versions)
