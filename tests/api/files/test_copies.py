"""The routes that compare the file store with the cluster's files, export files, and take copies back."""

import asyncio
import hashlib
from urllib.parse import urlencode

import pytest

from tests.api.calls import GROUP
from tests.api.files.site import DATA, DAY_S, id_of, pieces_of, running_site
from tests.support.waiting import until
from wukong.api.files import inventory
from wukong.channel.commands import RaiseContentEpoch, RaiseFormat
from wukong.channel.schema.formats import FILE_DIGEST_FORMAT, NEWEST_FORMAT
from wukong.limits import MIB

pytestmark = pytest.mark.slow


OTHER = DATA[::-1]


def path_of(site, url):
    return next(site.directory.rglob(id_of(url)))


async def add_extra_file(site, number):
    await site.store.put(file_id := f"wkfile{number % 3:04x}{number:032x}", len(DATA), pieces_of(DATA))
    return file_id


async def check_all(site, **options):
    pages = [await site.api.post("/file/check", options)]
    while pages[-1]["cursor"]:
        pages.append(await site.api.post("/file/check", {"cursor": pages[-1]["cursor"], **options}))
    missing = {each["id"] for page in pages for each in page["missing"]}
    return sum(page["checked"] for page in pages), missing, sorted(each for page in pages for each in page["extra"])


async def restore(site, url, data=DATA, seq=1, *, body=None, **query):
    """Returns the status and the code of the response."""
    query = urlencode({"file": url, **GROUP, "message_seq": seq, "type": "image/png", **query})
    headers = {"Content-Length": str(len(data))}
    answer = await site.api.request("POST", f"/file/restore?{query}", body or pieces_of(data), headers)
    return answer.status, (await answer.json()).get("code", "")


@pytest.mark.parametrize("page_count", [1, 3, 500])
async def test_a_check_finds_missing_damaged_and_extra_files_across_its_pages(site, monkeypatch, page_count):
    monkeypatch.setattr(inventory, "PAGE_COUNT", page_count)
    await site.reserve()
    known = [id_of((await site.send_file(channel_id=f"u{n}", channel_type=1))[0]) for n in range(8)]
    extra = sorted([await add_extra_file(site, number) for number in range(5)])
    next(site.directory.rglob(known[0])).unlink()
    next(site.directory.rglob(known[1])).write_bytes(b"short")
    (site.directory / ".DS_Store").touch()
    assert await check_all(site) == await check_all(site, delete_extra=True) == (9, set(known[:2]), extra)
    assert await check_all(site) == (9, set(known[:2]), [])


async def test_a_store_that_repeats_files_in_its_listing_makes_no_live_file_extra(site, monkeypatch):
    monkeypatch.setattr(inventory, "PAGE_COUNT", 3)
    known = {id_of((await site.send_file())[0]) for _ in range(8)}
    extra, list_files = await add_extra_file(site, 0), site.store.list_files

    async def list_with_repeats(after, limit):
        return (await list_files("", 2) if after else []) + (await list_files(after, limit))[: 1 if after else limit]

    monkeypatch.setattr(site.store, "list_files", list_with_repeats)
    assert await check_all(site) == await check_all(site, delete_extra=True) == (8, set(), [extra])
    assert site.stored() == known


@pytest.mark.parametrize("stored", [b"", DATA[:5], DATA + b"more"])
async def test_a_file_of_another_size_is_not_exported(site, stored):
    url, _ = await site.send_file()
    path_of(site, url).write_bytes(stored)
    answer = await site.api.call("GET", f"/file/export?file={id_of(url)}")
    assert (answer.status, answer.body["code"]) == (404, "file_not_found")


async def test_a_backups_bytes_return_only_to_a_message_that_names_them(site):
    large = bytes(17 * MIB)
    url, message_id = await site.send_file(large)
    await site.send()
    await site.edit(message_id, 0)
    await site.sweep_after(8 * DAY_S)
    await site.edit(message_id, 1, url)
    assert [(await restore(site, url, large, seq))[0] for seq in (0, 2, 2**63, 1)] == [404, 404, 404, 200]
    assert await site.download(url) == large
    await site.api.post("/file/delete", {"file": url})
    assert (await restore(site, url, large))[0] == 404


