"""Selects a daemon of a context's cluster, and keeps the context's managers current.

The first manager that a context reaches pins it to a cluster ID. A worker or a locked manager does not report that ID, and is
recognized by its node ID, which changes when a node leaves.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from enum import IntEnum, auto
from typing import Any, NamedTuple

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, ConnectError
from cli.api.node_info import is_development_node
from cli.context_pin import PinnedContext
from cli.escape import escape_controls_keep_newlines
from cli.node_addresses import derive_node_addresses

PROBE_TIMEOUT = 20.0  # seconds, including the SSH login, unless the user's ssh settings allow it more


class _Rank(IntEnum):
    """Orders daemons from the most to the least suitable."""

    MANAGER = auto()
    RESTORED_MANAGER = auto()  # shares no node with the known cluster, so it may be a copy that runs next to it
    UNAVAILABLE_MANAGER = auto()  # is selected so that it can be repaired
    WORKER = auto()
    STANDALONE = auto()
    UNIDENTIFIED = auto()
    OTHER_CLUSTER = auto()
    UNREACHABLE = auto()


class _Probe(NamedTuple):
    address: str
    endpoint: Endpoint
    swarm: dict[str, Any]  # from GET /info
    rank: _Rank
    problem: str
    is_development: bool = False


def select_manager(
    context: PinnedContext, parse: Callable[[str], Endpoint], *, allow_standalone: bool = False, refresh: bool = False
) -> Endpoint:
    """Return the most suitable daemon, and save what it reports in the context. Raises ConnectError.

    `allow_standalone` accepts a daemon that is in no cluster. `refresh` lists the nodes even if they seem unchanged.
    """
    probes = _probe_candidates(context, parse)
    selected = min(probes, key=lambda probe: probe.rank)
    if not context.cluster_id:
        _check_single_cluster(context, probes)
        worst_rank = _Rank.UNIDENTIFIED
    elif allow_standalone:
        worst_rank = _Rank.STANDALONE
        if selected.rank is _Rank.WORKER:
            selected = next((probe for probe in probes if probe.rank is _Rank.STANDALONE), selected)
    else:
        worst_rank = _Rank.WORKER
    if selected.rank > worst_rank:
        raise ConnectError(_describe_failure(context, probes))

    _report_selection(context, selected, probes)
    context.try_first(selected.address)
    if selected.rank <= _Rank.RESTORED_MANAGER and selected.swarm:
        _learn_cluster(context, selected, probes, refresh=refresh)
    context.save()
    return selected.endpoint


def check_home_node(context: PinnedContext, endpoint: Endpoint) -> None:
    """Raise ConnectError unless the node that the context was created for is in its cluster, or in none."""
    probe = _probe_daemon(context, context.home, endpoint, None)
    if probe.rank > _Rank.STANDALONE:
        raise ConnectError(_describe_failure(context, [probe]))


def _probe_candidates(context: PinnedContext, parse: Callable[[str], Endpoint]) -> list[_Probe]:
    """Probe until a manager of the pinned cluster responds. A context that is not pinned yet probes all addresses."""
    candidates = context.list_candidates()
    timeout = PROBE_TIMEOUT if len(candidates) > 1 else None
    probes = []
    for address in candidates:
        probe = _probe_daemon(context, address, parse(address), timeout)
        probes.append(probe)
        if probe.rank is _Rank.MANAGER and (context.cluster_id or not probe.swarm):
            break
    return probes


def _probe_daemon(context: PinnedContext, address: str, endpoint: Endpoint, timeout: float | None) -> _Probe:
    try:
        info = DaemonClient(endpoint, timeout=timeout).get("/info")
    except ConnectError as error:
        return _Probe(address, endpoint, {}, _Rank.UNREACHABLE, error.message)
    except ApiError as error:
        if error.status in (401, 403):  # the others would deny this user too
            return _Probe(address, endpoint, {}, _Rank.MANAGER, "")
        return _Probe(address, endpoint, {}, _Rank.UNIDENTIFIED, f"{endpoint.url} failed: {error.reason}")

    swarm = (info or {}).get("Swarm") or {}
    rank, problem = _rank_daemon(context, swarm)
    description = problem and f"{endpoint.url} {problem}"
    return _Probe(address, endpoint, swarm, rank, description, is_development_node(info or {}))


def _rank_daemon(context: PinnedContext, swarm: dict[str, Any]) -> tuple[_Rank, str]:
    cluster_id = identify_cluster(swarm)
    known_nodes = context.node_addresses.keys()
    if swarm.get("Cluster") and not cluster_id:
        return _Rank.STANDALONE, "is not part of a cluster"
    if context.cluster_id and cluster_id not in ("", context.cluster_id):
        return _Rank.OTHER_CLUSTER, f"belongs to another cluster ({cluster_id})"
    if context.cluster_id and not cluster_id and swarm.get("NodeID") not in known_nodes:
        return _Rank.UNIDENTIFIED, "is not a known node of this cluster"

    if swarm.get("LocalNodeState") == "locked":
        return _Rank.UNAVAILABLE_MANAGER, "is locked"
    if not swarm.get("ControlAvailable"):
        return _Rank.WORKER, "is not a manager"
    if swarm.get("Error") or not cluster_id:
        return _Rank.UNAVAILABLE_MANAGER, f"is unavailable: {swarm.get('Error') or 'its manager is starting'}"
    if context.cluster_id and known_nodes.isdisjoint([swarm.get("NodeID"), *_manager_ids(swarm)]):
        return _Rank.RESTORED_MANAGER, "has none of the cluster's known managers, as after a restore from a backup"
    return _Rank.MANAGER, ""


def identify_cluster(swarm: dict[str, Any]) -> str:
    """Return the cluster ID in a manager's `GET /info`, or "". A standalone node's implicit cluster has no CA, and does not count."""
    cluster = swarm.get("Cluster") or {}
    if not (cluster.get("TLSInfo") or {}).get("TrustRoot"):
        return ""
    return f"rehearsal of {cluster['ID']}" if cluster.get("IsRehearsal") else str(cluster["ID"])


def _manager_ids(swarm: dict[str, Any]) -> list[str]:
    return sorted(manager["NodeID"] for manager in swarm.get("RemoteManagers") or ())


def _check_single_cluster(context: PinnedContext, probes: Sequence[_Probe]) -> None:
    clusters = {probe.address: id for probe in probes if (id := identify_cluster(probe.swarm))}
    if len(set(clusters.values())) > 1:
        lines = "".join(f"\n  {address} is in cluster {id}" for address, id in clusters.items())
        raise ConnectError(
            f'context "{context.name}" lists managers of different clusters:{lines}\n{_update_hint(context)}'
        )


def _learn_cluster(context: PinnedContext, selected: _Probe, probes: Sequence[_Probe], *, refresh: bool) -> None:
    context.cluster_id = identify_cluster(selected.swarm)
    context.is_development = selected.is_development
    for probe in (*probes, selected):
        if probe.rank <= _Rank.WORKER and probe.swarm.get("NodeID"):
            context.record_address(probe.swarm["NodeID"], probe.address)
        elif probe.rank is _Rank.OTHER_CLUSTER and probe.address in context.addresses:
            context.addresses.remove(probe.address)

    has_same_managers = context.manager_ids == _manager_ids(selected.swarm)
    is_current = has_same_managers and len(context.node_addresses) == selected.swarm.get("Nodes")
    if refresh or not is_current or len(probes) > 1 or context.home not in ("", selected.address):
        _refresh_nodes(context, selected)


def _refresh_nodes(context: PinnedContext, selected: _Probe) -> None:
    try:
        nodes = DaemonClient(selected.endpoint, timeout=PROBE_TIMEOUT).get("/nodes")
    except (ApiError, ConnectError):
        return  # the next command tries again

    derived = derive_node_addresses(nodes, selected.endpoint, selected.swarm["NodeID"])
    context.update_nodes(derived, sorted(node["ID"] for node in nodes if node["Spec"]["Role"] == "manager"))
    context.try_first(selected.address)
    for node in nodes:
        is_reachable = (node.get("ManagerStatus") or {}).get("Reachability") == "reachable"
        if is_reachable and context.verified.get(node["ID"]) == context.home:
            context.try_first(context.home)


def _describe_failure(context: PinnedContext, probes: Sequence[_Probe]) -> str:
    if len(probes) == 1 and not probes[0].swarm:
        return probes[0].problem
    problems = "".join(f"\n  {probe.problem}" for probe in probes)
    if not any(probe.swarm for probe in probes):
        return f"none of the context's managers responds:{problems}"
    return f'context "{context.name}" reaches no node of its cluster ({context.cluster_id}):{problems}\n{_update_hint(context)}'


def _update_hint(context: PinnedContext) -> str:
    return f"Name a manager of the intended cluster with `shoal context update {context.name} --docker host=ADDRESS`"


def _report_selection(context: PinnedContext, selected: _Probe, probes: Sequence[_Probe]) -> None:
    lines = []
    if len(probes) > 1 or selected.rank is _Rank.RESTORED_MANAGER:
        lines = [f"Warning: {probe.problem}" for probe in probes if probe.problem]
    if context.home not in ("", selected.address):
        lines.append(f"Using {selected.endpoint.url} instead of {context.home}")
    elif lines:
        lines.append(f"Using {selected.endpoint.url}")
    if _is_sole_survivor(context, selected, probes):
        host = selected.endpoint.ssh or "HOST"
        lines.append(f"If the other server is lost for good, run `shoal cluster take-over {host}`")
    if lines:
        print(escape_controls_keep_newlines("\n".join(lines)), file=sys.stderr)


def _is_sole_survivor(context: PinnedContext, selected: _Probe, probes: Sequence[_Probe]) -> bool:
    if len(context.node_addresses) != 2 or selected.rank not in (_Rank.WORKER, _Rank.UNAVAILABLE_MANAGER):
        return False
    return any(probe.rank is _Rank.UNREACHABLE for probe in probes)
