"""Checks each sandbox's bridge ports on the host, and the interfaces, addresses and routes in its namespace.

The namespace is checked only on demand, because a container with CAP_NET_ADMIN may have changed it on purpose.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from worker.network.checks import PRESENT, CheckedNetworkResource, NetworkDriftCheck
from worker.network.kernel import namespaces, rtnl
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.records import NetworkRecordStore, SandboxRecord
from worker.network.sandbox import plumbing
from worker.network.sandbox.plumbing import DefaultRoute, SandboxInterfaceSpec
from worker.network.sandbox.sandboxes import NetworkSandboxes

Facts = dict[CheckedNetworkResource, str]


class SandboxInterfaceChecks:
    def __init__(
        self,
        records: NetworkRecordStore,
        catalog: NetworkCatalog,
        sandboxes: NetworkSandboxes,
        threads: NetnsThreadPool,
    ) -> None:
        self._records = records
        self._catalog = catalog
        self._sandboxes = sandboxes
        self._threads = threads

    def checks(self) -> Iterator[NetworkDriftCheck]:
        for record in self._sandboxes.all():
            if record.mode == "bridge" and record.endpoints:
                yield self._host_side_check(record)
                yield self._container_side_check(record)
        yield NetworkDriftCheck(
            name="namespaces of this node",
            desired=dict,
            read=self._find_orphans,
            repair=self._remove_orphans,
            automatic=False,
        )

    def _host_side_check(self, record: SandboxRecord) -> NetworkDriftCheck:
        return NetworkDriftCheck(
            name=f"ports of container {record.spec.name}",
            networks=_network_ids(record),
            desired=partial(self._desired_ports, record.id),
            read=partial(self._read_ports, record),
            repair=partial(self._sandboxes.repair, record.id),
        )

    def _container_side_check(self, record: SandboxRecord) -> NetworkDriftCheck:
        return NetworkDriftCheck(
            name=f"interfaces of container {record.spec.name}",
            networks=_network_ids(record),
            desired=partial(self._desired_interfaces, record.id),
            read=partial(self._read_interfaces, record),
            repair=partial(self._sandboxes.repair, record.id),
            automatic=False,
        )

    def _desired_ports(self, container_id: str) -> Facts | None:
        if (specs := self._sandboxes.desired_interfaces(container_id)) is None:
            return None
        return {self._port_resource(spec): f"up, on bridge {spec.bridge}" for spec in specs if not spec.macvlan}

    def _read_ports(self, record: SandboxRecord) -> Facts:
        with NetlinkSocket() as sock:
            links = {link.name: link for link in rtnl.list_links(sock)}
        facts = {}
        for spec in self._sandboxes.desired_interfaces(record.id) or ():
            if link := links.get(spec.endpoint.host_interface):
                facts[self._port_resource(spec)] = f"{'up' if link.up else 'down'}, on bridge {link.master}"
        return facts

    def _port_resource(self, spec: SandboxInterfaceSpec) -> CheckedNetworkResource:
        return self._resource(spec, f"port {spec.endpoint.host_interface}")

    def _resource(self, spec: SandboxInterfaceSpec, subject: str) -> CheckedNetworkResource:
        network = self._catalog.get(spec.endpoint.network_id)
        return CheckedNetworkResource(network.name if network else spec.endpoint.network_id, subject)

    def _desired_interfaces(self, container_id: str) -> Facts | None:
        if (specs := self._sandboxes.desired_interfaces(container_id)) is None:
            return None
        name = self._sandboxes.get_record(container_id).spec.name
        facts = {}
        for spec in specs:
            endpoint = spec.endpoint
            facts[self._interface_resource(spec, name)] = f"up, with MAC address {endpoint.mac} and MTU {spec.mtu}"
            for address in map(str, endpoint.addresses):
                facts[self._address_resource(spec, name, address)] = PRESENT
        return facts | self._route_facts(specs, name, self._sandboxes.desired_routes(container_id))

    def _read_interfaces(self, record: SandboxRecord) -> Facts:
        """Read the interfaces and addresses that Shoal configured, ignoring any that the container added."""
        name, specs = record.spec.name, self._sandboxes.desired_interfaces(record.id) or ()
        if not namespaces.is_netns_pinned(self._records.namespace_path(record.id)):
            return {}  # closed in the meantime; the recheck will skip it
        with namespaces.run_in_netns(self._records.namespace_path(record.id), NetlinkSocket) as sock:
            links = {link.name: link for link in rtnl.list_links(sock)}
            addresses = {(index, str(address)) for index, address in rtnl.list_prefixed_addresses(sock)}
            gateways = [*rtnl.default_routes(sock)]
        facts = {}
        for spec in specs:
            if (link := links.get(spec.endpoint.interface)) is None:
                continue
            state = "up" if link.up else "down"
            facts[self._interface_resource(spec, name)] = f"{state}, with MAC address {link.mac} and MTU {link.mtu}"
            for address in map(str, spec.endpoint.addresses):
                if (link.index, address) in addresses:
                    facts[self._address_resource(spec, name, address)] = PRESENT
        names = {link.index: link.name for link in links.values()}
        routes = [DefaultRoute(names.get(index, ""), gateway) for index, gateway in gateways]
        return facts | self._route_facts(specs, name, routes)

    def _interface_resource(self, spec: SandboxInterfaceSpec, name: str) -> CheckedNetworkResource:
        return self._resource(spec, f"interface {spec.endpoint.interface} of container {name}")

    def _address_resource(self, spec: SandboxInterfaceSpec, name: str, address: str) -> CheckedNetworkResource:
        return self._resource(spec, f"address {address} of container {name}")

    def _route_facts(self, specs: Sequence[SandboxInterfaceSpec], name: str, routes: Sequence[DefaultRoute]) -> Facts:
        """Return facts for the default routes through interfaces that Shoal created."""
        by_interface = {spec.endpoint.interface: spec for spec in specs}
        return {
            self._resource(by_interface[r.interface], f"default route via {r.gateway} of container {name}"): r.interface
            for r in routes
            if r.interface in by_interface
        }

    def _find_orphans(self) -> Facts:
        ids = {record.id for record in self._sandboxes.all()}
        return {
            CheckedNetworkResource("", f"namespace {name}"): PRESENT
            for name in self._records.list_namespaces()
            if name not in ids
        }

    async def _remove_orphans(self) -> None:
        for orphan in await self._threads.run(self._find_orphans):
            path = self._records.namespace_path(orphan.subject.split()[1])
            await self._threads.run(partial(plumbing.close_sandbox_netns, path, []))


def _network_ids(record: SandboxRecord) -> frozenset[str]:
    return frozenset(endpoint.network_id for endpoint in record.endpoints)
