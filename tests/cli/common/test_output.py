import json
import ssl
import subprocess
import sys

import pytest
import typer

from tests.support.fake_server import FakeServer
from wukong.cli.common.output import exit_with_error, explain_error, make_table, marked_text, print_rich, run
from wukong.client import (
    AdminClient,
    ApiRefused,
    ApiUnavailable,
    ConnectFailed,
    Kicked,
    LoginRefused,
    Message,
    SendRefused,
    SendTimeout,
)


@pytest.mark.parametrize(
    ("error", "status", "words"),
    [
        (ApiUnavailable("http://h:1", "/route", "connection refused"), 3, ["http://h:1", "its service", "--api"]),
        (ConnectFailed("h:1", ConnectionRefusedError()), 3, ["h:1", "connection refused", "--tcp"]),
        (ApiUnavailable("http://h:1", "/channel", "503 no leader"), 3, ["503 no leader. Run `wukong cluster status`"]),
        (LoginRefused(2), 1, ["--user-token"]),
        (LoginRefused(19), 1, ["banned"]),
        (LoginRefused(15), 1, ["ReasonSystemError"]),
        (SendRefused(3, "n"), 1, ["wukong channel add"]),
        (SendRefused(77, "n"), 1, ["77"]),
        (SendRefused(100, "n"), 1, ["(100): a pre-send hook has rejected it"]),
        (SendTimeout(5, "n"), 1, ["did not acknowledge"]),
        (ApiRefused("/channel", 400, 400, "频道ID不能为空！"), 1, ["400: the channel id is empty"]),
        (ApiRefused("/channel", 400, 400, "这是新的"), 1, ["这是新的"]),
        (ApiRefused("/channel", 401, 401, ""), 1, ["401: a manager token is needed", "--token"]),
        (ApiRefused("/channel", 401, 401, "", with_token=True), 1, ["401: the server does not know this token"]),
        (ApiRefused("/manager/link", 404, 404, "404 page not found"), 1, ["older version"]),
        (ApiRefused("/route", 405, 405, "a WebSocket is opened with GET"), 1, ["another server"]),
        (ApiUnavailable("http://h:1", "/metrics", "404 page not found"), 1, ["another server"]),
        (Kicked(12, "账号在其他设备上登录"), 1, ["the user has logged in on another device"]),
        (Kicked(12, "login in other device"), 1, ["login in other device"]),
        (ValueError("x is not host:port"), 2, ["x is not host:port"]),
        (UnicodeEncodeError("utf-8", "\udcff", 0, 1, "surrogates"), 2, ["not UTF-8"]),
        (OSError("disk"), 1, ["disk"]),
        (FileNotFoundError(2, "No such file or directory"), 1, ["the current directory was deleted"]),
        (
            PermissionError(13, "Permission denied", "/data"),
            1,
            ["/data: Permission denied; give this user access to it"],
        ),
        (OSError(30, "Read-only file system", "/a"), 1, ["/a: Read-only file system; mount its disk for writing, or"]),
        (
            OSError(28, "No space left on device", "/a"),
            1,
            ["/a: No space left on device; free up space on that disk, or"],
        ),
    ],
    ids=lambda value: type(value).__name__ if isinstance(value, Exception) else None,
)
def test_errors_are_explained(error: Exception, status: int, words: list[str]) -> None:
    text, exit_status = explain_error(error)
    assert exit_status == status
    assert [word for word in words if word not in text] == []


@pytest.mark.parametrize(
    ("reason", "why"),
    [(100, "a pre-send hook has rejected it"), (255, "a pre-send hook has rejected it"), (19, "the channel is banned")],
)
async def test_a_message_that_the_http_api_rejects_is_explained_without_the_status_200(reason: int, why: str) -> None:
    response = {"status": 200, "data": {"client_msg_no": "n", "message_id": 1, "reason": reason}}
    async with FakeServer({"/message/send": (200, response)}) as api, AdminClient(api.url) as admin:
        with pytest.raises(ApiRefused) as caught:
            await admin.send_message("g", 2, b"spam")
    assert explain_error(caught.value) == (f"message refused: {why} (reason {reason})", 1)


def test_certificate_errors_are_not_reported_as_unreachable() -> None:
    unknown = ssl.SSLCertVerificationError(1, "certificate verify failed")
    unknown.verify_message = "self-signed certificate"
    text, _ = explain_error(ConnectFailed("wss://h:1", unknown))
    assert ("SSL_CERT_FILE" in text, "Is the server running?" in text) == (True, False)
    assert (
        "Is the server running?"
        not in explain_error(ConnectFailed("wss://h:1", ssl.SSLError("WRONG_VERSION_NUMBER")))[0]
    )


def test_errors_go_to_stderr_and_as_json_to_stdout(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(typer.Exit) as caught:
        exit_with_error(ValueError("wrong"), as_json=True)
    assert caught.value.exit_code == 2
    printed = capsys.readouterr()
    assert printed.err == "wukong: wrong\n"
    assert json.loads(printed.out) == {"error": "wrong"}


def test_tables_are_not_wrapped_without_a_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    table = make_table("address", "state")
    table.add_row("x" * 300, "up")
    print_rich(table)
    assert capsys.readouterr().out.splitlines()[1].split() == ["x" * 300, "up"]


def test_unexpected_errors_are_raised() -> None:
    async def work() -> None:
        raise KeyError("a bug")

    with pytest.raises(KeyError):
        run(work())


TWICE = """
import asyncio, os, signal
from wukong.cli.common.output import run

async def work():
    asyncio.get_running_loop().call_soon(os.kill, os.getpid(), signal.SIGINT)
    try:
        await asyncio.sleep(60)
    finally:
        os.kill(os.getpid(), signal.SIGINT)
        print("ended well")

run(work())
"""


@pytest.mark.slow
def test_second_ctrl_c_does_not_interrupt_the_clean_up() -> None:
    done = subprocess.run([sys.executable, "-c", TWICE], capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout == "ended well\n"


@pytest.mark.parametrize(("base_url", "code"), [("", "unavailable"), ("http://files", "upload_failed")])
def test_a_failed_upload_is_not_blamed_on_the_apis_address(base_url: str, code: str) -> None:
    error = ApiUnavailable(base_url, "upload", "failed")
    error.code = code
    assert "--api" not in explain_error(error)[0]


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ({"type": 8, "url": "/a", "name": "a.pdf", "size": 0}, "[file] a.pdf (0 B) /a"),
        ({"type": 2, "url": "/a", "name": [], "size": 10**400, "content": "look"}, "[picture] /a look"),
        ({"type": 1, "url": "/a", "content": "look"}, "look"),
        ({"type": 2, "url": 7}, '{"type": 2, "url": 7}'),
    ],
)
def test_a_file_is_shown_whatever_its_sender_wrote(content: dict, text: str) -> None:
    ids = {"channel_id": "g", "channel_type": 2, "from_uid": "a", "message_seq": 1, "message_id": 1}
    assert marked_text(Message(**ids, client_msg_no="", timestamp=0, payload=json.dumps(content).encode())) == text
