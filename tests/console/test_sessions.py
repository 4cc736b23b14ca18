"""Logins of the console have random ids and a limit, and are kept as hashes. test_server.py tests that they end."""

from tests.support.clock import FakeClock
from wukong.console.sessions import ConsoleUser, LoginBody, Sessions


def test_beyond_the_limit_the_oldest_login_ends_and_only_hashes_are_kept() -> None:
    sessions = Sessions(FakeClock(), life_s=60, limit_count=3)
    made = [sessions.create(ConsoleUser(name, False, False)) for name in "abcd"]
    found = [sessions.find(each) for each in made]
    assert [each and each.name for each in found] == [None, "b", "c", "d"]
    assert not any(each in repr(vars(sessions)) for each in made)
    for wrong in ("", made[1][:-1], made[1] + "x", "\udcff"):
        assert sessions.find(wrong) is None


def test_the_password_of_an_expired_login_is_dropped_at_the_next_login() -> None:
    clock = FakeClock()
    sessions = Sessions(clock, life_s=60, limit_count=3)
    sessions.create(ConsoleUser("a", False, False, LoginBody(username="a", password="old secret")))
    assert "old secret" in repr(vars(sessions))
    clock.advance(61)
    sessions.create(ConsoleUser("b", False, False))
    assert "old secret" not in repr(vars(sessions))
