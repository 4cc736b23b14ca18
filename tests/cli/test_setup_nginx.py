"""`wukong setup` with a real nginx, whose files are in a temporary folder and whose network has only loopback."""

import json
import os
import pty
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from scripts.lib.deploy_samples import SETTINGS
from tests.support.certificates import write_certificate
from tests.support.debian import program
from tests.support.nginx import stream_module
from tests.support.skips import require_programs

# A program may have to be downloaded.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

HOST = "im.example.com"
SITE = "conf.d/wukong.conf"
OTHER = "sites-enabled/other"
MAIN = """\
user root;
pid @/../pid;
include modules-enabled/*.conf;
events {
    worker_connections 768;
}
http {
    include local.conf;
    include @/conf.d/*.conf;
    include @/sites-enabled/*;
}
"""
TLS = "ssl_certificate @/../cert.pem; ssl_certificate_key @/../key.pem;"
OURS = "the backend, over https"
BACKEND = 'server { listen 127.0.0.1:8080; return 200 "the backend, over $http_x_forwarded_proto"; }'

HOLD_NETWORK = """
import fcntl, pathlib, socket
# SIOCSIFFLAGS with IFF_UP enables loopback, also on a system without the command `ip`.
fcntl.ioctl(socket.socket(), 0x8914, b"lo".ljust(16, bytes(1)) + bytes([1]) + bytes(23))
# With a limit in this namespace, the setup writes nothing to the real /etc/sysctl.d.
pathlib.Path("/proc/sys/net/ipv4/tcp_notsent_lowat").write_text("65536")
print(flush=True)
open(0).read()
"""


def other_site(directives: str, text: str = "other") -> str:
    return f'server {{ {directives}; {TLS} return 200 "{text}"; }}\n'


