"""A real nginx with a copy of deploy/nginx.conf, on loopback."""

import re
import ssl
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.support.certificates import write_certificate
from tests.support.debian import program, unpacked
from tests.support.server import ROOT

NGINX = (ROOT / "deploy/nginx.conf").read_text()
_MODULE = Path("/usr/lib/nginx/modules/ngx_stream_module.so")


def stream_module() -> Path:
    return _MODULE if _MODULE.exists() else unpacked("**/ngx_stream_module.so", "libnginx-mod-stream")


@contextmanager
def running_nginx(
    folder: Path, https: int, tcp: int, upstreams: Mapping[int, int], text: str = NGINX
) -> Iterator[None]:
    """Listen on two ports. upstreams: the node's real port for each port of the file that the caller uses."""
    nginx = program("nginx", "nginx")
    chain, key = write_certificate(folder)
    folders = "".join(f"{of}_temp_path {folder}/{of};" for of in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    for original, replacement in {
        **{f"127.0.0.1:{named}": f"127.0.0.1:{real}" for named, real in upstreams.items()},
        "include /etc/nginx/modules-enabled/*.conf;": f"load_module {stream_module()};",
        "http {": f"http {{ access_log {folder}/access.log; error_log {folder}/error.log info; {folders}",
        "/etc/nginx/im.example.com.pem": str(chain),
        "/etc/nginx/im.example.com.key": str(key),
        "user www-data;": "",
        "include /etc/nginx/conf.d/*.conf;": "",
        "include /etc/nginx/sites-enabled/*;": "",
        "listen 80": f"listen unix:{folder}/http",
        "listen 443": f"listen 127.0.0.1:{https}",
        "listen 5100": f"listen 127.0.0.1:{tcp}",
    }.items():
        # The lookahead keeps a port from matching the start of a longer one.
        text, count = re.subn(re.escape(original) + r"(?!\d)", replacement, text)
        assert count, original
    (folder / "nginx.conf").write_text(text)
    command = [nginx, "-p", folder, "-e", "stderr", "-c", "nginx.conf", "-g", f"pid {folder}/pid; daemon off;"]
    tested = subprocess.run([*command, "-t"], capture_output=True, text=True, timeout=60, check=False)
    assert "test is successful" in tested.stderr, tested.stderr
    with subprocess.Popen(command) as running:
        try:
            yield
        finally:
            running.terminate()


def unchecked_tls() -> ssl.SSLContext:
    tls = ssl.create_default_context()
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return tls
