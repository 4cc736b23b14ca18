"""The address for clients without `external.ip`: one that other machines can reach."""

import shlex
import subprocess
import sys

import pytest

from tests.support.skips import require_programs

DETECT = f"{shlex.quote(sys.executable)} -c 'from wukong.config import detect_lan_ip; print(detect_lan_ip())'"
CLOSED_NET = "ip link set lo up; ip link add lan0 type veth peer name far0; ip link set far0 up; ip link set lan0 up; "
CONTAINERS = "ip link add docker0 type bridge; ip addr add 172.17.0.1/16 dev docker0; ip link set docker0 up; "


def detected(network: str) -> str:
    """Detect the address in a network namespace without a default route."""
    require_programs("unshare", "ip")
    inside = ["unshare", "--map-root-user", "--net", "sh", "-ec"]
    try:
        subprocess.run([*inside, CLOSED_NET], check=True, capture_output=True, timeout=60)
    except subprocess.CalledProcessError:
        pytest.skip("this user cannot create a network namespace")
    return subprocess.run([*inside, network + DETECT], check=True, capture_output=True, text=True).stdout.strip()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("network", "ip"),
    [
        ("", "127.0.0.1"),
        (CLOSED_NET + CONTAINERS + "ip addr add 10.7.7.7/24 dev lan0; ", "10.7.7.7"),
        (CLOSED_NET + "ip addr add fd00::7/64 dev lan0 nodad; ", "fd00::7"),
    ],
    ids=["alone", "closed network", "IPv6 only"],
)
def test_address_without_a_default_route(network: str, ip: str) -> None:
    assert detected(network) == ip
