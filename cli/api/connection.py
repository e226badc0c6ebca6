"""Opens connections to the daemon over a UNIX socket, TCP, TLS or SSH."""

from __future__ import annotations

import os
import socket
import ssl
import sys
from types import TracebackType

from cli.api.address import Endpoint, TlsConfig
from cli.api.errors import ConnectError
from cli.api.ssh import close_shared_login
from cli.api.ssh_login import RemoteStream, describe_daemon_failure, open_stream
from common.net import tls_trust

CONNECT_TIMEOUT = 10.0  # seconds
READ_SIZE = 256 * 1024
_SYSTEMD_RUN_DIR = "/run/systemd/system"  # exists if systemd is the init system; see sd_booted(3)


class DaemonConnection:
    """Wraps a connected socket, and explains its failures. Callers that hijack the connection may use `sock` directly."""

    def __init__(self, sock: socket.socket, endpoint: Endpoint, tunnel: RemoteStream | None = None) -> None:
        self.sock = sock
        self.is_ssh = tunnel is not None
        self._tunnel = tunnel
        self._endpoint = endpoint
        self._has_sent = False
        self._has_received = False

    def send(self, data: bytes) -> None:
        if self._tunnel is not None and self._tunnel.is_input_refused and self._has_sent:
            raise ConnectError(f"lost connection to {self._endpoint.url}: it has stopped reading")
        self._has_sent = True  # the first request must go on to read the response, which has the cause
        try:
            self.sock.sendall(data)
        except OSError as error:
            raise self._connection_error(error) from None

    def read_some(self, limit: int = READ_SIZE) -> bytes:
        """Return up to `limit` bytes as soon as any are available, or b"" at EOF."""
        try:
            data = self.sock.recv(limit)
        except OSError as error:
            raise self._connection_error(error) from None
        if data:
            self._has_received = True
        else:
            self.check_end_of_stream()
        return data

    def check_end_of_stream(self) -> None:
        """Raise ConnectError if the stream ended because its SSH tunnel failed, and not because the daemon closed it."""
        if self._tunnel is None or self._endpoint.ssh is None:
            return
        result = self._tunnel.wait()
        if "permission denied while connecting" in result.errors:
            close_shared_login(self._endpoint.ssh)  # it would keep the old groups after the advised `usermod`
        if result.exit_code:
            raise _error_with_hint(self._endpoint, describe_daemon_failure(self._endpoint.ssh, result))

    def unanswered_error(self) -> ConnectError:
        message = f"{self._endpoint.url} closed the connection before the response was complete"
        return self._explain_rejection(message)

    def _explain_rejection(self, message: str) -> ConnectError:
        """Return the error for a closed connection, which is how a TLS port rejects plaintext or a client certificate."""
        if not self._has_received and self._endpoint.tls and self._endpoint.tls.cert:
            return ConnectError(f"{message}. {_suggest_after_rotation(self._endpoint.tls)}")
        if self._has_received or not self._endpoint.host or self._endpoint.tls:
            return ConnectError(message)
        return _error_with_hint(self._endpoint, f"{message}. Its port may require SHOAL_TOKEN or --tlsverify")

    def close(self) -> None:
        (self._tunnel or self.sock).close()

    def __enter__(self) -> DaemonConnection:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _connection_error(self, error: OSError) -> ConnectError:
        if isinstance(error, TimeoutError):
            return ConnectError(f"{self._endpoint.url} did not respond in time")
        self.check_end_of_stream()
        return self._explain_rejection(f"lost connection to {self._endpoint.url}: {error.strerror or error}")


def connect_to_daemon(endpoint: Endpoint, timeout: float | None = None) -> DaemonConnection:
    """Connect to the daemon. `timeout` limits each later read and write. Raises ConnectError with a hint about the next step."""
    if endpoint.ssh is not None:
        tunnel = open_stream(endpoint.ssh, endpoint.relay_command, socket_path=endpoint.remote_path, timeout=timeout)
        tunnel.sock.settimeout(timeout)
        return DaemonConnection(tunnel.sock, endpoint, tunnel)
    try:
        sock = connect_unix_socket(endpoint.path) if endpoint.path else _connect_tcp(endpoint)
    except OSError as error:
        raise _error_with_hint(endpoint, _describe_connect_error(endpoint, error)) from None
    sock.settimeout(timeout)
    return DaemonConnection(sock, endpoint)


def _error_with_hint(endpoint: Endpoint, message: str) -> ConnectError:
    return ConnectError(f"{message}. {endpoint.hint}" if endpoint.hint else message)


def _describe_connect_error(endpoint: Endpoint, error: OSError) -> str:
    if endpoint.path and isinstance(error, PermissionError):
        return f"permission denied while connecting to {endpoint.url}: {_suggest_socket_access(endpoint.path)}"
    if isinstance(error, socket.gaierror):
        hint = "Check the hostname"
    elif not endpoint.path:
        hint = (
            f"Check that shoald runs there and listens on this port (`shoal cluster api enable`, or "
            f"`--hosts tcp://0.0.0.0:{endpoint.port}`), and that the firewall allows the port. "
            "To connect through SSH instead, use -H ssh://USER@HOST"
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
        sock = _wrap_tls(sock, endpoint.host, endpoint.tls)
    return sock


def _wrap_tls(sock: socket.socket, host: str, tls: TlsConfig) -> socket.socket:
    try:
        return tls_context(tls).wrap_socket(sock, server_hostname=host)
    except (ssl.SSLError, OSError) as error:
        sock.close()
        raise ConnectError(f"TLS connection to {host} failed: {error}. {_suggest_tls_fix(tls, error)}") from None


def _suggest_tls_fix(tls: TlsConfig, error: OSError) -> str:
    if tls.ca and getattr(error, "reason", "") == "NO_CERTIFICATE_OR_CRL_FOUND":
        return (
            f"{tls.ca} is empty or has lost its line breaks: save the output of `shoal swarm ca` unchanged, "
            'and quote a variable that holds it, as in echo "$SHOAL_CA"'
        )
    if not tls.ca and isinstance(error, ssl.SSLCertVerificationError):
        return (
            "No CA certificate was found: save the output of `shoal swarm ca` as ca.pem in the directory "
            "SHOAL_CERT_PATH, or pass it with --tlscacert"
        )
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"Check --tlscacert, --tlscert and --tlskey. {_suggest_after_rotation(tls)}"
    return "Check --tlscacert, --tlscert and --tlskey"


def _suggest_after_rotation(tls: TlsConfig) -> str:
    if tls.cert:
        step = "import a new context, which `shoal user renew USER` writes on a manager or over SSH"
    else:
        step = f"replace {tls.ca} with the output of `shoal swarm ca` on a manager"
    return f"If the cluster's root CA was rotated, {step}"


def tls_context(tls: TlsConfig) -> ssl.SSLContext:
    """Create the client's TLS context. Raises OSError or ssl.SSLError."""
    context = tls_trust.create_tls_client_context(tls.ca)
    if not tls.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if tls.cert:
        context.load_cert_chain(tls.cert, tls.key or None)
    return context
