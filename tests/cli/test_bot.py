from tests.cli.conftest import RunWukong, json_output


def test_bot_is_added_listed_and_removed(on_node: RunWukong) -> None:
    assert on_node("bot", "list").stdout == "no bots\n"
    added = on_node("bot", "add", "helper", "http://127.0.0.1:9/answer", "--whole")
    assert added.stdout == "helper: bot added\n"
    assert on_node("bot", "list").stdout == "helper  http://127.0.0.1:9/answer  (one message)\n"
    (bot,) = json_output(on_node("bot", "list", "--json"))["bots"]
    assert (bot["uid"], bot["url"]) == ("helper", "http://127.0.0.1:9/answer")
    replaced = on_node("bot", "add", "helper", "http://127.0.0.1:9/other")
    assert replaced.stdout == "helper: bot replaced; its address was http://127.0.0.1:9/answer\n"
    assert on_node("bot", "remove", "helper").stdout == "helper: bot removed\n"
    assert on_node("bot", "remove", "helper").stdout == "helper: had no bot\n"
    assert on_node("bot", "list").stdout == "no bots\n"


def test_invalid_address_is_refused(on_node: RunWukong) -> None:
    result = on_node("bot", "add", "helper", "nowhere at all")
    assert result.exit_code == 1 and "use the form http://HOST:PORT/PATH" in result.stderr
