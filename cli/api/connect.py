"""Opens connections to the daemon over a UNIX socket, TCP, TLS or SSH."""

from __future__ import annotations

import os
import socket
import sys

from cli.api.address import Endpoint
from cli.api.connection import DaemonConnection, error_with_hint

CONNECT_TIMEOUT = 10.0  # seconds
_SYSTEMD_RUN_DIR = "/run/systemd/system"  # exists if systemd is the init system; see sd_booted(3)


def connect_to_daemon(endpoint: Endpoint, timeout: float | None = None) -> DaemonConnection:
    """Connect to the daemon. `timeout` limits each later read and write. Raises ConnectError with a hint about the next step."""
    if endpoint.ssh is not None:
        from cli.api.ssh_connection import SshConnection

        return SshConnection(endpoint, endpoint.ssh, timeout)
    try:
        sock = connect_unix_socket(endpoint.path) if endpoint.path else _connect_tcp(endpoint)
    except OSError as error:
        raise error_with_hint(endpoint, _describe_connect_error(endpoint, error)) from None
    sock.settimeout(timeout)
    return DaemonConnection(sock, endpoint)


def _describe_connect_error(endpoint: Endpoint, error: OSError) -> str:
    if endpoint.path and isinstance(error, PermissionError):
        return f"permission denied while connecting to {endpoint.url}: {_suggest_socket_access(endpoint.path)}"
    if isinstance(error, socket.gaierror):
        hint = "Check the hostname"
    elif endpoint.is_domain:
        hint = "Check the domain with `shoal cluster dashboard status` on a manager"
    elif not endpoint.path:
        hint = (
            f"Check that shoald runs there and listens on this port (`shoal cluster api enable`, or "
            f"`--hosts tcp://0.0.0.0:{endpoint.port}`), and that the firewall allows the port. "
            "To connect through SSH instead, use -H ssh://HOST"
        )
    elif sys.platform != "linux":
        hint = (
            "The daemon runs on Linux: select a server, a Lima VM or WSL with -H ssh://USER@HOST or `shoal context use`. "
            "To use your team's cluster, run `shoal cluster connect USER@HOST`"
        )
    elif endpoint.hint:  # a variable overrides any context
        hint = f"Is shoald running? {_suggest_daemon_start()}"
    else:
        hint = (
            f"Is shoald running? {_suggest_daemon_start()}. To use servers instead, set them up with "
            "`shoal cluster create`, use your team's with `shoal cluster connect USER@HOST`, "
            "or select one with -H or `shoal context use`"
        )
    return f"Cannot connect to the Shoal daemon at {endpoint.url}: {error.strerror or error}. {hint}"


def _suggest_daemon_start() -> str:
    if not os.path.isdir(_SYSTEMD_RUN_DIR):
        return "This machine has no systemd, so start `shoald` as root"
    return "Start it with `sudo systemctl start shoald`, after `sudo shoald setup --yes` if it is not installed yet"


def _suggest_socket_access(path: str) -> str:
    """Name the group that is allowed to use the socket. The daemon uses the group `shoal` if that exists when it starts."""
    join = "run as root, or join the group {0} with `sudo usermod --append --groups {0} $USER` and log in again"
    if sys.platform != "win32":
        import grp

        try:
            if group_id := os.stat(path).st_gid:
                return join.format(grp.getgrgid(group_id).gr_name)
        except (OSError, KeyError):
            pass  # the directory is not searchable, or the group has no name
    return f"{join.format('shoal')}. If that group is missing, first run `sudo groupadd shoal` and restart shoald"


def connect_unix_socket(path: str) -> socket.socket:
    if sys.platform == "win32":
        raise OSError("Python on Windows has no UNIX sockets")
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.connect(path)
    except OSError:
        sock.close()
        raise
    return sock


def _connect_tcp(endpoint: Endpoint) -> socket.socket:
    sock = socket.create_connection((endpoint.host, endpoint.port), CONNECT_TIMEOUT)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if endpoint.tls is not None:
        from cli.api.tls import wrap_tls

        sock = wrap_tls(sock, endpoint, endpoint.tls)
    return sock
