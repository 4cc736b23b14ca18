"""Plugins as pre-send hooks."""

import asyncio
import logging
import os
import signal
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.plugins.environment import PluginEnvironment
from tests.plugins.fake_plugin import install_fake_plugin, recorded_lines
from tests.pre_send_hooks.fake_hooks import FakeHookClient, make_request
from tests.support.stack import NODE_ID
from tests.support.waiting import until
from wukong.api.monitoring.pre_send_hook_log import find_absent_plugins
from wukong.channel.commands import PutPlugin
from wukong.config.pre_send_hooks import PreSendHookConfig
from wukong.plugins import connections, inventory, pre_send_hooks, programs, service
from wukong.plugins.connections import PluginConnection
from wukong.plugins.pre_send_hooks import PluginHooks
from wukong.pre_send_hooks import pipeline
from wukong.pre_send_hooks.hook import HookConfig, PreSendHook
from wukong.pre_send_hooks.messages import HookFailed
from wukong.pre_send_hooks.pipeline import Decision, PreSendHooks
from wukong.util.clock import SystemClock

pytestmark = pytest.mark.slow


class HookEnvironment(PluginEnvironment):
    def __init__(self, folder: Path, *, as_v3: bool) -> None:
        super().__init__(folder, as_v3=as_v3)
        self.chain = PreSendHooks(SystemClock())
        self.plugin_hooks = PluginHooks(self.chain, self.plugins, SystemClock(), timeout_ms=1_000, as_v3=as_v3)

    async def ask(self, payload: bytes) -> Decision:
        return await self.chain.run(make_request(payload, session=7))

    def configure(self, plugin: str = "probe", *, refuses: bool = True, timeout_ms: int = 20_000) -> None:
        self.chain.configure({plugin: HookConfig(0, timeout_ms, refuses, frozenset(), includes_api=False)})
        self.plugin_hooks.listed = [plugin]
        self.plugin_hooks.update()

    def record_gaps(self) -> list[bool]:
        """Get a list that gains an item whenever a worker would start to store messages unchecked."""
        gaps: list[bool] = []
        self.chain.on_change.append(lambda: self.chain.scopes or gaps.append(True))
        return gaps

    async def until_setting_up(self, starts_count: int = 1) -> None:
        await until(lambda: sum(line.startswith("started") for line in recorded_lines(self.folder)) == starts_count)

    def hold_setup(self) -> Path:
        """Keep plugins in their setup until the returned file is deleted."""
        self.folder.mkdir(exist_ok=True)
        (hold := self.folder / "hold").touch()
        return hold

    def absent(self, plugin: str = "probe") -> dict[str, bool]:
        return find_absent_plugins(self.chain, [PreSendHookConfig(plugin=plugin)])

    @property
    def connection(self) -> PluginConnection:
        return self.plugins._host._plugins["probe"]

    @property
    def names(self) -> list[str]:
        return [entry.name for entry in self.chain.hooks]


