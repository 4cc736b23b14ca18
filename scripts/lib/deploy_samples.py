"""The samples in deploy/: what `wukong setup` writes for a server at im.example.com."""

from pathlib import Path
from tempfile import TemporaryDirectory
from textwrap import indent

from wukong.cli.setup import nginx, nginx_site, services
from wukong.cli.setup.template import render
from wukong.config import load_config

DEPLOY = Path(__file__).parents[2] / "deploy"
SETTINGS = """\
tokenAuthOn: true
httpAddr: 127.0.0.1:5001
addr: tcp://127.0.0.1:15100
wsAddr: ws://127.0.0.1:5200
external: {tcpAddr: "im.example.com:5100", wsAddr: "wss://im.example.com/ws"}
manager: {url: "https://im.example.com/console"}
wukong: {trustedProxies: [127.0.0.1], files: {url: "https://im.example.com", addr: "127.0.0.1:5400"}}
"""
NGINX_HEADER = f"""\
# nginx in front of a node on the same machine, in one main file. `wukong setup` writes the same with your host name and
# ports. To use this file instead, enter your name and certificate; on Debian: apt install nginx libnginx-mod-stream.
# Also set net.ipv4.tcp_notsent_lowat = 131072 with sysctl, or each slow download can hold 4 MiB of the kernel's memory.
#
#   wss://im.example.com/ws            WebSocket clients
#   im.example.com:5100                TCP clients
#   https://im.example.com/wukong-files/
#   https://im.example.com/wukong/     HTTP API, only for backends on this machine
#   https://im.example.com/console/web/
#   https://im.example.com/            your own pages and backend, such as examples/team-chat
#
# `wukong config init --app --domain im.example.com` writes a wk.yaml that matches this file, with these settings:
#
{indent(SETTINGS, "#   ")}
"""


def render_samples() -> dict[str, str]:
    """Return the text of each sample, by its name."""
    with TemporaryDirectory() as directory:
        file = Path(directory, "wk.yaml")
        file.write_text(f"rootDir: {services.HOME}\n{SETTINGS}")
        config, _ = load_config(file, {}, local_defaults=False)
    url = nginx_site.find_site_url(config)
    assert url is not None
    certificate = nginx.own_certificate(nginx.DIRECTORY, "im.example.com")
    site = indent(nginx_site.render_site(config, url, "127.0.0.1:8080", certificate, others=[], notes=[]), "    ")
    stream = indent(nginx_site.render_stream(config, notes=[]), "    ")
    return {
        services.SERVER_UNIT.name: services.render_server_unit(config, services.HOME / "wk.yaml"),
        services.BACKUP_UNIT.name: services.render_backup_unit(services.DEFAULT_BACKUPS),
        services.BACKUP_TIMER.name: render(services.BACKUP_TIMER.name),
        "nginx.conf": f"{NGINX_HEADER}{nginx_site.render_main(site.rstrip())}\nstream {{\n{stream}}}\n",
    }


if __name__ == "__main__":
    for name, text in render_samples().items():
        (DEPLOY / name).write_text(text)
