"""Manages the lifecycle of each container's network namespace.

For crash safety, setup writes the record before it changes the kernel, and teardown cleans up the kernel before it deletes the
record.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from shutil import rmtree

import msgspec
import structlog

from common.errors import Forbidden, InvalidArgument, NotFound, ShoalError
from common.model.container import EndpointSettings
from common.net.tcp_sockets import TcpSocket
from worker.host.locks import KeyedLocks
from worker.network.base import ExtraHost, NetworkAttachmentRequest, NetworkSandbox, NetworkSandboxSpec
from worker.network.firewall.antispoofing import AntiSpoofing
from worker.network.firewall.firewall import PortForward
from worker.network.firewall.port_mapping import ForwardTargets, PortPublisher, build_port_bindings, build_port_forwards
from worker.network.kernel import links, namespaces, rtnl
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.nft import NftError
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.live import LiveNetwork
from worker.network.model.records import NetworkEndpoint, NetworkRecordStore, SandboxRecord, parse_cidr_address
from worker.network.names.dns_sockets import DnsSockets
from worker.network.names.etc import ContainerEtcFiles
from worker.network.names.sandbox_dns import SandboxDns
from worker.network.overlay.bridges import BridgeManager
from worker.network.overlay.gratuitous_arp import announce_mac
from worker.network.sandbox import plumbing
from worker.network.sandbox.plumbing import DefaultRoute, SandboxInterfaceSpec
from worker.network.services import bound_ports, closed_flows, relayed_clients, return_path

log = structlog.get_logger()


@dataclass(eq=False)
class NetworkSandboxes:
    """Manages all sandboxes of a node. Except for `repair`, calls for the same container must not overlap."""

    records: NetworkRecordStore
    catalog: NetworkCatalog
    bridges: BridgeManager
    publisher: PortPublisher
    anti_spoofing: AntiSpoofing
    threads: NetnsThreadPool
    etc: ContainerEtcFiles
    dns: SandboxDns

    def __post_init__(self) -> None:
        self._by_container: dict[str, SandboxRecord] = {}
        self._ready: set[str] = set()  # sandboxes that are fully set up
        self._locks = KeyedLocks()

    def load(self) -> None:
        """Load the records from disk and reserve their addresses and ports. Call this before any new allocation."""
        for record in self.records.load_sandboxes():
            if not all(self.catalog.get(endpoint.network_id) for endpoint in record.endpoints):
                self.records.remove_sandbox(record.id)  # from another root directory; `recover` cleans up
                continue
            self._by_container[record.id] = record
            for endpoint in record.endpoints:
                if network := self.catalog.get(endpoint.network_id):
                    network.restore_endpoint(record.spec, endpoint)
            self.publisher.restore_reservations(record.ports)
            self.publisher.retarget_relays(record.ports, self._forward_targets(record))

    def all(self) -> list[SandboxRecord]:
        return list(self._by_container.values())

    def get_record(self, container_id: str) -> SandboxRecord:
        record = self._by_container.get(container_id)
        if record is None:
            raise NotFound(f"container {container_id[:12]} has no network sandbox", ("container", container_id))
        return record

    def describe(self, container_id: str) -> NetworkSandbox | None:
        record = self._by_container.get(container_id)
        return self._describe(record) if record else None

    async def open(self, spec: NetworkSandboxSpec) -> NetworkSandbox:
        """Create a sandbox, or roll back on failure. The container must not already have one."""
        record = self._allocate(spec)
        self._by_container[record.id] = record
        try:
            self.records.save_sandbox(record)
            await self._set_up(record)
        except BaseException:
            await asyncio.shield(self.close(record.id))
            raise
        return self._describe(record)

    async def close(self, container_id: str) -> None:
        """Tear down the container's sandbox. Idempotent."""
        async with self._locks[container_id]:
            await self._close(container_id)

    async def _close(self, container_id: str) -> None:
        record = self._by_container.get(container_id)
        if record is None:
            return
        self._ready.discard(container_id)
        await self.dns.stop_serving(record)
        await self.publisher.retarget_forwards(record.ports, self._forward_targets(record), {})
        path = self.records.namespace_path(container_id)
        await self.threads.run(partial(plumbing.close_sandbox_netns, path, record.endpoints))
        self.anti_spoofing.remove(record.endpoints)
        await self._announce_derived_macs(record.endpoints)
        rmtree(self.records.etc_dir(container_id), ignore_errors=True)
        self.records.remove_sandbox(container_id)
        self._by_container.pop(container_id, None)
        self._release(record)

    async def _announce_derived_macs(self, removed: Iterable[NetworkEndpoint]) -> None:
        """Reset neighbor caches for removed endpoints that had a custom MAC address."""
        for endpoint in removed:
            network = self.catalog.get(endpoint.network_id)
            if network is not None and network.index and endpoint.host_interface and (mac := endpoint.derived_mac):
                addresses = [parse_cidr_address(text).ip for text in (endpoint.ipv4, endpoint.ipv6) if text]
                await self.threads.run(partial(announce_mac, network.options.interface, addresses, mac))

    async def connect(self, container_id: str, attachment: NetworkAttachmentRequest) -> EndpointSettings:
        async with self._locks[container_id]:
            return await self._connect(container_id, attachment)

    async def _connect(self, container_id: str, attachment: NetworkAttachmentRequest) -> EndpointSettings:
        record = self.get_record(container_id)
        network = self._check_connectable(record, self.catalog.find(attachment.network))
        taken = {endpoint.interface for endpoint in record.endpoints}
        endpoint = network.allocate_endpoint(record.spec, attachment.settings, taken)
        after = msgspec.structs.replace(record, endpoints=(*record.endpoints, endpoint))
        try:
            self.records.save_sandbox(after)
            self.anti_spoofing.add(self.anti_spoofing_endpoints(after))
            interface = await self._prepare_interface(network, endpoint)
            path = self.records.namespace_path(container_id)
            await self.threads.run(partial(plumbing.attach_interface, path, interface, self._default_routes(after)))
        except BaseException:
            await self.threads.run(
                partial(plumbing.remove_endpoint_interface, self.records.namespace_path(container_id), endpoint)
            )
            self.anti_spoofing.remove([endpoint])
            self.records.save_sandbox(record)
            network.release_endpoint(container_id)
            raise
        await self._apply_endpoint_change(record, after)
        return network.endpoint_settings(endpoint)

    async def disconnect(self, container_id: str, network: LiveNetwork) -> None:
        """Detach the container from a network. Raises NotFound if it is not attached, and Forbidden for the host network."""
        async with self._locks[container_id]:
            await self._disconnect(container_id, network)

    async def _disconnect(self, container_id: str, network: LiveNetwork) -> None:
        record = self.get_record(container_id)
        if network.mode == "host":
            raise Forbidden("container cannot be disconnected from host network", ("container", container_id))
        endpoint = network.endpoints.get(container_id)
        if endpoint is None:
            raise NotFound(f"container {container_id[:12]} is not connected to network {network.name}")
        rest = tuple(e for e in record.endpoints if e.endpoint_id != endpoint.endpoint_id)
        after = msgspec.structs.replace(record, endpoints=rest)
        path = self.records.namespace_path(container_id)
        await self.threads.run(partial(plumbing.detach_interface, path, endpoint, self._default_routes(after)))
        self.anti_spoofing.remove([endpoint])
        await self._announce_derived_macs([endpoint])
        self.records.save_sandbox(after)
        network.release_endpoint(container_id)
        await self._apply_endpoint_change(record, after)

    def rename(self, container_id: str, name: str) -> SandboxRecord | None:
        """Update the container's DNS names and return its new record, or None if it has no sandbox."""
        record = self._by_container.get(container_id)
        if record is None:
            return None
        spec = msgspec.structs.replace(record.spec, name=name)
        endpoints = []
        for endpoint in record.endpoints:
            network = self.catalog.get(endpoint.network_id)
            renamed = network.rename_endpoint(container_id, endpoint, spec) if network else endpoint
            endpoints.append(renamed)
        after = msgspec.structs.replace(record, spec=spec, endpoints=tuple(endpoints))
        self._by_container[container_id] = after
        self.records.save_sandbox(after)
        self.dns.rename(record, after)
        return after

    def set_links(self, container_id: str, links: Sequence[ExtraHost]) -> None:
        """Replace the link entries in the container's hosts file. Do nothing if it has no sandbox."""
        if (record := self._by_container.get(container_id)) is not None:
            after = msgspec.structs.replace(record, spec=msgspec.structs.replace(record.spec, links=tuple(links)))
            self._by_container[container_id] = after
            self.records.save_sandbox(after)
            self.etc.write(after.spec, after.endpoints, self._networks(after), after.mode)

    def refresh_dns(self, container_id: str) -> None:
        """Apply the host's current DNS configuration. Do nothing if the container has no sandbox."""
        if (record := self._by_container.get(container_id)) is not None:
            self.dns.refresh_upstream_servers(record)
            self.etc.refresh_resolv_conf(record.spec, self._networks(record), record.mode)

    def desired_interfaces(self, container_id: str) -> list[SandboxInterfaceSpec] | None:
        """Return the desired interfaces, or None if the sandbox is not in bridge mode, is not ready or has a network not yet set up."""
        record = self._by_container.get(container_id)
        if record is None or container_id not in self._ready or record.mode != "bridge":
            return None
        networks = [self._network(endpoint) for endpoint in record.endpoints]
        if not all(network.index for network in networks):
            return None
        return [
            _interface_spec(network, endpoint) for network, endpoint in zip(networks, record.endpoints, strict=True)
        ]

    async def repair(self, container_id: str) -> None:
        async with self._locks[container_id]:
            if (specs := self.desired_interfaces(container_id)) is not None:
                path = self.records.namespace_path(container_id)
                await self.threads.run(
                    partial(plumbing.repair_interfaces, path, specs, self.desired_routes(container_id))
                )

    async def apply_mtu(self, network: LiveNetwork) -> None:
        """Give the network's current MTU to the sandboxes that are attached to it."""
        for container_id in [*network.endpoints]:
            async with self._locks[container_id]:
                if endpoint := network.endpoints.get(container_id):
                    path = self.records.namespace_path(container_id)
                    await self.threads.run(partial(plumbing.set_endpoint_mtu, path, endpoint, network.mtu))

    def desired_routes(self, container_id: str) -> list[DefaultRoute]:
        return self._default_routes(self.get_record(container_id))

    def port_forwards(self) -> list[PortForward]:
        return [
            p
            for record in self._by_container.values()
            for p in build_port_forwards(record.ports, self._forward_targets(record))
        ]

    def anti_spoofing_endpoints(self, record: SandboxRecord) -> list[NetworkEndpoint]:
        if record.mode != "bridge":
            return []
        networks = [(endpoint, self._network(endpoint)) for endpoint in record.endpoints]
        privileged = record.spec.privileged
        local = [(e, network) for e, network in networks if network.mode == "bridge"]
        return [e for e, network in local if network.cluster or not (privileged or network.options.spoofing)]

    async def recover(self, running: set[str]) -> None:
        """Close sandboxes that are incomplete or whose container is not running, delete leftovers, and resume serving the rest."""
        async with asyncio.TaskGroup() as group:
            for record in self.all():
                group.create_task(self._recover(record, record.id in running))
        for name in self.records.list_namespaces():
            if name not in self._by_container:
                await self.threads.run(partial(plumbing.close_sandbox_netns, self.records.namespace_path(name), []))
        for name in self.records.list_etc_dirs():
            if name not in self._by_container:
                rmtree(self.records.etc_dir(name), ignore_errors=True)

    async def _recover(self, record: SandboxRecord, running: bool) -> None:
        is_host = record.mode == "host"
        if not running or not (is_host or namespaces.is_netns_pinned(self.records.namespace_path(record.id))):
            await self.close(record.id)
        elif not is_host:
            self._ready.add(record.id)
            await self._resume_serving(record)

    async def _resume_serving(self, record: SandboxRecord) -> None:
        """Restore DNS and the return path. Errors are only logged: a container that broke its namespace must not block daemon startup."""
        try:
            await self.dns.start_serving(record)
            await self.prepare_for_ingress(record)
        except (ShoalError, OSError) as error:
            log.warning("failed to restore container DNS or return path", container=record.id, error=str(error))

    def interface_stats(self, container_id: str) -> dict[str, dict[str, int]]:
        """Return the interface counters, read from the host ends of the veth pairs."""
        record = self.get_record(container_id)
        with NetlinkSocket() as sock:
            stats = {
                e.interface: rtnl.veth_peer_counters(sock, e.host_interface)
                for e in record.endpoints
                if e.host_interface
            }
        return {interface: counters for interface, counters in stats.items() if counters}

    def _allocate(self, spec: NetworkSandboxSpec) -> SandboxRecord:
        """Allocate addresses, interface names and host ports, and return the record. This creates no interfaces."""
        networks = [(self.catalog.find(a.network), a.settings) for a in spec.attachments]
        mode = _network_mode(spec, [network for network, _ in networks])
        record = SandboxRecord(spec=spec, mode=mode)
        if mode != "bridge":
            for network, settings in networks:
                endpoint = network.add_addressless_endpoint(spec, settings)
                record = msgspec.structs.replace(record, endpoints=(endpoint,))
            return record
        try:
            networks.sort(key=lambda item: (-item[1].gw_priority, item[0].name))
            for network, settings in networks:
                taken = {endpoint.interface for endpoint in record.endpoints}
                endpoint = network.allocate_endpoint(spec, settings, taken)
                record = msgspec.structs.replace(record, endpoints=(*record.endpoints, endpoint))
            # The host cannot reach its own macvlan interfaces, so a container with only those cannot publish ports.
            reachable = any(network.mode == "bridge" for network, _ in networks)
            ports = self.publisher.reserve(spec.ports if reachable else (), self._host_binding(record))
        except BaseException:
            self._release(record)
            raise
        return msgspec.structs.replace(record, ports=ports)

    async def _set_up(self, record: SandboxRecord) -> None:
        self.etc.write(record.spec, record.endpoints, self._networks(record), record.mode)
        if record.mode != "host":
            specs = (
                [await self._prepare_interface(self._network(e), e) for e in record.endpoints]
                if record.mode == "bridge"
                else []
            )
            path = self.records.namespace_path(record.id)
            self.anti_spoofing.add(self.anti_spoofing_endpoints(record))
            dns, users = self.dns.needs_resolver(record), record.spec.user_namespace
            build = partial(
                plumbing.create_sandbox_netns, path, specs, self._default_routes(record), dns=dns, user_namespace=users
            )
            # nft and subprocesses block, so they must stay off the serial thread.
            sockets = await self.threads.run(build, undo=_close_dns_sockets, serial=not (dns or users))
            await self.dns.start_serving(record, sockets)
            await self.prepare_for_ingress(record)
        await self.publisher.retarget_forwards(record.ports, {}, self._forward_targets(record))
        self._ready.add(record.id)

    def ingress_sandboxes(self) -> Iterator[tuple[SandboxRecord, Path, str]]:
        """Yield (record, namespace path, interface) for each ready sandbox on the ingress network."""
        for record in self._by_container.values():
            for endpoint in record.endpoints:
                if record.id in self._ready and self._network(endpoint).model.spec.ingress:
                    yield record, self.records.namespace_path(record.id), endpoint.interface

    async def prepare_for_ingress(self, record: SandboxRecord) -> None:
        """Prepare a sandbox on the ingress network for connections from the proxy and from published ports."""
        for endpoint in record.endpoints:
            if self._network(endpoint).model.spec.ingress:
                path = self.records.namespace_path(record.id)
                await self.threads.run(partial(return_path.install_return_path_rules, path, endpoint.interface))
                await self.threads.run(partial(closed_flows.shorten_task_timeouts, path))
                await self._install_stand_in_rules(record, endpoint)

    async def _install_stand_in_rules(self, record: SandboxRecord, ingress: NetworkEndpoint) -> None:
        install = partial(
            relayed_clients.install_stand_in_rules,
            self.records.namespace_path(record.id),
            ingress.interface,
            self._network(ingress).subnets,
            [subnet for network in self._networks(record) for subnet in network.subnets],
        )
        try:
            await self.threads.run(install)
        except NftError as error:
            log.warning(
                "relayed clients will have a node's address in this task", container=record.id, error=str(error)
            )

    async def forward_ingress_port(self, container_id: str, listener: TcpSocket) -> None:
        path = self.records.namespace_path(container_id)
        for endpoint in self.get_record(container_id).endpoints:
            if self._network(endpoint).model.spec.ingress:
                await self.threads.run(partial(bound_ports.forward_to_listener, path, endpoint.interface, listener))

    async def _prepare_interface(self, network: LiveNetwork, endpoint: NetworkEndpoint) -> SandboxInterfaceSpec:
        await self.bridges.set_up(network)
        return _interface_spec(network, endpoint)

    async def _apply_endpoint_change(self, before: SandboxRecord, after: SandboxRecord) -> None:
        self._by_container[after.id] = after
        await self.publisher.retarget_forwards(after.ports, self._forward_targets(before), self._forward_targets(after))
        self.etc.write(after.spec, after.endpoints, self._networks(after), after.mode)
        await self.dns.update(before, after)

    def _release(self, record: SandboxRecord) -> None:
        self.publisher.release(record.ports)
        for network in self._networks(record):
            network.release_endpoint(record.id)

    def _check_connectable(self, record: SandboxRecord, network: LiveNetwork) -> LiveNetwork:
        if "host" in (record.mode, network.mode):
            raise Forbidden("container cannot be disconnected from host network or connected to host network")
        if "none" in (record.mode, network.mode) and record.endpoints:
            raise Forbidden(
                "container cannot be connected to multiple networks with one of the networks in private (none) mode"
            )
        return network

    def _default_routes(self, record: SandboxRecord) -> list[DefaultRoute]:
        routes = []
        for version in (4, 6):
            if endpoint := self._gateway_endpoint(record, version):
                gateway = endpoint.gateway4 if version == 4 else endpoint.gateway6
                routes.append(DefaultRoute(endpoint.interface, ip_address(gateway), record.spec.route_mtu))
        return routes

    def _forward_targets(self, record: SandboxRecord) -> ForwardTargets:
        """Return the targets of published ports: the addresses of the endpoints that carry the default routes."""
        targets = {}
        for version in (4, 6):
            if endpoint := self._gateway_endpoint(record, version):
                address = endpoint.ipv4 if version == 4 else endpoint.ipv6
                targets[version] = str(parse_cidr_address(address).ip)
        return targets

    def _gateway_endpoint(self, record: SandboxRecord, version: int) -> NetworkEndpoint | None:
        """Select the endpoint that carries the default route.

        As in Docker, prefer the highest priority, then the ingress network, then a dual-stack endpoint, and finally the first network
        by name. The ingress network is preferred because replies to its clients are sent from the container's ingress address.
        """
        candidates = [e for e in record.endpoints if (e.gateway4 if version == 4 else e.gateway6)]
        return min(candidates, key=self._gateway_rank, default=None)

    def _gateway_rank(self, endpoint: NetworkEndpoint) -> tuple[int, bool, bool, str]:
        dual_stack, network = bool(endpoint.gateway4 and endpoint.gateway6), self._network(endpoint)
        return (-endpoint.settings.gw_priority, not network.model.spec.ingress, not dual_stack, network.name)

    def _host_binding(self, record: SandboxRecord) -> str:
        endpoint = self._gateway_endpoint(record, 4)
        return self._network(endpoint).options.host_binding if endpoint else ""

    def _network(self, endpoint: NetworkEndpoint) -> LiveNetwork:
        network = self.catalog.get(endpoint.network_id)
        assert network, f"network {endpoint.network_id} was removed while it had an endpoint"
        return network

    def _networks(self, record: SandboxRecord) -> list[LiveNetwork]:
        return [network for e in record.endpoints if (network := self.catalog.get(e.network_id))]

    def _describe(self, record: SandboxRecord) -> NetworkSandbox:
        directory = self.records.etc_dir(record.id)
        path = links.host_netns_path() if record.mode == "host" else self.records.namespace_path(record.id)
        return NetworkSandbox(
            container_id=record.id,
            path=path,
            resolv_conf=directory / "resolv.conf",
            hosts=directory / "hosts",
            hostname=directory / "hostname",
            endpoints={self._network(e).name: self._network(e).endpoint_settings(e) for e in record.endpoints},
            ports=build_port_bindings(record.ports, self._forward_targets(record)),
        )


def _interface_spec(network: LiveNetwork, endpoint: NetworkEndpoint) -> SandboxInterfaceSpec:
    return SandboxInterfaceSpec(
        endpoint, network.index, network.mtu, isolated=not network.options.icc, macvlan=network.macvlan_mode
    )


def _close_dns_sockets(sockets: DnsSockets | None) -> None:
    if sockets:
        sockets.close()


def _network_mode(spec: NetworkSandboxSpec, networks: Sequence[LiveNetwork]) -> str:
    """Return "host", "none" or "bridge". Raises InvalidArgument if host or none is combined with another network."""
    modes = {"bridge" if network.macvlan_mode else network.mode for network in networks} or {"none"}
    if modes == {"bridge"}:
        return "bridge"
    if len(networks) > 1:
        raise InvalidArgument(f"container {spec.name} cannot combine the host or none network with other networks")
    return modes.pop()
