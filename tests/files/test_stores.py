"""The contract of `FileStore`, for a directory and real buckets, and the cases that only a bucket has."""

import asyncio
import random
import re
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import NamedTuple

import obstore
import pytest
from yarl import URL

from tests.files.stores import chunks_of, errors_of_all_methods, new_id, put, read
from tests.support import files as transfers
from tests.support.files import request
from tests.support.s3 import ACCESS_KEY, SECRET_KEY, Bucket
from tests.support.waiting import until
from wukong.errors import RequestRefused
from wukong.files.bucket import BucketStore
from wukong.files.bucket_access import create_client
from wukong.files.bucket_versioning import parse_versioning, sign_versioning_request
from wukong.files.directory import DirectoryStore
from wukong.files.probe import Probe
from wukong.files.store import CHUNK_BYTES, FileMissing, FileStore, StoredFile, StoreError, object_name
from wukong.limits import MIB

BUCKETS = [
    pytest.param(name, marks=(pytest.mark.slow, pytest.mark.long))
    for name in ("seaweed", "minio", "minio with versions")
]


def open_bucket(request: pytest.FixtureRequest) -> Bucket:
    if request.param == "seaweed":
        return request.getfixturevalue("seaweed")
    minio = request.getfixturevalue("minio")
    return minio.plain if request.param == "minio" else minio.versioned


@pytest.fixture(params=BUCKETS)
def bucket(request: pytest.FixtureRequest) -> Bucket:
    return open_bucket(request)


class Place(NamedTuple):
    """A store, and direct access to what it has."""

    store: FileStore
    names: Callable[[], set[str]]
    add_object: Callable[[str], object]


@pytest.fixture(params=["directory", *BUCKETS])
async def place(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Place]:
    def add_file(name: str) -> None:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"x")

    def list_directory() -> set[str]:
        return {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()}

    if request.param == "directory":
        made = Place(DirectoryStore(tmp_path, MIB), list_directory, add_file)
    else:
        bucket, prefix = open_bucket(request), f"聊天 files/{secrets.token_hex(8)}"
        client = bucket.client(prefix)
        store = BucketStore(bucket.config(f"/{prefix}/"))
        made = Place(store, lambda: set(bucket.objects(prefix)), lambda name: client.put(name, b"x"))
    yield made
    await made.store.close()


@pytest.fixture
def store(place: Place) -> FileStore:
    return place.store


async def test_the_owner_is_missing_until_it_is_written_and_is_then_replaced(place: Place) -> None:
    assert await place.store.read_owner() is None
    for data in (b"the first owner", b"another", b""):
        await place.store.write_owner(data)
        assert await place.store.read_owner() == data
    assert place.names() == {"owner"}
    assert await place.store.has_room()


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 1, CHUNK_BYTES, 9 * MIB + 1])
async def test_a_file_is_read_as_it_was_stored_until_it_is_deleted(place: Place, size: int) -> None:
    store, data = place.store, random.randbytes(size)
    file_id = await put(store, data)
    assert place.names() == {object_name(file_id)}
    assert await store.size_of(file_id) == size
    chunks = [chunk async for chunk in store.read(file_id, 0, size)]
    assert b"".join(chunks) == data
    assert all(type(chunk) is bytes and 0 < len(chunk) <= 4 * CHUNK_BYTES for chunk in chunks)
    for _ in range(2):
        await store.delete(file_id)
        assert place.names() == set()
    assert await store.size_of(file_id) is None
    with pytest.raises(FileMissing):
        await anext(store.read(file_id, 0, 1))


async def test_any_range_is_read(store: FileStore) -> None:
    data = random.randbytes(MIB)
    file_id = await put(store, data)
    for start, end in [(0, 1), (MIB - 1, MIB), (5, 5), *(sorted(random.sample(range(MIB), 2)) for _ in range(5))]:
        assert await read(store, file_id, start, end) == data[start:end]


async def test_a_file_that_is_too_short_is_an_error_without_its_id(store: FileStore) -> None:
    file_id = await put(store, b"short")
    with pytest.raises(StoreError, match="shorter than expected") as raised:
        await read(store, file_id, 0, 6)
    assert file_id not in str(raised.value)


