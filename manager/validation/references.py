"""Resolves and validates a service's references to networks, secrets and configs, and checks its published ports."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from typing import TypeVar

from msgspec.structs import replace

from common.auth.caller import current_caller
from common.compose.runtime_policy import runtime_policy
from common.errors import InvalidArgument, NotFound
from common.model import (
    Cluster,
    Config,
    ContainerSpec,
    Network,
    Node,
    PortConfig,
    RegistryManifest,
    Secret,
    Service,
    ServiceSpec,
    WebRoute,
)
from common.model.kinds import kind_noun
from common.model.registry import repository_object_id
from common.model.service import NetworkAttachmentConfig
from common.net.registry_address import LOOPBACK_REGISTRY
from common.notation.macs import ip_from_mac, mac_conflict_message, parse_mac
from common.specs.ports import claimed_ports
from common.text.addresses import split_address
from common.text.image_reference import parse_reference
from common.web.service_routes import route_secret_and_config_ids
from manager.registry.queries import repository_exists
from manager.state.lookup import find_object, node_name, redact_if_hidden
from manager.state.scoped_view import caller_owns_name, describe_shared_alternative
from manager.state.services.released_ports import has_released_ports
from manager.store.base import StoreView
from manager.store.indices import port_key, ports_of_service, referenced_config_ids, referenced_secret_ids
from manager.validation.web import check_proxy_port_conflict

FileT = TypeVar("FileT", Secret, Config)


def resolve_references(view: StoreView, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with its references resolved to IDs. Raises InvalidArgument, NotFound.

    The task template's networks are authoritative. They are copied to the legacy top-level field if the client set that field.
    """
    requested = spec.task_template.networks or spec.networks
    networks = [_resolve_attachment(view, spec, attachment) for attachment in requested]
    targets = [attachment.target for attachment in networks]
    if len(set(targets)) < len(targets):
        raise InvalidArgument("invalid networks: the same network is specified more than once")
    template = replace(spec.task_template, networks=networks, runtime="container")
    web = [_resolve_route_files(view, route) for route in spec.web]
    return replace(spec, task_template=template, web=web, networks=networks if spec.networks else [])


def _resolve_route_files(view: StoreView, route: WebRoute) -> WebRoute:
    return replace(
        route,
        certificate=route.certificate and _resolve_id(view, Secret, route.certificate),
        client_ca=route.client_ca and _resolve_id(view, Secret, route.client_ca),
        basic_auth_secret=route.basic_auth_secret and _resolve_id(view, Secret, route.basic_auth_secret),
        errors={status: _resolve_id(view, Config, name) for status, name in route.errors.items()},
    )


def _resolve_id(view: StoreView, kind: type[FileT], name: str) -> str:
    file = find_object(view, kind, name)
    if file is None:
        kind_name = kind_noun(kind)
        raise InvalidArgument(f"{kind_name} not found: {name}", (kind_name, name))
    return file.id


def referenced_object_ids(spec: ServiceSpec) -> set[str]:
    """Return the IDs of the networks, secrets and configs that a normalized spec references."""
    template = spec.task_template
    networks = (network.target for network in template.networks)
    return {
        *networks,
        *referenced_secret_ids(template),
        *referenced_config_ids(template),
        *route_secret_and_config_ids(spec),
    }


