"""Allocates a service's endpoint: a virtual IP on each of its networks, and a number for each published port."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.errors import Conflict, Forbidden, InvalidArgument
from common.model import Endpoint, EndpointSpec, Network, PortConfig, Service, VirtualIP
from common.specs.ports import claimed_ports
from manager.scheduling.allocator.addresses import AddressAllocator
from manager.state.services.released_ports import find_port_rivals, has_released_ports
from manager.state.tasks.specs import uses_ingress
from manager.state.web.dashboard_domain import list_protected_ports
from manager.store.base import StoreView
from manager.store.indices import ports_of_service

DYNAMIC_PORTS = range(30000, 32768)
_PortIdentity = tuple[str, str, int, str]  # name, protocol, target, mode
_FreePorts = dict[str, Iterator[int]]  # by protocol


class StoredAllocations:
    """Caches the addresses and ports that are in use in one revision of a view, because collecting them scans many objects."""

    def __init__(self, view: StoreView) -> None:
        self.view = view
        self.revision = view.revision
        self._addresses: dict[str, AddressAllocator] = {}

    @cached_property
    def ingress_ports(self) -> Counter[tuple[str, int]]:
        return _count_ingress_ports(port for _, port in all_published_ports(self.view))

    def new_allocator(self, network: Network) -> AddressAllocator:
        if network.id not in self._addresses:
            self._addresses[network.id] = AddressAllocator(self.view, network)
        return self._addresses[network.id].fork()


class AddressAllocatorCache:
    """Tracks the addresses and ports that one transaction allocates in addition to the stored ones."""

    def __init__(self, stored: StoredAllocations) -> None:
        self._stored = stored
        self._allocators: dict[str, AddressAllocator] = {}
        self._new_ports: set[tuple[str, int]] = set()

    def taken_ports(self, service: Service) -> set[tuple[str, int]]:
        """Return the protocol and number of each ingress port that another service holds."""
        stored = self._stored.ingress_ports
        own = _count_ingress_ports(_held_ports(service))
        return ({*stored} - {port for port, count in own.items() if stored[port] == count}) | self._new_ports

    def reserve_ports(self, ports: Iterable[PortConfig]) -> None:
        self._new_ports.update(_count_ingress_ports(claimed_ports(ports)))

    def has_reserved(self, port: PortConfig) -> bool:
        return (port.protocol, port.published_port) in self._new_ports

    def for_network(self, id: str) -> AddressAllocator | None:
        """Return the network's allocator, or None if the network is deleted or has no subnet yet."""
        if id not in self._allocators:
            network = self._stored.view.get(Network, id)
            if network is None or not network.ipam.config:
                return None
            self._allocators[id] = self._stored.new_allocator(network)
        return self._allocators[id]

    def allocate(self, id: str, requested: Sequence[str] = ()) -> list[str]:
        """Allocate addresses on the network, including the requested ones. Raises Conflict, with a user-facing message, on failure."""
        allocator = self.for_network(id)
        if allocator is None:
            raise Conflict(f"network {id} has no subnet yet", ("network", id))
        if requested:
            try:
                return allocator.allocate_requested(requested)
            except (Forbidden, InvalidArgument) as error:
                raise Conflict(error.message, ("network", id)) from None
        allocated = allocator.allocate()
        if allocated is None:
            name = allocator.network.spec.name
            raise Conflict(
                f"no available addresses on network {name}: remove tasks or use a larger subnet", ("network", id)
            )
        return allocated


def find_ingress_network(view: StoreView) -> Network | None:
    return next(iter(view.find(Network, "ingress", "true")), None)


def service_overlay_networks(view: StoreView, service: Service) -> list[Network]:
    """Return the overlay networks of the service's tasks, including ingress if the service uses the routing mesh."""
    targets = [view.get(Network, attachment.target) for attachment in service.spec.task_template.networks]
    if uses_ingress(service.spec):
        targets.insert(0, find_ingress_network(view))
    return [network for network in targets if network is not None and network.spec.driver == "overlay"]


def allocate_endpoint(view: StoreView, service: Service, networks: AddressAllocatorCache) -> Endpoint:
    """Return the service's desired endpoint, keeping existing allocations. Raises Conflict if addresses or ports are exhausted."""
    spec = _endpoint_spec(service)
    old = {vip.network_id: vip for vip in service.endpoint.virtual_ips}
    static = {each.target for each in service.spec.task_template.networks if each.ipv4_address or each.ipv6_address}
    vips = [
        old.get(network.id) or _allocate_virtual_ip(network, networks, has_static_address=network.id in static)
        for network in (service_overlay_networks(view, service) if spec.mode != "dnsrr" else ())
    ]
    if has_released_ports(view, service):
        return Endpoint(spec=spec, virtual_ips=vips)
    if _lacks_ports(service.endpoint):
        _check_ports_reclaimable(view, service, networks)
    ports = _allocate_ports(view, networks, service, spec)
    networks.reserve_ports(ports)
    return Endpoint(spec=spec, ports=ports, virtual_ips=vips)


