"""Which callers count as outsiders."""

import pytest

from wukong.gateway.outsiders import is_outsider

OWN = "198.51.100.1"
BROWSER = "Mozilla/5.0"


def judge(peer, headers):
    """Return the verdicts of a site's API and of a local server."""
    return tuple(is_outsider(peer, OWN, tuple(headers.items()), is_local=is_local) for is_local in (False, True))


@pytest.mark.parametrize(
    ("peer", "headers"),
    [
        ("127.0.0.1", {"host": "localhost:5001"}),
        ("::ffff:127.0.0.1", {"host": "[::1]:5001"}),
        (OWN, {"host": OWN}),
        ("172.17.0.1", {"host": "wukongim:5001"}),
        ("fd00::7", {"host": "wukong.default.svc.cluster.local.", "user-agent": BROWSER}),
        ("fe80::1%eth0", {}),
        ("127.0.0.1", {"x-forwarded-for": "::1", "x-forwarded-host": "localhost:3000"}),
        *(
            ("127.0.0.1", {"origin": origin})
            for origin in (
                "http://localhost:3000",
                "http://app.localhost",
                "http://[::1]:5173",
                "http://10.0.2.2:5200",
                "capacitor://localhost",
                "https://servicewechat.com",
            )
        ),
    ],
)
def test_this_machine_its_containers_and_its_development_tools_are_inside(peer, headers):
    assert judge(peer, headers) == (False, False)


@pytest.mark.parametrize(
    ("peer", "headers"),
    [
        ("10.0.0.5", {"host": "im.corp.example.com"}),
        ("10.0.0.5", {"host": "im.corp.example:5001", "user-agent": f"{BROWSER} Safari/537.36 Hutool"}),
        ("127.0.0.1", {"x-forwarded-for": "10.0.0.5:4711", "host": "im.example.com"}),
        ("127.0.0.1", {"forwarded": 'for="[fd00::5]:4711";proto=https', "via": "1.1 proxy"}),
    ],
)
def test_only_a_site_serves_its_private_network_by_its_own_names_and_proxies(peer, headers):
    assert judge(peer, headers) == (False, True)


@pytest.mark.parametrize(
    ("peer", "headers"),
    [
        *((peer, {"x-forwarded-for": "127.0.0.1"}) for peer in ("203.0.113.9", "::ffff:8.8.8.8", "2001:db8::1", "")),
        *(
            ("127.0.0.1", {name: value})
            for name, value in (
                ("x-forwarded-for", "127.0.0.1, 203.0.113.9, 10.0.0.1"),
                ("x-forwarded-for", "unknown"),
                ("x-forwarded-for", ",".join(["::1"] * 100)),
                ("x-real-ip", "::ffff:203.0.113.9"),
                ("cf-connecting-ip", "2001:db8::1"),
                ("forwarded", 'for=127.0.0.1, For="[2001:db8::1]:80"'),
                ("forwarded", "proto=https"),
                ("via", "1.1 proxy"),
                ("host", "rebound.example:5001"),
                ("x-forwarded-host", "tunnel.example"),
                ("origin", "null"),
                ("origin", "https://page.example"),
                ("origin", "http://localhost.page.example"),
                ("origin", "http://127.0.0.1.page.example"),
                ("origin", "http://[2001:db8::1]"),
            )
        ),
        ("172.17.0.1", {"host": "203.0.113.1:5001"}),
        ("10.0.0.5", {"host": "rebound.example", "user-agent": BROWSER, "x-forwarded-for": "10.0.0.5"}),
    ],
)
def test_the_internet_and_its_pages_are_outside_whatever_they_claim(peer, headers):
    assert judge(peer, headers) == (True, True)
