"""`wukong setup`, which every test points at a root directory of its own."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from typer.testing import Result

from scripts.lib.deploy_samples import DEPLOY, SETTINGS
from tests.cli.conftest import RunWukong
from tests.support.certificates import write_certificate
from tests.support.debian import program
from tests.support.nginx import stream_module
from tests.support.second_user import NOBODY
from wukong.cli.setup.plan import Plan
from wukong.cli.setup.services import render_backup_unit

UNIT = "etc/systemd/system/wukong.service"
JOB = "etc/systemd/system/wukong-backup.service"
JOB_SETTINGS = "etc/wukong/backup.env"
MAIN = "etc/nginx/nginx.conf"
SITE = "etc/nginx/conf.d/wukong.conf"
STREAM = "etc/nginx/wukong-stream.conf"
TOKEN = "an-operator-s-token"
DISTRIBUTION_MAIN = """\
worker_processes auto;
events {
\tworker_connections 768;
\t# worker_connections 1;
}
http {
\tgzip on;
\tinclude /etc/nginx/conf.d/*.conf;
}
#stream {
#}
"""


class Machine:
    """A root directory, and a configuration like that of the samples."""

    def __init__(self, wukong: RunWukong, folder: Path) -> None:
        self._wukong = wukong
        self.root, self.config = folder / "root", folder / "wk.yaml"
        self.settings = yaml.safe_load(SETTINGS) | {"managerToken": TOKEN}
        self.configure({"wukong.backupOverdueAfter": "3h"})

    def configure(self, keys: dict[str, object]) -> None:
        for path, value in keys.items():
            *sections, key = path.split(".")
            settings = self.settings
            for section in sections:
                settings = settings.setdefault(section, {})
            settings[key] = value

    def run(self, *options: str) -> Result:
        self.config.write_text(yaml.safe_dump(self.settings))
        return self._wukong("setup", "--root", str(self.root), "--config", str(self.config), *options)

    def set_up(self, *options: str) -> dict[str, Any]:
        result = self.run("--yes", "--json", *options)
        assert result.exit_code == 0, result.stderr
        return json.loads(result.stdout)

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def files(self) -> dict[str, str]:
        return {str(path.relative_to(self.root)): path.read_text() for path in self.root.rglob("*") if path.is_file()}


@pytest.fixture
def machine(wukong: RunWukong, tmp_path: Path) -> Machine:
    return Machine(wukong, tmp_path)


def directives(text: str) -> set[str]:
    return {line.strip() for line in text.splitlines() if not line.startswith("#")}


@pytest.mark.parametrize("unit", [UNIT, JOB])
def test_a_service_keeps_running_if_the_kernel_kills_a_child_for_lack_of_memory(machine: Machine, unit: str) -> None:
    machine.configure({})
    machine.set_up()
    assert "OOMPolicy=continue" in directives(machine.files()[unit])


def test_for_the_settings_of_the_samples_it_writes_the_samples(machine: Machine) -> None:
    machine.configure({"webhook.httpAddr": "http://127.0.0.1:8080/webhook"})
    machine.set_up()
    files = machine.files()
    differing = directives(files[JOB]) ^ directives((DEPLOY / "wukong-backup.service").read_text())
    assert {line.partition("=")[0] for line in differing} <= {"PrivateTmp", "ProtectHome"}
    differing = directives(files[UNIT]) ^ directives((DEPLOY / "wukong.service").read_text())
    assert {line.partition("=")[0] for line in differing} - {"PrivateTmp", "ProtectHome"} == {
        "ExecStart",
        "RequiresMountsFor",
    }
    differing = directives(files[MAIN] + files[SITE] + files[STREAM]) ^ directives((DEPLOY / "nginx.conf").read_text())
    assert differing == {f"include /{STREAM};"}
    assert directives(files["etc/sysctl.d/30-wukong.conf"]) == {"net.ipv4.tcp_notsent_lowat = 131072"}
    settings = f"WUKONG_API=http://127.0.0.1:5001\nWUKONG_TOKEN={TOKEN}\nBACKUP_CONFIG={machine.config}\n"
    assert files[JOB_SETTINGS] == settings
    assert [(machine.root / name).stat().st_mode & 0o777 for name in (JOB_SETTINGS, "backups")] == [0o600, 0o700]
    assert machine.set_up()["changed"] == []


def test_it_asks_for_a_limit_that_suits_hourly_backups_unless_the_operator_has_set_one(machine: Machine) -> None:
    assert machine.set_up("--only", "backup")["notes"] == []
    del machine.settings["wukong"]["backupOverdueAfter"]
    assert "backupOverdueAfter: 3h" in machine.set_up("--only", "backup")["notes"][0]
    assert machine.set_up("--only", "service")["notes"] == []


def test_nginx_gets_the_host_and_the_ports_of_the_configuration(machine: Machine) -> None:
    machine.configure(
        {
            "httpAddr": "0.0.0.0:7001",
            "addr": "tcp://127.0.0.1:7100",
            "wsAddr": "ws://127.0.0.1:7200",
            "external": {"tcpAddr": "chat.test:7101", "wsAddr": "wss://chat.test:8443/socket"},
            "manager": {"addr": "[::1]:7300", "url": "https://chat.test:8443/admin/"},
            "wukong.files": {"url": "https://chat.test:8443/im", "addr": "127.0.0.1:7400", "maxBytes": "100MiB"},
            "webhook.httpAddr": "http://user:password@localhost:3000/events",
        }
    )
    machine.write("etc/letsencrypt/live/chat.test/fullchain.pem", "")
    assert machine.set_up()["notes"] == []
    files = machine.files()
    assert directives(files[SITE] + files[STREAM]) >= {
        "listen 8443 ssl;",
        "return 301 https://chat.test:8443$request_uri;",
        "ssl_certificate_key /etc/letsencrypt/live/chat.test/privkey.pem;",
        "location = /socket {",
        "proxy_pass http://127.0.0.1:7200/;",
        "location /im/wukong-files/ {",
        "proxy_pass http://127.0.0.1:7400/wukong-files/;",
        "client_max_body_size 101m;",
        "proxy_pass http://127.0.0.1:7001/;",
        "location /admin/file/ {",
        "proxy_pass http://[::1]:7300/;",
        "proxy_pass http://localhost:3000;",
        "listen 7101;",
        "proxy_pass 127.0.0.1:7100;",
    }
    assert "WUKONG_API=http://127.0.0.1:7001\n" in files[JOB_SETTINGS]


def test_it_says_that_nginx_shares_an_api_without_a_token(machine: Machine) -> None:
    assert not any("managerToken" in note for note in machine.set_up()["notes"])
    del machine.settings["managerToken"]
    (note,) = (note for note in machine.set_up()["notes"] if "managerToken" in note)
    assert "every address that nginx allows" in note


MOVED = {
    "external.wsAddr": "wss://chat.example.org:8443/socket",
    "external.tcpAddr": "chat.example.org:6100",
    "httpAddr": "127.0.0.1:6001",
    "manager.url": "https://chat.example.org:8443/admin",
    "wukong.files.url": "https://chat.example.org:8443/media",
    "wukong.files.maxBytes": 50 << 20,
    "webhook.httpAddr": "http://127.0.0.1:9000/webhook",
}
EDITS = [
    (SITE, "server {\n", "limit_conn_zone $binary_remote_addr zone=wukong_ws:10m;\nserver {\n"),
    (SITE, "proxy_read_timeout 10m;", "proxy_read_timeout 5m;\n        limit_conn wukong_ws 100;  # ours"),
    (SITE, "allow 127.0.0.1;", "include allowed.conf;\n        allow 192.0.2.7;"),
    (SITE, "# Pass live metrics", "allow 192.0.2.8;\n        deny all;\n        # Pass live metrics"),
    (SITE, "TLSv1.2 TLSv1.3;", "TLSv1.3;\n    location /wukong/user/ { if ($bad) { return 403; } }"),
    (SITE, " ssl;", " ssl proxy_protocol;"),
    (
        STREAM,
        "server {\n    listen ",
        "limit_conn_zone $binary_remote_addr zone=t:10m;\nserver {\n    listen 192.0.2.1:",
    ),
    (STREAM, "proxy_timeout 10m;", "proxy_timeout 10m;\n    limit_conn t 100;"),
    (MAIN, "worker_connections 50000;", "worker_connections 2000;"),
]


def edit(files: dict[str, str], edits: list[tuple[str, str, str]]) -> dict[str, str]:
    files = {name: files[name] for name in (MAIN, SITE, STREAM)}
    for name, old, new in edits:
        assert old in files[name]
        files[name] = files[name].replace(old, new, 1)
    return files


@pytest.mark.parametrize("edits", [[], EDITS], ids=["unedited", "edited"])
def test_a_repeated_setup_changes_only_what_the_configuration_specifies(
    machine: Machine, wukong: RunWukong, tmp_path: Path, edits: list[tuple[str, str, str]]
) -> None:
    machine.configure({"webhook.httpAddr": "http://127.0.0.1:8080/webhook"})
    machine.set_up()
    for name, text in edit(machine.files(), edits).items():
        machine.write(name, text)
    assert machine.set_up()["changed"] == []

    (tmp_path / "fresh").mkdir()
    fresh = Machine(wukong, tmp_path / "fresh")
    for each in (machine, fresh):
        each.configure(MOVED)
        each.set_up()
    assert edit(machine.files(), []) == edit(fresh.files(), edits)


def test_locations_that_the_operator_has_closed_or_removed_stay_so(machine: Machine) -> None:
    machine.set_up()
    text = re.sub(r"(?s)location /wukong/ {.*?\n    }", "location /wukong/ { return 403; }", machine.files()[SITE])
    text = re.sub(r"(?s)location /console/ {.*?\n    }", "", text)
    machine.write(SITE, text)
    assert any("doesn't serve the console" in note for note in machine.set_up()["notes"])
    assert machine.files()[SITE] == text


def test_the_console_and_the_backend_follow_the_configuration(machine: Machine) -> None:
    machine.configure({"webhook.httpAddr": "http://127.0.0.1:8080/webhook"})
    machine.set_up()
    first = machine.files()[SITE]
    machine.configure({"manager.on": False, "webhook.httpAddr": "https://hooks.example.org/"})
    machine.set_up()
    assert ":5300" not in machine.files()[SITE] and ":8080" not in machine.files()[SITE]
    machine.configure({"manager.on": True, "webhook.httpAddr": "http://127.0.0.1:8080/webhook"})
    machine.set_up()
    assert machine.files()[SITE] == first


def test_only_this_machine_reaches_the_api_unless_the_site_already_allows_more(machine: Machine) -> None:
    machine.set_up()
    assert re.findall("allow [^ ]*;", machine.files()[SITE]) == ["allow 127.0.0.1;"]
    machine.write(SITE, machine.files()[SITE].replace("deny all;", "allow 10.0.0.0/8;\n        deny all;"))
    result = machine.set_up()
    assert result["changed"] == [] and any("10.0.0.0/8" in note for note in result["notes"])


def test_a_webhook_at_the_servers_own_api_does_not_make_the_api_public(machine: Machine) -> None:
    machine.configure({"webhook.httpAddr": "http://localhost:5001/plugins/push/webhook"})
    assert any("--backend" in note for note in machine.set_up()["notes"])
    assert "return 404;" in directives(machine.files()[SITE])


def test_nginx_exposes_neither_a_remote_webhook_nor_a_console_without_a_url(machine: Machine) -> None:
    machine.configure({"webhook.httpAddr": "http://10.0.0.7:3000/", "manager": {}})
    assert "--backend" in machine.set_up()["notes"][0]
    site = machine.files()[SITE]
    assert "return 404;" in site and "10.0.0.7" not in site and "5300" not in site


def test_without_a_proxy_nginx_is_left_out(machine: Machine) -> None:
    machine.configure({"external": {}, "wsAddr": "ws://0.0.0.0:80"})
    assert "nginx was skipped" in machine.set_up()["notes"][0]
    assert not (machine.root / "etc/nginx").exists()
    assert "AmbientCapabilities=CAP_NET_BIND_SERVICE" in machine.files()[UNIT]
    assert machine.run("--only", "nginx").exit_code == 2


# A program may have to be downloaded.
@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    "main",
    [
        DISTRIBUTION_MAIN,
        "events {} http { server { listen 80; } } stream { server { listen 53; proxy_pass 127.0.0.1:54; } }",
        "worker_rlimit_nofile 1024;\nevents\n{ worker_connections 90000; }\nhttp {\n#include conf.d/*.conf;\n}\n",
    ],
)
def test_nginx_accepts_a_main_file_with_the_changes(machine: Machine, main: str, tmp_path: Path) -> None:
    machine.write(MAIN, main)
    machine.set_up("--only", "nginx")
    assert machine.set_up("--only", "nginx")["changed"] == []
    files = machine.files()
    assert "worker_rlimit_nofile 100000;" in files[MAIN]
    assert f"worker_connections {90000 if '90000' in main else 50000};" in files[MAIN]
    assert set(re.findall("[a-z_]+", main)) <= set(re.findall("[a-z_]+", files[MAIN]))

    folder = machine.root / "etc/nginx"
    for source, suffix in zip(write_certificate(tmp_path), ("pem", "key"), strict=True):
        shutil.copy(source, folder / f"im.example.com.{suffix}")
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    own_files = "access_log off;" + "".join(f"{kind}_temp_path {folder}/{kind};" for kind in kinds)
    for name, text in files.items():
        # Even a test of the configuration binds its ports.
        text = re.sub(r"listen (\d+)", rf"listen unix:{tmp_path}/\1", text.replace("/etc/nginx", str(folder)))
        machine.write(name, text.replace("http {", f"http {{ {own_files}"))
    options = f"load_module {stream_module()}; pid {tmp_path}/pid;"
    command = [program("nginx", "nginx"), "-T", "-e", "stderr", "-c", machine.root / MAIN, "-g", options]
    tested = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert tested.returncode == 0, tested.stderr
    assert "proxy_protocol on;" in tested.stdout and "location = /ws" in tested.stdout


def test_below_another_root_it_reads_the_sites_of_that_root(machine: Machine) -> None:
    machine.write(MAIN, DISTRIBUTION_MAIN.replace("*.conf;", "*.conf; include sites-enabled/*;"))
    machine.write("etc/nginx/sites-available/shop", "server { listen [::]:80; }")
    (machine.root / "etc/nginx/sites-enabled").mkdir()
    (machine.root / "etc/nginx/sites-enabled/shop").symlink_to("/etc/nginx/sites-available/shop")
    refused = machine.run("--yes")
    assert (refused.exit_code, "sites-enabled/shop:1 as the default site" in refused.stderr) == (1, True)
    assert UNIT not in machine.files()

    machine.write("etc/nginx/sites-available/shop", "server { listen [::]:80 default_server; }")
    assert "not tested with `nginx -t`" in machine.set_up()["notes"][-1]
    assert re.findall("listen (.*);", machine.files()[SITE]) == ["80", "[::]:80", "443 ssl", "[::]:443 ssl"]


def test_windows_line_endings_are_removed_from_the_settings_of_the_job(machine: Machine) -> None:
    settings = f"WUKONG_API=http://127.0.0.1:5001\nWUKONG_TOKEN={TOKEN}\n\nRESTIC_PASSWORD='a password'\n"
    machine.write(JOB_SETTINGS, "\ufeff" + settings.replace("\n", "\r\n"))
    assert "Windows line endings" in machine.set_up("--only", "backup")["notes"][0]
    assert (machine.root / JOB_SETTINGS).read_bytes() == settings.encode()


def test_the_job_follows_the_port_of_the_api(machine: Machine) -> None:
    machine.set_up()
    machine.configure({"httpAddr": "127.0.0.1:6001"})
    machine.set_up()
    assert re.findall("WUKONG_API=.*", machine.files()[JOB_SETTINGS]) == ["WUKONG_API=http://127.0.0.1:6001"]


def test_a_main_file_that_already_serves_wukong_stays(machine: Machine) -> None:
    machine.write(MAIN, (DEPLOY / "nginx.conf").read_text())
    result = machine.set_up("--only", "nginx")
    assert result["changed"] == [] and "already serves Wukong" in result["notes"][0]


@pytest.mark.parametrize("options", [(), ("--update",), ("--only", "backup"), ("--restore", "backup.env")])
def test_a_python_in_a_home_directory_is_refused(machine: Machine, options: tuple[str, ...]) -> None:
    (python := machine.root / "opt/wukong/bin/python").parent.mkdir(parents=True)
    python.symlink_to("/home/op/.local/share/uv/python/cpython-3.14/bin/python3.14")
    refused = machine.run("--yes", *options)
    assert refused.exit_code == 1 and "UV_PYTHON_INSTALL_DIR" in refused.stderr
    assert not (machine.root / "etc").exists()


def test_an_update_reports_units_that_it_cannot_reach(machine: Machine) -> None:
    (folder := machine.root / Path(UNIT).parent).parent.mkdir(parents=True)
    folder.symlink_to(folder.name)
    failed = machine.run("--update", "--yes")
    assert failed.exit_code != 0 and "wukong.service" in failed.stderr


def test_it_shows_what_differs_and_changes_nothing_unasked(machine: Machine) -> None:
    machine.write(MAIN, DISTRIBUTION_MAIN)
    refused, dry = machine.run(), machine.run("--dry-run", "--yes")
    assert (refused.exit_code, dry.exit_code) == (2, 0)
    assert "--yes" in refused.stderr
    assert all("-   worker_connections 768;" in result.stdout for result in (refused, dry))
    assert machine.files() == {MAIN: DISTRIBUTION_MAIN}


@pytest.mark.parametrize("token", ['it\'s a $(token) `with` "all" \\ #', "another-operator-s-token"])
def test_the_job_gets_a_new_token_as_text_and_keeps_its_other_settings(machine: Machine, token: str) -> None:
    machine.write(JOB_SETTINGS, f"WUKONG_API=one,two\nexport WUKONG_TOKEN='{TOKEN}'\nRESTIC_PASSWORD='a password'")
    assert str(machine.root / JOB_SETTINGS) in machine.set_up("--only", "backup")["unchanged"]
    machine.configure({"managerToken": token})
    output = machine.run("--only", "backup", "--yes").stdout
    assert "+WUKONG_TOKEN=" in output
    assert [secret for secret in (TOKEN, token, "a password") if secret in output] == []
    script = f'. {machine.root / JOB_SETTINGS}; printf "%s\\n" "$WUKONG_API" "$WUKONG_TOKEN" "$RESTIC_PASSWORD"'
    assert subprocess.check_output(["sh", "-c", script], text=True).splitlines() == ["one,two", token, "a password"]


def test_the_service_can_write_to_the_directories_of_the_configuration(machine: Machine) -> None:
    machine.configure({"rootDir": "/home/op/im", "logger.dir": "/var/log/im", "wukong.files.dir": "/mnt/my 100%h"})
    machine.set_up()
    assert directives(machine.files()[UNIT]) >= {
        'ReadWritePaths=/home/op/im "-/mnt/my 100%%h" /var/log/im',
        "RequiresMountsFor=/home/op/im/data",
        "ProtectHome=read-only",
    }
    assert (machine.root / "var/log/im").is_dir()


def test_an_update_writes_only_installed_units_and_keeps_their_paths(machine: Machine, wukong: RunWukong) -> None:
    machine.set_up("--only", "service", "--only", "backup", "--backups", "/mnt/a $b 5%")
    installed = machine.files()
    for name in (UNIT, JOB):
        machine.write(name, re.sub("Type=.*", "Type=exec", installed[name]))
    update = "setup", "--root", str(machine.root), "--update", "--yes"
    assert wukong(*update).exit_code == 0
    assert machine.files() == installed

    # A machine that only takes backups.
    machine.config.unlink()
    (machine.root / UNIT).unlink()
    assert wukong(*update).exit_code == 0
    assert UNIT not in machine.files()


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("rootDir", "relative"),
        ("rootDir", "/srv/a\nExecStartPre=/bin/true"),
        ("wukong.files.dir", '/srv/a" "/etc'),
        ("wukong.files.dir", "/var/lib/wukong/../../../etc"),
        ("external.wsAddr", "wss://im.example.com/ws;return"),
        ("external.wsAddr", "wss://$host/ws"),
        ("manager.url", "https://im.example.com/a{b"),
        ("manager.url", "https://im.example.com/"),
        ("wukong.files.url", "https://im.example.com/$uri"),
        ("managerToken", "the first line\nthe second line"),
        ("wsAddr", "ws://127.0.0.1:443"),
        ("wukong.recvackTimeout", "15x"),
    ],
)
def test_a_value_that_a_file_cannot_hold_is_refused_by_its_key(machine: Machine, key: str, value: str) -> None:
    machine.configure({key: value})
    result = machine.run("--yes")
    assert (result.exit_code, key in result.stderr) == (2, True), result.output
    assert not machine.root.exists()


def test_a_slip_in_the_configuration_is_only_a_warning(machine):
    machine.configure({"whitelistOffOfPersn": False})
    result = machine.run("--yes", "--only", "service")
    assert result.exit_code == 0 and UNIT in machine.files()
    assert re.search(r"warning: \S+wk.yaml:\d+: whitelistOffOfPersn: is not a known setting", result.stderr)


def test_an_existing_site_saves_its_settings_only_after_it_has_opted_in(machine: Machine) -> None:
    for old, new in (
        ("", ""),
        ("BACKUP_CONFIG=\n",) * 2,
        ("BACKUP_CONFIG=/old\n", f"BACKUP_CONFIG={machine.config}\n"),
    ):
        machine.write(JOB_SETTINGS, f"RESTIC_PASSWORD=secret\n{old}")
        machine.set_up("--only", "backup")
        assert machine.files()[JOB_SETTINGS].endswith(f"RESTIC_PASSWORD=secret\n{new}")


@pytest.mark.parametrize("directory", ["/etc/systemd/system/cron.service.d", "/srv/wukong/link"])
def test_even_with_yes_the_configuration_cannot_claim_a_system_directory(machine: Machine, directory: str) -> None:
    (machine.root / "srv/wukong").mkdir(parents=True)
    (machine.root / "srv/wukong/link").symlink_to(machine.root / "etc/systemd/system/cron.service.d")
    machine.configure({"logger.dir": directory})
    result = machine.run("--yes")
    assert result.exit_code == 1 and "cron.service.d  # logger.dir" in result.stderr
    assert not (machine.root / "etc").exists()


def test_only_a_directory_in_an_unusual_place_needs_a_confirmation(machine: Machine) -> None:
    machine.configure({"logger.dir": "/srv/app/lib", "dataDir": "/mnt/disk/data"})
    result = machine.run("--only", "service")
    assert result.exit_code == 1 and "# logger.dir" in result.stderr and "dataDir" not in result.stderr
    machine.set_up("--only", "service")
    assert (machine.root / "srv/app/lib").is_dir()


@pytest.mark.parametrize("directory", ["/var/lib/cloud/scripts/per-boot", "/var/lib/dpkg/updates"])
def test_yes_does_not_confirm_a_directory_whose_files_root_runs(machine: Machine, directory: str) -> None:
    machine.configure({"logger.dir": directory})
    result = machine.run("--only", "service", "--yes")
    assert result.exit_code == 1 and f"{directory}  # logger.dir" in result.stderr


def test_the_sandbox_of_the_job_shows_the_configuration_that_it_saves() -> None:
    assert "ProtectHome=read-only" in render_backup_unit(Path("/backups"), Path("/home/op/wk.yaml"))


def test_a_restore_refuses_options_that_it_would_ignore(machine: Machine) -> None:
    result = machine.run("--restore", "backup.env", "--dry-run")
    assert result.exit_code == 2 and not machine.root.exists() and "cannot be combined" in result.stderr


def test_a_link_that_appears_while_setup_asks_is_not_followed(tmp_path: Path) -> None:
    plan = Plan(tmp_path)
    plan.add_directory(Path("/mnt/logs"), "logger.dir")
    (tmp_path / "etc").mkdir()
    (tmp_path / "mnt").symlink_to(tmp_path / "etc")
    with pytest.raises(OSError):
        plan.apply()
    assert not (tmp_path / "etc/logs").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create a link of another user")
@pytest.mark.parametrize("name", ["backups", JOB_SETTINGS])
def test_a_link_of_the_servers_user_is_refused_behind_a_link_of_root(machine: Machine, name: str) -> None:
    own, foreign, drop_in = (machine.root / each for each in (name, "var/lib/wukong/moved", "etc/cron.d"))
    for link, target in ((own, foreign), (foreign, drop_in)):
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(target)
    os.lchown(foreign, NOBODY, NOBODY)
    result = machine.run("--only", "backup", "--yes")
    assert result.exit_code == 1 and "belongs to another user" in result.stderr and not drop_in.exists()

    foreign.unlink()
    machine.set_up("--only", "backup")
    assert own.is_symlink() and foreign.exists()


def test_a_private_file_is_not_written_through_a_link_that_appears_while_setup_asks(tmp_path: Path) -> None:
    plan = Plan(tmp_path)
    plan.add_file(Path("/backup.env"), "A=1\n", is_private=True)
    (tmp_path / "backup.env").symlink_to(tmp_path / "profile")
    plan.apply()
    assert not (tmp_path / "profile").exists()


def test_a_loop_of_links_is_refused(machine: Machine) -> None:
    machine.root.mkdir(exist_ok=True)
    (machine.root / "backups").symlink_to("backups")
    result = machine.run("--only", "backup", "--yes")
    assert result.exit_code == 1 and "leads back to itself" in result.stderr
