"""The configuration of nginx: a site's file, a file for clients over TCP, and what only the main file can set."""

import re
from ipaddress import ip_address
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult, urlsplit

from wukong.cli.setup.plan import Plan
from wukong.cli.setup.template import render
from wukong.config import Config
from wukong.config.values import Address
from wukong.limits import MIB

DIRECTORY: Final = Path("/etc/nginx")
MAIN_FILE: Final = DIRECTORY / "nginx.conf"
SITE_FILE: Final = DIRECTORY / "conf.d/wukong.conf"
STREAM_FILE: Final = DIRECTORY / "wukong-stream.conf"
CONNECTIONS: Final = 50_000
OPEN_FILES: Final = 100_000
_CERTBOT_DIRECTORY: Final = Path("/etc/letsencrypt/live")
_HEADER: Final = "# Written by `wukong setup`, which asks before it replaces your changes.\n"
_OTHER_FILES: Final = ("nginx.conf", "conf.d/*.conf", "sites-enabled/*")
_SOCKET_OPTION: Final = r"reuseport|deferred|bind|(backlog|fastopen|ipv6only|rcvbuf|sndbuf|so_keepalive)=.*"
_SEND_BUFFER: Final = "sndbuf=256k"
_HOST: Final = r"[\w.-]+|\[[0-9a-fA-F:.]+\]"


def find_site_url(config: Config) -> SplitResult | None:
    """Return the URL at which clients reach the server through a proxy with TLS; None if they connect directly."""
    proxied = () if config.wss_addr else (config.external.wss_addr,)
    urls = [url for url in (config.external.ws_addr, *proxied) if url.startswith("wss://")]
    return urlsplit(urls[0]) if urls else None


def add_nginx(plan: Plan, config: Config, url: SplitResult, back_end: str | None) -> None:
    """Add the files of nginx to the plan. back_end: its host:port, if the webhook does not name it."""
    main = plan.read(MAIN_FILE) or render_main()
    if re.search(r"^\s*location\s+/wukong-files/|^\s*location\s+/wukong/", main, re.MULTILINE):
        plan.notes.append(f"nginx is left as it is, because {MAIN_FILE} already serves Wukong: see docs/upgrading.md")
        return
    site, stream = render_site(plan, config, url, back_end), render_stream(plan, config)
    plan.add_file(SITE_FILE, _HEADER + site)
    if stream or plan.read(STREAM_FILE) is not None:
        plan.add_file(STREAM_FILE, _HEADER + stream)
    plan.add_file(MAIN_FILE, _update_main(main, has_stream=bool(stream)))


def render_main(site: str = "") -> str:
    return render("nginx.conf", site=site, connections=CONNECTIONS, open_files=OPEN_FILES)


