import pytest

from tests.api.calls import GROUP, Api, create_group
from tests.api.user_calls.users import User
from wukong.constants import ALL_GRANTS


@pytest.fixture
async def moderator(api: Api) -> User:
    """The moderator m of a group with the members a and b, and the moderator n."""
    await create_group(api, "a", "b", "m", "n")
    await api.post("/channel/moderator_add", {**GROUP, "uids": ["m", "n"]})
    return User(api, "m", grants=ALL_GRANTS)
