"""Treats the ports of a task's routes as its health check, if the task has none. It performs no I/O.

The task is "starting" until the ports accept connections, and "unhealthy" if that takes longer than its timeout. Once the task is
ready, its ports are not checked again unless the container restarts.

Behind a VIP, a task is expected to open the ports of its predecessor. A release may change those, so other ports count after a delay.

For a task with a health check, the ports show whether an unhealthy task is still starting, for example because it runs a migration first.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from ipaddress import IPv4Address

from common.model.task import MAX_HOLD_TIME, PORT_WAIT_MESSAGE, UNIX_SOCKET_PORT
from common.net.tcp_sockets import LISTEN, TcpSocket
from common.reasons import Reason
from common.text.listening_ports import format_ports

OTHER_PORTS_TIMEOUT = timedelta(
    seconds=10
)  # after the first port opens, so that one dead route cannot block the others
FEWER_PORTS_TIMEOUT = timedelta(seconds=40)  # applies instead to a backend, whose metrics port may open first
FIRST_EPHEMERAL_PORT = 32768  # JMX and Erlang listen on a different one after each start
UNIX_LISTENER = TcpSocket(LISTEN, IPv4Address(0), UNIX_SOCKET_PORT, IPv4Address(0))
MIN_LISTENING_TIME = timedelta(seconds=5)
MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL = 0.05, 1.0  # seconds


def find_unopened_ports(expected: Collection[int], listening: Collection[int]) -> tuple[int, ...]:
    """Return the closed ones of the `expected` ports, except for ephemeral ports that others have replaced."""
    closed = sorted(set(expected) - set(listening))
    has_new_ephemeral_port = any(port >= FIRST_EPHEMERAL_PORT for port in set(listening) - set(expected))
    return tuple(port for port in closed if port < FIRST_EPHEMERAL_PORT or not has_new_ephemeral_port)


@dataclass
class PortReadiness:
    """Accumulates the port checks of one container start."""

    open_ports: frozenset[int] = frozenset()
    loopback_ports: frozenset[int] = frozenset()  # the proxy cannot connect to these
    other_ports: frozenset[int] = frozenset()  # open, but not awaited
    first_check_at: datetime | None = None
    first_open_at: datetime | None = None
    last_check_at: datetime | None = None
    any_open_at: datetime | None = None  # like `first_open_at`, including the other ports

    def record_check(self, ports: Collection[int], listeners: Sequence[TcpSocket], now: datetime) -> None:
        relevant = [listener for listener in listeners if listener.local_port in ports]
        self.open_ports = frozenset(s.local_port for s in relevant if not s.local_address.is_loopback)
        self.loopback_ports = frozenset(s.local_port for s in relevant) - self.open_ports
        self.other_ports = frozenset(s.local_port for s in listeners if not s.local_address.is_loopback) - set(ports)
        self.first_check_at, self.last_check_at = self.first_check_at or now, now
        self.first_open_at = (self.first_open_at or now) if self.open_ports else None
        self.any_open_at = (self.any_open_at or now) if self.open_ports or self.other_ports else None

    def health(self, ports: Collection[int], timeout: timedelta) -> str:
        """Return "healthy", "starting" or "unhealthy"."""
        if self.open_ports.issuperset(ports) or self._elapsed(self.first_open_at) >= OTHER_PORTS_TIMEOUT:
            return "healthy"
        timed_out = not self.open_ports and self._elapsed(self.first_check_at) >= timeout
        return "unhealthy" if timed_out else "starting"

    def backend_health(self, ports: Collection[int], timeout: timedelta) -> str:
        if self.any_open_at is None or self.open_ports.issuperset(ports):
            return self.health(ports, timeout)
        has_fewer_ports = len(self.open_ports | self.other_ports) < len(ports)
        has_fixed_ports = self.open_ports.issuperset(port for port in ports if port < FIRST_EPHEMERAL_PORT)
        if self.open_ports and has_fixed_ports and not has_fewer_ports:
            return "healthy"
        delay = FEWER_PORTS_TIMEOUT if has_fewer_ports else OTHER_PORTS_TIMEOUT
        return "healthy" if self._elapsed(self.any_open_at) >= delay else "starting"

    def optional_backend_health(self, ports: Collection[int], timeout: timedelta) -> str:
        """Never return "unhealthy": under Compose, a release is free to stop listening."""
        if self._elapsed(self.first_check_at) >= min(timeout, MAX_HOLD_TIME):
            return "healthy"
        return self.backend_health(ports, timeout)

    def describe_backend_wait(self, ports: Collection[int]) -> str:
        port = min(set(ports) - self.open_ports)
        if port == UNIX_SOCKET_PORT:
            return "waiting for a Unix socket in a volume, on which the previous version accepted connections"
        return f"{PORT_WAIT_MESSAGE} {port}, on which the previous version accepted connections"

    def describe_backend_timeout(self, ports: Collection[int]) -> str:
        advice = "check the socket's path" if UNIX_SOCKET_PORT in ports else "listen on 0.0.0.0"
        return (
            f"timed out {self.describe_backend_wait(ports)}; {advice}, raise ready_timeout if the application "
            "needs longer to start, or add a healthcheck if it no longer listens"
        )

    def has_finished_starting(self, unhealthy_at: datetime) -> bool:
        """Return whether a port has been open for as long as the health check took to fail, so that it would have failed again."""
        verdict_time = unhealthy_at - (self.first_check_at or unhealthy_at)
        return self._elapsed(self.first_open_at) >= max(verdict_time, MIN_LISTENING_TIME)

    def describe_wait(self, ports: Collection[int]) -> str:
        port = min(set(ports) - self.open_ports)
        message = f"{PORT_WAIT_MESSAGE} {port} to accept connections"
        if port in self.loopback_ports:
            return f"{message}: it is open only on localhost, so listen on 0.0.0.0"
        if self.other_ports:
            return f"{message}: the application listens on {format_ports(self.other_ports)}, so the route may need that port"
        return message

    def wait_reason(self, ports: Collection[int]) -> Reason:
        port = min(set(ports) - self.open_ports)
        return Reason.WRONG_PORT if port in self.loopback_ports or self.other_ports else Reason.PORT_WAIT

    def describe_timeout(self, ports: Collection[int]) -> str:
        return (
            f"timed out {self.describe_wait(ports)}; check the route's port, or raise ready_timeout if the "
            "application needs longer to start"
        )

    @property
    def next_check_delay(self) -> float:
        """The seconds until the next check, which grow with the time already spent waiting."""
        if self.first_check_at is None:
            return 0.0
        seconds = self._elapsed(self.first_check_at).total_seconds() / 10
        return min(max(seconds, MIN_CHECK_INTERVAL), MAX_CHECK_INTERVAL)

    def _elapsed(self, since: datetime | None) -> timedelta:
        return self.last_check_at - since if since and self.last_check_at else timedelta()
