import pytest

from tests.cli.conftest import RunWukong, json_output

# tests/scenarios/console/test_console_webhooks.py tests refused, resent and discarded events.


def test_no_refused_events(on_node: RunWukong) -> None:
    assert on_node("webhook", "refused").stdout == "no refused events\n"
    assert json_output(on_node("webhook", "refused", "--json")) == {
        "refused": [],
        "counts": {
            "msg.notify": 0,
            "msg.offline": 0,
            "user.onlinestatus": 0,
            "msg.change": 0,
            "user.block": 0,
            "msg.report": 0,
            "msg.unread": 0,
            "user.session.status": 0,
        },
    }
    assert on_node("webhook", "repeat", "--all").stdout == "0 events queued again\n"
    assert json_output(on_node("webhook", "drop", "--all", "--yes", "--json")) == {"events": 0}


@pytest.mark.parametrize(
    "arguments", [["repeat"], ["drop"], ["repeat", "1.1.1", "--all"], ["drop", "1.1.1", "--event", "msg.notify"]]
)
def test_events_are_selected_by_id_or_all(on_node: RunWukong, arguments: list[str]) -> None:
    assert on_node("webhook", *arguments).exit_code == 2


def test_discarding_all_events_needs_confirmation(on_node: RunWukong) -> None:
    result = on_node("webhook", "drop", "--all")
    assert result.exit_code == 2 and "Confirm with --yes" in result.stderr


def test_unknown_event_id_is_refused(on_node: RunWukong) -> None:
    result = on_node("webhook", "repeat", "lunch")
    assert result.exit_code == 1 and "invalid event id" in result.stderr