@pytest.fixture
async def env(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> AsyncIterator[HookEnvironment]:
    monkeypatch.setattr(service, "POLL_INTERVAL_S", 0.05)
    env = HookEnvironment(tmp_path / "plugins", as_v3=getattr(request, "param", "") == "v3")
    await env.stack.start()
    await env.start()
    yield env
    await env.stop()


async def test_a_plugin_changes_and_refuses_messages(env: HookEnvironment) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    assert await env.ask(b"good") == Decision()
    assert await env.ask(b"damn it") == Decision(b"**** it")
    assert (await env.ask(b"bad")).reason == 13


async def test_only_plugins_with_the_method_send_are_hooks_sorted_by_priority(env: HookEnvironment) -> None:
    install_fake_plugin(env.folder, "last", priority=5)
    install_fake_plugin(env.folder, "silent", methods=("Route",))
    install_fake_plugin(env.folder, "first", priority=1)
    await until(lambda: len(env.plugins.running) == 3)
    assert env.names == ["first", "last"]


@pytest.mark.parametrize("env", ["v3"], indirect=True)
async def test_as_in_v3_plugins_check_the_api_before_other_hooks_and_the_highest_priority_decides(
    env: HookEnvironment,
) -> None:
    env.chain.configure({"url": HookConfig(0, 1_000, False, frozenset(), includes_api=True)})
    env.chain.add(PreSendHook("url", FakeHookClient(), SystemClock()))
    install_fake_plugin(env.folder, "low", priority=-1)
    install_fake_plugin(env.folder, "high", priority=5)
    await until(lambda: len(env.plugins.running) == 2 and env.plugins.running["high"].is_ready.is_set())
    assert env.names == ["high", "low", "url"]
    assert (await env.chain.run(make_request(b"bad", session=0))).reason == 13
    assert [record.hook for record in env.chain.records] == ["high"]


@pytest.mark.parametrize(("env", "sandbox"), [("v2", "plugindata"), ("v3", "plugindata/words")], indirect=["env"])
async def test_only_in_v3_each_program_is_started_with_a_sandbox_of_its_own(env: HookEnvironment, sandbox: str) -> None:
    install_fake_plugin(env.folder, file="words")
    await until(lambda: env.names)
    assert (env.folder / sandbox / "given").exists()


async def test_a_message_is_not_stored_if_the_plugin_fails(env: HookEnvironment) -> None:
    install_fake_plugin(env.folder)
    await until(lambda: env.names)
    with pytest.raises(HookFailed):
        await env.ask(b'{"do":"hang"}')
    assert await env.ask(b"good") == Decision()


async def test_the_configured_timeout_applies_to_a_plugin(env: HookEnvironment) -> None:
    install_fake_plugin(env.folder)
    await until(lambda: env.names)
    env.chain.configure(
        {"probe": HookConfig(0, 20_000, refuses_on_failure=True, channel_types=frozenset(), includes_api=False)}
    )
    assert await env.ask(b'{"do":"think"}') == Decision()


async def test_a_frozen_plugin_is_restarted(env: HookEnvironment, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "FROZEN_S", 0.1)
    install_fake_plugin(env.folder)
    await env.until_followed()
    os.kill(env.connection.pid, signal.SIGSTOP)
    with pytest.raises(HookFailed):
        await env.ask(b"good")
    await until(lambda: len(recorded_lines(env.folder)) == 2 and env.plugins.running)
    assert await env.ask(b"good") == Decision()


async def test_a_plugin_that_answers_too_late_is_not_restarted(env: HookEnvironment) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    connection = env.connection
    with pytest.raises(HookFailed):
        await env.ask(b'{"do":"think"}')
    assert connection._freeze_timer is not None
    await until(lambda: connection._freeze_timer is None)
    assert env.connection is connection


async def test_a_check_in_progress_gets_its_whole_timeout_before_a_silent_plugin_is_restarted(
    env: HookEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "FROZEN_S", 0)
    env.configure()
    install_fake_plugin(env.folder)
    await env.until_followed()
    abandoned = asyncio.ensure_future(env.ask(b'{"do":"hang"}'))
    slow = asyncio.ensure_future(env.ask(b'{"do":"think","content":"bad"}'))
    await until(lambda: env.connection.unanswered_sends == 2 or slow.done())
    abandoned.cancel()
    assert (await slow).reason == 13


async def test_the_hook_stays_while_a_plugin_restarts(env: HookEnvironment) -> None:
    install_fake_plugin(env.folder)
    await until(lambda: env.names)
    with pytest.raises(HookFailed):
        await env.ask(b'{"do":"die"}')
    assert env.names == ["probe"]
    await until(lambda: env.plugins.running)
    assert await env.ask(b"good") == Decision()


@pytest.mark.parametrize("crashes", [False, True])
async def test_a_plugin_whose_file_is_deleted_checks_no_more_messages(
    env: HookEnvironment, monkeypatch: pytest.MonkeyPatch, crashes: bool
) -> None:
    monkeypatch.setattr(pre_send_hooks, "RECONNECT_TIMEOUT_S", 3600)
    path = install_fake_plugin(env.folder)
    await until(lambda: env.names)
    if crashes:
        os.kill(env.connection.pid, signal.SIGKILL)
        await until(lambda: not env.plugins.running)
    path.unlink()
    await until(lambda: not env.names)
    assert await env.ask(b"bad") == Decision()


@pytest.fixture
def quick_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "POLL_INTERVAL_S", 0.02)
    monkeypatch.setattr(programs, "UNCHANGED_S", 0)
    monkeypatch.setattr(pre_send_hooks, "RECONNECT_TIMEOUT_S", 0)