def _allocate_virtual_ip(network: Network, networks: AddressAllocatorCache, *, has_static_address: bool) -> VirtualIP:
    """Allocate a virtual IP, from the middle of the subnet if the service has a static address there.

    Under Compose, such a service uses no second address, and files number their services from either end of a subnet. The middle is
    least likely to block a service that a later deploy adds.
    """
    allocator = networks.for_network(network.id)
    if allocator and has_static_address:
        allocator.resume_in_middle()
    return VirtualIP(network_id=network.id, addr=networks.allocate(network.id)[0])


def is_endpoint_allocated(view: StoreView, service: Service) -> bool:
    actual = {vip.network_id for vip in service.endpoint.virtual_ips}
    desired = (
        {network.id for network in service_overlay_networks(view, service)}
        if _endpoint_spec(service).mode != "dnsrr"
        else set()
    )
    if service.endpoint.spec != _endpoint_spec(service) or actual != desired:
        return False
    return not _endpoint_spec(service).ports or _lacks_ports(service.endpoint) == has_released_ports(view, service)


def _lacks_ports(endpoint: Endpoint) -> bool:
    """Return whether the endpoint was allocated while its service had released its ports."""
    return bool(endpoint.spec and endpoint.spec.ports) and not endpoint.ports


def _check_ports_reclaimable(view: StoreView, service: Service, networks: AddressAllocatorCache) -> None:
    """Raise Conflict if a released port was taken. The API checks that too, but a control loop can also start a service."""
    for port, rival in find_port_rivals(view, service):
        if rival.endpoint.ports or networks.has_reserved(port):
            holder = "another service"
            if rival.spec.labels.get(STACK_LABEL) == service.spec.labels.get(STACK_LABEL):
                holder = f"service {rival.spec.name}"  # the users of this stack may not be allowed to see others
            raise Conflict(f"port {port.published_port} is in use by {holder}: stop it, or publish another port")


def all_published_ports(view: StoreView) -> Iterable[tuple[Service, PortConfig]]:
    for service in view.all(Service):
        yield from ((service, port) for port in _held_ports(service))


def _held_ports(service: Service) -> Iterable[PortConfig]:
    return () if _lacks_ports(service.endpoint) else ports_of_service(service)


def _count_ingress_ports(ports: Iterable[PortConfig]) -> Counter[tuple[str, int]]:
    return Counter((port.protocol, port.published_port) for port in ports if port.publish_mode == "ingress")


def _allocate_ports(
    view: StoreView, networks: AddressAllocatorCache, service: Service, spec: EndpointSpec
) -> list[PortConfig]:
    """Assign port numbers, preferring the requested number, then the previously allocated one, then a free one."""
    if not any(_needs_published_port(port) or _needs_health_port(port) for port in spec.ports):
        return spec.ports
    taken = networks.taken_ports(service)
    taken |= {(port.protocol, port.published_port) for port in claimed_ports(spec.ports)}
    previous = {
        _port_identity(p): p.published_port
        for p in service.endpoint.ports
        if (p.protocol, p.published_port) not in taken
    }
    numbers = {
        _port_identity(port): previous[_port_identity(port)] for port in spec.ports if _port_identity(port) in previous
    }
    taken |= {(identity[1], number) for identity, number in numbers.items()}
    health_ports = {
        _port_identity(p): p.health_port for p in service.endpoint.ports if ("tcp", p.health_port) not in taken
    }
    taken |= {("tcp", number) for number in health_ports.values()}
    taken |= {("tcp", number) for number in list_protected_ports(view)}
    free = {protocol: _free_ports(taken, protocol) for protocol in {"tcp", *(port.protocol for port in spec.ports)}}
    return [_with_health_port(_with_published_port(port, numbers, free), health_ports, free) for port in spec.ports]


def _needs_published_port(port: PortConfig) -> bool:
    return port.publish_mode == "ingress" and not port.published_port


def _needs_health_port(port: PortConfig) -> bool:
    return port.policy == "local" and not port.health_port


def _with_health_port(port: PortConfig, previous: dict[_PortIdentity, int], free: _FreePorts) -> PortConfig:
    if not _needs_health_port(port):
        return port
    return replace(port, health_port=previous.pop(_port_identity(port), 0) or next(free["tcp"]))


def _with_published_port(port: PortConfig, numbers: dict[_PortIdentity, int], free: _FreePorts) -> PortConfig:
    if not _needs_published_port(port):
        return port
    return replace(port, published_port=numbers.pop(_port_identity(port), 0) or next(free[port.protocol]))


def _free_ports(taken: set[tuple[str, int]], protocol: str) -> Iterator[int]:
    """Yield the dynamic ports that are not taken. Raises Conflict when none is left."""
    yield from (port for port in DYNAMIC_PORTS if (protocol, port) not in taken)
    raise Conflict(
        f"all {protocol} ports from {DYNAMIC_PORTS[0]} to {DYNAMIC_PORTS[-1]} are in use: specify a published port"
    )


def _port_identity(port: PortConfig) -> _PortIdentity:
    return port.name, port.protocol, port.target_port, port.publish_mode


def _endpoint_spec(service: Service) -> EndpointSpec:
    return service.spec.endpoint_spec or EndpointSpec()
