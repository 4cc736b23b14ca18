import pytest

from wukong.bots import service


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten all pauses."""
    for name, value in (
        ("RETRY_FIRST_S", 0.01),
        ("RETRY_LIMIT_S", 0.05),
        ("OVERLOAD_ATTEMPTS_COUNT", 10_000),
        ("CHUNK_INTERVAL_S", 0),
        ("FAILING_NOTICE_S", 0),
    ):
        monkeypatch.setattr(service, name, value)
