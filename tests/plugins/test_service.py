"""Starting, configuring and calling plugins."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from tests.plugins.environment import LUNCH, PluginEnvironment
from tests.plugins.fake_plugin import install_fake_plugin, recorded_lines
from tests.support.stack import NODE_ID
from tests.support.waiting import until
from wukong.channel.commands import PutChannel, PutPlugin
from wukong.channel.integrations.plugins import ON_EACH_NODE
from wukong.errors import Unavailable
from wukong.plugins import programs, service
from wukong.plugins.connections import listen
from wukong.plugins.framing import PluginCallFailed
from wukong.plugins.programs import SEARCH_PLUGIN
from wukong.plugins.schema import HttpRequest, PluginInfo, RecvPacket


@pytest.fixture
async def env(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[PluginEnvironment]:
    monkeypatch.setattr(service, "POLL_INTERVAL_S", 0.05)
    env = PluginEnvironment(tmp_path / "plugins")
    await env.stack.start()
    await env.stack.execute(LUNCH.id, PutChannel(LUNCH, None, ["alice"]))
    await env.start()
    yield env
    await env.stop()


@pytest.mark.slow
async def test_a_new_program_file_starts_and_answers_http_requests(env: PluginEnvironment) -> None:
    assert not env.folder.exists()
    install_fake_plugin(env.folder)
    await until(lambda: env.plugins.running)
    request = HttpRequest("POST", "/a/b", {"X-One": "1"}, {"q": "x"}, b"body")
    answer = await env.plugins.route("probe", request)
    assert (answer.status, answer.headers) == (201, {"X-Probe": "yes"})
    assert json.loads(answer.body) == ["POST", "/a/b", {"X-One": "1"}, {"q": "x"}, "body"]
    assert recorded_lines(env.folder)[0] == f"started {NODE_ID} True "
    with pytest.raises(PluginCallFailed, match="plugin not found"):
        await env.plugins.route("other", request)
    with pytest.raises(PluginCallFailed, match="surrogates not allowed"):
        await env.plugins.route("probe", HttpRequest("GET", "/", {"X-Latin": "caf\udce9"}))


@pytest.mark.slow
async def test_a_plugin_stops_when_its_file_is_deleted_or_the_node_stops(env: PluginEnvironment) -> None:
    path = install_fake_plugin(env.folder)
    await until(lambda: env.plugins.running)
    path.unlink()
    await env.until_told("stop")
    await until(lambda: not env.plugins.running)
    install_fake_plugin(env.folder)
    await until(lambda: len(recorded_lines(env.folder)) == 3)
    await env.stop()
    assert recorded_lines(env.folder)[-1] == "stop"


@pytest.mark.slow
async def test_a_plugin_gets_a_new_configuration_at_once_and_at_its_start(env: PluginEnvironment) -> None:
    install_fake_plugin(env.folder, setup_s=0.2)
    await until(lambda: env.plugins.running)
    await env.plugins.configure("probe", b'{"name":"Ada"}')
    await env.until_told(f"started {NODE_ID} True ", 'config {"name":"Ada"}')
    await env.plugins.configure("probe", b'{"name":"Bob"}')
    assert recorded_lines(env.folder)[-1] == 'config {"name":"Bob"}'
    path = env.folder / "probe.wkp"
    path.rename(path.with_suffix(".away"))
    await until(lambda: not env.plugins.running)
    path.with_suffix(".away").rename(path)
    await env.until_told(f'started {NODE_ID} True {{"name":"Bob"}}')


@pytest.mark.slow
async def test_a_slow_plugin_gets_its_configuration_once(
    env: PluginEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    asked: list[str] = []

    async def call(plugin: str, path: str, *more: object) -> None:
        asked.append(path)
        await asyncio.Event().wait()

    monkeypatch.setattr(env.plugins, "call", call)
    await env.stack.node.execute(0, PutPlugin(0, "probe", b'{"name":"Ada"}'))
    await until(lambda: asked)
    tasks = len(env.plugins._tasks)
    for _ in range(3):
        await env.plugins._apply_table()
    assert len(env.plugins._tasks) == tasks


@pytest.mark.slow
async def test_a_refused_configuration_is_logged_once(
    env: PluginEnvironment, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    asked: list[str] = []

    async def call(plugin: str, path: str, *more: object) -> None:
        asked.append(path)
        raise PluginCallFailed("no")

    monkeypatch.setattr(env.plugins, "call", call)
    await env.stack.node.execute(0, PutPlugin(0, "probe", b'{"name":"Ada"}'))
    await until(lambda: len(asked) > 3)
    assert caplog.text.count("rejected its configuration") == 1


@pytest.mark.slow
async def test_the_removal_of_an_absent_plugin_is_proposed_and_logged_once(
    env: PluginEnvironment, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    path = install_fake_plugin(env.folder)
    await env.until_followed()
    told: list[object] = []
    monkeypatch.setattr(env.stack.node, "propose_unchecked", lambda slot, command: told.append(command))
    path.unlink()
    await until(lambda: "probe" in env.plugins._absent)
    env.plugins._absent["probe"] = float("-inf")
    await until(lambda: len(told) == 2)
    for _ in range(3):
        env.plugins._remove_absent()
    assert told[1:] == [PutPlugin(NODE_ID, "probe")]
    assert caplog.text.count("removing the plugin probe") == 1


@pytest.mark.slow
async def test_messages_that_a_plugin_missed_are_delivered_later_in_order(env: PluginEnvironment) -> None:
    path = install_fake_plugin(env.folder)
    await env.until_followed()
    await env.say("one")
    await env.until_told("stored lunch 1 one")
    path.rename(path.with_suffix(".away"))
    await until(lambda: not env.plugins.running)
    for text in ("two", "three"):
        await env.say(text)
    path.with_suffix(".away").rename(path)
    lines = await env.until_told("stored lunch 2 two", "stored lunch 3 three")
    assert lines.count("stored lunch 1 one") == 1
    await until(lambda: all(state.followers.first > state.followers.last for state in env.stack.node.states))


@pytest.mark.slow
async def test_a_message_that_crashes_a_plugin_each_time_is_skipped(
    env: PluginEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    await env.say('{"do":"die"}')
    await env.say("after it")
    lines = await env.until_told("stored lunch 2 after it")
    assert 2 <= sum(line.startswith("started") for line in lines) <= 6


@pytest.mark.slow
async def test_messages_wait_until_a_plugin_is_ready(env: PluginEnvironment) -> None:
    install_fake_plugin(env.folder, setup_s=0.5)
    await until(lambda: all(state.followers.positions for state in env.stack.node.states))
    await env.say("early")
    assert not env.plugins.running["probe"].is_ready.is_set()
    await env.until_told("stored lunch 1 early")
    assert env.plugins.running["probe"].is_ready.is_set()


@pytest.mark.slow
async def test_a_plugin_continues_after_a_lost_connection(env: PluginEnvironment) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    with pytest.raises(PluginCallFailed, match="plugin disconnected"):
        await env.plugins.route("probe", HttpRequest("GET", "/drop"))
    await until(lambda: recorded_lines(env.folder) == [f"started {NODE_ID} True "] * 2)
    await env.say("one")
    await env.until_told("stored lunch 1 one")


@pytest.mark.slow
async def test_a_plugin_receives_messages_for_a_user_it_answers_for(env: PluginEnvironment) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    assert env.plugins.receive("probe", RecvPacket("alice", "robot", "robot", 1, b"hi"))
    await env.until_told("received alice robot hi")
    assert not env.plugins.receive("other", RecvPacket())


@pytest.mark.slow
async def test_of_two_programs_of_one_plugin_the_newer_runs(env: PluginEnvironment) -> None:
    install_fake_plugin(env.folder, file="old")
    await until(lambda: env.plugins.running)
    install_fake_plugin(env.folder, file="new")
    await until(lambda: any("newer executable" in why for why in env.plugins.problems.values()))
    await until(lambda: [each.info.name for each in env.plugins.running.values()] == ["new.wkp"])
    assert list(env.plugins.problems) == ["old.wkp"]


@pytest.mark.slow
async def test_problems_of_programs_are_reported(env: PluginEnvironment, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_plugin(env.folder).chmod(0o600)
    (env.folder / "data.wkp").write_bytes(b"\x00\x01")
    (env.folder / "data.wkp").chmod(0o700)
    await until(lambda: len(env.plugins.problems) == 2)
    assert "chmod +x" in env.plugins.problems["probe.wkp"]
    assert "built for this system" in env.plugins.problems["data.wkp"]
    (env.folder / "probe.wkp").chmod(0o700)
    await until(lambda: env.plugins.running)
    (env.folder / "data.wkp").unlink()
    await until(lambda: not env.plugins.problems)


@pytest.mark.slow
async def test_only_the_data_of_a_removed_plugin_stays(env: PluginEnvironment) -> None:
    path = install_fake_plugin(env.folder)
    await env.until_followed()
    await env.plugins.configure("probe", b'{"a":1}')
    await env.plugins.remove("probe")
    assert not path.exists()
    assert (env.folder / "plugindata" / "probe").is_dir()
    assert (env.plugins.known_plugins(), env.plugins.config("probe")) == ({}, b"")
    await until(lambda: not any(state.followers.positions for state in env.stack.node.states))


@pytest.mark.slow
async def test_the_last_plugin_has_time_to_stop(env: PluginEnvironment) -> None:
    """Also longer than the host polls the directory."""
    install_fake_plugin(env.folder, stop_s=1.5)
    await env.until_followed()
    await env.plugins.remove("probe")
    assert recorded_lines(env.folder)[-1] == "stop"


@pytest.mark.slow
async def test_a_node_waits_for_a_plugin_that_was_already_stopping(env: PluginEnvironment) -> None:
    path = install_fake_plugin(env.folder, stop_s=0.5)
    await env.until_followed()
    pid = env.plugins._host._plugins["probe"].pid
    path.unlink()
    await env.until_told("stop")
    await env.stop()
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.slow
async def test_the_search_plugin_never_runs_and_leaves_no_queue(env: PluginEnvironment) -> None:
    info = msgspec.msgpack.encode(PluginInfo(SEARCH_PLUGIN, "search.wkp", ["PersistAfter"]))
    await env.stack.node.execute(0, PutPlugin(NODE_ID, SEARCH_PLUGIN, info, ON_EACH_NODE))
    install_fake_plugin(env.folder, SEARCH_PLUGIN, file="search", methods=("PersistAfter", "Route"))
    install_fake_plugin(env.folder, SEARCH_PLUGIN, file=f"{SEARCH_PLUGIN}-linux-amd64")
    supervised = env.plugins._host._programs._programs
    await until(lambda: any(each.is_replaced for each in supervised.values()) and not env.plugins.known_plugins())
    assert (list(supervised), env.plugins.running, env.plugins.problems) == (["search.wkp"], {}, {})
    assert not env.plugins.inventory.unidentified_files()


def test_only_program_files_are_found(tmp_path: Path) -> None:
    (tmp_path / "folder.wkp").mkdir()
    install_fake_plugin(tmp_path, "b")
    install_fake_plugin(tmp_path, "a")
    assert list(programs.find_programs(tmp_path)) == ["a.wkp", "b.wkp"]
    assert programs.find_programs(tmp_path / "none") == {}


async def test_only_a_stale_socket_is_replaced(tmp_path: Path) -> None:
    # The absolute path of the working directory may be too long for a socket.
    path = "plugins.sock"
    first, _ = await listen(tmp_path, path, asyncio.Protocol)  # type: ignore[arg-type]
    assert os.stat(path).st_mode & 0o777 == 0o600
    with pytest.raises(Unavailable, match="another server"):
        await listen(tmp_path, path, asyncio.Protocol)  # type: ignore[arg-type]
    await asyncio.sleep(0.05)  # until the connection of the second server is closed
    first.close()
    second, _ = await listen(tmp_path, path, asyncio.Protocol)  # type: ignore[arg-type]
    second.close()
    with pytest.raises(Unavailable, match="must be lowercase"):
        await listen(tmp_path, "A.sock", asyncio.Protocol)  # type: ignore[arg-type]


@pytest.mark.slow
async def test_plugins_connect_if_the_directory_has_capital_letters(tmp_path: Path) -> None:
    env = PluginEnvironment(tmp_path / "Capital" / "plugins")
    await env.stack.start()
    await env.start()
    install_fake_plugin(env.folder)
    await until(lambda: recorded_lines(env.folder))
    await env.stop()
    assert recorded_lines(env.folder)[-1] == "stop"
