"""Cluster-wide doctor checks. Each check in CHECKS is a pure function. If a check raises, the user sees its name."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from common.identity.certificate import Certificate, parse_pem_bundle
from common.model import SECOND, Cluster, ClusterCredentials, Node, Receiver, RegistryContent, Service, WebCertificate
from common.protocol.checkup import ERROR, WARNING, DoctorFinding, certificate_expiry_findings
from common.upgrade_lease import HEARTBEAT_LABEL, find_active_lease
from common.web.service_routes import explicit_web_routes, is_private_hostname
from manager.api import volume_checks
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings.verdict import ServiceAssessor
from manager.findings.web_details import PORT_CONFLICT_HINT
from manager.recovery.backup.schedule import describe_cluster_backup_problem
from manager.registry.replication import is_fully_replicated
from manager.scheduling.allocator.nodes import ingress_exhaustion_warnings, subnet_overlap_warnings
from manager.state.lookup import manager_addresses, node_name, summarize_names, unique_node_name
from manager.state.node_data import primary_volumes
from manager.state.port_conflicts import describe_port_conflict
from manager.state.problems import CERTIFICATE, PROXY, UPDATE
from manager.state.rehearsal import REHEARSAL_REASON, is_rehearsal
from manager.state.volumes import has_replica
from manager.state.web_certificates import is_overdue, names_in_use
from manager.store.base import StoreView
from manager.store.raft.node import NO_LEADER_MESSAGE
from manager.validation.version_skew import describe_unreadable_objects
from manager.web_dns import HostnameChecker

_HAPROXY_WITH_STREAM_RESETS = (3, 0)  # 2.6 ends an aborted HTTP/2 stream normally, and no setting changes that


class ClusterCheckInput(NamedTuple):
    """The input to a cluster check. `uses_raft` is false for an etcd store."""

    view: StoreView
    has_leader: bool = True
    uses_raft: bool = True


Check = Callable[[ClusterCheckInput], Iterable[DoctorFinding]]


def check_leader(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    if not state.has_leader:
        hint = (
            "start the managers that are down; if they have new addresses, run `shoal swarm join MANAGER` here; "
            "if they are permanently lost, see docs/guides/cluster.md on recovering from quorum loss"
        )
        yield DoctorFinding(level=ERROR, topic="quorum", text=NO_LEADER_MESSAGE, next=hint)


def check_quorum(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    managers = [node for node in state.view.all(Node) if node.manager_status is not None]
    unreachable = [
        node for node in managers if node.manager_status and node.manager_status.reachability == "unreachable"
    ]
    if not state.has_leader or not state.uses_raft:
        return
    spare = len(managers) - len(unreachable) - (len(managers) // 2 + 1)
    if unreachable:
        risk = "one more failure will lose quorum" if spare <= 0 else f"the cluster can tolerate losing {spare} more"
        text = f"{len(unreachable)} of {len(managers)} managers are unreachable ({_format_node_names(unreachable)}): {risk}"
        lost = " ".join(unique_node_name(state.view, node) for node in unreachable)
        hint = f"bring them back online; if they are lost, run `shoal node demote {lost}` and replace them with `shoal node promote`"
        yield DoctorFinding(level=ERROR if spare <= 0 else WARNING, topic="quorum", text=text, next=hint)
    elif len(managers) == 2 or (len(managers) == 1 and state.view.count(Node) > 2):
        subject = "the only manager" if len(managers) == 1 else "either of the two managers"
        text = f"if {subject} fails, the cluster loses quorum and cannot be changed"
        yield DoctorFinding(
            level=WARNING, topic="quorum", text=text, next="use `shoal node promote` to reach 3 managers"
        )


def check_nodes(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for node in state.view.all(Node):
        if node.status.state == "down":
            reason = f": {node.status.message}" if node.status.message else ""
            if node.description.volume_pool_failed:
                remedy = 'find the cause in `dmesg` on it and reboot it (see "Repair a pool" in docs/reference/disk.md)'
            else:
                remedy = "check the machine and run `systemctl status shoald` on it, or repair it with `shoal cluster add HOST`"
                if managers := manager_addresses(state.view):
                    remedy += f"; if the managers' addresses have changed, run `shoal swarm join {managers[0]}` on it"
            hint = f"{remedy}; if it is lost, run {node_removal_commands(state.view, node)}"
            volumes = [p.spec.name for p in primary_volumes(state.view, node) if not has_replica(state.view, p)]
            if volumes:
                hint += (
                    f". It has the only copy of volume {summarize_names(volumes)}, so first restore any backup with "
                    f"`shoal volume restore {volumes[0]} --on NODE`"
                )
            yield DoctorFinding(
                level=ERROR, topic="nodes", text=f"this node is down{reason}", next=hint, node=node_name(node)
            )


def check_disk_pressure(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for node in state.view.all(Node):
        if node.description.disk_pressure and node.status.state == "ready":
            text = "this node is under disk pressure: it takes no new tasks until it has more free space"
            hint = "on that node, check usage with `shoal system df`, and remove unused data with `shoal system prune`"
            yield DoctorFinding(level=ERROR, topic="disk", text=text, next=hint, node=node_name(node))


def node_removal_commands(view: StoreView, node: Node) -> str:
    name = unique_node_name(view, node)
    demote = f"`shoal node demote {name}`, then " if node.spec.role == "manager" else ""
    return f"{demote}`shoal node rm {name}`"


def check_versions(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    by_version: dict[str, list[Node]] = {}
    for node in state.view.all(Node):
        if version := node.description.engine.engine_version.rpartition("+shoal.")[2]:
            by_version.setdefault(version, []).append(node)
    if len(by_version) > 1:
        summary = "; ".join(
            f"{version} on {_format_node_names(group)}" for version, group in sorted(by_version.items())
        )
        hint = "upgrade the older nodes: see docs/guides/upgrade.md"
        yield DoctorFinding(
            level=WARNING, topic="versions", text=f"nodes run different versions of Shoal: {summary}", next=hint
        )


def check_upgrade(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    """Report a raised heartbeat period. It outlasts the upgrade if the client or the leader predates the lease."""
    for cluster in state.view.all(Cluster):
        if HEARTBEAT_LABEL not in cluster.spec.labels:
            continue
        effect = f"failed nodes are detected only after {cluster.spec.dispatcher.heartbeat_period // SECOND} seconds"
        if lease := find_active_lease(cluster.spec.labels, state.view.now):
            text = f"an upgrade is running from {lease.holder}, so {effect}"
            hint = "wait for it to finish"
        else:
            text = f"an upgrade has not finished, so {effect}"
            hint = "run `shoal cluster upgrade` again"
        yield DoctorFinding(level=WARNING, topic="versions", text=text, next=hint)


def check_releases(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    """Report managers whose release is too old to read the current state."""
    for node in state.view.all(Node):
        is_unreachable = node.manager_status is not None and node.manager_status.reachability == "unreachable"
        if (
            is_unreachable
            and (unreadable := describe_unreadable_objects(state.view, node.description.features))
            and node.status.state == "ready"
        ):
            text = f"the manager on this node keeps exiting because its older release does not support {unreadable}"
            hint = "upgrade the node with `shoal cluster upgrade`, or see docs/guides/upgrade.md on downgrading"
            yield DoctorFinding(level=ERROR, topic="versions", text=text, next=hint, node=node_name(node))


def check_certificates(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for cluster in state.view.all(Cluster):
        roots = cluster.tls_info.trust_root
        if roots and cluster.root_rotation is None:
            earliest = min(map(Certificate.from_der, parse_pem_bundle(roots)), key=lambda root: root.not_after)
            hint = "rotate the root CA with `shoal swarm ca --rotate`"
            yield from certificate_expiry_findings("the cluster's root CA", earliest, state.view.now.timestamp(), hint)


def check_ports(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for node in state.view.all(Node):
        if taken := node.description.taken_ports:
            hint = "find the process with `ss -lntup` on that node and stop it, or publish another port"
            yield DoctorFinding(
                level=WARNING,
                topic="ports",
                text=describe_port_conflict(state.view, node, taken),
                next=hint,
                node=node_name(node),
            )


def check_services(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for service in sorted(state.view.all(Service), key=lambda service: service.spec.name):
        yield from service_findings(state.view, service)


def service_findings(
    view: StoreView, service: Service, hostnames: HostnameChecker | None = None
) -> Iterator[DoctorFinding]:
    """Yield the problems of the service's verdict, except for those that `check_web` reports once for all services."""
    for problem in ServiceAssessor(view, hostnames).assess(service).problems:
        if problem.check == CERTIFICATE or (problem.check == PROXY and problem.level != ERROR):
            continue
        topic = "updates" if problem.check == UPDATE else "services"
        yield DoctorFinding(level=problem.level, topic=topic, text=problem.text, next=problem.remedy)


