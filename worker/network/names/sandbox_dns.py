"""Configures DNS for each sandbox: its records, its upstream servers and the VIPs that it can reach."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from common.protocol.wire import Peer, ServiceEndpoint
from worker.network.kernel import conntrack, namespaces
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.model.options import parse_container_link
from worker.network.model.records import NetworkRecordStore, SandboxRecord
from worker.network.names import files
from worker.network.names.dns_names import DnsNameTable
from worker.network.names.dns_sockets import DnsSockets
from worker.network.names.etc import ContainerEtcFiles
from worker.network.names.resolver_supervisor import DnsResolverCallbacks, DnsResolverSupervisor, SandboxDnsConfig
from worker.network.services.vips import VipBalancer


@dataclass(eq=False)
class SandboxDns:
    records: NetworkRecordStore
    catalog: NetworkCatalog
    etc: ContainerEtcFiles
    vips: VipBalancer
    threads: NetnsThreadPool
    blocks_outbound: Callable[[], bool] = lambda: False

    def __post_init__(self) -> None:
        self._names = DnsNameTable()
        callbacks = DnsResolverCallbacks(self.vips.make_vips_reachable, self._reopen)
        self.resolver = DnsResolverSupervisor(
            self.records.resolver_dir, self.records.namespaces_dir, self._names, callbacks
        )

    def needs_resolver(self, record: SandboxRecord) -> bool:
        return record.spec.embedded_dns or bool(self._dns_networks(record))

    def _dns_networks(self, record: SandboxRecord) -> list[LiveNetwork]:
        networks = (self.catalog.get(endpoint.network_id) for endpoint in record.endpoints)
        return [network for network in networks if network and network.embedded_dns]

    async def start_serving(self, record: SandboxRecord, sockets: DnsSockets | None = None) -> None:
        """Register the sandbox's names and start serving it if it needs DNS. A new sandbox passes its already open `sockets`."""
        self.register(record)
        if self.needs_resolver(record):
            adopted = self.resolver.adopted_vips(record.id)
            self.vips.add_sandbox(
                record.id,
                self.records.namespace_path(record.id),
                _network_ids(record),
                fresh=sockets is not None,
                used=adopted or (),
            )
            if sockets is None and adopted is None:
                sockets = await self._open_sockets(record)
            self.resolver.add_sandbox(record.id, self._build_config(record), sockets)
            await self.resolver.flush()

    async def update(self, before: SandboxRecord, after: SandboxRecord) -> None:
        """Apply a change to the sandbox's networks or names."""
        self._unregister(before)
        self.register(after)
        if self.resolver.is_serving(after.id) != self.needs_resolver(after):
            self.resolver.remove_sandbox(after.id)
            self.vips.remove_sandbox(after.id)
            await self.start_serving(after)
        elif self.resolver.is_serving(after.id):
            self.resolver.update_sandbox(after.id, self._build_config(after))
            self.vips.set_sandbox_networks(after.id, _network_ids(after))
        await self.resolver.flush()

    def refresh_upstream_servers(self, record: SandboxRecord) -> None:
        if self.resolver.is_serving(record.id):
            self.resolver.update_sandbox(record.id, self._build_config(record))

    def rename(self, before: SandboxRecord, after: SandboxRecord) -> None:
        self._unregister(before)
        self.register(after)

    async def stop_serving(self, record: SandboxRecord) -> None:
        """Remove the sandbox's names and stop serving it. Idempotent."""
        self._unregister(record)
        self.resolver.send_changes()
        self.vips.remove_sandbox(record.id)
        self.resolver.remove_sandbox(record.id)
        await self.resolver.flush()

    def register(self, record: SandboxRecord) -> None:
        for endpoint in record.endpoints:
            self._names.add(record.id, endpoint, record.spec.stack)
        self.resolver.send_changes()

    async def set_services(self, endpoints: Iterable[ServiceEndpoint]) -> None:
        """Replace the records of all services, and wait until the resolver has applied them."""
        self._names.set_services(endpoints)
        self.resolver.replace_adopted_records()
        self.resolver.send_changes()
        await self.resolver.flush()

    def addresses(self, network: str, name: str) -> list[str]:
        """Return the task addresses if `name` is a service, or else the addresses that it resolves to."""
        return self._names.addresses(network, f"tasks.{name}") or self._names.addresses(network, name)

    def checksums(self) -> dict[str, int]:
        return self._names.checksums()

    async def set_remote_containers(self, peers: Iterable[Peer]) -> None:
        """Replace the records of standalone containers on other nodes, and wait until the resolver has applied them."""
        self._names.set_remote_containers(peers)
        self.resolver.send_changes()
        await self.resolver.flush()

    def _unregister(self, record: SandboxRecord) -> None:
        for endpoint in record.endpoints:
            self._names.remove(record.id, endpoint, record.spec.stack)

    async def _reopen(self, container_id: str) -> DnsSockets | None:
        record = next((r for r in self.records.load_sandboxes() if r.id == container_id), None)
        return await self._open_sockets(record) if record is not None else None

    async def _open_sockets(self, record: SandboxRecord) -> DnsSockets:
        open_sockets = partial(namespaces.run_in_netns, self.records.namespace_path(record.id), _replace_sockets)
        return await self.threads.run(open_sockets, undo=DnsSockets.close)

    def _build_config(self, record: SandboxRecord) -> SandboxDnsConfig:
        """Build the sandbox's DNS config. A sandbox without outbound access gets no upstream servers, so queries cannot leak."""
        zones = [
            (network.id, network.name, [(str(subnet.network_address), subnet.prefixlen) for subnet in network.subnets])
            for network in self._dns_networks(record)
        ]
        spec = record.spec
        has_gateway = any(endpoint.gateway4 or endpoint.gateway6 for endpoint in record.endpoints)
        servers = self.etc.effective_resolv_conf(spec).servers if has_gateway and not self.blocks_outbound() else ()
        return SandboxDnsConfig(
            zones,
            [(s, files.is_loopback(s) and s not in spec.dns) for s in servers],
            _link_aliases(record),
            spec.stack,
            spec.compose_service,
        )


def _replace_sockets() -> DnsSockets:
    """Open new DNS sockets and delete the conntrack flows that would keep directing existing clients to the old ones."""
    sockets = DnsSockets.open_in_current_namespace()
    conntrack.delete_conntrack_flows({files.EMBEDDED_DNS_ADDRESS})
    return sockets


def _link_aliases(record: SandboxRecord) -> list[tuple[str, str, str]]:
    links = (
        (endpoint.network_id, parse_container_link(text))
        for endpoint in record.endpoints
        for text in endpoint.settings.links or ()
    )
    return [(network, alias.lower(), name.lower()) for network, (name, alias) in links]


def _network_ids(record: SandboxRecord) -> list[str]:
    return [endpoint.network_id for endpoint in record.endpoints]