@pytest.mark.slow
@pytest.mark.parametrize(
    "error", [RequestRefused("too slow"), TimeoutError(), ConnectionResetError(), FileNotFoundError()]
)
@pytest.mark.parametrize(("size", "sent"), [(MIB, 0), (MIB, MIB // 2), (MIB, MIB), (0, 0)])
async def test_an_error_of_the_chunks_passes_through_and_leaves_nothing(
    place: Place, error: Exception, size: int, sent: int
) -> None:
    async def chunks() -> AsyncIterator[bytes]:
        async for chunk in chunks_of(bytes(sent)):
            yield chunk
        # A request of its own gives the store time for all that it has received.
        assert await place.store.size_of(file_id) is None
        raise error

    file_id = new_id()
    with pytest.raises(type(error)) as raised:
        await place.store.put(file_id, size, chunks())
    assert raised.value is error
    await until(lambda: place.names() == set())


async def test_a_cancelled_upload_leaves_nothing_and_releases_its_chunks(place: Place) -> None:
    is_halfway = asyncio.Event()

    async def chunks() -> AsyncIterator[bytes]:
        yield bytes(MIB)
        is_halfway.set()
        await asyncio.Event().wait()

    async def upload() -> None:
        async with aclosing(chunks()) as pieces:
            await place.store.put(file_id, 2 * MIB, pieces)

    file_id, others = new_id(), asyncio.all_tasks()
    task = asyncio.create_task(upload())
    await is_halfway.wait()
    assert await place.store.list_files("", 1) == []
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await until(lambda: place.names() == set() and asyncio.all_tasks() <= others)
    assert await read(place.store, await put(place.store, b"again", file_id), 0, 5) == b"again"


async def test_files_are_listed_in_the_order_of_their_ids_without_other_objects(place: Place) -> None:
    store = place.store
    ids = [new_id(random.choice([0, 1, 10, 255])) for _ in range(20)]
    stored = sorted([StoredFile(await put(store, bytes(size), each), size) for size, each in enumerate(ids)])
    await store.write_owner(b"ours")
    other = new_id(1)
    foreign = [other, f"0001/{other}", f"0002/00/{other}", f"0a/{object_name(other)}", f"{object_name(other)}.bak"]
    for name in (*foreign, "0000.txt", "0001-old/a", "logs/a", *(f"0000/00/{number}" for number in range(4))):
        place.add_object(name)
    assert await store.list_files("", 500) == stored
    for after in ("", *ids, other, new_id(2), new_id(256)):
        assert await store.list_files(after, 3) == [each for each in stored if each.id > after][:3]


async def test_a_mark_is_no_file_and_a_store_says_whether_it_keeps_versions(place: Place) -> None:
    assert await place.store.read_holder(7) is None
    for mark in (b"first", b"second"):
        await place.store.write_holder(7, mark)
    assert (await place.store.read_holder(7), await place.store.list_files("", 9)) == (b"second", [])
    assert place.names() == {"probes/holder-7"}
    assert await place.store.read_versioning() == ("kept" if "chat-versions" in place.store.location else "")


@pytest.mark.slow
async def test_the_request_for_versioning_is_signed_for_a_bucket_in_the_host_name(minio) -> None:
    bucket = minio.versioned
    config = replace(bucket.config(), endpoint=f"http://localhost:{bucket.port}", virtual_hosted=True)
    url, headers = sign_versioning_request(config)
    # Not every system resolves the subdomains of localhost.
    status, body = await transfers.request("GET", str(url.with_host("127.0.0.1")), headers=headers)
    assert (status, parse_versioning(body.decode())) == (200, "kept")


async def test_probes_of_several_nodes_pass_at_once_and_leave_nothing(place: Place) -> None:
    await put(place.store, b"left by a crash", "node-1")
    assert await place.store.list_files("", 1) == []
    probes = [Probe(place.store, node) for node in (1, 2, 11)]
    await asyncio.gather(*(probe.run() for probe in probes))
    versions = "kept" if "chat-versions" in place.store.location else ""
    assert [(probe.failures, probe.versions) for probe in probes] == [({}, versions)] * 3
    assert place.names() == set()


@pytest.mark.parametrize(
    ("change", "advice"),
    [
        ({"bucket": "missing"}, "no such bucket|the bucket's name"),
        ({"access_key_id": "unknown-key"}, "correct wukong.files.s3.accessKeyId"),
        ({"secret_access_key": "wrong-secret"}, "correct wukong.files.s3.secretAccessKey"),
    ],
)
async def test_a_wrong_setting_is_explained_and_never_taken_for_an_empty_bucket(
    bucket: Bucket, change: dict[str, str], advice: str
) -> None:
    store = BucketStore(replace(bucket.config("wrong"), **change))
    for text in await errors_of_all_methods(store):
        assert re.search(advice, text)
        assert not re.search(f"{ACCESS_KEY}|{SECRET_KEY}|unknown-key|wrong-secret", text)


async def test_a_bucket_in_the_host_name_reaches_the_same_objects(bucket: Bucket) -> None:
    client = create_client(
        replace(bucket.config("hosted"), endpoint=f"http://localhost:{bucket.port}", virtual_hosted=True)
    )
    url = URL(obstore.sign(client, "PUT", "a", timedelta(minutes=5)), encoded=True)
    assert url.host == f"{bucket.name}.localhost"
    # Not every machine resolves such a name by itself.
    local = URL(bucket.endpoint + url.raw_path_qs, encoded=True)
    assert await request("PUT", local, data=b"abc", headers={"Host": url.authority}) == (200, b"")
    assert bucket.objects("hosted") == {"a": 3}