class Server:
    """A machine with Debian's layout of nginx. In the text of a file, `@` stands for the directory of nginx."""

    def __init__(self, folder: Path, enter: list[str]) -> None:
        self.folder, self.directory, self._enter = folder, folder / "nginx", enter
        self._real = [program("nginx", "nginx"), "-e", "stderr", "-c", str(self.directory / "nginx.conf")]
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        self.write("local.conf", "access_log off;" + "".join(f"{kind}_temp_path @/../{kind};" for kind in kinds))
        self.write("nginx.conf", MAIN)
        self.write("modules-enabled/50-stream.conf", f"load_module {stream_module()};")
        self.write("sites-enabled/backend", BACKEND)
        self.wrap_nginx("")
        self.use_host(HOST)

    def wrap_nginx(self, commands: str) -> None:
        """Put an `nginx` on the PATH that runs shell commands, and then the real nginx with our configuration."""
        self.write("../bin/nginx", f'#!/bin/sh\n{commands}\nexec {shlex.join(self._real)} "$1"\n')
        (self.folder / "bin/nginx").chmod(0o755)

    def use_host(self, host: str) -> None:
        self.write("../wk.yaml", SETTINGS.replace(HOST, host))
        for source, suffix in zip(write_certificate(self.folder), ("pem", "key"), strict=True):
            shutil.copy(source, self.directory / f"{host}.{suffix}")

    def write(self, name: str, text: str) -> None:
        (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / name).write_text(text.replace("@/", f"{self.directory}/"))

    def files(self) -> dict[str, bytes | None]:
        paths = self.directory.rglob("*")
        return {str(each.relative_to(self.directory)): each.read_bytes() if each.is_file() else None for each in paths}

    def run(self, *command: str, stdin: int = subprocess.DEVNULL) -> subprocess.CompletedProcess[str]:
        environment = os.environ | {"PATH": f"{self.folder}/bin:{os.environ['PATH']}"}
        return subprocess.run(
            [*self._enter, *command], env=environment, stdin=stdin, capture_output=True, text=True, check=False
        )

    def set_up(self, *options: str, typed: str = "") -> subprocess.CompletedProcess[str]:
        """Run the command in a terminal, by default with --yes."""
        keyboard, terminal = pty.openpty()
        try:
            # An unexpected question gets a no, instead of blocking the test.
            os.write(keyboard, (typed or "n\n").encode())
            fixed = ["--only", "nginx", "--config", f"{self.folder}/wk.yaml", "--backend", "127.0.0.1:8080"]
            return self.run(
                sys.executable, "-m", "wukong", "setup", *fixed, *options, *["--yes"] * (not typed), stdin=terminal
            )
        finally:
            os.close(keyboard)
            os.close(terminal)

    def succeed(self) -> dict[str, list[str]]:
        done = self.set_up("--json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def fail(self, status: int = 1, typed: str = "") -> str:
        """Check that the command fails and changes nothing, and return its messages."""
        before, done = self.files(), self.set_up(typed=typed)
        assert done.returncode == status, done.stdout + done.stderr
        assert self.files() == before
        return done.stderr

    @contextmanager
    def running(self) -> Iterator[None]:
        # nginx has opened its sockets when it goes into the background.
        with (self.folder / "log").open("w") as log:
            status = subprocess.run([*self._enter, *self._real], stdout=log, stderr=log, check=False).returncode
        assert status == 0, (self.folder / "log").read_text()
        try:
            yield
        finally:
            # The file of the process id may still be empty, and is deleted at the end.
            pid = self.folder / "pid"
            script = (
                f"until [ -s {pid} ]; do sleep .02; done; kill $(cat {pid}); while [ -e {pid} ]; do sleep .02; done"
            )
            self.run("sh", "-c", script)

    def get(self, host: str, address: str = "127.0.0.1", scheme: str = "https") -> str:
        return self.run("curl", "-sSk", "--noproxy", "*", "--connect-to", f"::{address}:", f"{scheme}://{host}/").stdout


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    require_programs("unshare", "nsenter", "curl")
    namespaces = ["--net"] if os.geteuid() == 0 else ["--net", "--user"]
    unshare = ["unshare", *namespaces, *["--map-root-user"] * (os.geteuid() != 0)]
    with subprocess.Popen(
        [*unshare, sys.executable, "-c", HOLD_NETWORK], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        if not holder.stdout.readline():
            pytest.skip("this user cannot create a network namespace")
        yield Server(tmp_path, ["nsenter", *namespaces, "--preserve-credentials", f"--target={holder.pid}"])


@pytest.mark.parametrize(
    ("files", "address"),
    [
        pytest.param({OTHER: other_site("listen 443 ssl default_server reuseport")}, "127.0.0.1", id="reuseport"),
        pytest.param(
            {
                OTHER: "server { include snippets/*.inc; }",
                "snippets/a.inc": other_site("listen '[::]:443' ssl default_server ipv6only=on")[8:-2],
            },
            "[::1]",
            id="socket options in a snippet",
        ),
        pytest.param({OTHER: other_site("listen [::]:443 ssl default ipv6only=off")}, "127.0.0.1", id="dual stack"),
        pytest.param({OTHER: other_site("listen 127.0.0.2:443 ssl default_server")}, "127.0.0.2", id="one address"),
        pytest.param({OTHER: other_site("listen 127.0.0.2:443 ssl default bind")}, "127.0.0.2", id="its own socket"),
        pytest.param({"conf.d/default.conf": other_site("listen 443 ssl")}, "127.0.0.1", id="loaded before ours"),
        pytest.param(
            {OTHER: other_site("listen 443 ssl"), "nginx.conf": MAIN.replace("include @/conf.d", "# include conf.d")},
            "127.0.0.1",
            id="conf.d is not included",
        ),
        pytest.param(
            {
                OTHER: other_site("listen 443 ssl"),
                "nginx.conf": MAIN.replace("include @/conf.d/*.conf;", "") + "include conf.d/*.conf;",
            },
            "127.0.0.1",
            id="conf.d is outside http",
        ),
        pytest.param(
            {
                OTHER: other_site("listen 443 ssl default_server; server_name .example.org ~^(?<x>www)\\.example"),
                "modules-enabled/90-own.conf": "worker_rlimit_nofile 9;\nstream { # }\n"
                "server { listen 5100 udp; proxy_pass 127.0.0.1:54; } }",
            },
            "127.0.0.1",
            id="stream and limits in an included file",
        ),
    ],
)
def test_our_site_works_beside_another_site_that_stays_the_default(
    server: Server, files: dict[str, str], address: str
) -> None:
    for name, text in files.items():
        server.write(name, text)
    server.succeed()
    with server.running():
        assert (server.get(HOST, address), server.get("unknown.test", address)) == (OURS, "other")
        assert server.succeed()["changed"] == []
    loaded = server.run("nginx", "-T").stdout
    assert all(each in loaded for each in ("listen 5100;", "worker_connections 50000;", "nofile 100000;"))


def test_a_later_site_can_set_socket_options_as_certbot_does(server: Server) -> None:
    server.write(OTHER, other_site("listen [::]:80 default_server"))
    assert all(path.startswith(str(server.directory)) for path in server.succeed()["changed"])
    server.write("sites-enabled/later", other_site("listen [::]:443 ssl ipv6only=on; listen 443 ssl reuseport"))
    with server.running():
        assert server.get(HOST, "[::1]") == OURS


def test_our_site_does_not_get_the_ipv6_visitors_of_a_site_that_has_only_ipv4(server: Server) -> None:
    server.write(
        OTHER, other_site("listen [::]:80 default_server; listen 443 ssl default_server; server_name www.test")
    )
    server.succeed()
    with server.running():
        assert (server.get("www.test", "[::1]"), server.get("www.test")) == ("", "other")


@pytest.mark.parametrize("existing", ["", "server_names_hash_bucket_size 64;"])
def test_a_long_host_name_works(server: Server, existing: str) -> None:
    host = f"{'a' * 52}.example.com"
    server.write("conf.d/sizes.conf", existing)
    server.write(OTHER, other_site("listen 443 ssl default_server"))
    server.use_host(host)
    server.succeed()
    with server.running():
        assert server.get(host) == OURS


def test_without_the_stream_module_only_tcp_is_left_out(server: Server) -> None:
    server.write("modules-enabled/50-stream.conf", "")
    token_note, stream_note, *_ = server.succeed()["notes"]
    assert "managerToken is NOT SET" in token_note
    assert "libnginx-mod-stream" in stream_note
    with server.running():
        assert server.get(HOST) == OURS


def test_without_a_certificate_nothing_is_written(server: Server) -> None:
    (server.directory / f"{HOST}.pem").unlink()
    assert f"no TLS certificate for {HOST}" in server.fail(2)


def test_the_files_are_restored_if_nginx_rejects_the_result(server: Server) -> None:
    server.write(f"{HOST}.key", "not a key")
    error = server.fail()
    assert "previous files were restored" in error and f"{HOST}.key" in error


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_the_files_are_restored_after_a_signal_during_the_test(server: Server, number: int) -> None:
    server.wrap_nginx(f"[ ! -e @/{SITE} ] || kill -{int(number)} $PPID")
    before = server.files()
    assert server.set_up().returncode != 0
    assert server.files() == before


def test_a_configuration_that_was_already_broken_is_left_alone(server: Server) -> None:
    server.write(OTHER, "\nnonsense;")
    error = server.fail()
    assert "already fails" in error and f"{OTHER}:2" in error


def test_a_missing_main_file_is_a_broken_configuration(server: Server) -> None:
    (server.directory / "nginx.conf").unlink()
    assert "already fails" in server.fail()


@pytest.mark.parametrize("name", ["IM.Example.com", "*.example.com", ".im.example.com", "im.*", "'~^(?<a>i\\w{1})\\.'"])
def test_yes_does_not_take_the_name_of_another_site(server: Server, name: str) -> None:
    server.write("sites-available/other", other_site(f"listen 443 ssl default_server; server_name www.test {name}"))
    (server.directory / OTHER).symlink_to(server.directory / "sites-available/other")
    error = server.fail()
    assert f"take the name {HOST} from the site in {server.directory}/{OTHER}:1" in error
    assert "without --yes" in error


@pytest.mark.parametrize(
    ("directives", "address"),
    [
        ("server_name www.test", "80"),
        ("listen 80 default_server; listen *:443 ssl", "443"),
        ("listen 443 ssl default_server; listen [::0]:443 ssl", "[::]:443"),
        ("listen 443 ssl default_server; listen 127.0.0.2:443 ssl", "127.0.0.2:443"),
    ],
)
def test_yes_does_not_replace_a_site_that_is_the_default_by_load_order(
    server: Server, directives: str, address: str
) -> None:
    server.write(OTHER, other_site(directives))
    assert f"{OTHER}:1 as the default site (listen {address})" in server.fail()


def test_a_person_can_refuse_a_takeover_or_confirm_it_once(server: Server) -> None:
    server.write(OTHER, other_site(f"listen 443 ssl; server_name {HOST}"))
    assert "would take the name" in server.set_up("--dry-run").stdout
    assert "Take over" in server.fail(typed="n\n")
    assert server.set_up(typed="y\ny\n").returncode == 0
    with server.running():
        assert server.get(HOST) == OURS
    assert server.succeed()["changed"] == []


def test_a_site_that_would_keep_our_name_is_an_error_even_in_a_terminal(server: Server) -> None:
    server.write("conf.d/chat.conf", other_site(f"listen 443 ssl; server_name {HOST}"))
    assert "conf.d/chat.conf:1 already has the name" in server.fail(typed="y\ny\n")


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("modules-enabled/90-own.conf", "stream { server { listen 443; proxy_pass 127.0.0.1:54; } }"),
        (OTHER, other_site("listen 5100")),
        (OTHER, other_site("listen 443 default_server")),
    ],
)
def test_a_port_that_nginx_uses_for_another_protocol_is_an_error(server: Server, name: str, text: str) -> None:
    server.write(name, text)
    assert f"{name}:1 uses it for another protocol" in server.fail()