@pytest.mark.parametrize("digest", ["", hashlib.sha256(DATA).hexdigest()])
async def test_a_revived_file_has_only_the_digest_that_its_backup_knows(site, digest):
    url, message_id = await site.send_file()
    await site.edit(message_id, 0)
    await site.sweep_after(8 * DAY_S)
    await site.edit(message_id, 1, url)
    assert (await restore(site, url, digest="no digest"))[0] == 400
    assert await restore(site, url, digest="0" * 64) == (400, "wrong_digest")
    assert await site.download(url) == 404
    assert await restore(site, url, digest=digest) == (200, "")
    assert [(each["state"], each["digest"]) for each in (await site.api.get("/file/list"))["files"]] == [
        ("live", digest)
    ]


async def test_only_the_bytes_of_its_upload_replace_a_file(site):
    (live, _), (released, message_id), unsent = await site.send_file(), await site.send_file(), await site.upload()
    await site.recall(message_id)
    for url, seq in ((live, 1), (released, 2), (unsent, 0)):
        (path := path_of(site, url)).write_bytes(bytes(10))
        assert await restore(site, url, OTHER, seq, digest=hashlib.sha256(OTHER).hexdigest()) == (400, "wrong_digest")
        assert await restore(site, url, DATA + b"!", seq) == (400, "wrong_size")
        assert path.read_bytes() == bytes(10)
        assert (await restore(site, url, DATA, seq), path.read_bytes()) == ((200, ""), DATA)
    assert await site.download(released) == 404


async def test_a_file_without_a_digest_is_replaced_only_if_it_is_missing_or_has_another_size(tmp_path):
    async with running_site(tmp_path, log_format=FILE_DIGEST_FORMAT - 1) as site:
        url, _ = await site.send_file()
        await site.stack.execute(0, RaiseFormat(NEWEST_FORMAT))
        assert await restore(site, url, OTHER) == (409, "file_present")
        path_of(site, url).write_bytes(b"short")
        assert (await restore(site, url), await site.download(url)) == ((200, ""), DATA)
        path_of(site, url).unlink()
        assert (await restore(site, url), await site.download(url)) == ((200, ""), DATA)


async def test_no_file_is_replaced_in_the_store_of_another_cluster(site):
    url, _ = await site.send_file()
    path_of(site, url).unlink()
    await site.stack.execute(0, RaiseContentEpoch(0))
    assert ((await restore(site, url))[0], site.stored()) == (503, set())


@pytest.mark.parametrize("accident", ["deleted", "erased", "purged"])
@pytest.mark.parametrize("is_written", [False, True])
async def test_a_file_that_is_removed_during_its_repair_does_not_return(site, monkeypatch, accident, is_written):
    url, _ = await site.send_file()
    path_of(site, url).unlink()
    is_removed, put = asyncio.Event(), site.store.put
    arrivals = []

    async def put_late(*arguments):
        arrivals.append(arguments)
        # A bucket has no part of an upload that a deletion could find.
        if not is_written:
            await is_removed.wait()
        await put(*arguments)

    async def slow_body():
        yield DATA[:5]
        await is_removed.wait()
        yield DATA[5:]

    monkeypatch.setattr(site.store, "put", put_late)
    repair = asyncio.create_task(restore(site, url, body=slow_body()))
    await until(site.stored if is_written else lambda: arrivals)
    await site.api.post(*(("/file/delete", {"file": url}) if accident == "deleted" else ("/erase", {"uid": "a"})))
    await site.sweep_after(DAY_S if accident == "purged" else 0)
    is_removed.set()
    assert await repair == (404, "file_not_found")
    assert (await restore(site, url))[0] == 404
    await until(lambda: not site.stored())
