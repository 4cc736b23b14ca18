"""When the bytes of files leave the store."""

import pytest

from tests.api.calls import GROUP, create_group
from tests.api.files.site import DATA, DAY_S, ERASURE_DELAY_S, id_of
from tests.api.threads.calls import new_root
from wukong.files.owner import read_owner
from wukong.files.store import StoreError
from wukong.limits import FILES_PER_COMMAND
from wukong.util.aging import Aging, AgingRecord

OTHER = {"channel_id": "other", "channel_type": 2}


def ids(*urls):
    return set(map(id_of, urls))


async def test_unsent_and_recalled_files_stay_for_eight_days_and_live_ones_for_good(site):
    await site.reserve()
    unsent, (live, _), (recalled, message_id) = await site.upload(), await site.send_file(), await site.send_file()
    await site.sweep_after(DAY_S)
    await site.recall(message_id)
    await site.sweep_after(7 * DAY_S - 1)
    assert site.stored() == ids(unsent, live, recalled)
    await site.sweep_after(1)
    assert site.stored() == ids(live, recalled)
    await site.sweep_after(DAY_S)
    assert site.stored() == ids(live)
    assert [each["id"] for each in (await site.api.get("/file/list"))["files"]] == [id_of(live)]
    await site.sweep_after(1_000 * DAY_S)
    assert await site.download(live) == DATA


async def test_a_late_upload_expires_although_newer_files_were_unsent_before_it(site):
    late = await site.reserve()
    await site.sweep_after(1_800)
    newer = await site.upload()
    await site.sweep_after(10)
    await site.request("PUT", late["uploadUrl"], data=DATA)
    assert site.stored() == ids(late["url"], newer)
    await site.sweep_after(8 * DAY_S - 1_000)
    assert site.stored() == ids(newer)


async def test_a_report_holds_a_recalled_file_until_it_is_closed(site):
    url, message_id = await site.send_file()
    await site.user("b").in_group("report", message_id=message_id)
    await site.recall(message_id)
    await site.sweep_after(9 * DAY_S)
    await site.sweeper.request_purge(of_released=True)
    await site.sweep_after(0)
    assert site.stored() == ids(url)
    assert not site.sweeper.is_purging
    await site.api.post("/message/report/close", {**GROUP, "message_seq": 1})
    await site.sweep_after(8 * DAY_S + 1)
    assert not site.stored()


@pytest.mark.slow
async def test_an_erasure_deletes_the_files_within_its_scope_and_no_others(site):
    await create_group(site.api, "a", **OTHER)
    edited_away, first = await site.send_file()
    await site.edit(first, 0, replacement := await site.upload())
    recalled, second = await site.send_file()
    await site.user("b").in_group("report", message_id=second)
    await site.recall(second)
    unsent, (live, _), (elsewhere, _) = await site.upload(), await site.send_file(), await site.send_file(**OTHER)
    of_b, unsent_elsewhere = (await site.send_file(uid="b"))[0], await site.upload(**OTHER)
    await site.send(of_b)
    in_thread, thread_elsewhere = [await site.upload(**await new_root(site.api, chat)) for chat in (GROUP, OTHER)]
    left = site.stored()
    for path, body, erased in (
        ("/message/erase", {**GROUP, "message_seq": 1}, ids(edited_away, replacement)),
        ("/erase", {**GROUP, "uid": "a"}, ids(recalled, unsent, live, in_thread)),
        ("/erase", {"uid": "a"}, ids(elsewhere, unsent_elsewhere, thread_elsewhere)),
    ):
        await site.api.post(path, body)
        await site.sweep_after(ERASURE_DELAY_S - 1)
        assert site.stored() == left
        await site.sweep_after(1)
        assert site.stored() == (left := left - erased)
    assert await site.download(of_b) == DATA


@pytest.mark.slow
async def test_an_erasure_covers_more_files_than_one_command_and_those_that_retention_has_released(site):
    urls = [await site.upload() for _ in range(FILES_PER_COMMAND + 1)]
    await site.send(*urls[:3])
    await site.send()
    await site.api.post("/retention/set", {**GROUP, "count": 1})
    await site.api.post("/retention/run", GROUP)
    assert await site.download(urls[0]) == 404
    await site.api.post("/erase", {"uid": "a"})
    await site.sweep_after(ERASURE_DELAY_S)
    assert not site.stored()


