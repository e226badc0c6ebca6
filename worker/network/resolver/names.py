"""Stores the DNS records that the daemon sends to the resolver. It performs no I/O.

Each network has four maps: `names` (name → addresses), `owners` (address → name), `targets` (SRV name → [port, name] of each
task) and `vips` (VIP → service). The `names` and `targets` that derive from a service's aliases are also stored under a key
that includes its stack, because several stacks on one network may use the same alias. A service with one replica marks each of its
names with an empty record, so that its task recognizes them before it is ready.
"""

from __future__ import annotations

import json
import socket
from binascii import crc32
from collections.abc import Iterable, Sequence
from typing import Any

RECORD_KINDS = ("names", "owners", "targets", "vips")
RecordsByNetwork = dict[str, dict[str, dict[str, Any]]]  # network → kind → key → value


class NetworkDnsZone:
    """Represents a network that a sandbox is attached to. `subnets` are (address, prefix length)."""

    __slots__ = ("_subnets", "id", "name", "suffix")

    def __init__(self, id: str, name: str, subnets: Iterable[Sequence[Any]] = ()) -> None:
        self.id, self.name, self.suffix = id, name, "." + name.lower()
        self._subnets = [(len(data) * 8 - length, data) for data, length in ((_pack_address(a), n) for a, n in subnets)]

    def contains(self, address: str) -> bool:
        data = _pack_address(address)
        return any(
            len(data) == len(subnet) and int.from_bytes(data, "big") >> shift == int.from_bytes(subnet, "big") >> shift
            for shift, subnet in self._subnets
        )


class DnsRecordStore:
    def __init__(self) -> None:
        self._networks: RecordsByNetwork = {}
        self._staged: RecordsByNetwork | None = None

    def begin_replace(self) -> None:
        """Start a new record set. Subsequent changes go into it, and `commit_replace` makes it current."""
        self._staged = {}

    def commit_replace(self) -> None:
        if self._staged is not None:
            self._networks, self._staged = self._staged, None

    def apply_changes(self, network: str, kind: str, changed: dict[str, Any]) -> None:
        """Apply changed values by key. None deletes the key."""
        networks = self._networks if self._staged is None else self._staged
        records = networks.setdefault(network, {kind: {} for kind in RECORD_KINDS})[kind]
        for key, value in changed.items():
            if value is None:
                records.pop(key, None)
            else:
                records[key] = value

    def checksums(self) -> dict[str, int]:
        return {
            network: dns_records_checksum(kinds) for network, kinds in self._networks.items() if any(kinds.values())
        }

    def is_vip(self, address: str, zones: Sequence[NetworkDnsZone]) -> bool:
        return any(address in self._records(zone, "vips") for zone in zones)

    def prefer_own_address(
        self, name: str, addresses: list[str], zones: Sequence[NetworkDnsZone], service: str, container_id: str
    ) -> list[str]:
        """Resolve a service's name to its only replica, so that the replica can bind the name as in Compose.

        Several replicas keep the usual addresses, through which a new member of a database reaches the ready ones.
        """
        own: list[str] = []
        for zone in zones:
            names = self._records(zone, "names")
            if any(single_replica_key(service, candidate) in names for candidate in _lookup_candidates(name, zone)):
                own += names.get(container_id[:12], ())
                vips = self._records(zone, "vips")
                addresses = [address for address in addresses if vips.get(address) != service]
        return [*dict.fromkeys((*own, *addresses))]

    def resolve(self, name: str, zones: Sequence[NetworkDnsZone], stack: str = "") -> list[str] | None:
        """Return the addresses of a lowercase name in all zones, or None if unknown. "name.network" searches only that network.

        If a service of `stack` has the name, other owners are ignored, even while that service has no address.
        """
        if stack and (own := self.resolve(stack_record_key(stack, name), zones)) is not None:
            return own
        result: list[str] | None = None
        for zone in zones:
            names = self._records(zone, "names")
            for candidate in _lookup_candidates(name, zone):
                matches = names.get(candidate)
                if matches is not None:
                    result = matches if result is None else [*result, *(a for a in matches if a not in result)]
        return result

    def srv_targets(self, name: str, zones: Sequence[NetworkDnsZone], stack: str = "") -> list[tuple[int, str]] | None:
        """Return (port, task name) for each target of an SRV name such as "_http._tcp.web"."""
        if stack and (own := self.srv_targets(stack_record_key(stack, name), zones)) is not None:
            return own
        for zone in zones:
            for candidate in _lookup_candidates(name, zone):
                if (targets := self._records(zone, "targets").get(candidate)) is not None:
                    return [(port, target + zone.suffix) for port, target in targets]
        return None

    def reverse_lookup(self, address: str, zones: Sequence[NetworkDnsZone]) -> str | None:
        for zone in zones:
            if owner := self._records(zone, "owners").get(address):
                return f"{owner}.{zone.name}"
        return None

    def is_reserved_name(self, name: str, zones: Sequence[NetworkDnsZone]) -> bool:
        """Return whether the name must not be forwarded: any tasks.NAME, or a slot or SRV name under a known service."""
        for zone in zones:
            for candidate in _lookup_candidates(name, zone):
                first, _, rest = candidate.partition(".")
                service = rest.rpartition(".")[2]
                if first == "tasks" and rest and "." not in rest:
                    return True
                if (first.isdecimal() or first.startswith("_")) and service in self._records(zone, "names"):
                    return True
        return False

    def is_in_subnets(self, address: str, zones: Sequence[NetworkDnsZone]) -> bool:
        return any(zone.contains(address) for zone in zones)

    def _records(self, zone: NetworkDnsZone, kind: str) -> dict[str, Any]:
        records = self._networks.get(zone.id)
        return records[kind] if records is not None else {}


def stack_record_key(stack: str, name: str) -> str:
    return f"{stack.lower()}/{name}"


def is_stack_record_key(key: str) -> bool:
    return "/" in key


def single_replica_key(service: str, name: str) -> str:
    return f"{service}@{name}".lower()


def dns_records_checksum(kinds: dict[str, dict[str, Any]]) -> int:
    """Return a checksum of one network's records that is comparable between the daemon and the resolver."""
    return crc32(json.dumps({kind: records for kind, records in kinds.items() if records}, sort_keys=True).encode())


def _lookup_candidates(name: str, zone: NetworkDnsZone) -> tuple[str, ...]:
    return (name, name[: -len(zone.suffix)]) if name.endswith(zone.suffix) else (name,)


def _pack_address(address: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)
