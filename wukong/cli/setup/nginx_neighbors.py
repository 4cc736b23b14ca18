"""The other sites and programs with which our site shares its ports. `nginx -t` accepts most conflicts with them."""

import re
import socket
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final, NamedTuple

from wukong.cli.common.listening_sockets import describe_process, listening_sockets
from wukong.cli.setup.nginx_files import Directive
from wukong.config.values import Address
from wukong.errors import WukongError

ALL_IPV4: Final = "0.0.0.0"
ALL_IPV6: Final = "::"
HTTP_PORT: Final = 80
_MODULES: Final = ("http", "stream", "mail")
_SOCKET_OPTION: Final = r"reuseport|deferred|bind|(backlog|fastopen|ipv6only|rcvbuf|sndbuf|so_keepalive)=.*"


class Listener(NamedTuple):
    """A server's `listen` directive for a TCP port."""

    host: str
    port: int
    options: list[str]
    server: Directive
    place: str

    @property
    def address(self) -> str:
        return format_address(self.host, self.port)

    @property
    def is_default(self) -> bool:
        return "default_server" in self.options or "default" in self.options


def format_address(host: str, port: int) -> str:
    """Format an address for a `listen` directive."""
    return str(port) if host == ALL_IPV4 else f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def find_listeners(configuration: Directive, module: str) -> list[Listener]:
    """Return the TCP listeners of the `http`, `stream` or `mail` block in load order."""
    listeners = []
    for server in configuration.find(module, "server"):
        if not server.find("listen"):
            listeners.append(Listener(ALL_IPV4, HTTP_PORT, [], server, server.place))
        for listen in server.find("listen"):
            address, *options = listen.arguments or [""]
            # Before nginx 1.25.1, `ssl on` is another way to enable TLS.
            options += ["ssl" for each in server.find("ssl") if each.arguments == ["on"]]
            # Either part can be missing, and a stream server can have a range of ports.
            found = re.fullmatch(r"(?:\[(.*)\]|([^:]*?))(?:(?:^|:)(\d+)(?:-(\d+))?)?", address)
            if found and not {"udp", "quic"} & set(options):
                host, first = _normalize_host(found[1] or found[2]), int(found[3] or HTTP_PORT)
                ports = range(first, int(found[4] or first) + 1)
                listeners += [Listener(host, port, options, server, listen.place) for port in ports]
    return listeners


def _normalize_host(host: str) -> str:
    with suppress(ValueError):
        return str(ip_address(host))
    return {"": ALL_IPV4, "*": ALL_IPV4, "localhost": "127.0.0.1"}.get(host, host)


def choose_hosts(others: list[Listener], port: int) -> list[str]:
    """Return the IP addresses at which our site has to listen on a port, given the listeners of the other sites."""
    on_port = [each for each in others if each.port == port]
    is_dual_stack = any(each.host == ALL_IPV6 and "ipv6only=off" in each.options for each in on_port)
    # nginx doesn't start with an IPv6 address on a system without IPv6, and another site shows that there is IPv6.
    # If the sites on this port use only IPv4, ours must too, or it would get their visitors who try IPv6 first.
    has_ipv6 = any(":" in each.host for each in on_port or others)
    hosts = []
    for wildcard in [ALL_IPV4] * (not is_dual_stack) + [ALL_IPV6] * has_ipv6:
        family = [each for each in on_port if (":" in each.host) == (wildcard == ALL_IPV6)]
        # Sites that avoid the wildcard may share the port with another program, or have a socket of their own.
        is_avoided = all(each.host != wildcard for each in family) and not all(map(_is_only_local, family))
        # nginx gives a request for a specific address only to the sites that name this address.
        hosts += [wildcard] * (not is_avoided) + [each.host for each in family]
    return list(dict.fromkeys(hosts))


def _is_only_local(listener: Listener) -> bool:
    """Return whether a listener is on loopback and can share a wildcard socket, as a status page does."""
    has_own_socket = any(re.fullmatch(_SOCKET_OPTION, option) for option in listener.options)
    return Address(listener.host, listener.port).is_loopback and not has_own_socket


