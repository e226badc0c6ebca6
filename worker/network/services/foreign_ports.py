"""Remembers which ports belong to other programs on this host. If Shoal took one while its owner restarts, that could not start again.

Each record is a file, so it also applies at boot. The registry's default port and the ports of
`localhost` routes are *optional*, so their records stay until an administrator deletes them.
A port that a service publishes is *held* instead:

1. A hold ends HOLD_DURATION after a host process was last seen on the port. While a service claims the port, the node checks
   it every HOLD_CHECK_INTERVAL, because a task's retries can be further apart than the hold lasts.
2. Clocks do not compare across boots, so a hold from an earlier boot counts from the daemon's start.
3. A new claim (manager/state/services/port_claims.py) ends it if the next check, which starts immediately, finds the port free.
   The claims that a starting daemon finds are not new: they may be days old, and sshd may not have started yet.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog
from msgspec.structs import replace

from common.aio.timeouts import wait_event
from common.fs.durable import write_file_atomically
from common.model import NodeDescription, TaskState
from common.protocol.wire import Assignments
from worker.host.docker_roots import find_docker_roots
from worker.network.services.host_listeners import HostPort, find_host_listeners

HOLD_DURATION = 300.0  # seconds
HOLD_CHECK_INTERVAL = 10.0  # seconds
MIN_CONFLICT_DURATION = 1.0  # seconds; a shorter conflict may be with an exiting process of Shoal's own
SCAN_INTERVAL = 5.0  # seconds
SCAN_INTERVAL_WITHOUT_DOCKER = 60.0  # seconds
_BOOT_ID_FILE = Path("/proc/sys/kernel/random/boot_id")

log = structlog.get_logger()


class PortHold(msgspec.Struct, frozen=True, kw_only=True):
    """Records when a host process was last seen on a published port, in seconds since that `boot`, and the port's claims."""

    boot: str = ""
    seen_at: float = 0.0
    claims: frozenset[str] = frozenset()


