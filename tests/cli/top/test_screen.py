import msgspec
from rich.console import Console

from tests.cli.cluster.fake_clusters import healthy_cluster
from wukong.cli.top.samples import Row
from wukong.cli.top.screen import View, render


def row(number: int, **changes: object) -> Row:
    fields = {
        "leads": 1_024, "sessions": 123_456_789, "send_per_s": 99_999.0, "recv_per_s": 12_345_678.0,
        "lag": 99_999, "loop_ms": 1_234.5, "fsync_p99_ms": 10_000.0, "queue": 99_999, "apply_backlog_bytes": 10**12,
        "webhooks": 10**9, "version": "0.1.0", **changes,
    }  # fmt: skip
    return msgspec.convert({"node": number, "url": f"http://host{number}:5001", "state": "ok", **fields}, Row)


def make_view(*rows: Row, events: int = 0) -> View:
    return View(
        rows, healthy_cluster(), [(f"12:00:{number:02}", f"event {number}") for number in range(events)], "12:34:56"
    )


def lines(view: View, width: int, height: int) -> list[str]:
    console = Console(width=width, height=height, color_system=None, force_terminal=False)
    with console.capture() as captured:
        console.print(render(view, width, height))
    return [line.rstrip() for line in captured.get().rstrip("\n").split("\n")]


def test_fits_80_columns_and_24_lines() -> None:
    screen_lines = lines(make_view(row(1001), row(1002), row(1003, state="joining"), events=50), 80, 24)
    assert len(screen_lines) == 24
    assert max(map(len, screen_lines)) <= 80
    table = "\n".join(screen_lines[2:6])
    assert "…" not in table
    assert "disk" in table
    assert "12.3M" in table
    assert screen_lines[-1].startswith("q quits")
    assert "event 49" in screen_lines[-2], "the newest events are kept"


def test_reason_of_a_down_node_is_shown() -> None:
    down_node = Row(node=1002, url="http://b", state="down", why="connection refused")
    screen_lines = lines(make_view(row(1001), down_node), 80, 24)
    assert "1 of 2 nodes ok" in screen_lines[0]
    assert any(line.startswith("1002") and "down" in line for line in screen_lines)
    assert "! node 1002: connection refused" in screen_lines


def test_times_have_units_and_counts_a_legend() -> None:
    console = Console(width=140, color_system=None)
    with console.capture() as captured:
        console.print(render(make_view(row(1001, loop_ms=1.25, fsync_p99_ms=345.6, apply_backlog_bytes=512)), 140))
    _, _, _, node_line, legend, *_ = captured.get().split("\n")
    assert {"1.2ms", "346ms", "512B"} <= set(node_line.split())
    assert legend.startswith("lag: entries")


def test_number_of_columns_depends_on_the_width() -> None:
    for width, last in ((140, "apply"), (80, "hooks"), (60, "pause"), (40, "sent/s")):
        screen_lines = lines(make_view(row(1001)), width, 30)
        assert screen_lines[2].split()[-1] == last
        assert screen_lines[3].startswith("1001  ok")
        assert screen_lines[4] == ""
        assert "…" not in "".join(screen_lines)


def test_events_are_left_out_on_a_low_terminal() -> None:
    screen_lines = lines(make_view(row(1001), row(1002), events=9), 80, 7)
    assert len(screen_lines) == 7
    assert not any("event" in line for line in screen_lines[:-1])


def test_control_characters_from_nodes_are_escaped() -> None:
    down_node = Row(node=1002, url="http://b", state="down", why="\x1b[2Jx")
    assert "\x1b" not in "\n".join(lines(make_view(down_node), 80, 24))


def test_headline_counts_slots_without_a_leader() -> None:
    status = healthy_cluster(4)
    slots = [msgspec.structs.replace(status.slots[0], leader=0), *status.slots[1:]]
    view = make_view(row(1001))._replace(status=msgspec.structs.replace(status, slots=slots))
    assert "1 of 4 slots without leader" in lines(view, 80, 24)[0]


def test_all_rows_are_printed_without_a_screen() -> None:
    console = Console(width=100, color_system=None)
    with console.capture() as captured:
        console.print(render(make_view(row(1001), events=40), 100))
    assert "event 0" in captured.get()
    assert "1001" in captured.get()


def test_a_terminal_that_is_narrower_than_a_column_shows_a_screen() -> None:
    assert lines(make_view(row(1001)), 3, 24)