def check_messages(known: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for receiver in known.view.all(Receiver):
        if receiver.error:
            name = receiver.spec.name
            text = f"notifications to {name} have been failing since {receiver.failing_since:%Y-%m-%d %H:%M} UTC: {receiver.error}"
            yield DoctorFinding(
                level=WARNING,
                topic="messages",
                text=text,
                next=f"send a test notification with `shoal notify test {name}`",
            )


def check_accounts(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for account in sorted(state.view.all(ClusterCredentials), key=lambda account: account.spec.name):
        if account.error:
            name = account.spec.name
            text = (
                f"the cluster's credentials for {name} have been failing since "
                f"{account.failing_since:%Y-%m-%d %H:%M} UTC: {account.error}"
            )
            hint = f"replace them with `shoal registry login {name}`; until then, image pulls for new tasks may fail"
            yield DoctorFinding(level=WARNING, topic="accounts", text=text, next=hint)


def check_addresses(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for warnings in (subnet_overlap_warnings(state.view), ingress_exhaustion_warnings(state.view)):
        for node_id, text in warnings.items():
            if node := state.view.get(Node, node_id):
                # text includes the fix
                yield DoctorFinding(level=WARNING, topic="addresses", text=text, node=node_name(node))


def check_web(cluster: ClusterCheckInput) -> Iterator[DoctorFinding]:
    """Report certificates that cannot be issued or renewed, and nodes whose proxy does not serve routes."""
    view, now = cluster.view, cluster.view.now
    if not view.sizes(Service, "web"):
        return
    overdue = [c for c in view.all(WebCertificate) if is_overdue(view, c) and names_in_use(view, c)]
    if overdue:
        first = min(overdue, key=lambda c: c.not_after)
        names = summarize_names(sorted(c.spec.name for c in overdue))
        missing = f"expired on {first.not_after:%Y-%m-%d}" if first.chain else "not issued yet"
        state = f"earliest expiry {first.not_after:%Y-%m-%d}" if first.not_after > now else missing
        text = f"cannot obtain certificates for {names} ({state}): {first.error}"
        hint = f"fix the cause, then retry with `shoal web renew {first.spec.name}`"
        yield DoctorFinding(level=WARNING if first.not_after > now else ERROR, topic="web", text=text, next=hint)
    for node in view.all(Node):
        if node.description.proxy_error and node.status.state != "down":
            text = f"the proxy on this node is not serving routes: {node.description.proxy_error}"
            yield DoctorFinding(level=WARNING, topic="web", text=text, next=PORT_CONFLICT_HINT, node=node_name(node))


def check_haproxy(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    """Report the nodes whose HAProxy hides truncated responses from HTTP/2 clients, if a public hostname is served over HTTPS."""
    routes = (route for service in services_with_routes(state.view) for route in explicit_web_routes(service.spec))
    if not any(route.tls in ("", "both") and not is_private_hostname(route.host) for route in routes):
        return
    for node in state.view.all(Node):
        if (version := node.description.haproxy_version) and version < _HAPROXY_WITH_STREAM_RESETS:
            text = (
                f"with HAProxy {'.'.join(map(str, version))}, a response without Content-Length can look complete to HTTP/2 "
                "clients if its task dies while sending it"
            )
            hint = "install HAProxy 3.0 or later, or send Content-Length with downloads"
            yield DoctorFinding(level=WARNING, topic="haproxy", text=text, next=hint, node=node_name(node))


def check_registry(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    if count := sum(not is_fully_replicated(state.view, content) for content in state.view.all(RegistryContent)):
        text = f"under-replicated blobs in the cluster registry: {count}"
        hint = "no action is needed if the count is falling; otherwise check pending nodes with `shoal registry df`"
        yield DoctorFinding(level=WARNING, topic="registry", text=text, next=hint)


def check_cluster_backups(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    for cluster in state.view.all(Cluster):
        if problem := describe_cluster_backup_problem(cluster, state.view.now):
            hint = "fix the cause, then run `shoal cluster backup-schedule run`"
            yield DoctorFinding(level=WARNING, topic="backups", text=problem, next=hint)


def check_rehearsal(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    if is_rehearsal(state.view):
        text = f"{REHEARSAL_REASON}: backups, scheduled jobs, notifications, certificate orders and Git deploys are off"
        hint = "discard it after the drill; to replace a lost cluster, recover on a new node without --rehearse"
        yield DoctorFinding(level=WARNING, topic="backups", text=text, next=hint)


def check_data(state: ClusterCheckInput) -> Iterator[DoctorFinding]:
    yield from volume_checks.check_losses(state.view)
    yield from volume_checks.check_backup_hosts(state.view)
    yield from volume_checks.check_conflicts(state.view)
    yield from volume_checks.check_replicas(state.view)
    yield from volume_checks.check_sole_manager(state.view)
    yield from volume_checks.check_stranded_volumes(state.view)
    yield from volume_checks.check_data_locations(state.view)


def _format_node_names(members: Iterable[Node]) -> str:
    return summarize_names(sorted(map(node_name, members)))


CHECKS: tuple[Check, ...] = (
    check_leader,
    check_quorum,
    check_nodes,
    check_disk_pressure,
    check_versions,
    check_upgrade,
    check_releases,
    check_certificates,
    check_ports,
    check_services,
    check_messages,
    check_accounts,
    check_addresses,
    check_web,
    check_haproxy,
    check_registry,
    check_cluster_backups,
    check_rehearsal,
    check_data,
)
