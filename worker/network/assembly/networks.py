"""LocalNetworks: the network of one node, put together. Implements Networks and ClusterNetworks of base.py.

Owns the life of networks (create, remove, recover); the life of sandboxes is in sandboxes.py. All is in the network
namespace in which the daemon runs. A daemon's end touches no container's network: shut_down() only lets go.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import msgspec
import structlog

from common.doctor import Difference
from common.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError
from common.ids import hex_id
from common.lasting import lasting
from common.model import IPAM, Network, NetworkInspect, NetworkSpec, WireGuard
from common.model.container import EndpointSettings
from common.mtu import MTU
from common.settings import Settings
from common.wire import Peer, ServiceEndpoint
from worker.network.assembly.cluster import Cluster
from worker.network.assembly.guests import Guests
from worker.network.assembly.lifecycle import NetworkLifecycle
from worker.network.base import Attachment, ControlPlane, ExtraHost, Named, Sandbox, SandboxSpec
from worker.network.doctor.devices import Devices
from worker.network.doctor.doctor import Doctor
from worker.network.doctor.encryption import Encryption
from worker.network.doctor.flows import Flows
from worker.network.doctor.interfaces import Interfaces
from worker.network.doctor.names import Names
from worker.network.doctor.obstacles import Obstacles
from worker.network.doctor.rules import Rules
from worker.network.firewall.antispoofing import AntiSpoofing
from worker.network.firewall.firewall import Firewall
from worker.network.firewall.port_mapping import Publisher
from worker.network.firewall.ports import HostPorts
from worker.network.kernel import namespaces
from worker.network.kernel.namespaces import NamespaceThreads
from worker.network.kernel.netlink import Socket
from worker.network.kernel.rtnl import routed_subnets
from worker.network.model import options
from worker.network.model.catalog import Catalog
from worker.network.model.ipam import complete
from worker.network.model.live import LiveNetwork
from worker.network.model.records import Records
from worker.network.names.etc import EtcFiles
from worker.network.names.resolving import Resolving
from worker.network.overlay.bridges import Bridges
from worker.network.overlay.overlays import Overlays
from worker.network.sandbox.sandboxes import Sandboxes
from worker.network.services import return_path
from worker.network.services.healthports import HealthPorts
from worker.network.services.ingress import Ingress
from worker.network.services.relays import Relays
from worker.network.services.vips import Vips
from worker.network.wireguard.tunnel import SecureTunnel
from worker.node.events import EventBus
from worker.web.accesslog import AccessLog
from worker.web.plan import Needs
from worker.web.proxy import WebProxy

log = structlog.get_logger()


class LocalNetworks:
    """Start with start_up(), then recover(); end with shut_down()."""

    def __init__(self, settings: Settings, events: EventBus, plane: ControlPlane) -> None:
        self._settings = settings
        self._events = events
        self._records = Records(settings)
        self._catalog = Catalog()
        self._threads = NamespaceThreads()
        mark = f"{settings.nft_table}: "
        self._secure = SecureTunnel(settings, self._threads, plane.here)
        overlays = Overlays(mark, self._threads, self._secure, plane.here)
        self._bridges = Bridges(mark, self._threads, overlays)
        self._firewall = Firewall(settings.nft_table)
        self._guard = AntiSpoofing(settings.nft_table)
        self._ports = HostPorts(self._user_of_port, self._gives_way)
        self._publisher = Publisher(self._firewall, self._ports, self._threads)
        etc = EtcFiles(settings, self._records)
        self._vips = Vips(self._threads)
        self._resolving = Resolving(self._records, self._catalog, etc, self._vips, self._threads)
        self._sandboxes = Sandboxes(
            self._records,
            self._catalog,
            self._bridges,
            self._publisher,
            self._guard,
            self._threads,
            etc,
            self._resolving,
        )
        self._ingress = Ingress(f"{settings.nft_table}_svc", self._ports, self._threads)
        self._relays = Relays(settings.state / "network")
        self._requests = AccessLog(Path(settings.web_log), settings.state / "web.pipe") if settings.web_log else None
        whose = partial(self._publisher_of_port, "tcp")
        self.web = WebProxy(settings.state / "web", settings.root / "web", whose, self._requests)
        self._health = HealthPorts()
        self._registry = NetworkLifecycle(self._records, self._catalog, self._bridges, self._firewall)
        self._cluster = Cluster(
            self._catalog,
            self._registry,
            self._bridges,
            overlays,
            self._firewall,
            self._resolving,
            self._vips,
            self._ingress,
            self._relays,
            self.web,
            self._health,
            plane.here,
        )
        self._guests = Guests(plane, self._catalog, self._cluster)
        self._rules = Rules(
            settings.nft_table,
            self._catalog,
            self._firewall,
            self._guard,
            self._publisher,
            self._ingress,
            self._vips,
            self._sandboxes,
        )
        self.doctor = Doctor(
            self._threads,
            [
                Devices(mark, self._catalog, self._bridges, overlays, self._threads).checks,
                Interfaces(self._records, self._catalog, self._sandboxes, self._threads).checks,
                self._rules.checks,
                Obstacles(self._catalog).checks,
                Encryption(self._secure, self._mend).checks,
                Names(self._catalog, self._records, self._sandboxes, self._resolving).checks,
                Flows(self._catalog, overlays, self._sandboxes, self._vips, self._threads).checks,
            ],
        )
        self._stack = AsyncExitStack()
        self._group: asyncio.TaskGroup | None = None
        self._needed: Callable[[], Collection[str]] | None = None  # networks, as the control plane's side told last
        self.shows_clients = False

    def _publisher_of_port(self, protocol: str, port: int) -> str:
        users = (
            f"container {record.spec.name}"
            for record in self._sandboxes.all()
            if any((one.protocol, one.host_port) == (protocol, port) for one in record.ports)
        )
        return next(users, "") or self._cluster.service_at(protocol, port)

    def _user_of_port(self, protocol: str, port: int) -> str:
        web = "the web addresses of services" if protocol == "tcp" and self.web.has(port) else ""
        return self._publisher_of_port(protocol, port) or web

    def _gives_way(self, protocol: str, port: int) -> bool:
        return protocol == "tcp" and self.web.give_way(port)

    async def start_up(self) -> None:
        """Read what is on disk, make the predefined networks known, bring the firewall to exactly that state."""
        self._stack.callback(self._resolving.link.close)
        group = self._group = await self._stack.enter_async_context(asyncio.TaskGroup())
        self.shows_clients = await self._threads.run(return_path.is_possible)
        self._records.make_folders()
        await self._resolving.link.adopt()
        works: tuple[tuple[Callable[[], Awaitable[None]], str], ...] = (
            (self._vips.run, "service addresses"),
            (partial(self._secure.run, self._mend), "encryption"),
            (self._resolving.link.run, "resolver"),
            (self.doctor.run, "network doctor"),
            (self._relays.run, "relay of published ports"),
            (self.web.run, "proxy of web addresses"),
            *([(self._requests.run, "log of web addresses")] if self._requests else []),
            (self._guests.run, "places to give back"),
        )
        for work, name in works:
            self._stack.callback(group.create_task(lasting(name, work), name=name).cancel)
        for cluster in (False, True):
            for model in self._records.networks(cluster=cluster):
                self._catalog.add(LiveNetwork(model, cluster=cluster))
        self._predefine()
        self._sandboxes.load()
        for record in self._sandboxes.all():
            assigned = {wish.network for wish in record.spec.attachments} if record.spec.assigned else set()
            self._guests.restore(record.id, {endpoint.network_id for endpoint in record.endpoints} - assigned)
        self._publisher.restore(self._sandboxes.publications())
        await self._rules.rebuild()
        self._guard.rebuild([e for record in self._sandboxes.all() for e in self._sandboxes.guarded(record)])

    async def shut_down(self) -> None:
        """Let go of sockets and threads. Namespaces, interfaces, rules and files stay for the containers."""
        await self._stack.aclose()
        self._ports.close()
        self._ingress.close()
        self._relays.close()
        self.web.close()
        self._health.close()
        self._firewall.close()
        self._guard.close()
        self._threads.close()

    async def create(self, spec: NetworkSpec) -> str:
        options.check_spec(spec)
        self._catalog.check_free(spec.name)
        network = LiveNetwork(self._model(spec))
        self._refuse_taken_bridge(network)
        await self._registry.add(network)
        self._publish("create", network)
        return network.id

    async def remove(self, network: str) -> None:
        found = self._catalog.find(network)
        if found.predefined:
            raise Forbidden(f"{found.name} is a pre-defined network and cannot be removed", ("network", found.name))
        if found.cluster:
            raise Forbidden(f"network {found.name} belongs to the cluster: remove it there", ("network", found.name))
        await self._registry.remove(found)
        self._publish("destroy", found)

    def inspect(self, network: str) -> NetworkInspect:
        return self._catalog.find(network).inspect()

    def named(self, network: str) -> Named:
        found = self._catalog.find(network)
        return Named(found.id, found.name)

    def list(self) -> Sequence[NetworkInspect]:
        return [network.inspect() for network in self._catalog]

    async def open(self, spec: SandboxSpec) -> Sandbox:
        if self._sandboxes.describe(spec.container_id) is not None:
            raise Conflict(f"container {spec.name} has an open sandbox already", ("container", spec.container_id))
        try:
            sandbox = await self._sandboxes.open(spec if spec.assigned else await self._admitted(spec))
        except BaseException:
            await asyncio.shield(self._guests.leave_all(spec.container_id))
            raise
        for network in self._catalog.of_container(spec.container_id):
            self._publish("connect", network, spec.container_id)
        return sandbox

    async def close(self, container_id: str) -> None:
        networks = list(self._catalog.of_container(container_id))
        await self._sandboxes.close(container_id)
        await self._guests.leave_all(container_id)
        for network in networks:
            self._publish("disconnect", network, container_id)
        self._tidy(networks)

    async def connect(self, container_id: str, attachment: Attachment) -> EndpointSettings:
        attachment = await self._guests.admit(self._sandboxes.record(container_id).spec, attachment)
        network = self._catalog.find(attachment.network)
        try:
            settings = await self._sandboxes.connect(container_id, attachment)
        except BaseException:
            if container_id not in network.endpoints:
                await asyncio.shield(self._guests.leave(container_id, network.id))
            raise
        self._publish("connect", network, container_id)
        return settings

    async def _admitted(self, spec: SandboxSpec) -> SandboxSpec:
        """The spec with the places that the control plane gives. In turn: what fails is given back as a whole."""
        places = [await self._guests.admit(spec, wish) for wish in spec.attachments]
        return msgspec.structs.replace(spec, attachments=tuple(places))

    async def disconnect(self, container_id: str, network: str, *, force: bool = False) -> None:
        found = self._catalog.find(network)
        await self._sandboxes.disconnect(container_id, found)
        await self._guests.leave(container_id, found.id)
        self._publish("disconnect", found, container_id)
        self._tidy([found])

    def _tidy(self, left: Iterable[LiveNetwork]) -> None:
        """Let go of the cluster's networks that nobody is on any more. The managers need not have told this node anything of a place
        that came and went."""
        idle = any(network.cluster and not network.endpoints for network in left)
        if idle and self._needed is not None and self._group is not None:
            self._group.create_task(self._forget_left(self._needed), name="networks that were left")

    async def _forget_left(self, needed: Callable[[], Collection[str]]) -> None:
        try:
            await self.forget_idle(needed)
        except (ShoalError, OSError) as error:
            log.warning("an unused network could not be removed yet", error=str(error))

    def sandbox(self, container_id: str) -> Sandbox | None:
        return self._sandboxes.describe(container_id)

    def address(self, name: str, networks: Iterable[str]) -> str:
        """Where somebody of this name is on one of the networks, by their ids; "" where nobody is."""
        found = (address for network in networks for address in self._resolving.addresses(network, name))
        return next(found, "")

    async def open_socket(self, container_id: str, address: str) -> socket.socket:
        """One for TCP to `address`, as a program in the container would have it. Raises NotFound."""
        sandbox = self.sandbox(container_id)
        if sandbox is None:
            raise NotFound("the container has no network")
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        there = partial(namespaces.run_in, sandbox.path, partial(socket.socket, family))
        return await self._threads.run(there, undo=socket.socket.close)

    def rename(self, container_id: str, name: str) -> None:
        if (after := self._sandboxes.rename(container_id, name)) is not None and self._group is not None:
            self._group.create_task(self._guests.rename(after.spec, after.endpoints), name="new name of a guest")

    def set_links(self, container_id: str, links: Sequence[ExtraHost]) -> None:
        self._sandboxes.set_links(container_id, links)

    async def recover(self, running: Sequence[str]) -> None:
        await self._sandboxes.recover(set(running))
        self._resolving.link.keep_only_served()
        for container_id in self._guests.containers():
            if self._sandboxes.describe(container_id) is None:
                await self._guests.leave_all(container_id)
        for network in self._catalog:
            if network.mode == "bridge" and (network.endpoints or not network.cluster):
                await self._bridges.realise(network, recovering=True)
            elif network.macvlan and network.endpoints:
                await self._realise_again(network)
            elif network.cluster and not network.model.spec.ingress:
                await self._bridges.unrealise(network)  # what an earlier daemon had there, nobody needs

    async def _realise_again(self, network: LiveNetwork) -> None:
        """The parent is the host's, and may be gone: containers then are without that network."""
        try:
            await self._bridges.realise(network, recovering=True)
        except InvalidArgument as error:
            log.warning("a macvlan network is without its parent", network=network.name, error=error.message)

    @property
    def taken_ports(self) -> Sequence[str]:
        return self._ingress.taken

    @property
    def own_subnets(self) -> Sequence[str]:
        return [str(subnet) for network in self._catalog if not network.cluster for subnet in network.subnets]

    async def ensure(self, network: Network, *, patient: bool = False) -> None:
        await self._cluster.ensure(network, patient=patient)

    async def forget_idle(self, needed: Callable[[], Collection[str]]) -> None:
        self._needed = needed
        await self._cluster.forget_idle(lambda: {*needed(), *self._guests.networks()})

    def described(self) -> WireGuard | None:
        return self._secure.described()

    def told(self, description: WireGuard | None) -> None:
        self._secure.keychain.told(description)

    def rotate(self, asked: int) -> None:
        self._secure.keychain.rotate(asked)

    async def _mend(self) -> None:
        await self._bridges.follow(network for network in self._catalog if network.encrypted)

    def guests(self) -> Sequence[str]:
        return self._guests.containers()

    async def reach(self, peers: Sequence[Peer]) -> None:
        await self._cluster.reach(peers)

    @property
    def web_trouble(self) -> str:
        return self.web.trouble

    @property
    def raw_refusals(self) -> Mapping[str, str]:
        return self.web.refused

    async def program(self, endpoints: Sequence[ServiceEndpoint], web: Needs | None = None) -> None:
        await self._cluster.program(endpoints, web)

    async def diagnose(self, networks: Sequence[str], *, repair: bool) -> tuple[Sequence[str], Sequence[Difference]]:
        if not networks:
            return [], await self.doctor.examine(repair=repair)
        found = {n.id: n.name for n in self._catalog if {n.id, n.name} & set(networks)}
        differences = await self.doctor.examine(found, repair=repair)
        known = [reference for reference in networks if reference in {*found, *found.values()}]
        return known, [d for d in differences if d.network in ("", *found.values())]

    def stats(self, container_id: str) -> dict[str, dict[str, int]]:
        return self._sandboxes.stats(container_id)

    def _model(self, spec: NetworkSpec) -> Network:
        now = datetime.now(UTC)
        with Socket() as sock:
            routed = list(routed_subnets(sock))
        ipam = complete(
            spec.ipam,
            options.versions(spec),
            pools=[*self._settings.address_pools, *self._settings.ipv6_pools],
            taken=self._catalog.subnets(),
            routed=routed,
        )
        return Network(id=hex_id(), created_at=now, updated_at=now, spec=spec, ipam=ipam)

    def _predefine(self) -> None:
        known = {network.name for network in self._catalog}
        for name, driver in options.PREDEFINED.items():
            if name not in known:
                spec = NetworkSpec(name=name, driver=driver, scope="local")
                model = self._model(self._default_bridge(spec)) if driver == "bridge" else _unaddressed(spec)
                self._records.save_network(model, cluster=False)
                self._catalog.add(LiveNetwork(model))

    def _default_bridge(self, spec: NetworkSpec) -> NetworkSpec:
        shown = {
            options.DEFAULT_BRIDGE: "true",
            options.ICC: "true",
            options.MASQUERADE: "true",
            options.HOST_BINDING: "0.0.0.0",
            options.BRIDGE_NAME: self._settings.bridge_name,
            MTU: str(options.BRIDGE_MTU),
        }
        return msgspec.structs.replace(spec, options=shown)

    def _refuse_taken_bridge(self, network: LiveNetwork) -> None:
        for other in self._catalog:
            if other.mode == "bridge" and other.options.interface == network.options.interface:
                raise Conflict(
                    f"network {other.name} uses the bridge {other.options.interface} already", ("network", other.id)
                )

    def _publish(self, action: str, network: LiveNetwork, container_id: str = "") -> None:
        attributes = {"name": network.name, "type": network.model.spec.driver}
        if container_id:
            attributes["container"] = container_id
        self._events.publish("network", action, network.id, attributes)


def _unaddressed(spec: NetworkSpec) -> Network:
    """host and none: no addresses of ours."""
    now = datetime.now(UTC)
    ipam = IPAM(driver="default", config=[])
    return Network(id=hex_id(), created_at=now, updated_at=now, spec=spec, ipam=ipam)
