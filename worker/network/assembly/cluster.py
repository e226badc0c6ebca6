"""Applies the cluster's network state to this node: overlay networks, service VIPs, DNS names and published ports.

The control plane makes all decisions and delivers them through the `ClusterNetworks` protocol in worker/network/base.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass

from msgspec.structs import replace

from common.errors import Conflict
from common.model import Network, PortConfig
from common.model.network import ENCRYPTED, IPV6_RELAY_LABEL
from common.protocol.wire import Peer, ServiceEndpoint
from worker.network.assembly.lifecycle import NetworkLifecycle
from worker.network.base import LocalNodeInfo
from worker.network.firewall.firewall import Firewall
from worker.network.firewall.vxlan_senders import VxlanSenders
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.ipam import find_overlap
from worker.network.model.live import LiveNetwork
from worker.network.names.sandbox_dns import SandboxDns
from worker.network.overlay.bridges import BridgeManager
from worker.network.overlay.overlays import OverlayTunnels
from worker.network.services import balance
from worker.network.services.balance import IngressMesh
from worker.network.services.healthports import HealthPortServer
from worker.network.services.ingress import IngressPorts
from worker.network.services.proxy_sockets import ProxySockets
from worker.network.services.relays import PortRelaySupervisor
from worker.network.services.service_ports import PublishedPorts, backend_addresses, plan_published_ports
from worker.network.services.vip_plan import vips_by_network
from worker.network.services.vips import VipBalancer

SUBNET_RELEASE_TIMEOUT = 30.0  # seconds


@dataclass(eq=False)
class ClusterNetworkManager:
    catalog: NetworkCatalog
    lifecycle: NetworkLifecycle
    bridges: BridgeManager
    overlays: OverlayTunnels
    firewall: Firewall
    senders: VxlanSenders
    dns: SandboxDns
    vips: VipBalancer
    ingress: IngressPorts
    relays: PortRelaySupervisor
    on_mesh_changed: Callable[[], None]
    health_ports: HealthPortServer
    local_node: Callable[[], LocalNodeInfo]
    proxy_sockets: ProxySockets

    def __post_init__(self) -> None:
        self._endpoints: Sequence[ServiceEndpoint] | None = None
        self._ports_by_service: dict[str, list[PortConfig]] = {}
        self._service_listening_ports: set[int] = set()
        self._serves_dashboard = False
        self.mesh: IngressMesh | None = None  # None until ports have been published once
        self._networks_changed = asyncio.Condition()

    async def ensure_network(self, model: Network, *, wait: bool = False) -> None:
        """Register the network. Its bridge is created with the first sandbox. Idempotent.

        If `wait` is set and a deleted cluster network still holds the subnet, first wait for its removal. Raises Conflict if a subnet
        is in use, and Forbidden if the network has changed while sandboxes are attached.
        """
        async with self._networks_changed:
            if wait:
                with suppress(TimeoutError):
                    async with asyncio.timeout(SUBNET_RELEASE_TIMEOUT):
                        await self._networks_changed.wait_for(
                            lambda: not (other := self._find_overlapping(model)) or not other.cluster
                        )
            await self._register_network(model)

    def _find_overlapping(self, model: Network) -> LiveNetwork | None:
        subnets = LiveNetwork(model, cluster=True).subnets
        return next((n for n in self.catalog if n.id != model.id and find_overlap(subnets, n.subnets)), None)

    async def _register_network(self, model: Network) -> None:
        existing = self.catalog.get(model.id)
        if existing:
            # A task may carry an outdated copy of the network, so only EncryptionSwitch changes the encryption.
            updated = replace(model, spec=model.spec.with_encryption(existing.model.spec.options.get(ENCRYPTED)))
            if _has_same_settings(existing.model, updated):
                existing.model = updated
                return
            await self.lifecycle.remove(existing)
        if other := self._find_overlapping(model):
            state = (
                "being removed but still has running containers"
                if other.cluster
                else "local to this node, so choose another subnet"
            )
            message = f"subnet of swarm network {model.spec.name} is in use: network {other.name} is {state}"
            raise Conflict(message, ("network", model.id))
        await self.lifecycle.add(LiveNetwork(model, cluster=True))
        self.senders.sync()

    async def remove_unused(self, needed: Callable[[], Collection[str]]) -> None:
        """Remove the cluster networks that have no endpoints and are not in `needed()`.

        `needed` is called again for each network. To avoid a race, `needed()` must already include a network when `ensure_network` is
        called for it.
        """
        async with self._networks_changed:
            for network in self.catalog:
                if network.cluster and not network.endpoints and network.id not in needed():
                    await self.lifecycle.remove(network)
            self._networks_changed.notify_all()
            await self._tear_down_idle_ingress()

    async def set_peers(self, peers: Sequence[Peer]) -> None:
        """Apply the full set of peers, then republish ports, because the peers may include this node's ingress address."""
        self.overlays.set_peers(peers)
        self.firewall.block_data_path_endpoints(self.overlays.data_path_endpoints())
        self.senders.set_peers(peers)
        await self.dns.set_remote_containers(peers)
        try:
            await self.bridges.sync_peers(network for network in self.catalog if network.cluster)
        finally:
            await self.overlays.prune_wireguard()
            if self._endpoints is not None:
                await self._publish_ports(self._endpoints)

    async def set_endpoints(self, endpoints: Sequence[ServiceEndpoint]) -> None:
        self._endpoints = endpoints
        self._ports_by_service = {each.service_id: each.ports for each in endpoints if each.ports}
        await self.dns.set_services(endpoints)
        await self.vips.set_frontends(vips_by_network(endpoints))
        await self._publish_ports(endpoints)

    async def _publish_ports(self, endpoints: Sequence[ServiceEndpoint]) -> None:
        """Publish the services' ports. The ingress bridge is set up whenever a service uses it, even if no task runs here."""
        network = self._ingress_network()
        if network is not None and any(map(_uses_ingress, endpoints)):
            await self.bridges.set_up(network)
        mesh = self._build_mesh(network, endpoints)
        plan = plan_published_ports(endpoints, mesh)
        self._take_ports_from_proxy(plan)
        await self.ingress.set_ports(plan.frontends, mesh)
        await self.ingress.check_relayed_ports(plan.relays.keys() - self.relays.bound_ports)
        taken = set(self.ingress.conflicting_ports)
        relays = {number: port for number, port in plan.relays.items() if f"{number}/tcp" not in taken}
        web = set(self.proxy_sockets.config.ports) if any(endpoint.web for endpoint in endpoints) else set()
        self._service_listening_ports = relays.keys() | plan.health.keys() | web
        self._sync_listening_ports()
        if mesh != self.mesh:
            self.mesh = mesh
            self.on_mesh_changed()
        await self.relays.set_ports(relays, mesh.host_addresses)
        await self.health_ports.set_ports(plan.health)
        await self._tear_down_idle_ingress()

    def set_serves_dashboard(self, serves_dashboard: bool) -> None:
        self._serves_dashboard = serves_dashboard
        self._sync_listening_ports()

    def _sync_listening_ports(self) -> None:
        dashboard_ports = self.proxy_sockets.config.ports if self._serves_dashboard else ()
        self.firewall.set_listening_ports({*self._service_listening_ports, *dashboard_ports})

    def _take_ports_from_proxy(self, plan: PublishedPorts) -> None:
        """Free a port that replaces the last route. The proxy is updated after the network, too late for the port's reservation."""
        for port in self.proxy_sockets.config.ports:
            if port in plan.relays or balance.nft_port_frontend("tcp", port) in plan.frontends:
                self.proxy_sockets.release_port(port)

    async def _tear_down_idle_ingress(self) -> None:
        """Tear down the ingress bridge if no service needs it. The network itself stays registered on every node."""
        network = self._ingress_network()
        if network is not None and self._endpoints is not None and not any(map(_uses_ingress, self._endpoints)):
            await self.bridges.tear_down_if_unused(network)

    def describe_port_owner(self, protocol: str, port: int) -> str:
        """Return the service that publishes the port, such as "service web", or "" if there is none."""
        users = (
            f"service {endpoint.service_name}"
            for endpoint in self._endpoints or ()
            if any((p.protocol, p.published_port) == (protocol, port) for p in endpoint.ports)
        )
        return next(users, "")

    def list_service_ports(self, service_id: str) -> list[PortConfig]:
        """Return the service's ingress ports."""
        return self._ports_by_service.get(service_id, [])

    def _ingress_network(self) -> LiveNetwork | None:
        return next((n for n in self.catalog if n.cluster and n.model.spec.ingress and not n.removing), None)

    def _build_mesh(self, network: LiveNetwork | None, endpoints: Sequence[ServiceEndpoint]) -> IngressMesh:
        node_id, preserving = self.local_node().node_id, self.overlays.nodes_preserving_client_ip()
        backends = [backend for endpoint in endpoints if _uses_ingress(endpoint) for backend in endpoint.backends]
        local = network.node_addresses if network is not None and network.node_addresses else ()
        return IngressMesh(
            interface=network.options.interface if network is not None and (local or backends) else "",
            host_addresses=tuple(str(address.ip) for address in local),
            relays_ipv6=network is not None and IPV6_RELAY_LABEL in network.model.spec.labels,
            local_tasks=frozenset(a for b in backends if b.node_id == node_id for a in backend_addresses(b)),
            no_snat_tasks=frozenset(
                a for b in backends if b.node_id in {node_id, *preserving} for a in backend_addresses(b)
            ),
        )


def _uses_ingress(endpoint: ServiceEndpoint) -> bool:
    return bool(endpoint.ports or endpoint.web)


def _has_same_settings(old: Network, new: Network) -> bool:
    """Return whether the networks differ at most in their labels, which a deploy can change while tasks are attached."""
    return (old.ipam, old.vni, replace(old.spec, labels=new.spec.labels)) == (new.ipam, new.vni, new.spec)
