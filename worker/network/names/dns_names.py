"""Builds each network's DNS records from local containers, services and remote standalone containers, without I/O.

A name with several owners, such as a shared alias, resolves to all of their addresses. Changes accumulate until `pop_changes` collects
them for the resolver. worker/network/resolver/names.py describes the record kinds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from common.protocol.wire import Backend, Peer, ServiceEndpoint
from worker.network.model.records import NetworkEndpoint, parse_cidr_address
from worker.network.resolver.names import (
    RECORD_KINDS,
    dns_records_checksum,
    is_stack_record_key,
    single_replica_key,
    stack_record_key,
)

RecordChanges = dict[str, dict[str, dict[str, Any]]]  # network → kind → key → value, or None if deleted
RecordLayer = dict[str, dict[str, dict[str, Any]]]


class DnsNameTable:
    """Holds the DNS records. Local containers are updated individually; services and remote containers are replaced as full sets."""

    def __init__(self) -> None:
        self._containers: dict[str, dict[str, dict[str, list[str]]]] = {}  # network, name, container → addresses
        self._owners: dict[str, dict[str, str]] = {}  # network, address → container name
        self._services: RecordLayer = {}
        self._remote_containers: RecordLayer = {}
        self._dirty_keys: dict[tuple[str, str, str], None] = {}

    def add(self, container_id: str, endpoint: NetworkEndpoint, stack: str = "") -> None:
        addresses = _endpoint_addresses(endpoint)
        names = self._containers.setdefault(endpoint.network_id, {})
        for name in _container_record_keys(endpoint, stack):
            names.setdefault(name, {})[container_id] = addresses
            self._mark_dirty(endpoint.network_id, "names", name)
        if endpoint.dns_names:
            owners = self._owners.setdefault(endpoint.network_id, {})
            owners.update(dict.fromkeys(addresses, endpoint.dns_names[0]))
            self._mark_dirty(endpoint.network_id, "owners", *addresses)

    def remove(self, container_id: str, endpoint: NetworkEndpoint, stack: str = "") -> None:
        names = self._containers.get(endpoint.network_id, {})
        for name in _container_record_keys(endpoint, stack):
            owners = names.get(name, {})
            owners.pop(container_id, None)
            if not owners:
                names.pop(name, None)
            self._mark_dirty(endpoint.network_id, "names", name)
        for address in _endpoint_addresses(endpoint):
            self._owners.get(endpoint.network_id, {}).pop(address, None)
            self._mark_dirty(endpoint.network_id, "owners", address)

        if not names:
            self._containers.pop(endpoint.network_id, None)
        if not self._owners.get(endpoint.network_id):
            self._owners.pop(endpoint.network_id, None)

    def set_services(self, endpoints: Iterable[ServiceEndpoint]) -> None:
        layer: RecordLayer = {}
        for endpoint in endpoints:
            records = layer.setdefault(endpoint.network_id, {kind: {} for kind in RECORD_KINDS})
            for name, addresses in _keyed_records(endpoint, _service_names):
                merged = records["names"].setdefault(name.lower(), [])
                merged += [address for address in addresses if address not in merged]
            records["owners"].update(_reverse_records(endpoint))
            records["targets"].update(_keyed_records(endpoint, _srv_records))
            if endpoint.vip:
                records["vips"][endpoint.vip] = endpoint.service_name
            if _has_single_replica(endpoint):
                for name in (endpoint.service_name, *endpoint.aliases, *endpoint.stack_aliases):
                    records["names"][single_replica_key(endpoint.service_name, name)] = []
        self._mark_differences(self._services, layer)
        self._services = layer

    def set_remote_containers(self, peers: Iterable[Peer]) -> None:
        layer: RecordLayer = {}
        for peer in peers:
            if not peer.names:
                continue
            records = layer.setdefault(peer.network_id, {kind: {} for kind in RECORD_KINDS})
            for name in map(str.lower, peer.names):
                records["names"].setdefault(name, []).extend(peer.addresses)
            records["owners"].update(dict.fromkeys(peer.addresses, peer.names[0]))
        self._mark_differences(self._remote_containers, layer)
        self._remote_containers = layer

    def addresses(self, network: str, name: str) -> list[str]:
        addresses: list[str] = self._merged_value(network, "names", name.lower()) or []
        return addresses

    def checksums(self) -> dict[str, int]:
        """Return the checksum of each network's records, leaving the pending changes intact."""
        dirty, self._dirty_keys = self._dirty_keys, {}
        state, self._dirty_keys = self.pop_full_state(), dirty
        return {network: dns_records_checksum(kinds) for network, kinds in state.items()}

    def pop_changes(self) -> RecordChanges:
        dirty, self._dirty_keys = self._dirty_keys, {}
        return self._build_changes(dirty)

    def pop_full_state(self) -> RecordChanges:
        """Return all records and clear the pending changes."""
        self._dirty_keys = {}
        for network, names in self._containers.items():
            self._mark_dirty(network, "names", *names)
        for network, owners in self._owners.items():
            self._mark_dirty(network, "owners", *owners)
        for layer in (self._services, self._remote_containers):
            self._mark_differences({}, layer)
        return self.pop_changes()

    def _build_changes(self, dirty: Iterable[tuple[str, str, str]]) -> RecordChanges:
        changes: RecordChanges = {}
        for network, kind, key in dirty:
            changes.setdefault(network, {}).setdefault(kind, {})[key] = self._merged_value(network, kind, key)
        return changes

    def _mark_dirty(self, network: str, kind: str, *keys: str) -> None:
        for key in keys:
            self._dirty_keys[network, kind, key] = None

    def _mark_differences(self, before: RecordLayer, after: RecordLayer) -> None:
        for network in before.keys() | after.keys():
            for kind in RECORD_KINDS:
                old, new = (layer.get(network, {}).get(kind, {}) for layer in (before, after))
                if old != new:
                    self._mark_dirty(network, kind, *(k for k in old.keys() | new.keys() if old.get(k) != new.get(k)))

    def _merged_value(self, network: str, kind: str, key: str) -> Any:
        layered = [layer.get(network, {}).get(kind, {}).get(key) for layer in (self._services, self._remote_containers)]
        if kind == "names":
            local = self._containers.get(network, {}).get(key)
            lists = [addresses for addresses in layered if addresses is not None]
            if local is not None and not (lists and is_stack_record_key(key)):  # a private name diverts no service
                lists = [*local.values(), *lists]
            return [*dict.fromkeys(a for addresses in lists for a in addresses)] if lists else None
        if kind == "owners" and (owner := self._owners.get(network, {}).get(key)) is not None:
            return owner
        return next((value for value in layered if value is not None), None)


