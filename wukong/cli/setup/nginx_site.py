"""Renders our own files of nginx from the server's configuration: the site, and the server for TCP clients."""

import re
from ipaddress import ip_address
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult, urlsplit

from wukong.cli.setup.nginx_neighbors import ALL_IPV4, HTTP_PORT, Listener, choose_hosts, format_address
from wukong.cli.setup.nginx_update import NO_CONSOLE
from wukong.cli.setup.template import render
from wukong.config import Config
from wukong.config.values import Address
from wukong.limits import MIB

CONNECTIONS: Final = 50_000
OPEN_FILES: Final = 100_000
_HOST: Final = r"[\w.-]+|\[[0-9a-fA-F:.]+\]"


def find_site_url(config: Config) -> SplitResult | None:
    """Return the URL at which clients reach the server through a proxy with TLS; None if they connect directly."""
    proxied = () if config.wss_addr else (config.external.wss_addr,)
    urls = [url for url in (config.external.ws_addr, *proxied) if url.startswith("wss://")]
    return urlsplit(urls[0]) if urls else None


def check_host(url: SplitResult) -> str:
    return _check("external.wsAddr", url.hostname or "", r"[a-z0-9][a-z0-9.-]*")


def render_main(site: str = "") -> str:
    return render("nginx.conf", site=site, connections=CONNECTIONS, open_files=OPEN_FILES)


def render_site(
    config: Config,
    url: SplitResult,
    backend: str | None,
    certificate: tuple[Path, Path],
    others: list[Listener],
    notes: list[str],
) -> str:
    """Return the site, and add advice to the notes.

    backend: its host:port, if the webhook does not specify it. others: the listeners of the other sites.
    """
    host, port = check_host(url), url.port or 443
    for key, address in config.listeners().items():
        if address.port in (HTTP_PORT, port):
            raise ValueError(
                f"{key}: Wukong cannot listen on port {address.port}, because nginx needs it; choose another port"
            )
    if not _trusts_nginx(config, config.ws_addr):
        notes.append("all clients will appear to come from nginx's IP address; add it to wukong.trustedProxies")
    if not config.manager_token:
        notes.append(
            "managerToken is NOT SET, so every address that nginx allows can read and send all messages at "
            f"https://{url.netloc}/wukong/. Unless the service's variables set it, add it before you reload nginx"
        )
    backend = backend or _find_backend(config)
    if not backend:
        notes.append(
            f"https://{url.netloc}/ will respond with 404, because webhook.httpAddr does not point to a backend on "
            "this machine; specify your backend with --backend HOST:PORT"
        )

    files = config.wukong.files
    files_path = _find_path(notes, "wukong.files.url", files.url, url) or ""
    console_path = _find_path(notes, "manager.url", config.manager.url, url) if config.manager.on else None
    if console_path in ("", "/wukong"):
        raise ValueError(f"manager.url: must include a path when nginx is used, such as https://{host}/console")
    return render(
        "nginx-site.conf",
        host=host,
        listen_http=_render_listen(notes, others, HTTP_PORT, ""),
        listen_https=_render_listen(notes, others, port, " ssl"),
        authority=host if port == 443 else f"{host}:{port}",
        certificate=certificate[0],
        key=certificate[1],
        ws_path=_check("external.wsAddr", url.path or "/", r"/[\w./~-]*"),
        ws=_upstream("wsAddr", config.ws_addr),
        api=_upstream("httpAddr", config.http_addr),
        files_path=files_path,
        files_target=_upstream("wukong.files.addr", files.addr) + ("/wukong-files/" if files_path else ""),
        upload_mib=-(-files.max_bytes // MIB) + 1,
        console=console_path and _upstream("manager.addr", config.manager.addr),
        console_path=console_path,
        no_console="" if console_path else NO_CONSOLE,
        backend=backend and _check("--backend", backend, rf"({_HOST})(:\d+)?"),
        lacks_backend=not backend,
    )


def _render_listen(notes: list[str], others: list[Listener], port: int, protocol: str) -> str:
    """Return `listen` lines without socket options, which nginx accepts from only one site for each address."""
    hosts = choose_hosts(others, port)
    if ALL_IPV4 not in hosts and (ipv4 := [host for host in hosts if ":" not in host]):
        notes.append(
            f"like the other sites on port {port}, Wukong's site listens only on {', '.join(ipv4)}; "
            "make sure that its host name points there"
        )
    if balanced := [each for each in others if each.port == port and "proxy_protocol" in each.options]:
        notes.append(f"{balanced[0].place} enables proxy_protocol, so Wukong's site also needs it on that address")
    return "\n    ".join(f"listen {format_address(host, port)}{protocol};" for host in hosts)


def render_stream(config: Config, notes: list[str]) -> str:
    """Return the server for TCP clients; "" if they connect directly."""
    port = urlsplit(f"//{config.external.tcp_addr.rpartition('//')[2]}").port
    if not port or any(address.port == port for address in config.listeners().values()):
        return ""
    if not _trusts_nginx(config, config.tcp_addr):
        notes.append(f"TCP port {port} stays closed until you add nginx's IP address to wukong.trustedProxies")
        return ""
    return render("nginx-stream.conf", tcp_port=port, tcp=_upstream("addr", config.tcp_addr))


def _find_backend(config: Config) -> str:
    """Return host:port of a webhook on this machine. A remote one may be a service that must not become public."""
    url = urlsplit(config.webhook.http_addr)
    address = Address(url.hostname or "", url.port or 80)
    # A plugin can receive the webhook at our own API, which must not become public either.
    is_backend = url.scheme == "http" and address.is_loopback and address.port != config.http_addr.port
    return str(address) if is_backend else ""


def _find_path(notes: list[str], key: str, text: str, site: SplitResult) -> str | None:
    """Return the path of a configured URL without its last slash; None unless the URL belongs to the site."""
    url = urlsplit(text)
    if (url.scheme, url.hostname, url.port or 443) == ("https", site.hostname, site.port or 443):
        return _check(key, url.path.rstrip("/"), r"(/[\w.~-]+)*")
    if text:
        notes.append(f"{key} is not at https://{site.netloc}, so that URL needs a proxy of its own")
    return None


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
        raise ValueError(f"{key}: nginx cannot use {value!r}; use a plain host name, port and path in ASCII")
    return value
