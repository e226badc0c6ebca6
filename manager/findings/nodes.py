"""Finds the problems of one node."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from common.host.firewall.config import SETUP_COMMAND
from common.model import (
    Node,
)
from common.model.node import NodeCheckFailure
from common.protocol.checkup import ERROR, WARNING
from common.version import describe_unsupported_release, is_unsupported_version
from manager.findings.cut_off import cut_off_finding
from manager.findings.disks import READ_ONLY_REMEDY, disk_findings, repeats_disk_finding
from manager.findings.finding import Category, Finding, Kind
from manager.findings.overdue import overdue_findings
from manager.findings.web_details import PORT_CONFLICT_HINT
from manager.scheduling.allocator.nodes import NodeAddressChecker
from manager.state.cluster_version import get_node_version
from manager.state.lookup import manager_addresses, node_name, summarize_names, unique_node_name
from manager.state.removal.node_data import primary_volumes
from manager.state.services.port_conflicts import are_ports_awaited, describe_port_conflict
from manager.state.volumes.reproducible import is_reproducible
from manager.state.volumes.volumes import (
    has_replica,
)
from manager.store.base import StoreView

_PROBE_KINDS = {kind.value.doctor_topic: kind for kind in Kind if kind.value.category is Category.PROBE}


def node_findings(view: StoreView, node: Node, addresses: NodeAddressChecker, *, has_routes: bool) -> Iterator[Finding]:
    name = node_name(node)
    if node.status.state == "down":
        reason = f": {node.status.message}" if node.status.message else ""
        yield Finding(Kind.NODE_DOWN, ERROR, name, f"this node is down{reason}", _suggest_node_recovery(view, node))
        return  # its description is outdated

    if node.status.is_cut_off:
        yield cut_off_finding(node)
        return

    yield from disk_findings(node)
    yield from overdue_findings(view, node)
    yield from ingress_findings(node, has_routes=has_routes)

    if taken := node.description.taken_ports:
        hint = "publish another port, or find the process with `ss -lntup` on that node and move it to another port"
        if are_ports_awaited(node, taken):
            hint = "wait, or run `shoal restart SERVICE` if that process no longer needs the port"
        yield Finding(Kind.PORT_CONFLICT, WARNING, name, describe_port_conflict(view, node, taken), hint)
    if error := node.description.interface_error:  # the text includes the remedy
        yield Finding(Kind.ADDRESSES, WARNING, name, error)
    yield from address_findings(node, addresses)


def address_findings(node: Node, addresses: NodeAddressChecker) -> Iterator[Finding]:
    for text in addresses.find_warnings(node):  # the text includes the remedy
        yield Finding(Kind.ADDRESSES, WARNING, node_name(node), text)


def ingress_findings(node: Node, *, has_routes: bool) -> Iterator[Finding]:
    """Report what keeps visitors out. This concerns every stack, because all nodes serve published ports and routes."""
    if node.status.state == "down":
        return
    if chain := node.description.blocking_firewall_chain:
        text = f"the firewall on this node blocks published ports or outbound connections of containers ({chain})"
        yield Finding(Kind.FIREWALL, WARNING, node_name(node), text, f"run `{SETUP_COMMAND}` there as root")
    if error := node.description.forwarding_error:
        text = f"this node cannot restore a sysctl that the traffic of containers needs ({error})"
        hint = "if nothing else needs the change, undo it on that node with `sysctl -w`, and in /etc/sysctl.d"
        yield Finding(Kind.FIREWALL, WARNING, node_name(node), text, hint)
    if error := node.description.health_port_error:
        hint = "free the port on that node, or choose another one with `shoal web update --health-port PORT`"
        yield Finding(Kind.PORT_CONFLICT, WARNING, node_name(node), f"this node has no health URL: {error}", hint)
    if has_routes and node.description.proxy_error:
        text = f"the proxy on this node is not serving routes: {node.description.proxy_error}"
        yield Finding(Kind.NODE_PROXY, WARNING, node_name(node), text, PORT_CONFLICT_HINT)


def probe_findings(node: Node, failures: Iterable[NodeCheckFailure]) -> Iterator[Finding]:
    for failure in failures:
        kind = _PROBE_KINDS.get(failure.topic)  # a newer leader may store other topics
        if kind and not repeats_disk_finding(node, failure.text):
            yield Finding(kind, failure.level, node_name(node), failure.text, failure.remedy)


def is_unreachable_manager(node: Node) -> bool:
    return node.manager_status is not None and node.manager_status.reachability == "unreachable"


def _suggest_node_recovery(view: StoreView, node: Node) -> str:
    if node.description.volume_pool_failed:
        remedy = 'find the cause in `dmesg` on it and reboot it (see "Repair a pool" in docs/reference/disk.md)'
    elif directory := node.description.read_only_directory:
        remedy = f"the disk that holds {directory} is read-only: {READ_ONLY_REMEDY}"
    elif is_unsupported_version(get_node_version(node)):
        remedy = f'{describe_unsupported_release("the node")} (see "Upgrade without SSH" in docs/guides/upgrade.md)'
    else:
        remedy = "check the machine and run `systemctl status shoald` on it, or repair it with `shoal cluster add HOST`"
        if managers := manager_addresses(view):
            remedy += f"; if the managers' addresses have changed, run `shoal swarm join {managers[0]}` on it"
    remedy += f"; if it is lost, run {_format_removal_commands(view, node)}"

    unreplicated = (each.spec.name for each in primary_volumes(view, node) if not has_replica(view, each))
    volumes = [name for name in unreplicated if not is_reproducible(view, name)]
    if volumes:
        remedy += (
            f". It has the only copy of volume {summarize_names(volumes)}, so first restore any backup with "
            f"`shoal volume restore {volumes[0]} --on NODE`"
        )
    return remedy


def _format_removal_commands(view: StoreView, node: Node) -> str:
    name = unique_node_name(view, node)
    demote = f"`shoal node demote {name}`, then " if node.spec.role == "manager" else ""
    return f"{demote}`shoal node rm {name}`"