def _keyed_records(
    endpoint: ServiceEndpoint, list_records: Callable[[ServiceEndpoint], Iterable[tuple[str, Any]]]
) -> Iterator[tuple[str, Any]]:
    """Yield the records that all clients resolve, and then those of the service's stack, which include its `stack_aliases`.

    A name that contains the service's full name is unique, so the stack needs no record for it.
    """
    records = [*list_records(endpoint)]
    yield from records
    if not endpoint.stack:
        return

    if endpoint.stack_aliases:
        records = [*list_records(replace(endpoint, aliases=[*endpoint.aliases, *endpoint.stack_aliases]))]
    for name, value in records:
        if endpoint.service_name not in name.split("."):
            yield stack_record_key(endpoint.stack, name), value


def _container_record_keys(endpoint: NetworkEndpoint, stack: str) -> list[str]:
    keys = [name.lower() for name in endpoint.dns_names]
    if endpoint.private_name:
        keys.append(stack_record_key(stack, endpoint.private_name))
    return keys


def _endpoint_addresses(endpoint: NetworkEndpoint) -> list[str]:
    return [str(parse_cidr_address(text).ip) for text in (endpoint.ipv4, endpoint.ipv6) if text]


def _has_single_replica(endpoint: ServiceEndpoint) -> bool:
    return len({backend.slot or backend.node_id for backend in endpoint.backends}) <= 1


def _service_names(endpoint: ServiceEndpoint) -> Iterator[tuple[str, list[str]]]:
    """Yield (name, addresses) records: NAME resolves to the VIP (or to the tasks if there is none), tasks.NAME to the tasks."""
    ready = [backend for backend in endpoint.backends if backend.ready and backend.address]
    tasks = [address for backend in ready for address in _backend_addresses(backend)]
    for name in (endpoint.service_name, *endpoint.aliases):
        yield name, [endpoint.vip] if endpoint.vip else tasks
        yield f"tasks.{name}", tasks
    yield from _task_names(endpoint, ready)


def _task_names(endpoint: ServiceEndpoint, ready: Sequence[Backend]) -> Iterator[tuple[str, list[str]]]:
    """Yield the records for SLOT.NAME and for container names.

    If a slot has no ready task, its names resolve to a task that has only started, because members of a database cluster must find
    each other before they become healthy.
    """
    served = {backend.slot for backend in ready if backend.slot}
    started = (b for b in endpoint.backends if b.started and not b.ready and b.address and b.slot not in served)
    for backend in (*ready, *started):
        names = [backend.container_name, *backend.aliases]
        if backend.slot:
            names += [f"{backend.slot}.{name}" for name in (endpoint.service_name, *endpoint.aliases)]
        yield from ((name, _backend_addresses(backend)) for name in names if name)


def _backend_addresses(backend: Backend) -> list[str]:
    return [address for address in (backend.address, backend.address6) if address]


def _reverse_records(endpoint: ServiceEndpoint) -> Mapping[str, str]:
    """Return the reverse (address → name) records of a service, including tasks that are not ready."""
    owners = {endpoint.vip: endpoint.service_name} if endpoint.vip else {}
    for backend in endpoint.backends:
        name = _task_dns_name(endpoint, backend.container_name, backend.slot)
        owners |= {address: name for address in (backend.address, backend.address6) if address}
    return owners


def _srv_records(endpoint: ServiceEndpoint) -> Iterable[tuple[str, list[tuple[int, str]]]]:
    """Return the SRV targets for each port by name and by number, such as "_http._tcp.web" and "_80._tcp.web"."""
    ready = [backend for backend in endpoint.backends if backend.ready and backend.address]
    records = {}
    for port in endpoint.exposed:
        tasks = [
            (port.target_port, _task_dns_name(endpoint, backend.container_name, backend.slot)) for backend in ready
        ]
        for label in filter(None, (port.name, str(port.target_port))):
            for name in (endpoint.service_name, *endpoint.aliases):
                records[f"_{label}._{port.protocol}.{name}".lower()] = tasks
    return records.items()


def _task_dns_name(endpoint: ServiceEndpoint, container_name: str, slot: int) -> str:
    return container_name or (f"{slot}.{endpoint.service_name}" if slot else f"tasks.{endpoint.service_name}")