def find_takeovers(before: Directive, after: Directive, site_file: Path, host: str) -> list[str]:
    """Describe each request that another site answers today and that ours would answer, with the way to avoid it.

    Raises WukongError if another site would keep the host name, so that ours would not work.
    """
    old, new = find_listeners(before, "http"), find_listeners(after, "http")
    named: dict[str, list[str]] = {}
    defaults: dict[str, list[str]] = {}
    for address in dict.fromkeys(each.address for each in new if each.server.file == site_file):
        was, now = ([each for each in listeners if each.address == address] for listeners in (old, new))
        if (winner := _find_by_name(now, host)) and winner.server.file != site_file:
            raise WukongError(
                f"the site in {winner.server.place} already has the name {host} (listen {address}), so nginx would "
                "ignore Wukong's site; remove the name from that site, or give Wukong another host name"
            )
        if (owner := _find_by_name(was, host)) and owner.server.file != site_file:
            named.setdefault(owner.server.place, []).append(address)
        if was and _find_default(was).server.file != site_file == _find_default(now).server.file:
            defaults.setdefault(_find_default(was).server.place, []).append(address)
    return [
        *(
            f"Wukong would take the name {host} from the site in {place} (listen {', '.join(addresses)}). "
            "To avoid that, change that site's server_name, or give Wukong another host name"
            for place, addresses in named.items()
        ),
        *(
            f"Wukong would replace the site in {place} as the default site (listen {', '.join(addresses)}), which "
            "answers requests for unknown host names. To avoid that, add default_server to those listen lines"
            for place, addresses in defaults.items()
        ),
    ]


def find_removed_sites(before: Directive, site_file: Path, host: str, *, is_own_file: bool) -> list[str]:
    """Describe the other sites in the file that ours replaces. is_own_file: whether an earlier setup has written it."""
    servers = [each for each in before.find("http", "server") if each.file == site_file]
    # Our servers come first, perhaps with an earlier host name. The operator or certbot may have added further sites.
    own_names = {host, *_names(servers[0])[:1]} if is_own_file and servers else set()
    return [
        f"Wukong would remove the site {name} from {server.place}. To avoid that, move it to a file of its own"
        for server in servers
        for name in _names(server) or ["without a name"]
        if name not in own_names
    ]


def _find_default(listeners: list[Listener]) -> Listener:
    return next((each for each in listeners if each.is_default), listeners[0])


def _names(server: Directive) -> list[str]:
    return [name for each in server.find("server_name") for name in each.arguments]


def _find_by_name(listeners: list[Listener], host: str) -> Listener | None:
    """Return the first server with exactly this name, or else one whose wildcard or regular expression matches."""
    names = [(name, each) for each in listeners for name in _names(each.server)]
    exact = (each for name, each in names if name.lower().replace("$hostname", socket.gethostname().lower()) == host)
    return next(exact, None) or next((each for name, each in names if _matches(name, host)), None)


def _matches(name: str, host: str) -> bool:
    if name.startswith("~"):
        try:
            return bool(re.search(re.sub(r"\(\?(?:<\w+>|'\w+')", "(", name[1:]), host, re.IGNORECASE))
        except re.error:
            return True  # Python lacks some syntax of PCRE, and a needless question is better than a missing one.
    name = name.lower()
    if name.startswith("."):
        return f".{host}".endswith(name)
    return (name.startswith("*.") and host.endswith(name[1:])) or (name.endswith(".*") and host.startswith(name[:-1]))


def check_listeners(configuration: Directive, own_files: set[Path]) -> list[Listener]:
    """Return our listeners. Raises WukongError if another server uses one of their ports for another protocol."""
    listeners = [(module, each) for module in _MODULES for each in find_listeners(configuration, module)]
    own = [(module, each) for module, each in listeners if each.server.file in own_files]
    for module, ours in own:
        others = [(kind, each) for kind, each in listeners if each is not ours and each.port == ours.port]
        conflicts = [each for kind, each in others if {kind, module} != {"http"} and _overlaps(each.host, ours.host)]
        # All sites at an address use TLS as soon as one of them does.
        sites = [each for _, each in others if each.host == ours.host and each.server.file not in own_files]
        if ("ssl" in ours.options) != any("ssl" in each.options for each in sites):
            conflicts += sites
        if conflicts:
            raise WukongError(
                f"Wukong needs port {ours.port}, but {conflicts[0].place} uses it for another protocol; change one of "
                "the two ports, or skip nginx with `--only service --only backup`"
            )
    return [each for _, each in own]


def check_ports_are_free(own: list[Listener]) -> list[int]:
    """Raise WukongError if another program listens on one of our addresses, because nginx could not start then.

    Returns the ports on which the running nginx has to replace a socket, which a reload cannot do.
    """
    ports = []
    for ours in own:
        for holder in listening_sockets(ours.port):
            if not _overlaps(str(holder.address), ours.host):
                continue
            process = describe_process(holder.pid) if holder.pid else "another program"
            if not re.search(r"\((nginx|openresty)", process):
                raise WukongError(
                    f"nginx needs port {ours.port} for Wukong, but {process} is listening on it; stop that program or "
                    "change its port, or skip nginx with `--only service --only backup`"
                )
            if ours.host in (ALL_IPV4, ALL_IPV6) and not holder.address.is_unspecified:
                ports.append(ours.port)
    return list(dict.fromkeys(ports))


def _overlaps(one: str, other: str) -> bool:
    return one == other or ((":" in one) == (":" in other) and bool({one, other} & {ALL_IPV4, ALL_IPV6}))
