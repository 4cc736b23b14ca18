"""The check of a front by `wukong doctor`."""

from pathlib import Path

from tests.api.calls import listening_server
from tests.support.certificates import write_certificate
from tests.support.ports import free_port
from wukong.api.access.auth import OperatorTokens
from wukong.api.options import ApiOptions
from wukong.cli.doctor.check_result import NOTE, OK, WARNING
from wukong.cli.doctor.front import check_front
from wukong.cli.doctor.settings import read_config


async def test_a_front_that_refuses_the_token_is_not_called_healthy(tmp_path: Path) -> None:
    async with listening_server(ApiOptions(operators=OperatorTokens("s3cret"))) as port:
        (file := tmp_path / "wk.yaml").write_text(f"httpAddr: 127.0.0.1:{port}\n")
        config, _ = read_config(file, {"HOME": str(tmp_path)})
        assert [each.level for token in ("wrong", "s3cret") for each in await check_front(config, token)] == [NOTE, OK]


async def test_the_certificate_of_a_front_is_checked(tmp_path: Path) -> None:
    cert_file, key_file = write_certificate(tmp_path, days=3)
    key_file.chmod(0o600)
    (file := tmp_path / "wk.yaml").write_text(
        f"httpAddr: 127.0.0.1:{free_port()}\naddr: 127.0.0.1:0\nwsAddr: 127.0.0.1:0\nwssAddr: 127.0.0.1:0\n"
        f"wssConfig: {{certFile: {cert_file}, keyFile: {key_file}}}\n"
        f"cluster: {{role: proxy, addr: 127.0.0.1:0, seed: 1@127.0.0.1:{free_port()}}}\n"
    )
    config, _ = read_config(file, {"HOME": str(tmp_path)})
    assert [each.level for each in await check_front(config, "") if each.check == "tls"] == [WARNING]
