"""Publishes container ports by reserving them on the host and forwarding them in the firewall."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address, ip_address

import msgspec

from common.errors import InvalidArgument
from common.model.container import PortBinding
from worker.network.base import PortMapping
from worker.network.firewall.firewall import Firewall, PortForward
from worker.network.firewall.ports import IPV6_LOOPBACK, WILDCARD_ADDRESSES, HostPortReservations, check_port_mapping
from worker.network.kernel import conntrack
from worker.network.kernel.namespaces import NetnsThreadPool

ForwardTargets = Mapping[int, str]  # IP version → container address to forward to


class PortPublisher:
    """Publishes container ports.

    Call `reserve` before a sandbox is recorded, and `retarget_forwards` once the sandbox is ready. To unpublish, call
    `retarget_forwards` with an empty `after`, then `release`.
    """

    def __init__(self, firewall: Firewall, ports: HostPortReservations, threads: NetnsThreadPool) -> None:
        self._firewall = firewall
        self._ports = ports
        self._threads = threads
        self._active_forwards: set[PortForward] = set()

    def reserve(self, mappings: Iterable[PortMapping], host_binding: str) -> tuple[PortMapping, ...]:
        """Reserve all of the host ports or none. `host_binding` is the default host address."""
        mappings = tuple(mappings)
        reserved: dict[int, PortMapping] = {}
        try:
            for i in sorted(range(len(mappings)), key=lambda i: _candidate_count(mappings[i])):
                mapping = mappings[i]
                check_port_mapping(mapping)
                binding = msgspec.structs.replace(mapping, host_ip=_normalize_host_ip(mapping.host_ip or host_binding))
                port = self._ports.reserve(
                    binding.protocol, _bind_addresses(binding), binding.host_port, binding.last_host_port
                )
                reserved[i] = msgspec.structs.replace(binding, host_port=port, last_host_port=0)
        except BaseException:
            self.release(reserved.values())
            raise
        return tuple(reserved[i] for i in range(len(mappings)))

    def restore_reservations(self, ports: Iterable[PortMapping]) -> None:
        """Reserve the ports of an existing sandbox after a daemon restart."""
        for port in ports:
            self._ports.restore_reservation(port.protocol, _bind_addresses(port), port.host_port)

    def release(self, ports: Iterable[PortMapping]) -> None:
        for port in ports:
            self._ports.release(port.protocol, _bind_addresses(port), port.host_port)

    def active_forwards(self) -> list[PortForward]:
        return sorted(self._active_forwards, key=repr)

    def restore_forwards(self, forwards: Iterable[PortForward]) -> None:
        """Set the port forwards that the firewall should have, without applying them."""
        self._active_forwards = set(forwards)

    async def flush_misrouted_flows(self) -> None:
        """Delete UDP flows that started while the firewall rules were missing. They would keep going to the host itself."""
        await self._flush_udp_flows((), self._active_forwards)

    async def retarget_forwards(
        self, ports: Sequence[PortMapping], before: ForwardTargets, after: ForwardTargets
    ) -> None:
        """Forward the ports to `after` instead of `before`. An empty mapping means no forwarding. Idempotent."""
        old = set(build_port_forwards(ports, before)) & self._active_forwards
        new = set(build_port_forwards(ports, after))
        self._firewall.update_forwards(old - new, new - old)
        self._active_forwards = (self._active_forwards - old) | new
        if before.get(4) != after.get(4):
            self.retarget_relays(ports, after)
        await self._flush_udp_flows(old - new, new - old)

    def retarget_relays(self, ports: Iterable[PortMapping], targets: ForwardTargets) -> None:
        """Relay the TCP ports that are published on [::1], which the firewall cannot forward."""
        for port in ports:
            if (port.protocol, port.host_ip) == ("tcp", IPV6_LOOPBACK):
                target = (targets[4], port.container_port) if 4 in targets else None
                self._ports.retarget_loopback_relay(port.host_port, target)

    async def _flush_udp_flows(self, withdrawn: Iterable[PortForward], published: Iterable[PortForward]) -> None:
        """Delete outdated UDP flows, so that a continuous sender reaches the port's current target and not the old address."""
        stale = {port.address for port in withdrawn if port.protocol == "udp"}
        targets: dict[tuple[str, int], set[str]] = defaultdict(set)
        for port in published:
            if port.protocol == "udp":
                targets[port.host_ip, port.host_port].add(port.address)
        if stale or targets:
            await self._threads.run(partial(conntrack.delete_conntrack_flows, stale, targets))


def _candidate_count(mapping: PortMapping) -> int:
    """Return how many host ports would satisfy the mapping. Mappings with fewer options are reserved first."""
    return max(1, mapping.last_host_port - mapping.host_port + 1) if mapping.host_port else 1 << 16


def build_port_forwards(ports: Iterable[PortMapping], targets: ForwardTargets) -> list[PortForward]:
    """Return one forward per mapping and IP version that has a target. A mapping without a host address covers both versions."""
    return [
        PortForward(
            port.protocol,
            _blank_if_wildcard(port.host_ip),
            port.host_port,
            targets[version],
            port.container_port,
            version,
        )
        for port in ports
        for version in _ip_versions(port.host_ip)
        if version in targets
    ]


def build_port_bindings(ports: Iterable[PortMapping], targets: ForwardTargets) -> dict[str, list[PortBinding] | None]:
    """Build NetworkSettings.Ports, listing only the bindings that have a target."""
    by_port: dict[str, list[PortBinding] | None] = {}
    for port in ports:
        bindings = by_port.setdefault(f"{port.container_port}/{port.protocol}", []) or []
        for version in _ip_versions(port.host_ip):
            if version in targets:
                bindings.append(
                    PortBinding(host_ip=port.host_ip or WILDCARD_ADDRESSES[version], host_port=str(port.host_port))
                )
        by_port[f"{port.container_port}/{port.protocol}"] = bindings
    return {key: bindings or None for key, bindings in by_port.items()}


def _normalize_host_ip(text: str) -> str:
    """Return the address in canonical form, or "" for any address. Raises InvalidArgument."""
    try:
        return str(ip_address(text)) if text else ""
    except ValueError:
        raise InvalidArgument(f"invalid host address {text!r} for published port: must be an IP address") from None


def _ip_versions(host_ip: str) -> tuple[int, ...]:
    return (ip_address(host_ip).version,) if host_ip else (4, 6)


def _bind_addresses(port: PortMapping) -> list[str]:
    return [port.host_ip] if port.host_ip else list(WILDCARD_ADDRESSES.values())


def _blank_if_wildcard(host_ip: str) -> str:
    """Return "" for a wildcard address, which is how the firewall denotes any address."""
    return "" if not host_ip or ip_address(host_ip) in (IPv4Address(0), ip_address("::")) else host_ip
