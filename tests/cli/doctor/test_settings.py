import asyncio
import re
import ssl
from pathlib import Path

import pytest

from tests.support.certificates import write_certificate
from wukong.app.start_guard import record_site
from wukong.cli.doctor import settings
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, WARNING
from wukong.config import Address, Config
from wukong.config.keys import WssConfig
from wukong.store.datadir import DataDir


async def test_expiring_certificate_and_readable_key(tmp_path: Path) -> None:
    file = tmp_path / "wk.yaml"
    cert_file, key_file = write_certificate(tmp_path, "im.example", days=9)
    file.write_text(
        f"rootDir: {tmp_path}\nhttpAddr: 127.0.0.1:5001\nwssAddr: wss://127.0.0.1:5210\n"
        f"wssConfig: {{certFile: {cert_file}, keyFile: {key_file}}}\n"
    )
    for mode, levels in ((0o644, [WARNING, WARNING]), (0o600, [WARNING])):
        key_file.chmod(mode)
        config, results = settings.read_config(file, {"HOME": str(tmp_path)})
        assert config is not None, results
        assert [each.level for each in await settings.check_tls(config, is_running=False)] == levels


def test_configuration_errors_have_line_numbers(tmp_path: Path) -> None:
    file = tmp_path / "wk.yaml"
    file.write_text("mode: release\nhttpAddr: nonsense\naddr: nonsense\nconnIdleTime: soon\n")
    config, results = settings.read_config(file, {"HOME": str(tmp_path)})
    assert config is None
    assert [each.level for each in results[:3]] == [ERROR, ERROR, WARNING]
    assert "connIdleTime" in results[2].text
    assert f"{file}:2: httpAddr" in results[0].text


@pytest.mark.parametrize(
    ("text", "mode", "level", "words"),
    [
        ("httpAddr: 0.0.0.0:5001", 0o644, WARNING, "managerToken: NOT SET"),
        ("managerToken: abc", 0o644, WARNING, "contains secrets and can be accessed by every user"),
        ("managerToken: abc", 0o600, OK, "no errors"),
    ],
)
def test_exposed_api_and_secret_file_are_warnings(tmp_path: Path, text: str, mode: int, level: str, words: str) -> None:
    file = tmp_path / "wk.yaml"
    text += "\nwukong.clientChannelTypes: [1, 2]"
    file.write_text(f"mode: release\ntokenAuthOn: true\n{text}\nmanager: {{on: false}}\nexternal: {{ip: 192.0.2.1}}\n")
    file.chmod(mode)
    (result,) = settings.read_config(file, {"HOME": str(tmp_path)})[1]
    assert (result.level, words in result.text) == (level, True), result


@pytest.mark.parametrize(
    ("text", "is_secret"),
    [
        ("wukong.files.url: http://127.0.0.1:5450", False),
        ("webhook.httpAddr: http://127.0.0.1/events", False),
        ("wukong.beforeSend: [{url: 'http://127.0.0.1/check'}, {plugin: filter}]", False),
        ("webhook.httpAddr: http://ann:password@127.0.0.1/events", True),
        ("webhook.httpAddr: http://127.0.0.1/events?key=abc", True),
        ("wukong.beforeSend: [{url: 'http://token@127.0.0.1/check'}]", True),
        ("managerToken: looks://like-a-url", True),
        ("auth.users: ['ann:password:*']", True),
    ],
)
def test_a_url_counts_as_a_secret_only_with_credentials(tmp_path: Path, text: str, is_secret: bool) -> None:
    file = tmp_path / "wk.yaml"
    file.write_text(text)
    file.chmod(0o644)
    config, results = settings.read_config(file, {"HOME": str(tmp_path)})
    assert config is not None, results
    assert any("contains secrets" in result.text for result in results) == is_secret