async def test_a_broken_plugin_holds_messages_back_only_while_it_is_required(
    quick_starts: None, env: HookEnvironment
) -> None:
    env.configure(timeout_ms=10)
    path = install_fake_plugin(env.folder)
    await env.until_followed()
    assert env.absent() == {}
    path.chmod(0o600)
    await until(lambda: not env.plugins.running)
    with pytest.raises(HookFailed):
        await env.ask(b"bad")
    assert env.absent() == {"probe": True}

    env.configure(refuses=False)
    assert (await env.ask(b"bad"), env.absent()) == (Decision(), {"probe": False})
    env.configure("misspelled", timeout_ms=10)
    assert env.absent("misspelled") == {"misspelled": True, "probe": True}

    env.configure()
    away = path.rename(path.with_suffix(".away"))
    await env.plugins.scan()
    assert env.absent() == {"probe": True}, "it is listed"
    env.configure("misspelled", refuses=False)
    assert not env.names
    away.rename(path)
    await until(lambda: env.names)


async def test_a_broken_plugin_without_an_entry_holds_messages_back_until_it_is_uninstalled(
    quick_starts: None, env: HookEnvironment
) -> None:
    path = install_fake_plugin(env.folder)
    await env.until_followed()
    gaps = env.record_gaps()
    path.chmod(0o600)
    await until(lambda: env.plugins.problems)
    with pytest.raises(HookFailed):
        await env.ask(b"bad")
    assert not gaps
    await env.plugins.remove("probe")
    assert (await env.ask(b"bad"), env.chain.scopes, path.exists()) == (Decision(), [], False)


@pytest.mark.parametrize(("methods", "reason"), [(("Send",), 13), (("Route",), 0)])
async def test_a_message_waits_until_a_new_program_has_said_whether_it_checks_messages(
    quick_starts: None, env: HookEnvironment, methods: tuple[str, ...], reason: int
) -> None:
    install_fake_plugin(env.folder, "other", file="probe", methods=("Route",))
    await until(lambda: env.plugins.running and not env.chain.scopes)
    path = install_fake_plugin(env.folder, methods=methods)
    path.chmod(0o600)
    await env.plugins.scan()
    check = asyncio.ensure_future(env.ask(b"bad"))
    await until(lambda: env.plugins.problems)
    assert (check.done(), env.absent("")) == (False, {"probe.wkp": True})
    path.chmod(0o700)
    assert (await check).reason == reason


async def test_a_program_that_never_connects_holds_messages_back_for_a_limited_time_unless_it_is_listed(
    env: HookEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pipeline, "PROGRAM_WAIT_S", 0)
    install_fake_plugin(env.folder).chmod(0o600)
    await env.plugins.scan()
    with pytest.raises(HookFailed, match="still starting"):
        await env.ask(b"bad")
    monkeypatch.setattr(inventory, "IDENTIFY_TIMEOUT_S", 0)
    await env.plugins.scan()
    assert await env.ask(b"bad") == Decision()
    env.configure(timeout_ms=10)
    with pytest.raises(HookFailed):
        await env.ask(b"bad")


async def test_a_filter_of_another_node_holds_messages_back_until_its_file_is_deleted_there(
    quick_starts: None, env: HookEnvironment
) -> None:
    def own_row() -> bytes:
        return env.plugins.known_plugins()["probe"][1].value

    path = install_fake_plugin(env.folder)
    await env.until_followed()
    installed = own_row()
    await env.stack.node.execute(0, PutPlugin(NODE_ID + 1, "probe", installed))
    path.unlink()
    await until(lambda: own_row() != installed)
    assert env.absent() == {"probe": True}
    await env.stack.node.execute(0, PutPlugin(NODE_ID + 1, "probe", own_row()))
    await until(lambda: not env.chain.scopes)


