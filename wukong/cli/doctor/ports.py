"""Checks the configured ports: are they free, or does the running server listen on them?"""

import errno
import socket
from typing import Final, NamedTuple

from wukong.cli.common.listening_sockets import describe_process, first_pid, listening_sockets
from wukong.cli.doctor.check_result import ERROR, OK, WARNING, CheckResult
from wukong.config import Address, Config
from wukong.util.process import bind_sockets

CHECK: Final = "ports"
CONNECT_TIMEOUT_S: Final = 2.0
_FRONT_KEYS: Final = ("httpAddr", "addr", "wsAddr", "wssAddr")


class Listener(NamedTuple):
    """A configured listening address."""

    key: str
    address: Address
    is_required: bool = True
    """The server does not start without this listener."""


def configured_listeners(config: Config) -> list[Listener]:
    """Return the listeners whose ports `doctor` and `config check` test: all except those on port 0."""
    addresses, cluster = config.listeners(), config.cluster
    if cluster.is_front:
        addresses = {key: address for key, address in addresses.items() if key in _FRONT_KEYS}
    elif cluster.secret or cluster.addr.is_loopback:
        # Even a single node then listens for nodes and fronts.
        addresses["cluster.addr"] = cluster.addr
    return [
        Listener(key, address, not config.is_listener_optional(key))
        for key, address in addresses.items()
        if address.port
    ]


def check_ports(config: Config, pid: int) -> list[CheckResult]:
    """Check the ports of a stopped server (`pid` 0) or of a running one (`pid` -1 if its process is unknown)."""
    listeners = [listener for listener in configured_listeners(config) if listener.key != "demo.addr"]
    checked = (_check_listening(listener, pid) if pid else _check_free(listener) for listener in listeners)
    results = [result for result in checked if result is not None]
    if results or not listeners:
        return results
    free = "free: " + ", ".join(str(listener.address.port) for listener in listeners)
    return [CheckResult(CHECK, OK, "the server listens on all its ports" if pid else free)]


def _check_free(listener: Listener) -> CheckResult | None:
    """Check that a listener's address is free by binding it for a moment. Returns a result only if that fails."""
    try:
        for probe in bind_sockets(listener.address.host, listener.address.port):
            with probe:
                probe.listen(1)
    except OSError as error:
        return evaluate_bind_error(listener, error, describe_port_owner(listener.address.port))
    return None


def evaluate_bind_error(listener: Listener, error: OSError, owner: str) -> CheckResult:
    """Explain why a port cannot be listened on."""
    key, address, _ = listener
    text = f"cannot listen on {address} ({key}): {error.strerror or error}"
    advice = "choose an address of this machine, or 0.0.0.0 for all"
    if error.errno == errno.EADDRINUSE:
        text = f"port {address.port} ({key}) is taken by {owner or 'another process'}"
        advice = f"stop that process, or set {key} to another port"
        if owner.endswith("(wukong)"):
            advice = f"to check that server, run doctor in its directory or with its --config; otherwise {advice}"
    elif error.errno in (errno.EACCES, errno.EPERM):
        text = f"this user has no permission to listen on port {address.port} ({key})"
        advice = "choose a port above 1023, or grant the capability CAP_NET_BIND_SERVICE"
    return CheckResult(CHECK, ERROR if listener.is_required else WARNING, text, advice)


def _check_listening(listener: Listener, pid: int) -> CheckResult | None:
    key, address, is_required = listener
    owner = describe_port_owner(address.port)
    if not _accepts_connections(address):
        text = f"the server is running, but does not listen on {address} ({key})"
        advice = "check its log: it may be starting, waiting for other nodes, or using another configuration"
        return CheckResult(CHECK, ERROR, text, advice) if is_required else None
    if owner and pid > 0 and not owner.startswith(f"process {pid} "):
        text = f"port {address.port} ({key}) is taken by {owner}, not by the server, which is process {pid}"
        advice = f"stop that process and restart the server, or set {key} to another port"
        return CheckResult(CHECK, ERROR if is_required else WARNING, text, advice)
    return None


def _accepts_connections(address: Address) -> bool:
    try:
        with socket.create_connection(address.from_here, CONNECT_TIMEOUT_S):
            return True
    except OSError:
        return False


def describe_port_owner(port: int) -> str:
    """Return the process that listens on a port, as "process 123 (nginx)", or "" if it is not visible."""
    pid = first_pid(listening_sockets(port))
    return describe_process(pid) if pid else ""