@pytest.mark.parametrize(
    ("types", "expected"),
    [("", [(WARNING, "3, 6, 11")]), ("[1, 11]", [(NOTE, "11")]), ("[1, 2, 10]", []), ("[]", [])],
)
def test_channel_types_that_are_open_to_strangers_are_named(
    tmp_path: Path, types: str, expected: list[tuple[str, str]]
) -> None:
    file = tmp_path / "wk.yaml"
    file.write_text(f"wukong:\n  clientChannelTypes: {types}\n")
    results = settings.read_config(file, {"HOME": str(tmp_path)})[1]
    found = [(each.level, re.search(r"of type (.*), because wukong.clientChannelTypes", each.text)) for each in results]
    assert [(level, match[1]) for level, match in found if match] == expected


@pytest.mark.parametrize(
    ("types", "grants", "levels"),
    [
        ("[]", "read write", [WARNING]),
        ("[]", "edit", [WARNING]),
        ("[]", "react", [WARNING]),
        ("[2]", "edit", [NOTE]),
        ("[]", "read recall", []),
        ("[1, 2]", "write", []),
        ("", "write", []),
    ],
)
def test_grants_that_write_into_closed_types_are_named(types: str, grants: str, levels: list[str]) -> None:
    results = settings.read_config(None, {"WK_WUKONG_CLIENTCHANNELTYPES": types, "WK_WUKONG_USERCALLS": grants})[1]
    assert [each.level for each in results if "edits or reactions" in each.text] == levels


def test_notes_before_the_server_is_exposed(tmp_path: Path) -> None:
    file = tmp_path / "wk.yaml"
    for text, count in (
        ("mode: release", 0),
        ("httpAddr: 127.0.0.1:5001", 1),
        ("mode: release\nwebhook.httpAddr: http://127.0.0.1:1/", 1),
        ("mode: release\nwukong.beforeSend: http://127.0.0.1:1/", 1),
        ("mode: release\nwebhook.httpAddr: http://127.0.0.1:1/\nwukong.webhookSecret: 0123456789abcdef", 0),
    ):
        file.write_text(text)
        results = settings.read_config(file, {"HOME": str(tmp_path)})[1]
        assert [each.level for each in results].count(NOTE) == count, results


async def test_served_certificate_differs_from_the_file(tmp_path: Path) -> None:
    (tmp_path / "served").mkdir()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*write_certificate(tmp_path / "served"))
    server = await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", 0, ssl=context)
    cert_file, key_file = write_certificate(tmp_path)
    address = Address("127.0.0.1", server.sockets[0].getsockname()[1])
    config = Config(wss_addr=address, wss_config=WssConfig(cert_file=str(cert_file), key_file=str(key_file)))
    result, *others = await settings.check_tls(config, is_running=True)
    assert result.text.startswith("the certificate that clients receive")
    assert f"clients receive a different certificate than the one in {cert_file}" in [each.text for each in others]
    server.close()
    (result, *_) = await settings.check_tls(config, is_running=True)
    assert "presents no certificate" in result.text


def test_the_data_of_a_moved_checkout_is_named(tmp_path: Path) -> None:
    DataDir(tmp_path / "wukongdata" / "data", node_id=1001, slot_count=16).close()
    (file := tmp_path / "wk.yaml").write_text(f"rootDir: {tmp_path}/old/wukongdata\n")
    _, results = settings.read_config(file, {})
    assert [each.level for each in results if f"set rootDir to {tmp_path}/wukongdata" in each.text] == [WARNING]


def test_a_public_cluster_that_has_lost_its_manager_token_is_named(tmp_path: Path) -> None:
    environ = {"WK_DATADIR": str(tmp_path / "data"), "WK_TOKENAUTHON": "true", "WK_CLUSTER_SECRET": "s" * 16}
    environ["WK_CLUSTER_INITNODES"] = "1001@a:1 1002@b:1"
    config, _ = settings.read_config(None, {**environ, "WK_MANAGERTOKEN": "token"})
    directory = DataDir(config.data_dir, node_id=1001, slot_count=16)
    record_site(config, directory)
    directory.close()
    assert [each.level for each in settings.read_config(None, environ)[1] if "public site" in each.text] == [WARNING]
