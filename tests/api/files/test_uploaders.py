"""The list of the users who upload most."""

from tests.api.files.site import DAY_S
from wukong.limits import MIB, MIN_COUNTED_UPLOAD_BYTES


async def test_the_largest_uploaders_of_the_last_day_come_first(site):
    async def upload(uid, size):
        await site.reserve(size, uid, channel_id="nobody", channel_type=1)

    await upload("yesterday", 20 * MIB)
    await upload("user-3", 20 * MIB)
    site.stack.clock.advance(DAY_S)
    for number in (2, 0, 5, 3, 1, 4, 2, 2):
        await upload(f"user-{number}", number * MIB)
    found = [(each["uid"], each["bytes"]) for each in await site.api.get("/file/uploaders")]
    expected = [("user-2", 6 * MIB), *((f"user-{number}", number * MIB) for number in (5, 4, 3, 1))]
    assert found == [*expected, ("user-0", MIN_COUNTED_UPLOAD_BYTES)]
    assert [each["uid"] for each in await site.api.get("/file/uploaders?limit=2")] == ["user-2", "user-5"]
