"""The text and the end of an event stream, wherever its packets end."""

import pytest

from tests.bots.streams import DONE, ERRORS, FINAL, HI, RECORDED, RECORDINGS, REPORTED, UNFINISHED, Result, chunk
from wukong.bots.event_stream import EVENT_LIMIT_CHARS
from wukong.bots.response_parser import BadResponse, CutOff, EventStreamParser


def parse(data: bytes, packet_bytes: int) -> tuple[Result, bool]:
    """The result of a stream that ends cleanly, and whether its question may be sent again."""
    parser = EventStreamParser()
    text = "".join(parser.feed(data[at : at + packet_bytes]) for at in range(0, len(data), packet_bytes))
    text += parser.close()
    try:
        parser.check_end()
    except BadResponse as fault:
        return Result(text, str(fault)), not isinstance(fault, CutOff)
    return Result(text), False


def test_every_recording_has_a_result() -> None:
    assert {path.name for path in RECORDINGS.iterdir()} == {*RECORDED, "README.md"}
    assert len(RECORDED["chat-complete.sse"].text) == 189


@pytest.mark.slow
@pytest.mark.parametrize("name", FINAL)
def test_a_stream_has_the_same_result_whole_and_byte_by_byte(name: str) -> None:
    data, result = FINAL[name]
    for size in (1, 7, len(data)):
        assert parse(data, size) == (result, False)


@pytest.mark.parametrize("error", ERRORS)
def test_the_text_before_an_error_is_kept(error: str) -> None:
    data = (HI + error + HI).encode()
    for size in (1, len(data)):
        assert parse(data, size) == (Result("hi", REPORTED), True)


def test_a_model_that_quits_before_its_text_may_be_asked_again() -> None:
    assert parse((chunk(reasoning="hm") + chunk("")).encode(), 1) == (Result("", UNFINISHED), True)


def test_tags_are_found_wherever_the_chunks_end() -> None:
    text = " <think>a < b</think>\n\nhi </think>"
    for size in range(1, len(text)):
        chunks = "".join(chunk(text[at : at + size]) for at in range(0, len(text), size))
        assert parse((chunks + DONE).encode(), 1_000) == (Result("hi </think>"), False)


@pytest.mark.parametrize("line", [b"x" * 1_000, b"data: " + b"x" * 1_000 + b"\n"])
def test_an_event_has_a_limit(line: bytes) -> None:
    data = b"data: hi\n\n" + line * (EVENT_LIMIT_CHARS // 1_000 + 1) + b"\n\n"
    for size in (4_096, len(data)):
        assert parse(data, size) == (
            Result("hi", "an event in the bot's stream exceeds the limit of 1048576 characters"),
            False,
        )
