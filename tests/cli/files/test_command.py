"""`wukong files status`, `check`, `delete` and `adopt`, and the commands that send and show a file."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.cli.conftest import RunWukong, json_output
from tests.cli.files.site import Site, contents_of, id_of, put_file
from tests.support.files import download, file_settings
from tests.support.server import ServerProcess
from wukong.api.files.inventory import PAGE_COUNT
from wukong.cli.common import output
from wukong.cli.files import check


def change_owner(site: Site, **fields: object) -> None:
    path = site.store / "owner"
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output, "is_interactive", lambda: True)


def test_status_shows_the_store_its_files_and_its_problem(site: Site, on_site: RunWukong) -> None:
    site.send(bytes(2048))
    result = on_site("files", "status")
    assert result.exit_code == 0
    assert f"directory: {site.store}\n" in result.stdout
    assert "live: 1 file, 2.0 KiB" in result.stdout
    change_owner(site, installation="other")
    result = on_site("files", "status")
    assert (result.exit_code, "belongs to another installation" in result.stdout) == (1, True)


@pytest.mark.usefixtures("terminal")
def test_check_lists_missing_and_extra_files_and_asks_before_it_deletes(site: Site, on_site: RunWukong) -> None:
    kept, lost = site.send(b"kept"), site.send(b"lost")
    assert on_site("files", "check").stdout == "2 files checked: 0 missing, 0 extra\n"
    seq = site.call(lambda admin: admin.max_message_seq("lunch", 2))
    site.path_of(lost).unlink()
    put_file(site.store, extra := "wkfile" + "0" * 36, b"extra")
    result = on_site("files", "check")
    assert result.exit_code == 1
    assert result.stdout.startswith(f"missing  {id_of(lost)}  group lunch, message {seq}\nextra    {extra}\n")

    assert on_site("files", "check", "--delete-extra", "--json").exit_code == 2
    assert "Delete 1 extra file from" in on_site("files", "check", "--delete-extra", text="n\n").stderr
    assert extra in contents_of(site.store)
    result = on_site("files", "check", "--delete-extra", text="y\n")
    assert (result.exit_code, "1 missing, 0 extra; 1 extra file deleted" in result.stdout) == (1, True)
    assert contents_of(site.store) == {id_of(kept): b"kept"}

    assert on_site("files", "delete", id_of(lost), "--yes").exit_code == 0
    assert on_site("files", "check").exit_code == 0


def test_check_reads_all_pages_and_limits_its_list(site: Site, on_site: RunWukong, monkeypatch) -> None:
    monkeypatch.setattr(check, "LISTED_LIMIT_COUNT", 3)
    for number in range(PAGE_COUNT + 2):
        put_file(site.store, f"wkfile{number:036x}", b"")
    result = on_site("files", "check")
    assert f"and {PAGE_COUNT - 1} more\n0 files checked: 0 missing, {PAGE_COUNT + 2} extra" in result.stdout
    assert (
        json_output(on_site("files", "check", "--delete-extra", "--yes", "--json"))["deleted_count"] == PAGE_COUNT + 2
    )


def test_check_deletes_nothing_in_the_store_of_another_cluster(site: Site, on_site: RunWukong) -> None:
    put_file(site.store, "wkfile" + "0" * 36, b"theirs")
    change_owner(site, epoch=7)
    result = on_site("files", "check", "--delete-extra", "--yes")
    assert (result.exit_code, "nothing was deleted" in result.stderr, len(contents_of(site.store))) == (1, True, 1)


def test_delete_needs_confirmation_and_can_be_repeated(site: Site, on_site: RunWukong) -> None:
    url = site.send(b"secret")
    assert on_site("files", "delete", url).exit_code == 2
    assert asyncio.run(download(url)) == b"secret"
    assert json_output(on_site("files", "delete", url, "--yes", "--json")) == {"deleted": True}
    assert (asyncio.run(download(url)), contents_of(site.store)) == (404, {})
    assert json_output(on_site("files", "delete", url, "--yes", "--json")) == {"deleted": False}
    assert "file must be a file's URL" in on_site("files", "delete", "menu.pdf", "--yes").stderr


@pytest.mark.usefixtures("terminal")
def test_adopt_says_what_follows_and_takes_only_what_it_may(site: Site, on_site: RunWukong) -> None:
    assert "already owns" in on_site("files", "adopt").stdout
    change_owner(site, state="moving")
    assert "cancels the move" in on_site("files", "adopt", text="n\n").stderr
    assert on_site("files", "status").exit_code == 1
    assert "now owns" in on_site("files", "adopt", text="y\n").stdout

    change_owner(site, state="moved")
    refused = on_site("files", "adopt", "--yes")
    assert (refused.exit_code, "--force adopts it" in refused.stderr) == (1, True)
    assert on_site("files", "adopt", "--yes", "--force").exit_code == on_site("files", "status").exit_code == 0

    change_owner(site, epoch=7)
    assert "Never do this in a rehearsal" in on_site("files", "adopt", text="n\n").stderr
    change_owner(site, installation="other")
    assert "another installation" in on_site("files", "adopt", "--yes", "--force").stderr


def test_sent_file_is_shown_with_its_name_and_address(site: Site, on_site: RunWukong, tmp_path: Path) -> None:
    (path := tmp_path / "午餐.png").write_bytes(bytes(3000))
    sending = ("send", "lunch", "--file", path, "--uid", "ann")
    assert "add --http" in on_site(*sending).stderr
    url = json_output(on_site(*sending, "--http", "--json"))["url"]
    assert asyncio.run(download(url)) == bytes(3000)
    assert on_site("history", "lunch").stdout.endswith(f"ann: [picture] 午餐.png (2.9 KiB) {url}\n")
    first, repeat = (json_output(on_site(*sending, "--http", "--client-msg-no", "n", "--json")) for _ in range(2))
    assert first == repeat
    assert on_site(*sending, "text").exit_code == on_site(*sending, "--no-persist").exit_code == 2
    path.unlink()
    assert f"{path}: No such file" in on_site(*sending, "--http").stderr


@pytest.mark.slow
@pytest.mark.parametrize(("server_kind", "cause"), [("on", ""), ("off", "set wukong.files.url")])
def test_a_user_sends_a_file_or_learns_why_not(wukong: RunWukong, tmp_path: Path, server_kind: str, cause: str) -> None:
    own = {"slotCount": 4, "userCalls": ["read", "upload"]}
    own |= {"files": file_settings()} if server_kind == "on" else {}
    server = ServerProcess(tmp_path, {"tokenAuthOn": True, "wukong": own})
    (path := tmp_path / "notes.txt").write_text("noon")
    server.start()
    try:
        api = ("--api", server.http_url)
        token = json_output(wukong("user", "ann", "--new-token", "--json", *api))["token"]
        sending = ("send", "ben", "-t", "person", "--file", path, "--uid", "ann", *api)
        result = wukong(*sending, "--user-token", token, "--client-msg-no", "n")
        if not cause:
            assert asyncio.run(download(result.stdout.splitlines()[1])) == b"noon"
            assert wukong(*sending, "--user-token", token, "--client-msg-no", "n").stdout == result.stdout
            return
        commands = (("check",), ("adopt",), ("delete", "x"), ("move", "--to", "new.yaml"))
        for each in (result, wukong(*sending, "--http"), *(wukong("files", *words, *api) for words in commands)):
            assert (each.exit_code, cause in each.stderr) == (1, True), each.output
        assert cause in wukong("files", "status", *api).output
    finally:
        server.kill()


def test_uploaders_shows_a_uid_as_text(site: Site, on_site: RunWukong) -> None:
    assert "no user has uploaded" in on_site("files", "uploaders").stdout
    body = {"channel_id": "ben", "channel_type": 1, "size": 3 << 20}
    call = {"uid": "[red]ann", "grants": ["upload"], "call": "upload", "body": body}
    site.call(lambda admin: admin.ask_object("POST", "/user/call", body=call))
    assert on_site("files", "uploaders").stdout.split() == ["USER", "UPLOADED", "[red]ann", "3.0", "MiB"]
