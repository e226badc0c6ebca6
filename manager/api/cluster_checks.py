"""Cluster-wide doctor checks. Each check in CHECKS is a pure function, and its name is shown to the user if it raises."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from common.identity.certificate import Certificate, parse_pem_bundle
from common.model import Cluster, Node, Receiver, RegistryAccount, RegistryContent, Service, WebCertificate
from common.protocol.checkup import ERROR, WARNING, Finding, expiry_findings
from manager.api import volume_checks
from manager.api.web_details import PORT_CONFLICT_HINT
from manager.registry.replication import is_fully_replicated
from manager.scheduling.allocator.nodes import ingress_exhaustion_warnings, subnet_overlap_warnings
from manager.state.canary import awaits_approval
from manager.state.health import CONVERGING, HEALTHY, assess_health
from manager.state.lookup import node_name, summarize_names, unique_node_name
from manager.state.port_conflicts import describe_port_conflict
from manager.state.runs import last_run_error
from manager.store.base import View
from manager.store.raft.node import NO_LEADER_MESSAGE
from manager.validation.version_skew import describe_unreadable_objects


class ClusterState(NamedTuple):
    """The input to a cluster check. `leads` is true if there is a leader; `votes` is true for Raft and false for an etcd store."""

    view: View
    leads: bool = True
    votes: bool = True


Check = Callable[[ClusterState], Iterable[Finding]]


def leader(known: ClusterState) -> Iterator[Finding]:
    if not known.leads:
        step = "start the managers that are down; if they are lost for good, see docs/cluster.md, After the loss of the quorum"
        yield Finding(level=ERROR, topic="quorum", text=NO_LEADER_MESSAGE, next=step)


def quorum(known: ClusterState) -> Iterator[Finding]:
    managers = [node for node in known.view.all(Node) if node.manager_status is not None]
    silent = [node for node in managers if node.manager_status and node.manager_status.reachability == "unreachable"]
    if not known.leads or not known.votes:
        return
    spare = len(managers) - len(silent) - (len(managers) // 2 + 1)
    if silent:
        risk = "if one more fails, nothing can be changed any more" if spare <= 0 else f"{spare} more may fail"
        text = f"{len(silent)} of {len(managers)} managers cannot be reached ({_format_node_names(silent)}): {risk}"
        lost = " ".join(unique_node_name(known.view, node) for node in silent)
        step = f"bring them back; those that are lost: `shoal node demote {lost}`, and `shoal node promote` others"
        yield Finding(level=ERROR if spare <= 0 else WARNING, topic="quorum", text=text, next=step)
    elif len(managers) == 2 or (len(managers) == 1 and known.view.count(Node) > 2):
        count = "the only manager" if len(managers) == 1 else "one of the two managers"
        text = f"if {count} fails, nothing can be changed any more"
        yield Finding(
            level=WARNING, topic="quorum", text=text, next="`shoal node promote` nodes until there are 3 managers"
        )


def nodes(known: ClusterState) -> Iterator[Finding]:
    for node in known.view.all(Node):
        if node.status.state == "down":
            why = f": {node.status.message}" if node.status.message else ""
            step = f"look at the machine and at `systemctl status shoald` there; if it is lost, {removal_commands(known.view, node)}"
            yield Finding(level=ERROR, topic="nodes", text=f"this node is down{why}", next=step, node=node_name(node))


def removal_commands(view: View, node: Node) -> str:
    """Return the commands that remove a lost node from the cluster."""
    name = unique_node_name(view, node)
    first = f"`shoal node demote {name}`, then " if node.spec.role == "manager" else ""
    return f"{first}`shoal node rm {name}`"


def versions(known: ClusterState) -> Iterator[Finding]:
    by_version: dict[str, list[Node]] = {}
    for node in known.view.all(Node):
        if version := node.description.engine.engine_version.rpartition("+shoal.")[2]:
            by_version.setdefault(version, []).append(node)
    if len(by_version) > 1:
        told = "; ".join(f"{version} on {_format_node_names(found)}" for version, found in sorted(by_version.items()))
        step = "upgrade the nodes with the older one: docs/upgrade.md"
        yield Finding(
            level=WARNING, topic="versions", text=f"the nodes run different versions of Shoal: {told}", next=step
        )


def releases(known: ClusterState) -> Iterator[Finding]:
    """Report managers whose release is too old to read the current state."""
    for node in known.view.all(Node):
        is_silent = node.manager_status is not None and node.manager_status.reachability == "unreachable"
        if (
            is_silent
            and (found := describe_unreadable_objects(known.view, node.description.task_fields))
            and node.status.state == "ready"
        ):
            text = f"its manager is of an earlier release, which knows no {found}, and ends again and again"
            step = "upgrade it again, or remove them: docs/upgrade.md, Going back"
            yield Finding(level=ERROR, topic="versions", text=text, next=step, node=node_name(node))


def certificates(known: ClusterState) -> Iterator[Finding]:
    for cluster in known.view.all(Cluster):
        roots = cluster.tls_info.trust_root
        if roots and cluster.root_rotation is None:
            first = min(map(Certificate.from_der, parse_pem_bundle(roots)), key=lambda one: one.not_after)
            step = "`shoal swarm ca --rotate` makes a new root"
            yield from expiry_findings("the cluster's root", first, known.view.now.timestamp(), step)


def ports(known: ClusterState) -> Iterator[Finding]:
    for node in known.view.all(Node):
        if found := node.description.taken_ports:
            step = "`ss -lntup` there shows the program: end it, or publish another port"
            yield Finding(
                level=WARNING,
                topic="ports",
                text=describe_port_conflict(known.view, node, found),
                next=step,
                node=node_name(node),
            )


def services(known: ClusterState) -> Iterator[Finding]:
    for service in sorted(known.view.all(Service), key=lambda service: service.spec.name):
        yield from service_findings(known.view, service)


def service_findings(view: View, service: Service) -> Iterator[Finding]:
    now, name = assess_health(view, service), service.spec.name
    if now.state not in (HEALTHY, CONVERGING):
        text = f"service {name} runs {now.running} of {now.wanted} tasks: {now.why}"
        yield Finding(level=WARNING, topic="services", text=text, next=f"`shoal service ps {name}`")
    elif awaits_approval(service):
        text = f"an update of service {name} waits for approval"
        step = f"`shoal service approve {name}`, or `shoal service rollback {name}`"
        yield Finding(level=WARNING, topic="updates", text=text, next=step)
    elif service.spec.schedule and (why := last_run_error(service)):
        yield Finding(
            level=WARNING, topic="services", text=f"job {name}: {why}", next=f"`shoal service history {name}`"
        )


def messages(known: ClusterState) -> Iterator[Finding]:
    for receiver in known.view.all(Receiver):
        if receiver.trouble:
            name = receiver.spec.name
            text = f"messages do not reach {name} since {receiver.failing_since:%Y-%m-%d %H:%M} UTC: {receiver.trouble}"
            yield Finding(level=WARNING, topic="messages", text=text, next=f"`shoal notify test {name}` tries it now")


def accounts(known: ClusterState) -> Iterator[Finding]:
    for account in sorted(known.view.all(RegistryAccount), key=lambda account: account.spec.name):
        if account.trouble:
            name = account.spec.name
            text = f"the cluster's account for {name} fails since {account.failing_since:%Y-%m-%d %H:%M} UTC: {account.trouble}"
            step = f"`shoal registry login {name}` replaces it: new tasks may find no image until then"
            yield Finding(level=WARNING, topic="accounts", text=text, next=step)


def addresses(known: ClusterState) -> Iterator[Finding]:
    for told in (subnet_overlap_warnings(known.view), ingress_exhaustion_warnings(known.view)):
        for node_id, text in told.items():
            if node := known.view.get(Node, node_id):
                # text includes the fix
                yield Finding(level=WARNING, topic="addresses", text=text, node=node_name(node))


def web(known: ClusterState) -> Iterator[Finding]:
    """Report certificates that cannot be issued or renewed, and nodes whose proxy does not serve routes."""
    view, now = known.view, known.view.now
    if not view.sizes(Service, "web"):
        return
    late = [one for one in view.all(WebCertificate) if one.trouble and one.until - now < (one.until - one.since) / 4]
    if late:
        first = min(late, key=lambda one: one.until)
        names = summarize_names(sorted(one.spec.name for one in late))
        over = f"they have none since {first.until:%Y-%m-%d}" if first.chain else "they have none yet"
        state = f"the first one ends on {first.until:%Y-%m-%d}" if first.until > now else over
        text = f"web addresses get no new certificate ({names}); {state}: {first.trouble}"
        step = f"put that right; `shoal web renew {first.spec.name}` then tries again at once"
        yield Finding(level=WARNING if first.until > now else ERROR, topic="web", text=text, next=step)
    for node in view.all(Node):
        if node.description.web and node.status.state != "down":
            text = f"it does not lead to web addresses: {node.description.web}"
            yield Finding(level=WARNING, topic="web", text=text, next=PORT_CONFLICT_HINT, node=node_name(node))


def registry(known: ClusterState) -> Iterator[Finding]:
    if thin := sum(not is_fully_replicated(known.view, content) for content in known.view.all(RegistryContent)):
        text = f"blobs of the cluster's registry that are on fewer nodes than they should be: {thin}"
        step = "nothing, if it becomes less by itself; else `shoal registry df` shows which nodes wait"
        yield Finding(level=WARNING, topic="registry", text=text, next=step)


def data(known: ClusterState) -> Iterator[Finding]:
    yield from volume_checks.check_replicas(known.view)
    yield from volume_checks.check_stranded_volumes(known.view)


def _format_node_names(found: Iterable[Node]) -> str:
    return summarize_names(sorted(map(node_name, found)))


CHECKS: tuple[Check, ...] = (
    leader,
    quorum,
    nodes,
    versions,
    releases,
    certificates,
    ports,
    services,
    messages,
    accounts,
    addresses,
    web,
    registry,
    data,
)
