"""The memory of a failed transfer is freed without a garbage collection."""

import pytest

from tests.api.files.site import DATA, running_site
from tests.support.cycles import freeing_frames
from tests.support.odd_bucket import running_odd_bucket
from tests.support.waiting import until
from wukong.api.files.files import UPLOAD
from wukong.limits import KIB, MIB

MODULES = ("wukong.api.files", "wukong.files")


@pytest.fixture
async def bucket():
    async with running_odd_bucket() as running:
        yield running


@pytest.mark.parametrize("store", ["directory", "bucket"])
async def test_an_aborted_upload_is_freed(store, bucket, tmp_path):
    async with running_site(tmp_path, **{"s3": bucket.config()} if store == "bucket" else {}) as site:
        target = await site.reserve(MIB)
        async with freeing_frames(*MODULES):
            _, writer = await site.begin_request("PUT", target["uploadUrl"], f"Content-Length: {MIB}")
            writer.write(bytes(100 * KIB))
            await until(lambda: site.files.transferred_bytes[UPLOAD] == 100 * KIB)
            writer.transport.abort()
            await until(lambda: not site.files.uploads_by_user)


async def test_transfers_that_the_bucket_rejects_are_freed(bucket, tmp_path):
    async with running_site(tmp_path, s3=bucket.config()) as site:
        (url, _), target = await site.send_file(), await site.reserve()
        bucket.denied = ".*wkfile"
        async with freeing_frames(*MODULES):
            assert await site.code("PUT", target["uploadUrl"], data=DATA) == (409, "upload_interrupted")
            assert await site.download(url) == 503