class ForeignPorts:
    """Contains those of the `optional` TCP ports that Shoal leaves alone, and tracks the holds on published ports.

    `is_own(port)` returns whether one of Shoal's containers or services has the port. `release(port)` closes its optional listeners.
    """

    def __init__(
        self,
        directory: Path,
        optional: Collection[int],
        is_own: Callable[[int], bool],
        release: Callable[[int], object],
    ) -> None:
        self._directory = directory
        self._optional = optional
        self._is_own = is_own
        self._release = release
        self._conflict_times: dict[int, float] = {}  # when each current conflict began
        self._unsaved: set[int] = set()  # their records could not be written
        self._scanned: set[Path] = set()  # a container's ports never change
        self._docker_host: Path | None = None  # the root directory of the last scan
        self._scan_lock = asyncio.Lock()
        self._boot = _BOOT_ID_FILE.read_text().strip()
        self._holds: dict[HostPort, PortHold] = {}
        self._occupied: set[HostPort] = set()  # at their last check
        self._claims: dict[HostPort, frozenset[str]] = {}
        self._addresses: dict[HostPort, set[str]] = {}  # on which services want each port
        self._has_confirmed_claims = False
        self._reclaimed: set[HostPort] = set()  # held ports with a new claim that has not been checked
        self._check_lock = asyncio.Lock()
        self._check_requested = asyncio.Event()

    def __contains__(self, port: int) -> bool:
        return port in self._optional and (port in self._unsaved or self._record_path(port).exists())

    def describe_optional_port(self, port: int) -> str:
        return f"port {port} is left to another program that uses it; if none does anymore, delete {self._record_path(port)}"

    def record_bind_result(self, port: int, *, is_in_use: bool) -> None:
        if not is_in_use or self._is_own(port):
            self._conflict_times.pop(port, None)
            return
        now = time.monotonic()
        if now - self._conflict_times.setdefault(port, now) >= MIN_CONFLICT_DURATION:
            self.leave_port(port)

    def load_holds(self) -> None:
        now = seconds_since_boot()
        for path in self._directory.glob("[0-9]*-*"):
            number, _, protocol = path.name.partition("-")
            if not number.isdecimal():
                continue
            port = HostPort(protocol, int(number))
            hold = _read_hold(path)
            if hold.boot != self._boot or hold.seen_at > now:
                hold = replace(hold, boot=self._boot, seen_at=now)
            self._save_hold(port, hold)
        self.end_expired_holds()

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        """Request a check of the held ports that a user has asked for again."""
        self._claims = _collect_claims(assignments)
        self._addresses = _collect_addresses(assignments)
        for port, hold in [*self._holds.items()]:
            claims = self._claims.get(port, frozenset())
            if claims <= hold.claims:
                continue
            if self._has_confirmed_claims and port not in self._addresses:
                continue  # only stopped tasks have the claim so far
            self._save_hold(port, replace(hold, claims=hold.claims | claims))
            if self._has_confirmed_claims:
                self._reclaimed.add(port)
                self._check_requested.set()
        self._has_confirmed_claims |= confirmed

    def is_held(self, port: HostPort) -> bool:
        hold = self._holds.get(port)
        return hold is not None and seconds_since_boot() < hold.seen_at + HOLD_DURATION

    def is_awaited(self, port: HostPort) -> bool:
        """Return whether the port is held although its process has left it."""
        return self.is_held(port) and port not in self._occupied

    async def check_published_ports(self, ports: Collection[HostPort], address: str = "") -> None:
        """Hold those of the ports that a host process occupies on `address`, or on any address if that is ""."""
        self.end_expired_holds()
        if not ports:
            return

        async with self._check_lock:
            occupied = await asyncio.to_thread(find_host_listeners, ports, address)
            self._record_check(ports, occupied)

    async def watch_holds(self) -> None:
        while True:
            await wait_event(HOLD_CHECK_INTERVAL if self._holds else None, self._check_requested)
            self._check_requested.clear()
            await self.check_holds()

    async def check_holds(self) -> None:
        """Renew the holds on the claimed ports whose processes still listen. The others expire, or end because of a new claim."""
        async with self._check_lock:
            self.end_expired_holds()
            reclaimed = set(self._reclaimed)
            wanted = {port: self._addresses[port] for port in self._holds if port in self._addresses}
            occupied = await asyncio.to_thread(_find_occupied, wanted)

            self._record_check(wanted, occupied)
            self._reclaimed -= reclaimed
            for port in reclaimed.intersection(wanted, self._holds) - occupied:
                self._end_hold(port)

    async def settle_new_claims(self) -> None:
        """Call this before deciding whether to take a port, so that a deploy or restart gets a free one immediately."""
        if self._reclaimed:
            await self.check_holds()

    def _record_check(self, ports: Collection[HostPort], occupied: set[HostPort]) -> None:
        self._occupied = self._occupied.difference(ports) | occupied
        if occupied and not self._holds:
            self._check_requested.set()  # `watch_holds` has no timer without a hold
        for port in occupied:
            claims = self._claims.get(port, frozenset())
            self._save_hold(port, PortHold(boot=self._boot, seen_at=seconds_since_boot(), claims=claims))

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(node, awaited_ports=sorted(str(port) for port in self._holds if self.is_awaited(port)))

    def _save_hold(self, port: HostPort, hold: PortHold) -> None:
        is_new = port not in self._holds
        self._holds[port] = hold
        try:
            self._directory.mkdir(exist_ok=True)
            write_file_atomically(self._hold_path(port), msgspec.json.encode(hold), durable=is_new)
        except OSError as error:
            if is_new:
                log.warning("failed to record a host process's port", port=str(port), error=str(error))

    def end_expired_holds(self) -> None:
        """Call this when taking a port, or its expired record would count again after a boot."""
        for port in [*self._holds]:
            if not self.is_held(port):
                self._end_hold(port)

    def _end_hold(self, port: HostPort) -> None:
        del self._holds[port]
        with suppress(OSError):
            self._hold_path(port).unlink()

    def _hold_path(self, port: HostPort) -> Path:
        return self._directory / f"{port.number}-{port.protocol}"

    async def watch_docker(self) -> None:
        while True:
            has_docker = await self.scan_docker()
            await asyncio.sleep(SCAN_INTERVAL if has_docker else SCAN_INTERVAL_WITHOUT_DOCKER)

    async def scan_docker(self, host: Path = Path("/")) -> bool:
        """Record the ports of Docker's containers, and return whether it is installed. Its files are readable before it starts."""
        self._docker_host = host
        async with self._scan_lock:
            roots = await asyncio.to_thread(find_docker_roots, host)
            for port in await asyncio.to_thread(self._read_new_containers, roots):
                self.leave_port(port)
        return bool(roots)

    async def rescan_docker(self) -> None:
        """Repeat the last scan, if this daemon scans at all."""
        if self._docker_host is not None:
            await self.scan_docker(self._docker_host)

    def _read_new_containers(self, roots: list[Path]) -> set[int]:
        files = {file for root in roots for file in root.glob("containers/*/hostconfig.json")}
        self._scanned &= files
        ports = set[int]()
        for file in files - self._scanned:
            with suppress(OSError, ValueError):
                for published in _read_published_ranges(file):
                    ports.update(port for port in self._optional if port in published)
                self._scanned.add(file)
        return ports

    def leave_port(self, port: int) -> None:
        """Record that the port belongs to another program, if it is an optional one."""
        if port not in self._optional or port in self:
            return
        try:
            self._directory.mkdir(exist_ok=True)
            self._record_path(port).touch()
        except OSError:
            self._unsaved.add(port)
        log.info("leaving a port to another program", port=port, record=str(self._record_path(port)))
        self._release(port)

    def _record_path(self, port: int) -> Path:
        return self._directory / str(port)