async def test_a_filter_whose_file_now_provides_another_plugin_is_no_longer_required(
    quick_starts: None, env: HookEnvironment
) -> None:
    install_fake_plugin(env.folder)
    await env.until_followed()
    install_fake_plugin(env.folder, "other", file="probe")
    await until(lambda: env.names == ["other"])


async def test_a_filter_that_was_started_by_hand_holds_messages_back_until_it_is_uninstalled(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "ABSENT_LIMIT_S", -1)
    install_fake_plugin(env.folder, "other", methods=("Route",))
    await until(lambda: env.plugins.running)
    program = install_fake_plugin(env.folder / "away")
    options = "--socket", env.plugins._host._programs._socket, "--sandbox", env.folder
    process = await asyncio.create_subprocess_exec(program, *options, cwd=env.folder)
    try:
        await until(lambda: all(state.followers.positions for state in env.stack.node.states))
    finally:
        process.kill()
        await process.wait()
    await until(lambda: "probe" not in env.plugins.running)
    env.plugins._remove_absent()
    await env.plugins.scan()
    assert env.absent() == {"probe": True}
    await env.plugins.remove("probe")
    assert not env.chain.scopes


@pytest.mark.parametrize("is_older_late", [False, True])
async def test_the_older_file_takes_over_without_a_gap_when_the_newer_is_deleted(
    quick_starts: None, env: HookEnvironment, is_older_late: bool
) -> None:
    def files() -> list[str]:
        return [each.info.name for each in env.plugins.running.values()]

    env.configure()
    older = install_fake_plugin(env.folder / "away", file="old")
    os.utime(older, (1, 1))
    newer = install_fake_plugin(env.folder / "away", file="new")
    first, second = (newer, older) if is_older_late else (older, newer)
    first.rename(env.folder / first.name)
    await until(files)
    gaps = env.record_gaps()
    second.rename(env.folder / second.name)
    await until(lambda: files() == ["new.wkp"] and "newer" in str(env.plugins.problems))
    (env.folder / newer.name).unlink()
    await until(lambda: files() == ["old.wkp"])
    assert not env.plugins.problems
    assert not gaps


async def test_a_required_plugin_stays_in_force_while_its_file_is_renamed(
    quick_starts: None, env: HookEnvironment
) -> None:
    env.configure()
    path = install_fake_plugin(env.folder)
    await env.until_followed()
    gaps = env.record_gaps()
    path.rename(path.with_stem("renamed"))
    await env.until_setting_up(2)
    assert (await env.ask(b"bad")).reason == 13
    assert not gaps