def render_site(plan: Plan, config: Config, url: SplitResult, back_end: str | None) -> str:
    host = _check("external.wsAddr", url.hostname or "", r"[a-z0-9][a-z0-9.-]*")
    port = url.port or 443
    for key, address in config.listeners().items():
        if address.port in (80, port):
            raise ValueError(f"{key}: nginx needs port {address.port} itself; choose another")
    if not _trusts_nginx(config, config.ws_addr):
        plan.notes.append("all clients will seem to have nginx's address: add it to wukong.trustedProxies")
    back_end = back_end or _find_back_end(config)
    if not back_end:
        plan.notes.append(f"the webhook names no back end on this machine, so {host} has no pages: give --backend")

    files = config.wukong.files
    files_path = _find_path(plan, "wukong.files.url", files.url, url) or ""
    console_path = _find_path(plan, "manager.url", config.manager.url, url) if config.manager.on else None
    if console_path in ("", "/wukong"):
        raise ValueError(f"manager.url: needs a path of its own behind nginx, such as https://{host}/console")
    certificate, key_file = _find_certificate(plan, host)
    others = _read_other_listeners(plan)
    # nginx doesn't start with an IPv6 address on a system without IPv6, and another site shows that there is one.
    has_ipv6 = any(words[0].startswith("[") for words in others)
    return render(
        "nginx-site.conf",
        host=host,
        https=_listen_with_buffer(plan, others, str(port)),
        https_ipv6=_listen_with_buffer(plan, others, f"[::]:{port}") if has_ipv6 else "",
        authority=host if port == 443 else f"{host}:{port}",
        certificate=certificate,
        key=key_file,
        ws_path=_check("external.wsAddr", url.path or "/", r"/[\w./~-]*"),
        ws=_upstream("wsAddr", config.ws_addr),
        api=_upstream("httpAddr", config.http_addr),
        files_path=files_path,
        files_target=_upstream("wukong.files.addr", files.addr) + ("/wukong-files/" if files_path else ""),
        upload_mib=-(-files.max_bytes // MIB) + 1,
        console=console_path and _upstream("manager.addr", config.manager.addr),
        console_path=console_path,
        back_end=back_end and _check("the back end", back_end, rf"({_HOST})(:\d+)?"),
        lacks_back_end=not back_end,
    )


def _read_other_listeners(plan: Plan) -> list[list[str]]:
    """Return the arguments of each `listen` of other sites, with only the port for all IPv4 addresses."""
    paths = [path for pattern in _OTHER_FILES for path in plan.locate(DIRECTORY).glob(pattern)]
    texts = [path.read_text(errors="replace") for path in paths if path.is_file() and path != plan.locate(SITE_FILE)]
    pattern = r"(?<![^\s{;])listen\s+(?:\*:|0\.0\.0\.0:)?([^;\s][^;]*);"
    return [found.split() for text in texts for found in re.findall(pattern, re.sub("#.*", "", text))]


def _listen_with_buffer(plan: Plan, others: list[list[str]], address: str) -> str:
    """Return the arguments of our `listen`. nginx lets only one site set the options of an address's socket."""
    options = [
        each for first, *rest in others if first == address for each in rest if re.fullmatch(_SOCKET_OPTION, each)
    ]
    if not options:
        return f"{address} ssl {_SEND_BUFFER}"
    if not any(each.startswith("sndbuf=") for each in options):
        plan.notes.append(f"another site has `listen {address}` with {options[0]}: add {_SEND_BUFFER} to that line")
    return f"{address} ssl"


def render_stream(plan: Plan, config: Config) -> str:
    """Return the server for clients over TCP; "" if they connect directly."""
    port = urlsplit(f"//{config.external.tcp_addr.rpartition('//')[2]}").port
    if not port or any(address.port == port for address in config.listeners().values()):
        return ""
    if not _trusts_nginx(config, config.tcp_addr):
        plan.notes.append(f"nginx leaves port {port} closed, because wukong.trustedProxies lacks its address")
        return ""
    return render("nginx-stream.conf", tcp_port=port, tcp=_upstream("addr", config.tcp_addr))


def _update_main(text: str, *, has_stream: bool) -> str:
    """Raise the limits in a main file, and include our files. All else stays, because other sites depend on it."""
    text = _raise_limit(text, "worker_connections", CONNECTIONS, block="events")
    text = _raise_limit(text, "worker_rlimit_nofile", OPEN_FILES, block="")
    if not _find_directive(text, r"include\s+\S*conf\.d/(\*|\*\.conf|wukong\.conf)\W*;"):
        text = _add_directive(text, f"include {SITE_FILE};", block="http")
    if has_stream and not _find_directive(text, rf"include\s+\S*{STREAM_FILE.name}"):
        if not _find_directive(text, r"stream\s*\{"):
            text = _add_directive(text, "stream {\n}", block="")
        text = _add_directive(text, f"include {STREAM_FILE};", block="stream")
    return text


def _find_directive(text: str, pattern: str) -> re.Match[str] | None:
    """Find a directive that is not in a comment."""
    return re.search(rf"^(?:[^#\n]*[\s{{;])??{pattern}", text, re.MULTILINE)


def _raise_limit(text: str, name: str, least: int, *, block: str) -> str:
    found = _find_directive(text, rf"{name}\s+(\d+)")
    if found is None:
        return _add_directive(text, f"{name} {least};", block=block)
    return f"{text[: found.start(1)]}{max(least, int(found[1]))}{text[found.end(1) :]}"


def _add_directive(text: str, directive: str, *, block: str) -> str:
    """Insert a directive at the start of a block, or without one at the end of the file."""
    if not block:
        return f"{text.rstrip()}\n\n{directive}\n"
    found = _find_directive(text, rf"{block}\s*\{{")
    if found is None:
        raise ValueError(f"{MAIN_FILE} has no block `{block}`; add one, or leave nginx out with --only")
    return f"{text[: found.end()]}\n    {directive}{text[found.end() :]}"


def _find_back_end(config: Config) -> str:
    """Return host:port of a webhook on this machine. One elsewhere may be a service that must not become public."""
    url = urlsplit(config.webhook.http_addr)
    address = Address(url.hostname or "", url.port or 80)
    return str(address) if url.scheme == "http" and address.is_loopback else ""


def _find_path(plan: Plan, key: str, text: str, site: SplitResult) -> str | None:
    """Return the path of a configured URL without its last slash; None unless the URL belongs to the site."""
    url = urlsplit(text)
    if (url.scheme, url.hostname, url.port or 443) == ("https", site.hostname, site.port or 443):
        return _check(key, url.path.rstrip("/"), r"(/[\w.~-]+)*")
    if text:
        plan.notes.append(f"{key} is not at https://{site.netloc}, so that URL needs a proxy of its own")
    return None


def _find_certificate(plan: Plan, host: str) -> tuple[Path, Path]:
    """Return the files of the certificate and its key: the operator's own if they exist, else certbot's."""
    own = DIRECTORY / f"{host}.pem", DIRECTORY / f"{host}.key"
    certbot = _CERTBOT_DIRECTORY / host / "fullchain.pem", _CERTBOT_DIRECTORY / host / "privkey.pem"
    for files in (own, certbot):
        if plan.locate(files[0]).exists():
            return files
    plan.notes.append(
        f"nginx needs a certificate: save it as {own[0]} and {own[1]}, or run certbot and then this again"
    )
    return own


def _trusts_nginx(config: Config, listener: Address) -> bool:
    host = listener.from_here.host
    try:
        source = ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        return bool(config.wukong.trusted_proxies)
    return any(source in network for network in config.wukong.trusted_proxies)


def _upstream(key: str, listener: Address) -> str:
    return _check(key, str(listener.from_here), rf"({_HOST}):[1-9]\d*")


def _check(key: str, value: str, pattern: str) -> str:
    """Return a value that has no character with a meaning to nginx. Raises ValueError for others."""
    if not re.fullmatch(pattern, value, re.ASCII):
        raise ValueError(f"{key}: nginx cannot use {value!r}; write a plain host name, port and path in ASCII")
    return value
