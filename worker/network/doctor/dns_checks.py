"""Checks that the resolver's records match the daemon's and that each sandbox can query the resolver."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from ipaddress import ip_interface

from worker.network.checks import CheckedNetworkResource, NetworkDriftCheck
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.model.records import NetworkEndpoint, NetworkRecordStore, SandboxRecord
from worker.network.names.files import EMBEDDED_DNS_ADDRESS
from worker.network.names.sandbox_dns import SandboxDns
from worker.network.resolver import wire
from worker.network.sandbox.sandboxes import NetworkSandboxes

Facts = dict[CheckedNetworkResource, str]
QUERY_ATTEMPTS, QUERY_TIMEOUT = 4, 1.0  # timeout in seconds; a busy host responds slowly
_IN_SYNC, _OUT_OF_SYNC = "in sync", "out of sync"


class DnsChecks:
    def __init__(
        self, catalog: NetworkCatalog, records: NetworkRecordStore, sandboxes: NetworkSandboxes, dns: SandboxDns
    ) -> None:
        self._catalog = catalog
        self._records = records
        self._sandboxes = sandboxes
        self._dns = dns

    def checks(self) -> Iterator[NetworkDriftCheck]:
        if any(self._dns.resolver.is_serving(record.id) for record in self._sandboxes.all()):
            yield NetworkDriftCheck(
                name="names in the resolver",
                desired=self._desired_sync_state,
                fetch=self._read_sync_state,
                repair=self._dns.resolver.resend_records,
            )
        for record in self._sandboxes.all():
            for network, endpoint in self._dns_endpoints(record):
                yield NetworkDriftCheck(
                    name=f"names in container {record.spec.name}",
                    networks=frozenset({network.id}),
                    namespace=self._records.namespace_path(record.id),
                    desired=partial(self._desired_own_record, record, network, endpoint),
                    read=partial(_query_own_name, _own_record_resource(record, network, endpoint), endpoint, network),
                    repair=partial(self._dns.resolver.reopen_sockets, record.id),
                )

    def _dns_endpoints(self, record: SandboxRecord) -> Iterator[tuple[LiveNetwork, NetworkEndpoint]]:
        for endpoint in record.endpoints:
            network = self._catalog.get(endpoint.network_id)
            if network is not None and network.embedded_dns and endpoint.dns_names:
                yield network, endpoint

    def _desired_sync_state(self) -> Facts:
        return {self._records_resource(network): _IN_SYNC for network in self._dns.checksums()}

    async def _read_sync_state(self) -> Facts | None:
        observed, desired = await self._dns.resolver.fetch_checksums(), self._dns.checksums()
        if observed is None:
            return None
        return {
            self._records_resource(n): _IN_SYNC if desired.get(n) == sum else _OUT_OF_SYNC
            for n, sum in observed.items()
        }

    def _records_resource(self, network_id: str) -> CheckedNetworkResource:
        network = self._catalog.get(network_id)
        return CheckedNetworkResource(network.name if network else "", f"DNS zone of network {network_id}")

    def _desired_own_record(
        self, record: SandboxRecord, network: LiveNetwork, endpoint: NetworkEndpoint
    ) -> Facts | None:
        """Expect the container's name to resolve to its own address. A shared name may also return other addresses."""
        if self._sandboxes.desired_interfaces(record.id) is None or not self._dns.resolver.is_serving(record.id):
            return None
        return {_own_record_resource(record, network, endpoint): _own_address(endpoint)}


def _own_record_resource(
    record: SandboxRecord, network: LiveNetwork, endpoint: NetworkEndpoint
) -> CheckedNetworkResource:
    return CheckedNetworkResource(
        network.name, f"DNS record for {endpoint.dns_names[0]} in container {record.spec.name}"
    )


def _own_address(endpoint: NetworkEndpoint) -> str:
    return str(ip_interface(endpoint.ipv4 or endpoint.ipv6).ip)


def _query_own_name(resource: CheckedNetworkResource, endpoint: NetworkEndpoint, network: LiveNetwork) -> Facts:
    """Query the resolver for the container's own name, from the calling thread's namespace."""
    kind = wire.A if endpoint.ipv4 else wire.AAAA
    name = wire.encode_dns_name(f"{endpoint.dns_names[0]}.{network.name}")
    query = os.urandom(2) + struct.pack(">5H", 0x0100, 1, 0, 0, 0) + name + struct.pack(">HH", kind, 1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(QUERY_TIMEOUT)
        for _ in range(QUERY_ATTEMPTS):
            with suppress(OSError):
                sock.sendto(query, (EMBEDDED_DNS_ADDRESS, 53))
                response = sock.recv(65535)
                expected = wire.dns_address_record(_own_address(endpoint))[1]
                return {
                    resource: _own_address(endpoint)
                    if expected in response
                    else f"incorrect (rcode {wire.rcode(response)})"
                }
    return {}
