"""Manages one node's networks and the containers attached to them, and implements `ClusterNetworks` (worker/network/base.py).

This module creates, removes and recovers networks in the daemon's network namespace. worker/network/sandbox/sandboxes.py manages
sandboxes. Stopping the daemon does not affect container networking.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from datetime import UTC, datetime
from functools import partial
from ipaddress import ip_address

import msgspec
import structlog

from common.aio.supervise import run_with_restarts
from common.errors import Conflict, Forbidden, InvalidArgument, NotFound
from common.ids import random_hex_id
from common.model import IPAM, Network, NetworkInspect, NetworkSpec, PortConfig, WireGuard
from common.model.container import EndpointSettings
from common.model.web import ProxyListenConfig
from common.net.mtu import MTU_OPTION
from common.net.tcp_sockets import TcpSocket
from common.protocol.data_path import DataPathProbe, DataPathReport
from common.protocol.doctor import NetworkDifference
from common.protocol.wire import Peer, ServiceEndpoint
from common.settings import DEFAULT_REGISTRY_PORT, DaemonSettings
from worker.host.events import EventBus
from worker.network.assembly.attachments import ClusterNetworkAttachments
from worker.network.assembly.build_uplink import BuildUplink
from worker.network.assembly.cluster import ClusterNetworkManager
from worker.network.assembly.encryption_switch import EncryptionSwitch
from worker.network.assembly.lifecycle import NetworkLifecycle
from worker.network.base import (
    ExtraHost,
    NetworkAttachmentRequest,
    NetworkControlPlane,
    NetworkRef,
    NetworkSandbox,
    NetworkSandboxSpec,
)
from worker.network.doctor.devices import NetworkDeviceChecks
from worker.network.doctor.dns_checks import DnsChecks
from worker.network.doctor.doctor import NetworkDoctor
from worker.network.doctor.encryption import OverlayEncryptionChecks
from worker.network.doctor.firewall_watcher import HostFirewallWatcher
from worker.network.doctor.flows import ConntrackFlowChecks
from worker.network.doctor.foreign_firewalls import ForeignFirewallChecks
from worker.network.doctor.host_watcher import HostNetworkWatcher
from worker.network.doctor.interfaces import SandboxInterfaceChecks
from worker.network.doctor.rules import NftRuleChecks
from worker.network.firewall.antispoofing import AntiSpoofing
from worker.network.firewall.firewall import Firewall
from worker.network.firewall.host_forwarding import HostForwarding
from worker.network.firewall.port_listeners import ListenerKeeper
from worker.network.firewall.port_mapping import PortPublisher
from worker.network.firewall.ports import HostPortReservations
from worker.network.firewall.vxlan_senders import VxlanSenders, detect_source_addresses
from worker.network.kernel import namespaces
from worker.network.kernel.namespaces import NetnsThreadPool
from worker.network.kernel.netlink import NetlinkSocket
from worker.network.kernel.nft import NftError
from worker.network.kernel.rtnl import list_prefixed_addresses, routed_subnets
from worker.network.liveness.connections import TaskConnections
from worker.network.model import options
from worker.network.model.catalog import NetworkCatalog
from worker.network.model.ipam import resolve_ipam
from worker.network.model.live import LiveNetwork
from worker.network.model.records import NetworkRecordStore
from worker.network.names.etc import ContainerEtcFiles
from worker.network.names.sandbox_dns import SandboxDns
from worker.network.overlay.bridges import BridgeManager
from worker.network.overlay.overlays import OverlayTunnels
from worker.network.probe.prober import DataPathProber
from worker.network.sandbox.sandboxes import NetworkSandboxes
from worker.network.services import relayed_clients, return_path
from worker.network.services.balance import IngressMesh
from worker.network.services.foreign_ports import ForeignPorts
from worker.network.services.healthports import HealthPortServer
from worker.network.services.ingress import IngressPorts
from worker.network.services.proxy_sockets import ProxySockets
from worker.network.services.registry_sockets import RegistrySockets
from worker.network.services.relays import PortRelaySupervisor
from worker.network.services.task_ports import respect_host_processes
from worker.network.services.vips import VipBalancer
from worker.network.wireguard.tunnel import WireGuardTunnel

log = structlog.get_logger()


class LocalNetworkManager:
    """Owns all network components of a node. Call `start_up`, then `recover`, and finally `shut_down`."""

    def __init__(self, settings: DaemonSettings, events: EventBus, plane: NetworkControlPlane) -> None:
        self._settings = settings
        self._events = events
        self._local_node = plane.local_node
        self._records = NetworkRecordStore(settings)
        self._catalog = NetworkCatalog()
        self._threads = NetnsThreadPool()
        prefix = f"{settings.nft_table}: "
        self._wireguard = WireGuardTunnel(settings, self._threads, plane.local_node)
        overlays = OverlayTunnels(prefix, self._threads, self._wireguard, plane.local_node)
        self._firewall = Firewall(settings.nft_table)
        self.forwarding = HostForwarding(settings, self._firewall, self._threads)
        self._bridges = BridgeManager(prefix, self._threads, overlays, self.forwarding)
        senders = VxlanSenders(self._firewall, self._catalog)
        self._prober = DataPathProber(self._threads, overlays, self._wireguard, senders, plane.local_node)
        self._anti_spoofing = AntiSpoofing(settings.nft_table)
        keeper = ListenerKeeper(settings.state / "network" / "port-listeners.pid")
        self._ports_left_free: set[int] = set()
        self._ports = HostPortReservations(
            self._describe_port_owner, self._yield_port, keeper, relays_tcp_loopback=settings.dev
        )
        self._publisher = PortPublisher(self._firewall, self._ports, self._threads)
        etc = ContainerEtcFiles(settings, self._records)
        self._vips = VipBalancer(self._threads)
        self._dns = SandboxDns(
            self._records, self._catalog, etc, self._vips, self._threads, lambda: plane.local_node().blocks_outbound
        )
        self._sandboxes = NetworkSandboxes(
            self._records,
            self._catalog,
            self._bridges,
            self._publisher,
            self._anti_spoofing,
            self._threads,
            etc,
            self._dns,
        )
        self._relays = PortRelaySupervisor(settings.state / "network")
        self.ingress_changed = asyncio.Event()  # set when `ingress_mesh` changes or `proxy_sockets` gives up a port
        listen = ProxyListenConfig(
            addresses=[str(ip_address(address)) for address in settings.web_addresses],
            http_port=settings.web_http_port,
            https_port=settings.web_https_port,
        )
        self.foreign_ports = ForeignPorts(
            settings.root / "foreign-ports",
            (*listen.ports, DEFAULT_REGISTRY_PORT),
            self._is_used_on_loopback,
            partial(self._yield_port, "tcp"),
        )
        self._ingress = IngressPorts(f"{settings.nft_table}_svc", self._ports, self.foreign_ports, self._threads)
        self.proxy_sockets = ProxySockets(
            listen, self.ingress_changed.set, self._is_exposed_on_host, self.foreign_ports
        )
        self.registry_sockets = RegistrySockets(self._is_used_on_loopback, self.foreign_ports)
        self._health_ports = HealthPortServer()
        self._lifecycle = NetworkLifecycle(self._records, self._catalog, self._bridges, self._firewall)
        self._cluster = ClusterNetworkManager(
            self._catalog,
            self._lifecycle,
            self._bridges,
            overlays,
            self._firewall,
            senders,
            self._dns,
            self._vips,
            self._ingress,
            self._relays,
            self.ingress_changed.set,
            self._health_ports,
            plane.local_node,
            self.proxy_sockets,
        )
        self._encryption = EncryptionSwitch(
            self._catalog, self._records, self._bridges, self._sandboxes, plane.local_node
        )
        self._attachments = ClusterNetworkAttachments(plane, self._catalog, self._cluster)
        self._rule_checks = NftRuleChecks(
            settings.nft_table,
            self._catalog,
            self._firewall,
            self._anti_spoofing,
            self._publisher,
            self._ingress,
            self._vips,
            self._sandboxes,
        )
        self.doctor = NetworkDoctor(
            self._threads,
            [
                NetworkDeviceChecks(prefix, self._catalog, self._bridges, overlays, self._threads).checks,
                SandboxInterfaceChecks(self._records, self._catalog, self._sandboxes, self._threads).checks,
                self._rule_checks.checks,
                ForeignFirewallChecks(self._catalog).checks,
                OverlayEncryptionChecks(self._wireguard, self._sync_encrypted_networks).checks,
                DnsChecks(self._catalog, self._records, self._sandboxes, self._dns).checks,
                ConntrackFlowChecks(self._catalog, overlays, self._sandboxes, self._vips, self._threads).checks,
            ],
        )
        self.firewall_watcher = HostFirewallWatcher(
            settings, self._catalog, self._firewall, self._ports, self.forwarding, self.doctor, self._threads
        )
        self.host_watcher = HostNetworkWatcher(
            self._catalog,
            self._bridges,
            overlays,
            self._wireguard,
            self._sandboxes,
            self.forwarding,
            self._threads,
            plane.local_node,
        )
        self.build_uplink = BuildUplink(self._catalog, etc, self._threads, self.create)
        self.task_connections = TaskConnections(self._catalog, self._records, self._threads)
        self._stack = AsyncExitStack()
        self._group: asyncio.TaskGroup | None = None
        self.resync_requested = asyncio.Event()
        self.preserves_client_ip = False

    @property
    def ingress_mesh(self) -> IngressMesh | None:
        return self._cluster.mesh

    @contextmanager
    def leave_ports_free(self, ports: set[int]) -> Iterator[None]:
        """Keep the proxy and the registry off these TCP ports during the block, so that another engine can bind them."""
        self._ports_left_free |= ports
        try:
            for port in ports:
                self._yield_port("tcp", port)
            yield
        finally:
            self._ports_left_free -= ports

    def list_service_ports(self, service_id: str) -> list[PortConfig]:
        return self._cluster.list_service_ports(service_id)

    def describe_port_publisher(self, protocol: str, port: int) -> str:
        if protocol == "tcp" and port in self._ports_left_free:
            return "Docker Compose"
        users = (
            f"container {record.spec.name}"
            for record in self._sandboxes.all()
            if any((p.protocol, p.host_port) == (protocol, port) for p in record.ports)
        )
        return next(users, "") or self._cluster.describe_port_owner(protocol, port)

    def _describe_port_owner(self, protocol: str, port: int) -> str:
        web = "the web proxy" if protocol == "tcp" and self.proxy_sockets.is_using_port(port) else ""
        return self.describe_port_publisher(protocol, port) or web

    def _is_exposed_on_host(self, port: int) -> bool:
        return port in self._ports_left_free or any(
            port in record.spec.host_listeners for record in self._sandboxes.all()
        )

    def _is_used_on_loopback(self, port: int) -> bool:
        return self._ports.is_reserved_on_loopback(port) or self._is_exposed_on_host(port)

    def _yield_port(self, protocol: str, port: int) -> bool:
        return protocol == "tcp" and (self.proxy_sockets.yield_port(port) or self.registry_sockets.yield_port(port))

    async def start_up(self) -> None:
        """Load the records from disk, register the predefined networks and rebuild the firewall to match."""
        self._stack.callback(self._dns.resolver.close)
        group = self._group = await self._stack.enter_async_context(asyncio.TaskGroup())
        self.preserves_client_ip = await self._threads.run(return_path.is_return_path_supported)
        await self._ingress.probe_kernel()
        if await self._threads.run(relayed_clients.can_mark_packets):
            self._firewall.extra_chains = relayed_clients.marking_script
        self._records.create_directories()
        self.foreign_ports.load_holds()
        await self._dns.resolver.adopt_running_resolver()
        loops: tuple[tuple[Callable[[], Awaitable[None]], str], ...] = (
            (self._vips.run, "service VIPs"),
            (partial(self._wireguard.run, self._sync_encrypted_networks), "encryption"),
            (self._dns.resolver.run, "resolver"),
            (self._relays.run, "published port relay"),
            (self._attachments.retry_failed_detaches, "network detach retries"),
            (self.foreign_ports.watch_holds, "ports of host processes"),
        )
        # A daemon with another root, such as a test's, ignores the host's Docker.
        if not self._settings.instance_suffix:
            await self.foreign_ports.scan_docker()
            loops += ((self.foreign_ports.watch_docker, "Docker's ports"),)
        for work, name in loops:
            self._stack.callback(group.create_task(run_with_restarts(name, work), name=name).cancel)
        for cluster in (False, True):
            for model in self._records.load_networks(cluster=cluster):
                self._catalog.add(LiveNetwork(model, cluster=cluster))
        self._add_predefined_networks()
        self._ports.inherit_listeners()
        self._sandboxes.load()
        for record in self._sandboxes.all():
            assigned = {attachment.network for attachment in record.spec.attachments} if record.spec.assigned else set()
            self._attachments.restore(record.id, {endpoint.network_id for endpoint in record.endpoints} - assigned)
        self._publisher.restore_forwards(self._sandboxes.port_forwards())
        await self.forwarding.load()
        self._firewall.blocks_outbound = self._local_node().blocks_outbound
        await self._rule_checks.rebuild()
        if not any(self._sandboxes.all()):  # as after a reboot; running containers must not wait for their daemon
            await self.firewall_watcher.restore_at_boot()
        self._anti_spoofing.rebuild(
            [e for record in self._sandboxes.all() for e in self._sandboxes.anti_spoofing_endpoints(record)]
        )

    async def shut_down(self) -> None:
        """Close sockets and threads. Namespaces, interfaces, rules and files remain for the running containers."""
        await self._stack.aclose()
        self._ports.close()
        self._ingress.close()
        self._relays.close()
        self.proxy_sockets.close()
        self._health_ports.close()
        self._prober.close()
        self._firewall.close()
        self._anti_spoofing.close()
        self._threads.close()

    async def create(self, spec: NetworkSpec) -> str:
        """Create a local network and return its ID. Raises Conflict if the name is in use, and Forbidden if a subnet overlaps."""
        options.check_network_spec(spec)
        self._catalog.check_name_free(spec.name)
        network = LiveNetwork(self._build_network(spec))
        self._check_bridge_name_free(network)
        await self._lifecycle.add(network)
        self._publish_event("create", network)
        return network.id

    async def remove(self, network: str) -> None:
        live = self._catalog.find(network)
        if live.predefined:
            raise Forbidden(f"{live.name} is a pre-defined network and cannot be removed", ("network", live.name))
        if live.cluster:
            raise Forbidden(f"network {live.name} is a swarm network: remove it on a manager", ("network", live.name))
        await self._lifecycle.remove(live)
        self._publish_event("destroy", live)

    def inspect(self, network: str) -> NetworkInspect:
        return self._catalog.find(network).inspect()

    def lookup(self, network: str) -> NetworkRef:
        """Return the network's ID and name. Unlike `inspect`, this does not list its containers. Raises NotFound."""
        live = self._catalog.find(network)
        return NetworkRef(live.id, live.name)

    def list(self) -> Sequence[NetworkInspect]:
        return [network.inspect() for network in self._catalog]

    async def open_sandbox(self, spec: NetworkSandboxSpec) -> NetworkSandbox:
        """Create the namespace with its endpoints, ports and DNS, or roll back on failure."""
        if self._sandboxes.describe(spec.container_id) is not None:
            raise Conflict(f"container {spec.name} already has a network sandbox", ("container", spec.container_id))
        await self._enforce_outbound_block(spec.attachments)
        try:
            if spec.assigned:
                async with respect_host_processes(self.foreign_ports, spec.ports):
                    sandbox = await self._sandboxes.open(spec)
            else:
                sandbox = await self._sandboxes.open(await self._resolve_attachments(spec))
        except BaseException:
            await asyncio.shield(self._attachments.detach_all(spec.container_id))
            raise
        for port in spec.host_listeners:
            self._yield_port("tcp", port)
        for network in self._catalog.container_networks(spec.container_id):
            self._publish_event("connect", network, spec.container_id)
        return sandbox

    async def _enforce_outbound_block(self, attachments: Iterable[NetworkAttachmentRequest]) -> None:
        """Update the firewall if the node has entered or left a rehearsal. Raises Forbidden for a network that bypasses it."""
        is_blocked = self._local_node().blocks_outbound
        if self._firewall.blocks_outbound != is_blocked:
            self._firewall.blocks_outbound = is_blocked
            try:
                await self._rule_checks.rebuild()
            except NftError:
                self._firewall.blocks_outbound = not is_blocked  # so that the next container tries again
                raise

        for attachment in attachments if is_blocked else ():
            try:
                network = self._catalog.find(attachment.network)
            except NotFound:
                continue  # an overlay network that this node has yet to join
            if network.mode in ("host", "macvlan"):
                raise Forbidden(
                    f"a recovery rehearsal has no outbound network, which it cannot enforce on network {network.name}: "
                    "use another network, or rehearse on another machine with --allow-outbound",
                    ("network", network.name),
                )

    async def close_sandbox(self, container_id: str) -> None:
        """Release the sandbox's addresses, ports, namespace and files. Idempotent."""
        networks = list(self._catalog.container_networks(container_id))
        await self._sandboxes.close(container_id)
        await self._attachments.detach_all(container_id)
        for network in networks:
            self._publish_event("disconnect", network, container_id)
        self._schedule_cleanup(networks)

    async def connect(self, container_id: str, attachment: NetworkAttachmentRequest) -> EndpointSettings:
        await self._enforce_outbound_block([attachment])
        attachment = await self._attachments.attach(self._sandboxes.get_record(container_id).spec, attachment)
        network = self._catalog.find(attachment.network)
        try:
            settings = await self._sandboxes.connect(container_id, attachment)
        except BaseException:
            if container_id not in network.endpoints:
                await asyncio.shield(self._attachments.detach(container_id, network.id))
            raise
        self._publish_event("connect", network, container_id)
        return settings

    async def _resolve_attachments(self, spec: NetworkSandboxSpec) -> NetworkSandboxSpec:
        """Return the spec with addresses from the control plane. Attaches sequentially, so a failure can be fully rolled back."""
        resolved = [await self._attachments.attach(spec, attachment) for attachment in spec.attachments]
        return msgspec.structs.replace(spec, attachments=tuple(resolved))

    async def disconnect(self, container_id: str, network: str, *, force: bool = False) -> None:
        live = self._catalog.find(network)
        await self._sandboxes.disconnect(container_id, live)
        await self._attachments.detach(container_id, live.id)
        self._publish_event("disconnect", live, container_id)
        self._schedule_cleanup([live])

    def _schedule_cleanup(self, networks: Iterable[LiveNetwork]) -> None:
        """Schedule the removal of cluster networks that have no endpoints left.

        A short-lived attachment may never appear in this node's assignments, so no update from the managers would trigger the
        cleanup.
        """
        if any(network.cluster and not network.endpoints for network in networks):
            self.resync_requested.set()

    def find_sandbox(self, container_id: str) -> NetworkSandbox | None:
        return self._sandboxes.describe(container_id)

    def resolve_address(self, name: str, networks: Iterable[str]) -> str:
        """Return the first address of `name` on the networks with these IDs, or "" if it does not resolve."""
        addresses = (address for network in networks for address in self._dns.addresses(network, name))
        return next(addresses, "")

    async def open_socket(self, container_id: str, address: str) -> socket.socket:
        """Open an unconnected TCP socket in the container's namespace, for the IP version of `address`. Raises NotFound."""
        sandbox = self.find_sandbox(container_id)
        if sandbox is None:
            raise NotFound(f"container {container_id[:12]} has no network sandbox")
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        create = partial(namespaces.run_in_netns, sandbox.path, partial(socket.socket, family))
        return await self._threads.run(create, undo=socket.socket.close)

    def rename_container(self, container_id: str, name: str) -> None:
        """Replace the container's name in DNS."""
        if (record := self._sandboxes.rename(container_id, name)) is not None and self._group is not None:
            self._group.create_task(
                self._attachments.publish_dns_names(record.spec, record.endpoints), name="publish container name"
            )

    def set_links(self, container_id: str, links: Sequence[ExtraHost]) -> None:
        """Replace the link entries in the hosts file of an open sandbox."""
        self._sandboxes.set_links(container_id, links)

    async def recover(self, running: Sequence[str]) -> None:
        """After a daemon restart, keep the sandboxes of the `running` containers, close all others and repair the networks."""
        await self._sandboxes.recover(set(running))
        self._dns.resolver.prune_unrecovered_sandboxes()
        for container_id in self._attachments.container_ids():
            if self._sandboxes.describe(container_id) is None:
                await self._attachments.detach_all(container_id)
        for network in self._catalog:
            # An ingress network without local tasks may carry traffic too, and must keep its WireGuard device.
            is_encrypted_ingress = network.model.spec.ingress and network.encrypted
            if network.mode == "bridge" and (network.endpoints or not network.cluster or is_encrypted_ingress):
                await self._bridges.set_up(network, recovering=True)
            elif network.macvlan_mode and network.endpoints:
                await self._recover_macvlan(network)
            elif network.cluster and not network.model.spec.ingress:
                await self._bridges.tear_down(network)  # unused leftover of a previous daemon

    async def _recover_macvlan(self, network: LiveNetwork) -> None:
        """Recover a macvlan network. If its parent interface no longer exists, its containers continue without that network."""
        try:
            await self._bridges.set_up(network, recovering=True)
        except InvalidArgument as error:
            log.warning("failed to recover macvlan network", network=network.name, error=error.message)

    @property
    def conflicting_ports(self) -> Sequence[str]:
        return self._ingress.conflicting_ports

    @property
    def local_subnets(self) -> Sequence[str]:
        return [str(subnet) for network in self._catalog if not network.cluster for subnet in network.subnets]

    async def ensure_network(self, network: Network, *, wait: bool = False) -> None:
        await self._cluster.ensure_network(network, wait=wait)

    async def remove_unused(self, needed: Callable[[], Collection[str]]) -> None:
        await self._cluster.remove_unused(lambda: {*needed(), *self._attachments.network_ids()})

    async def sync_encryption(self, network: Network) -> None:
        await self._encryption.sync(network)

    def data_path_sources(self, advertised: str) -> Sequence[str]:
        detected = detect_source_addresses(advertised, self._catalog) if advertised else []
        return [*self._settings.data_path_sources, *detected]

    def wireguard_info(self) -> WireGuard | None:
        return self._wireguard.public_info()

    def record_keys_sent(self, description: WireGuard | None) -> None:
        self._wireguard.record_keys_sent(description)

    def rotate_keys(self, rotations: int) -> None:
        self._wireguard.keychain.rotate(rotations)

    async def _sync_encrypted_networks(self) -> None:
        await self._bridges.sync_peers(network for network in self._catalog if network.encrypted)

    def attached_containers(self) -> Sequence[str]:
        return self._attachments.container_ids()

    async def set_peers(self, peers: Sequence[Peer]) -> None:
        await self._cluster.set_peers(peers)

    async def set_endpoints(self, endpoints: Sequence[ServiceEndpoint]) -> None:
        await self._cluster.set_endpoints(endpoints)

    def set_serves_dashboard(self, serves_dashboard: bool) -> None:
        self._cluster.set_serves_dashboard(serves_dashboard)

    async def repair_drift(self) -> None:
        """Keep repairing what other programs change in the kernel, until canceled."""
        watch_for_flush = partial(self.doctor.watch_for_flush, self._settings.nft_table)
        async with asyncio.TaskGroup() as group:
            group.create_task(run_with_restarts("network doctor", self.doctor.run), name="network doctor")
            group.create_task(run_with_restarts("firewall watch", watch_for_flush), name="firewall watch")
            group.create_task(run_with_restarts("host watch", self.host_watcher.run), name="host watch")

    async def diagnose(
        self, networks: Sequence[str], *, repair: bool
    ) -> tuple[Sequence[str], Sequence[NetworkDifference]]:
        if not networks:
            return [], await self.doctor.run_checks(repair=repair)
        names = {n.id: n.name for n in self._catalog if {n.id, n.name} & set(networks)}
        differences = await self.doctor.run_checks(names, repair=repair)
        existing = [reference for reference in networks if reference in {*names, *names.values()}]
        return existing, [d for d in differences if d.network in ("", *names.values())]

    async def probe_data_path(self, probe: DataPathProbe) -> DataPathReport:
        report = await self._prober.run_round(probe)
        return msgspec.structs.replace(report, network_encryption=self._encryption.states())

    def interface_stats(self, container_id: str) -> dict[str, dict[str, int]]:
        """Return the counters of each interface (rx_bytes, tx_packets and so on), named as in Docker's stats."""
        return self._sandboxes.interface_stats(container_id)

    async def forward_ingress_port(self, container_id: str, listener: TcpSocket) -> None:
        """Deliver ingress traffic to a listener on another of the container's networks."""
        await self._sandboxes.forward_ingress_port(container_id, listener)

    def _build_network(self, spec: NetworkSpec) -> Network:
        now = datetime.now(UTC)
        with NetlinkSocket() as sock:
            routed = list(routed_subnets(sock))
            connected = [interface.network for _, interface in list_prefixed_addresses(sock)]
        ipam = resolve_ipam(
            spec.ipam,
            options.enabled_ip_versions(spec),
            pools=[*self._settings.address_pools, *self._settings.ipv6_pools],
            used=self._catalog.subnets(),
            routed=routed,
            connected=connected,
        )
        return Network(id=random_hex_id(), created_at=now, updated_at=now, spec=spec, ipam=ipam)

    def _add_predefined_networks(self) -> None:
        existing = {network.name for network in self._catalog}
        for name, driver in options.PREDEFINED.items():
            if name not in existing:
                spec = NetworkSpec(name=name, driver=driver, scope="local")
                model = (
                    self._build_network(self._default_bridge_spec(spec))
                    if driver == "bridge"
                    else _network_without_ipam(spec)
                )
                self._records.save_network(model, cluster=False)
                self._catalog.add(LiveNetwork(model))

    def _default_bridge_spec(self, spec: NetworkSpec) -> NetworkSpec:
        defaults = {
            options.DEFAULT_BRIDGE: "true",
            options.ICC: "true",
            options.MASQUERADE: "true",
            options.HOST_BINDING: "0.0.0.0",
            options.BRIDGE_NAME: self._settings.bridge_name,
            MTU_OPTION: str(options.BRIDGE_MTU),
        }
        return msgspec.structs.replace(spec, options=defaults)

    def _check_bridge_name_free(self, network: LiveNetwork) -> None:
        for other in self._catalog:
            if other.mode == "bridge" and other.options.interface == network.options.interface:
                raise Conflict(
                    f"bridge {other.options.interface} is already in use by network {other.name}", ("network", other.id)
                )

    def _publish_event(self, action: str, network: LiveNetwork, container_id: str = "") -> None:
        attributes = {"name": network.name, "type": network.model.spec.driver}
        if container_id:
            attributes["container"] = container_id
        self._events.publish("network", action, network.id, attributes)


def _network_without_ipam(spec: NetworkSpec) -> Network:
    now = datetime.now(UTC)
    ipam = IPAM(driver="default", config=[])
    return Network(id=random_hex_id(), created_at=now, updated_at=now, spec=spec, ipam=ipam)