def check_references(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Check that every object referenced by `spec` is visible in `view`. `old` is the spec being updated.

    An object pending deletion matches by ID only, because a replacement may have taken its name.
    """
    container = spec.task_template.container_spec or ContainerSpec()
    for reference in container.secrets:
        secret = view.get(Secret, reference.secret_id)
        if secret is None or not (secret.pending_delete or secret.spec.name == reference.secret_name):
            raise InvalidArgument(f"secret not found: {reference.secret_name}", ("secret", reference.secret_name))
    for config_reference in container.configs:
        config = view.get(Config, config_reference.config_id)
        if config is None or not (config.pending_delete or config.spec.name == config_reference.config_name):
            name = config_reference.config_name
            raise InvalidArgument(f"config not found: {name}", ("config", name))
    if (port := _unroutable_port(view, spec)) and not _unroutable_port(view, old):
        raise InvalidArgument(
            f"port {port.published_port or port.target_port} cannot be published: the service uses the host network, so its "
            "ports are already exposed. Remove the port, or attach the service to an overlay network"
        )
    if (address := _autoscaled_static_address(spec)) and not _autoscaled_static_address(old):
        raise InvalidArgument(
            f"invalid address {address}: a static address requires at most one replica: set the autoscaling max to 1"
        )


def _autoscaled_static_address(spec: ServiceSpec) -> str:
    """Return a static address that the autoscaler could assign to several tasks, or ""."""
    networks = spec.task_template.networks if spec.autoscale and spec.autoscale.max > 1 else []
    return next(filter(None, (each.ipv4_address or each.ipv6_address or each.mac_address for each in networks)), "")


def check_image_restorable(view: StoreView, spec: ServiceSpec, old: ServiceSpec) -> None:
    """Raise InvalidArgument if a rollback from `old` to `spec` needs an image that was deleted from the cluster registry.

    Another registry can listen on loopback too, so this applies only to repositories that the cluster registry has.
    """
    name, old_name = ((each.task_template.container_spec or ContainerSpec()).image for each in (spec, old))
    if name == old_name or "@" not in name:
        return
    image = parse_reference(name)
    is_cached = "." in image.path.rpartition("/")[0]  # the pull-through cache fetches REGISTRY/NAME again
    if (
        LOOPBACK_REGISTRY.match(image.domain)
        and not is_cached
        and repository_exists(view, image.path)
        and view.get(RegistryManifest, repository_object_id(image.path, image.digest)) is None
    ):
        raise InvalidArgument(
            f"image {name} of service {spec.name} was deleted from the registry: push it again, or deploy another image"
        )


def _unroutable_port(view: StoreView, spec: ServiceSpec) -> PortConfig | None:
    """Return an ingress port that cannot work because the tasks use the host network, or None."""
    networks = (view.get(Network, attachment.target) for attachment in spec.task_template.networks)
    if not any(network and network.spec.driver == "host" for network in networks):
        return None
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else []
    return next((port for port in ports if port.publish_mode == "ingress"), None)


def _resolve_attachment(
    view: StoreView, spec: ServiceSpec, attachment: NetworkAttachmentConfig
) -> NetworkAttachmentConfig:
    network = find_object(view, Network, attachment.target)
    if network is None:
        advice = "services require a swarm-scoped network, so create it with the overlay driver"
        if not caller_owns_name(view, current_caller(), attachment.target):  # it may exist, but is hidden
            advice = describe_shared_alternative(Network)
        raise NotFound(f"network {attachment.target} not found: {advice}", ("network", attachment.target))
    if network.spec.ingress:
        raise InvalidArgument('Service cannot be explicitly attached to the ingress network "ingress"')
    for address in filter(None, (attachment.ipv4_address, attachment.ipv6_address)):
        _check_static_ip(spec, network, address)
    if not attachment.mac_address:
        return replace(attachment, target=network.id)
    return replace(attachment, target=network.id, mac_address=_validate_mac(spec, network, attachment))


def _validate_mac(spec: ServiceSpec, network: Network, attachment: NetworkAttachmentConfig) -> str:
    """Validate and normalize a static MAC address. Reject the MAC of another IP, which would capture that IP's traffic."""
    try:
        mac = parse_mac(attachment.mac_address)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    if network.spec.driver != "overlay":
        raise InvalidArgument(
            f"invalid address {mac}: tasks on network {network.spec.name} have no dedicated interface"
        )
    _check_single_task(spec, mac)
    subnets = [ipaddress.ip_network(pool.subnet) for pool in network.ipam.config if pool.subnet]
    owner = ip_from_mac(mac, subnets)
    if owner and str(owner) not in (attachment.ipv4_address, attachment.ipv6_address):
        raise InvalidArgument(mac_conflict_message(mac, owner, network.spec.name))
    return mac


def _check_single_task(spec: ServiceSpec, address: str) -> None:
    """Check that a service with a static address never runs more than one task at a time."""
    mode = spec.mode
    if (
        mode.global_
        or mode.global_job
        or mode.replicated_job
        or (mode.replicated and (mode.replicated.replicas or 0) > 1)
    ):
        raise InvalidArgument(
            f"invalid address {address}: a static address requires a replicated service with at most one replica"
        )
    if spec.update_config is not None and spec.update_config.order == "start-first":
        raise InvalidArgument(
            f"invalid address {address}: a static address cannot be used with the start-first update order: use stop-first"
        )


def _check_static_ip(spec: ServiceSpec, network: Network, address: str) -> None:
    _check_single_task(spec, address)
    try:
        ip = ipaddress.ip_address(address)
        # a new network has only its requested pools
        pools = network.ipam.config or (network.spec.ipam.config if network.spec.ipam else ())
        in_subnet = any(ip in ipaddress.ip_network(pool.subnet) for pool in pools if pool.subnet)
    except ValueError:
        raise InvalidArgument(f"invalid address {address!r} on network {network.spec.name}") from None
    if not in_subnet:
        raise InvalidArgument(f"invalid address {address}: not within any subnet of network {network.spec.name}")


def reserved_ports(view: StoreView, *, wireguard_enabled: bool) -> Iterator[tuple[str, int, str]]:
    """Yield (protocol, port, purpose) for each port that the cluster itself uses."""
    cluster = next(iter(view.all(Cluster)), None)
    if cluster is not None and cluster.web.health_port:
        yield "tcp", cluster.web.health_port, "the health URL"
    if cluster is None or cluster.implicit:
        return
    yield "udp", cluster.data_path_port, "the data path of overlay networks"
    for node in view.all(Node):
        name = node_name(node)
        manager = node.manager_status.addr if node.manager_status else ""
        for address, purpose in ((manager, "the manager"), (node.description.peer_address, "image distribution")):
            if (port := split_address(address).port).isdigit():
                yield "tcp", int(port), f"{purpose} on node {name}"
        if wireguard_enabled and (wireguard := node.description.wireguard):
            yield "udp", wireguard.port, f"WireGuard on node {name}"


def check_published_ports(view: StoreView, spec: ServiceSpec, service_id: str = "") -> None:
    """Check that the published ports are free. `service_id` is the service being updated."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else []
    requested = {port_key(port): port.publish_mode for port in claimed_ports(ports)}
    if not requested:
        return

    _check_reserved_ports(view, requested)
    existing = view.get(Service, service_id)
    old_keys = {port_key(port) for port in ports_of_service(existing)} if existing else set()
    added = {key for key, mode in requested.items() if mode == "ingress" and key not in old_keys}
    check_proxy_port_conflict(view, added, spec, service_id)
    _check_ports_of_other_services(view, requested, service_id)


def _check_reserved_ports(view: StoreView, requested: Mapping[str, str]) -> None:
    wireguard_enabled = any(network.encrypted for network in view.all(Network))
    for protocol, number, purpose in reserved_ports(view, wireguard_enabled=wireguard_enabled):
        if f"{number}/{protocol}" in requested:
            text = f"port '{number}/{protocol}' is already in use by the cluster for {purpose}"
            if (protocol, number, purpose) not in reserved_ports(view, wireguard_enabled=False):
                text += ": change wireguard-port on the nodes, or run `shoal swarm update --data-path-encryption=off`"
            raise InvalidArgument(text)


def _check_ports_of_other_services(view: StoreView, requested: Mapping[str, str], service_id: str) -> None:
    """Allow two services to share a port only in host mode. `requested` holds each port's publish mode."""
    others = [other for key in requested for other in view.find(Service, "port", key) if other.id != service_id]
    holders = [other for other in others if not has_released_ports(view, other)]
    for service, port in ((other, port) for other in holders for port in ports_of_service(other)):
        mode = requested.get(port_key(port))
        if mode is None or (mode == "host" and port.publish_mode == "host"):
            continue
        usage = "an ingress port" if port.publish_mode == "ingress" else "a host-published port"
        owner = redact_if_hidden(view, service, f"service '{service.spec.name}' ({service.id})")
        text = f"port '{port.published_port}' is already in use by {owner} as {usage}"
        if runtime_policy(service.spec.labels).releases_ports_when_stopped:
            name = redact_if_hidden(view, service, f"it with `shoal stop {service.spec.name}`")
            text += f": stop {name}, or publish another port"
        raise InvalidArgument(text, ("service", service.id))