def test_a_port_of_another_program_is_an_error(server: Server) -> None:
    script = (
        "import socket, subprocess, sys; held = socket.create_server(('127.0.0.1', 443)); subprocess.run(sys.argv[1:])"
    )
    options = "--only", "nginx", "--yes", "--config", f"{server.folder}/wk.yaml"
    done = server.run(sys.executable, "-c", script, sys.executable, "-m", "wukong", "setup", *options)
    assert "nginx needs port 443 for Wukong, but process" in done.stderr
    assert SITE not in server.files()


def test_it_asks_for_a_restart_if_a_reload_cannot_open_the_port(server: Server) -> None:
    server.write(OTHER, other_site("listen 127.0.0.1:80 default_server"))
    with server.running():
        assert server.succeed()["next"] == ["systemctl restart nginx"]


@pytest.mark.parametrize("name", ["server_name shop.test", f"server_name {HOST}", "charset utf-8"])
def test_a_site_in_a_file_with_our_name_that_setup_has_not_written_is_kept(server: Server, name: str) -> None:
    server.write(SITE, other_site(f"listen 443 ssl default_server; {name}"))
    assert "would remove the site" in server.fail()


def test_our_earlier_file_is_replaced_but_keeps_its_certificate_and_other_sites(server: Server) -> None:
    earlier = "# Written by `wukong setup`, which asks before it replaces your changes.\n"
    earlier += other_site(f"listen 443 ssl sndbuf=256k; listen [::]:443 ssl; server_name {HOST}")
    server.write(SITE, earlier + other_site("listen 443 ssl; server_name www.test"))
    assert "would remove the site www.test" in server.fail()
    server.write(SITE, earlier)
    server.succeed()
    text = (server.directory / SITE).read_text()
    assert "sndbuf" not in text and "/cert.pem;" in text and "listen [::]:443 ssl;" in text