async def test_a_message_that_crashes_a_plugin_is_refused_and_the_plugin_restarts_without_a_pause(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(programs, "_RESTART_PAUSES_S", (3_600,))
    env.configure()
    install_fake_plugin(env.folder)
    await env.until_followed()
    decision = None
    async with asyncio.timeout(50):
        while decision is None:
            assert await env.ask(b"good") == Decision()
            await env.until_followed()
            with suppress(HookFailed):
                decision = await env.ask(b'{"do":"die"}')
    assert decision.reason == 15


async def test_a_plugin_restarts_without_a_pause_if_its_exit_is_noticed_before_its_closed_connection(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(programs, "_RESTART_PAUSES_S", (3_600,))
    env.configure()
    install_fake_plugin(env.folder)
    await env.until_followed()
    check = asyncio.ensure_future(env.ask(b'{"do":"hang"}'))
    await until(lambda: env.connection.unanswered_sends)
    supervisor = env.plugins._host._programs
    program = supervisor.find_by_pid(env.connection.pid)
    # The event loop doesn't run between these steps.
    program.kill()
    program.process.wait()
    supervisor._supervise(program)
    with pytest.raises(HookFailed):
        await check
    assert await env.ask(b"good") == Decision()


async def assert_a_message_waits_for_the_setup(env: HookEnvironment, hold: Path) -> None:
    env.configure(timeout_ms=50)
    with pytest.raises(HookFailed):
        await env.ask(b"bad")
    assert "has not finished its setup" in env.chain.hooks[0].last_error
    assert env.absent() == {"probe": True}
    env.configure()
    check = asyncio.ensure_future(env.ask(b"bad"))
    await asyncio.to_thread(hold.unlink)
    assert (await check).reason == 13


async def test_a_required_plugin_gets_no_message_during_its_setup_also_after_a_crash(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(programs, "_RESTART_PAUSES_S", (0,))
    caplog.set_level(logging.INFO)
    env.configure()
    hold = env.hold_setup()
    install_fake_plugin(env.folder)
    await env.until_setting_up()
    assert 'the plugin probe: until it prints "auth success", or else for 60 s' in caplog.text
    await assert_a_message_waits_for_the_setup(env, hold)

    env.hold_setup()
    os.kill(env.connection.pid, signal.SIGKILL)
    await env.until_setting_up(2)
    await assert_a_message_waits_for_the_setup(env, hold)


async def test_an_older_file_that_takes_over_again_gets_no_message_during_its_setup(
    quick_starts: None, env: HookEnvironment
) -> None:
    env.configure()
    os.utime(install_fake_plugin(env.folder / "away", file="old"), (1, 1))
    (env.folder / "away/old.wkp").rename(env.folder / "old.wkp")
    await env.until_followed()
    newer = install_fake_plugin(env.folder, file="new")
    await env.until_setting_up(2)
    hold = env.hold_setup()
    newer.unlink()
    await env.until_setting_up(3)
    await assert_a_message_waits_for_the_setup(env, hold)


async def test_a_plugin_gets_messages_during_its_setup_only_while_it_is_not_required(
    quick_starts: None, env: HookEnvironment
) -> None:
    env.configure(refuses=False)
    hold = env.hold_setup()
    install_fake_plugin(env.folder)
    await env.until_setting_up()
    assert await env.ask(b"bad") == Decision()
    env.configure()
    assert env.absent() == {"probe": True}
    env.configure(refuses=False)
    assert (await env.ask(b"bad"), env.chain.hooks[0].last_error) == (Decision(), "")
    await assert_a_message_waits_for_the_setup(env, hold)


async def test_a_required_plugin_without_a_ready_line_gets_messages_after_a_time_limit(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    env.configure()
    install_fake_plugin(env.folder, ready_line="never")
    await env.until_setting_up()
    assert env.absent() == {"probe": True}
    monkeypatch.setattr(programs, "READY_TIMEOUT_S", 0)
    assert await env.ask(b"good") == Decision()
    assert 'the plugin probe has not printed "auth success" within 0 s' in caplog.text


async def test_a_required_plugin_whose_ready_line_is_early_gets_its_configuration_before_any_message(
    quick_starts: None, env: HookEnvironment
) -> None:
    await env.stack.node.execute(0, PutPlugin(0, "probe", b'{"words":"bad"}'))
    env.configure()
    env.hold_setup()
    install_fake_plugin(env.folder, ready_line="early")
    assert (await env.ask(b"bad")).reason == 13
    assert recorded_lines(env.folder).count('config {"words":"bad"}') == 1


async def start_with_config(env: HookEnvironment, config: bytes) -> Path:
    """Start a required plugin that has no word list until it accepts an update, or the returned file is deleted."""
    await env.stack.node.execute(0, PutPlugin(0, "probe", config))
    env.configure(timeout_ms=50)
    hold = env.hold_setup()
    install_fake_plugin(env.folder, ready_line="early")
    await until(lambda: any(line.startswith("config") for line in recorded_lines(env.folder)))
    return hold


async def test_a_required_plugin_that_rejects_its_configuration_gets_no_message_until_it_accepts_another(
    quick_starts: None, env: HookEnvironment, caplog: pytest.LogCaptureFixture
) -> None:
    await start_with_config(env, b'{"words":"reject"}')
    await until(lambda: len(recorded_lines(env.folder)) > 3 or not env.absent())
    with pytest.raises(HookFailed):
        await env.ask(b"bad")
    assert caplog.text.count("the plugin probe has not accepted its configuration (invalid words)") == 1
    env.configure()
    await env.plugins.configure("probe", b'{"words":"bad"}')
    assert (await env.ask(b"bad")).reason == 13


async def test_a_plugin_that_rejects_its_configuration_becomes_ready_when_it_is_no_longer_required(
    quick_starts: None, env: HookEnvironment
) -> None:
    await start_with_config(env, b'{"words":"reject"}')
    env.configure(refuses=False)
    await env.until_followed()


async def test_a_required_plugin_gets_no_message_while_it_applies_its_configuration_slowly(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(service, "READY_TIMEOUT_S", 0.01)
    hold = await start_with_config(env, b'{"words":"slow"}')
    await until(lambda: "has not accepted its configuration (no response" in caplog.text or not env.absent())
    await assert_a_message_waits_for_the_setup(env, hold)


async def test_a_required_plugin_that_is_first_configured_during_its_setup_gets_that_configuration_before_any_message(
    quick_starts: None, env: HookEnvironment
) -> None:
    env.configure()
    hold = env.hold_setup()
    install_fake_plugin(env.folder)
    await env.until_setting_up()
    await env.plugins.configure("probe", b'{"words":"bad"}')
    await asyncio.to_thread(hold.unlink)
    await env.plugins.running["probe"].is_ready.wait()
    assert 'config {"words":"bad"}' in recorded_lines(env.folder)


def install_behind_script(folder: Path) -> None:
    """Install a script that runs the plugin as its child."""
    program = install_fake_plugin(folder / "programs", file="child")
    (script := folder / "script.new").write_text(f'#!/bin/sh\n"{program}" "$@"\nexit $?\n')
    script.chmod(0o755)
    script.rename(folder / "script.wkp")


async def test_a_required_plugin_behind_a_script_gets_no_message_during_its_setup_and_stays_in_force(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pre_send_hooks, "RECONNECT_TIMEOUT_S", 0)
    env.configure()
    hold = env.hold_setup()
    install_behind_script(env.folder)
    await env.until_setting_up()
    await assert_a_message_waits_for_the_setup(env, hold)
    gaps = env.record_gaps()
    os.kill(env.connection.pid, signal.SIGKILL)
    await env.until_setting_up(2)
    assert not gaps


async def test_a_plugin_behind_a_script_needs_no_ready_line_unless_it_is_required(
    quick_starts: None, env: HookEnvironment
) -> None:
    env.configure(refuses=False)
    env.hold_setup()
    install_behind_script(env.folder)
    await env.until_followed()


async def test_a_frozen_plugin_behind_a_script_is_killed_and_restarted(
    quick_starts: None, env: HookEnvironment, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "FROZEN_S", 0.1)
    install_behind_script(env.folder)
    await env.until_followed()
    frozen = env.connection
    os.kill(frozen.pid, signal.SIGSTOP)
    with pytest.raises(HookFailed):
        await env.ask(b"good")
    await env.until_setting_up(2)
    await until(lambda: frozen.is_closed)


async def test_a_required_plugin_becomes_ready_although_its_script_starts_another_one(
    quick_starts: None, env: HookEnvironment
) -> None:
    env.configure()
    hold = env.hold_setup()
    first, second = (install_fake_plugin(env.folder / "programs", no=no) for no in ("probe", "other"))
    script = env.folder / "script.new"
    script.write_text(f'#!/bin/sh\n"{first}" "$@" &\nuntil [ -f next ]; do sleep 0.1; done\n"{second}" "$@" &\nwait\n')
    script.chmod(0o755)
    script.rename(env.folder / "script.wkp")
    await env.until_setting_up()
    (env.folder / "next").touch()
    await until(lambda: "other" in env.plugins.running)
    try:
        hold.unlink()
        await until(lambda: all(each.is_ready.is_set() for each in env.plugins.running.values()))
    finally:
        os.killpg(os.getpgid(env.connection.pid), signal.SIGKILL)
    # Otherwise the event loop may end with their connections still open.
    await until(lambda: not env.plugins.running)
