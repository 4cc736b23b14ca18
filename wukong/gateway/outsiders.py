"""Recognizes outsiders: callers on the internet, also behind a proxy or tunnel, and the web pages of other sites.

Whatever needs no token by default refuses them. Headers can only make a caller an outsider, so forging them gains
nothing.
"""

import re
from functools import lru_cache
from ipaddress import ip_network
from typing import Final

from wukong.config.values import host_from_url
from wukong.gateway.trusted_proxies import parse_address

Headers = tuple[tuple[str, str], ...]
"""Names in lower case, with their values. A name may repeat."""

FORWARDED_FOR: Final = "x-forwarded-for"
_CLIENT_HEADERS: Final = (
    FORWARDED_FOR,
    "x-real-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-original-forwarded-for",
    "x-envoy-external-address",
    "true-client-ip",
    "cf-connecting-ip",
    "fastly-client-ip",
    "fly-client-ip",
)
_HOST_HEADERS: Final = ("host", "x-forwarded-host")
HEADERS: Final = (*_CLIENT_HEADERS, *_HOST_HEADERS, "forwarded", "via", "origin", "user-agent")
"""The headers that `is_outsider` reads."""

_PRIVATE: Final = "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 169.254.0.0/16 fc00::/7 fe80::/10"
_PRIVATE_NETWORKS: Final = tuple(map(ip_network, _PRIVATE.split()))
# Nobody can register a name in these domains.
_PRIVATE_DOMAINS: Final = ("localhost", "localdomain", "local", "internal", "lan", "home.arpa", "svc", "test")
_MINI_PROGRAM_ORIGIN: Final = "https://servicewechat.com"
_FORWARDED_CLIENT: Final = re.compile(r'(?i)\bfor="?([^",;]*)')
_HOPS_LIMIT_COUNT: Final = 32
_CACHED_CALLERS_COUNT: Final = 64


@lru_cache(_CACHED_CALLERS_COUNT)
def is_outsider(peer: str, own_address: str, headers: Headers, *, is_local: bool) -> bool:
    """Whether a caller is neither on this machine nor in a private network, or acts for a foreign web page.

    own_address: the one to which the caller has connected. is_local: a proxy may forward only for this machine. The
    peer itself can still be in a private network, because that is how a container sees its host."""

    def values(*names: str) -> list[str]:
        return [value for name, value in headers if name in names]

    def items(*names: str) -> list[str]:
        return [item.strip() for value in values(*names) for item in value.split(",") if item.strip()]

    clients = items(*_CLIENT_HEADERS) + _FORWARDED_CLIENT.findall(",".join(values("forwarded")))
    hosts = items(*_HOST_HEADERS)
    if len(clients) + len(hosts) > _HOPS_LIMIT_COUNT or (not clients and values("forwarded", "via")):
        return True
    if not _is_inside(peer, own_address) or any(_is_foreign_page(each, own_address) for each in values("origin")):
        return True
    if not all(_is_inside(each, own_address, allows_private=not is_local) for each in clients):
        return True
    public_hosts = [each for each in hosts if not _is_private_host(each, own_address)]
    # A page whose name was rebound to this server sends no Origin with a GET.
    if is_local or any(map(_is_browser, values("user-agent"))):
        return bool(public_hosts)
    # Backends in a company's network use its own domain. Otherwise a proxy or NAT has hidden the caller's address.
    is_from_here = _is_inside(peer, own_address, allows_private=False)
    return not clients and any(is_from_here or parse_address(each) for each in public_hosts)


def _is_browser(user_agent: str) -> bool:
    # Hutool, which many Java backends use, names a browser before itself.
    return user_agent.startswith("Mozilla/") and not user_agent.endswith(" Hutool")


def _is_inside(text: str, own_address: str, *, allows_private: bool = True) -> bool:
    if (address := parse_address(text)) is None:
        return False
    if address.is_loopback or address.is_unspecified or address == parse_address(own_address):
        return True
    return allows_private and any(address in network for network in _PRIVATE_NETWORKS)


def _is_private_host(authority: str, own_address: str) -> bool:
    """Whether HOST or HOST:PORT is an address or a name that no site on the internet can have."""
    if parse_address(authority) is not None:
        return _is_inside(authority, own_address)
    name = host_from_url(authority).lower().removesuffix(".")
    return "." not in name or any(name.endswith(f".{domain}") for domain in _PRIVATE_DOMAINS)


def _is_foreign_page(origin: str, own_address: str) -> bool:
    """Apps have schemes of their own, such as capacitor://. Any site can make a frame whose origin is `null`."""
    scheme, separator, authority = origin.lower().partition("://")
    if scheme in ("http", "https"):
        return origin != _MINI_PROGRAM_ORIGIN and not _is_private_host(authority, own_address)
    return bool(origin) and not separator