def seconds_since_boot() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _read_hold(path: Path) -> PortHold:
    try:
        return msgspec.json.decode(path.read_bytes(), type=PortHold)
    except (OSError, msgspec.DecodeError):
        return PortHold()  # a power failure has interrupted an update


def _collect_claims(assignments: Assignments) -> dict[HostPort, frozenset[str]]:
    claimants = [(endpoint.port_claim, endpoint.ports) for endpoint in assignments.endpoints.values() if endpoint.ports]
    claimants += [
        (task.port_claim, [*task.endpoint_ports]) for task in assignments.tasks.values() if task.endpoint_ports
    ]
    claims: dict[HostPort, frozenset[str]] = {}
    for claim, ports in claimants:
        for config in ports:
            port = HostPort(config.protocol, config.published_port)
            claims[port] = claims.get(port, frozenset()) | {claim}
    return claims


def _collect_addresses(assignments: Assignments) -> dict[HostPort, set[str]]:
    """Return the addresses on which each port is requested. "" stands for all of them."""
    configs = [config for endpoint in assignments.endpoints.values() for config in endpoint.ports]
    for task in assignments.tasks.values():
        if task.desired_state.order < TaskState.SHUTDOWN.order:
            configs += task.endpoint_ports

    addresses: dict[HostPort, set[str]] = {}
    for config in configs:
        addresses.setdefault(HostPort(config.protocol, config.published_port), set()).add(config.host_ip)
    return addresses


def _find_occupied(wanted: dict[HostPort, set[str]]) -> set[HostPort]:
    by_address: dict[str, set[HostPort]] = defaultdict(set)
    for port, addresses in wanted.items():
        for address in addresses:
            by_address[address].add(port)
    return {port for address, ports in by_address.items() for port in find_host_listeners(ports, address)}


def _read_published_ranges(host_config: Path) -> Iterator[range]:
    """Yield the host's TCP ports. Raises OSError and ValueError."""
    published = json.loads(host_config.read_bytes()).get("PortBindings") or {}
    for target, bindings in published.items():
        if target.endswith(("/udp", "/sctp")):
            continue
        for binding in bindings or ():
            first, _, last = (binding.get("HostPort") or "0").partition("-")
            yield range(int(first), int(last or first) + 1)