async def test_a_purge_deletes_erased_files_at_once_and_released_ones_only_with_all(site):
    (recalled, message_id), _ = await site.send_file(), await site.send_file(uid="b")
    await site.recall(message_id)
    await site.api.post("/erase", {"uid": "b"})
    for of_released, left in ((False, ids(recalled)), (True, set())):
        await site.sweeper.request_purge(of_released=of_released)
        assert site.sweeper.is_purging
        await site.sweep_after(0)
        assert (site.stored(), site.sweeper.is_purging) == (left, False)


async def test_a_clock_that_was_years_ahead_delays_no_erasure(site):
    await site.send_file()
    site.stack.clock.advance(1_000 * DAY_S)
    await site.api.post("/erase", {"uid": "a"})
    await site.sweep_after(-1_000 * DAY_S + ERASURE_DELAY_S)
    assert not site.stored()


async def test_a_jump_of_the_clock_deletes_no_file_early(site):
    (recalled, message_id), unsent = await site.send_file(), await site.upload()
    erased, _ = await site.send_file(uid="b")
    await site.recall(message_id)
    await site.api.post("/erase", {"uid": "b"})
    clock = site.stack.clock
    site.files.slots.aging = Aging(clock, AgingRecord(clock.now_ms()))
    clock.jump(1_000 * DAY_S * 1000)
    await site.sweep_after(1)
    assert site.stored() == ids(recalled, unsent, erased)
    await site.sweep_after(ERASURE_DELAY_S)
    assert site.stored() == ids(recalled, unsent)


async def test_a_purge_under_a_clock_that_was_ahead_covers_no_later_erasure(site):
    site.stack.clock.advance(100 * DAY_S)
    await site.send()
    await site.sweeper.request_purge(of_released=True)
    await site.sweep_after(-100 * DAY_S)
    url, message_id = await site.send_file()
    await site.recall(message_id)
    await site.sweep_after(1)
    assert site.stored() == ids(url)


async def test_a_file_that_cannot_be_deleted_is_overdue_and_holds_up_no_other(site, monkeypatch):
    stuck, _ = await site.upload(), await site.upload()
    delete = site.store.delete

    async def delete_others(file_id):
        if file_id == id_of(stuck):
            raise StoreError("no access")
        await delete(file_id)

    with monkeypatch.context() as patch:
        patch.setattr(site.store, "delete", delete_others)
        await site.sweep_after(8 * DAY_S)
        await site.sweep_after(600)
        assert (site.stored(), site.sweeper.overdue_s) == (ids(stuck), 600)
    await site.sweep_after(1)
    assert (site.stored(), site.sweeper.overdue_s) == (set(), 0)


async def test_a_mount_that_vanishes_during_a_deletion_keeps_the_rows_for_its_return(site, monkeypatch, tmp_path):
    await site.upload()
    delete = site.store.delete

    async def delete_after_unmount(file_id):
        site.directory.rename(tmp_path / "away")
        await delete(file_id)

    with monkeypatch.context() as patch:
        patch.setattr(site.store, "delete", delete_after_unmount)
        await site.sweep_after(8 * DAY_S)
    assert await read_owner(site.store) is None
    assert "not marked as this cluster's" in site.sweeper.obstacle
    (tmp_path / "away").rename(site.directory)
    await site.files.ownership.check()
    await site.sweep_after(1)
    assert not site.stored()


async def test_a_file_that_an_operator_deletes_does_not_return_with_an_edit(site):
    url, message_id = await site.send_file()
    await site.api.post("/file/delete", {"file": url})
    assert not site.stored()
    await site.edit(message_id, 0, url, url)
    assert await site.download(url) == 404
    assert (await site.api.call("POST", "/file/delete", {"file": url})).body["code"] == "file_not_found"
    assert id_of(url) not in str(await site.api.get("/manager/changes"))
