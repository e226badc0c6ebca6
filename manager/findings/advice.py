"""Finds risks in a cluster in which nothing has failed. These checks scan all objects, so they run only on request."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import (
    SECOND,
    Cluster,
    Network,
    Node,
    RegistryContent,
    Service,
    VolumePlacement,
)
from common.protocol.checkup import WARNING
from common.specs.subnet_warnings import describe_address_shortage, describe_shortage_remedy
from common.upgrade_lease import HEARTBEAT_LABEL, find_active_lease
from common.web.service_routes import explicit_web_routes, is_private_hostname
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings.cluster_backups import cluster_backup_notices
from manager.findings.expiry import find_invalid_user_certificates
from manager.findings.exposure import (
    find_missing_ipv6,
    find_published_databases,
    find_shared_hostnames,
    find_unencrypted_networks,
)
from manager.findings.finding import Finding, Kind
from manager.findings.load import cluster_load_notices
from manager.findings.outdated_images import outdated_image_notices
from manager.registry.replication import is_fully_replicated, lacks_space_for
from manager.scheduling.allocator.addresses import count_addresses
from manager.scheduling.scheduler.volume_topology import ADD_MANAGERS_HINT, find_sole_manager
from manager.state.backups.rehearsal import REHEARSAL_REASON, is_rehearsal
from manager.state.cluster_version import find_cluster_version, get_node_version
from manager.state.lookup import node_name, summarize_names
from manager.state.stack_policy import (
    content_affects_cluster_status,
    owner_policy,
    select_for_cluster_status,
)
from manager.state.volumes.docker_volumes import describe_docker_volume_nodes, list_volumes_started_empty
from manager.state.volumes.volumes import (
    find_stranded_volumes,
)
from manager.store.base import StoreView

_HAPROXY_WITH_STREAM_RESETS = (3, 0)  # 2.6 ends an aborted HTTP/2 stream normally, and no setting changes that


def advice_findings(view: StoreView, *, uses_raft: bool) -> Iterator[Finding]:
    if uses_raft:
        yield from check_manager_count(view)
    yield from check_versions(view)
    yield from check_upgrade(view)
    yield from check_haproxy(view)
    yield from check_registry(view)
    yield from check_rehearsal(view)
    yield from find_invalid_user_certificates(view)
    yield from check_sole_manager(view)
    yield from check_stranded_volumes(view)
    yield from check_uncopied_volumes(view)
    yield from cluster_backup_notices(view)
    yield from cluster_load_notices(view, view.all(Service))
    yield from outdated_image_notices(view, view.all(Service))
    yield from find_unencrypted_networks(view)
    yield from find_missing_ipv6(view)
    yield from find_published_databases(view)
    yield from find_shared_hostnames(view)
    yield from check_free_addresses(view)


def check_free_addresses(view: StoreView) -> Iterator[Finding]:
    for network in view.all(Network):
        if not owner_policy(view, network).affects_cluster_status:
            continue
        if text := describe_address_shortage(network.spec.name, count_addresses(view, network)):
            hint = describe_shortage_remedy(is_ingress=network.spec.ingress)
            yield Finding(Kind.ADDRESS_SHORTAGE, WARNING, network.spec.name, text, hint)


def check_manager_count(view: StoreView) -> Iterator[Finding]:
    count = view.size(Node, "manager", "true")
    if count == 2 or (count == 1 and view.count(Node) > 2):
        subject = "the only manager" if count == 1 else "either of the two managers"
        text = f"if {subject} fails, the cluster loses quorum and cannot be changed"
        yield Finding(Kind.MANAGER_COUNT, WARNING, "", text, "use `shoal node promote` to reach 3 managers")


def check_versions(view: StoreView) -> Iterator[Finding]:
    by_version: dict[str, list[Node]] = {}
    for node in view.all(Node):
        if version := get_node_version(node):
            by_version.setdefault(version, []).append(node)
    if len(by_version) > 1:
        summary = "; ".join(
            f"{version} on {summarize_names(sorted(map(node_name, group)))}"
            for version, group in sorted(by_version.items())
        )
        hint = f"upgrade the nodes that run {find_cluster_version(view)}: see docs/guides/upgrade.md"
        yield Finding(Kind.VERSIONS, WARNING, "", f"nodes run different versions of Shoal: {summary}", hint)


def check_upgrade(view: StoreView) -> Iterator[Finding]:
    """Report a raised heartbeat period."""
    for cluster in view.all(Cluster):
        if HEARTBEAT_LABEL not in cluster.spec.labels:
            continue
        effect = f"failed nodes are detected only after {cluster.spec.dispatcher.heartbeat_period // SECOND} seconds"
        if lease := find_active_lease(cluster.spec.labels, view.now):
            text = f"an upgrade is running from {lease.holder}, so {effect}"
            hint = "wait for it to finish"
        else:
            text = f"an upgrade has not finished, so {effect}"
            hint = "run `shoal cluster upgrade` again"
        yield Finding(Kind.VERSIONS, WARNING, "", text, hint)


def check_haproxy(view: StoreView) -> Iterator[Finding]:
    """Report the nodes whose HAProxy hides truncated responses from HTTP/2 clients, if a public hostname is served over HTTPS."""
    services = select_for_cluster_status(view, services_with_routes(view))
    routes = (route for service in services for route in explicit_web_routes(service.spec))
    if not any(route.tls in ("", "both") and not is_private_hostname(route.host) for route in routes):
        return
    for node in view.all(Node):
        if (version := node.description.haproxy_version) and version < _HAPROXY_WITH_STREAM_RESETS:
            text = (
                f"with HAProxy {'.'.join(map(str, version))}, a response without Content-Length can look complete to HTTP/2 "
                "clients if its task dies while sending it"
            )
            hint = "install HAProxy 3.0 or later, or send Content-Length with downloads"
            yield Finding(Kind.HAPROXY, WARNING, node_name(node), text, hint)


def check_registry(view: StoreView) -> Iterator[Finding]:
    pending = (content for content in view.all(RegistryContent) if not is_fully_replicated(view, content))
    contents = [content for content in pending if content_affects_cluster_status(view, content)]
    if not contents:
        return

    text = f"under-replicated blobs in the cluster registry: {len(contents)}"
    if full := sorted({name for content in contents for name in _find_nodes_without_space(view, content)}):
        hint = f"free disk space on {summarize_names(full)}, or add a node"
    else:
        hint = "no action is needed if the count is falling; otherwise check pending nodes with `shoal registry df`"
    yield Finding(Kind.REGISTRY, WARNING, "", text, hint)


def _find_nodes_without_space(view: StoreView, content: RegistryContent) -> Iterator[str]:
    for node_id in content.assigned_nodes:
        node = view.get(Node, node_id)
        if node is not None and node_id not in content.holders and lacks_space_for(node, content):
            yield node_name(node)


def check_rehearsal(view: StoreView) -> Iterator[Finding]:
    if is_rehearsal(view):
        text = f"{REHEARSAL_REASON}: backups, scheduled jobs, notifications, certificate orders and Git deploys are off"
        hint = "discard it after the drill; to replace a lost cluster, recover on a new node without --rehearse"
        yield Finding(Kind.REHEARSAL, WARNING, "", text, hint)


def check_sole_manager(view: StoreView) -> Iterator[Finding]:
    """Report replicated volumes that are unavailable while the only manager is down, although another node has their data."""
    manager = find_sole_manager(view)
    placements = view.find(VolumePlacement, "node", manager.id) if manager else ()
    fenced = (placement for placement in placements if not placement.spec.has_manual_failover)
    names = sorted(placement.spec.name for placement in fenced if placement.spec.copies and placement.replicas)
    if manager and names:
        text = (
            f"the only manager holds data of replicated volume {summarize_names(names)}: while it is down, no failover is "
            "possible, and tasks that write to that data are stopped on other nodes too, unless it only reboots cleanly"
        )
        yield Finding(Kind.SOLE_MANAGER, WARNING, node_name(manager), text, ADD_MANAGERS_HINT)


def check_stranded_volumes(view: StoreView) -> Iterator[Finding]:
    """Report tasks of Docker-style services that moved to another node without their volume data."""
    for service in select_for_cluster_status(view, view.all(Service)):
        for task, name, node in find_stranded_volumes(view, service):
            text = f"{service.spec.name}.{task.slot} is running without its data: volume {name} is still on node {node_name(node)}"
            hint = f"move it back with `docker service update --constraint-add node.id=={node.id} {service.spec.name}`"
            yield Finding(Kind.STRANDED_VOLUME, WARNING, service.spec.name, text, hint)


def check_uncopied_volumes(view: StoreView) -> Iterator[Finding]:
    """Repeat the warning of a service's creation, which `docker stack deploy` does not print."""
    services = select_for_cluster_status(view, view.all(Service))
    for name in sorted({name for service in services for name in list_volumes_started_empty(view, service)}):
        nodes = describe_docker_volume_nodes(view, name)
        text = f"volume {name} started empty, although Docker has a volume of that name on {nodes}"
        hint = (
            "to use Docker's data, follow docs/guides/from-docker.md; this warning ends once Docker's volume is removed"
        )
        yield Finding(Kind.UNCOPIED_VOLUME, WARNING, name, text, hint)
