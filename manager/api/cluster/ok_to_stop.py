"""Reports what would break while a node is offline. Each check in CHECKS is a pure function.

The node itself counts its standalone containers (worker/api/tunnel/ok_to_stop.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from aiohttp import web

from common.api import http
from common.model import SECOND, Node, RegistryContent, Service, Task, TaskState, VolumePlacement
from common.protocol.checkup import ERROR, STOP_IMPACT_PATH, WARNING, DoctorFinding, NodeStopImpact
from manager.api.base import Endpoints
from manager.scheduling.scheduler.eligibility import MOVABLE, Eligibility, TaskGroup, explain_missing_item
from manager.scheduling.scheduler.platform_stops import suggest_platform_change
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache
from manager.scheduling.scheduler.volume_topology import ADD_MANAGERS_HINT, find_sole_manager
from manager.state.constraints import format_platform
from manager.state.lookup import node_name, require_object, unique_node_name
from manager.state.services.disruption import find_unhealthy_sibling_task
from manager.state.services.exclusive import LEASE_TIMEOUT
from manager.state.stack_policy import (
    content_affects_cluster_status,
    owner_policy,
)
from manager.state.tasks.slots import has_job_mode, runs_at_most_once, should_task_run
from manager.state.volumes.volumes import (
    data_volume_names,
    describe_nodes,
    find_volume_placement,
    has_replica,
    is_node_ready,
)
from manager.store.base import StoreView
from manager.store.indices import placement_node_ids

_RESTORE_MANAGERS_HINT = "bring the other managers back online first: see `shoal doctor`"


class ClusterCheckInput(NamedTuple):
    """The input to a check. `uses_raft` is false for an etcd store."""

    view: StoreView
    uses_raft: bool = True


Check = Callable[[ClusterCheckInput, Node], Iterable[DoctorFinding]]


class NodeOkToStopApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(f"{STOP_IMPACT_PATH}/{{id}}", self.get_stop_impact)]

    async def get_stop_impact(self, request: web.Request) -> web.Response:
        await self._context.store.barrier()
        view = self._context.view
        node = require_object(view, Node, request.match_info["id"])
        state = ClusterCheckInput(view, uses_raft=self._context.group.votes)
        findings = [finding for check in CHECKS for finding in check(state, node)]
        return http.json_response(
            NodeStopImpact(node_id=node.id, node=node_name(node), state=node.status.state, findings=findings)
        )


def check_quorum(state: ClusterCheckInput, node: Node) -> Iterator[DoctorFinding]:
    if _loses_quorum(state, node):
        managers, reachable = _count_managers(state.view, node)
        text = (
            f"stopping this node leaves {reachable or 'none'} of {managers} managers reachable: the cluster "
            "cannot be changed until it returns"
        )
        hint = ADD_MANAGERS_HINT if managers < 3 else _RESTORE_MANAGERS_HINT
        yield DoctorFinding(level=ERROR, topic="quorum", text=text, next=hint)


def _count_managers(view: StoreView, stopped: Node) -> tuple[int, int]:
    """Return the number of managers, and how many of them are reachable without `stopped`."""
    managers = [node for node in view.all(Node) if node.manager_status is not None]
    return len(managers), sum(_is_reachable(node) for node in managers if node.id != stopped.id)


def _loses_quorum(state: ClusterCheckInput, node: Node) -> bool:
    managers, reachable = _count_managers(state.view, node)
    return node.manager_status is not None and reachable < (managers // 2 + 1 if state.uses_raft else 1)


def check_leased_writers(state: ClusterCheckInput, node: Node) -> Iterator[DoctorFinding]:
    """Report the writers of shared storage on other nodes that fencing would stop. Only a quorum renews their leases."""
    view = state.view
    for task in view.find(Task, "exclusive", "leased") if _loses_quorum(state, node) else ():
        service = view.get(Service, task.service_id)
        if service and task.node_id != node.id and should_task_run(task):
            text = (
                f"service {service.spec.name} on {describe_nodes(view, [task.node_id])} would be stopped within "
                f"{LEASE_TIMEOUT:.0f}s, because it writes to shared storage and needs a quorum"
            )
            yield DoctorFinding(level=ERROR, topic="services", text=text, next=_RESTORE_MANAGERS_HINT)


def check_replicated_volumes(state: ClusterCheckInput, node: Node) -> Iterator[DoctorFinding]:
    """Report replicated volumes that would fail over and lose writes, or that would be unavailable without a quorum.

    Without a quorum, a primary keeps its lease only while all other nodes of the volume respond, or have offered a
    promise (worker/storage/fencing).
    """
    view, loses_quorum = state.view, _loses_quorum(state, node)
    for placement in view.all(VolumePlacement) if loses_quorum else view.find(VolumePlacement, "node", node.id):
        name, seconds = placement.spec.name, placement.spec.failover_after // SECOND
        if not placement.replicas or placement.pending_removal or placement.spec.has_manual_failover:
            continue
        if placement.primary == node.id and loses_quorum:
            text = f"volume {name} is on this node, and cannot fail over without a quorum of managers"
            yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=ADD_MANAGERS_HINT)
        elif placement.primary == node.id and has_replica(view, placement):
            text = f"volume {name} would fail over after {seconds}s, and lose the writes since its last sync"
            text += ", unless the node shuts down cleanly"
            hint = _suggest_drain(view, node, "move it without loss:")
            yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=hint)
        elif loses_quorum and _survives_reboot(view, placement, node):
            text = (
                f"tasks that write to volume {name} on {describe_nodes(view, [placement.primary])} keep running if this "
                f"node shuts down cleanly, but would be stopped if it stays off for {placement.reboot_allowance:.0f}s"
            )
            hint = "for longer maintenance, deploy the volume with `failover_after: never` until this node is back"
            yield DoctorFinding(level=WARNING, topic="volumes", text=text, next=hint)
        elif loses_quorum and any(id == node.id or not is_node_ready(view, id) for id in placement_node_ids(placement)):
            text = (
                f"tasks that write to volume {name} on {describe_nodes(view, [placement.primary])} would be stopped within "
                f"{seconds}s, because that node could reach neither a quorum nor all replicas"
            )
            hint = f"{ADD_MANAGERS_HINT}, or deploy the volume with `failover_after: never` until this node is back"
            yield DoctorFinding(level=ERROR, topic="volumes", text=text, next=hint)


def _survives_reboot(view: StoreView, placement: VolumePlacement, node: Node) -> bool:
    """Return whether the primary needs a promise from the node, and gets it before a clean shutdown."""
    manager = find_sole_manager(view)
    node_ids = {*placement_node_ids(placement)}
    if manager is None or manager.id != node.id or node.id not in node_ids:
        return False
    return bool(placement.primary) and all(is_node_ready(view, id) for id in node_ids)


def _is_reachable(node: Node) -> bool:
    return node.manager_status is not None and node.manager_status.reachability == "reachable"


def check_services(state: ClusterCheckInput, node: Node) -> Iterator[DoctorFinding]:
    """Report services that run only on this node, and jobs that would be interrupted."""
    view = state.view
    running = {task.service_id: task for task in _running_production_tasks(view, node)}
    loads = NodeLoadCache().node_loads(view) if running else []
    for id, task in running.items():
        service = view.get(Service, id)
        if service and (has_job_mode(service) or not _runs_elsewhere(view, service, node)):
            yield _service_finding(view, service, task, node, [load for load in loads if load.node.id != node.id])


def check_ordered_services(state: ClusterCheckInput, node: Node) -> Iterator[DoctorFinding]:
    """Report `one_by_one` services that already have an unhealthy replica: a database may not survive losing two."""
    for task in _running_production_tasks(state.view, node):
        service = state.view.get(Service, task.service_id)
        if service and (other := find_unhealthy_sibling_task(state.view, service, task.slot)):
            name = service.spec.name
            text = (
                f"{name}.{task.slot} runs on this node and {name}.{other.slot} is unhealthy: both would be unavailable"
            )
            yield DoctorFinding(level=WARNING, topic="services", text=text, next=f"check `shoal service ps {name}`")


def _running_production_tasks(view: StoreView, node: Node) -> Iterator[Task]:
    for task in filter(_is_running, view.find(Task, "node", node.id)):
        service = view.get(Service, task.service_id)
        if service and owner_policy(view, service).affects_cluster_status:
            yield task


def _is_running(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and should_task_run(task)


def _runs_elsewhere(view: StoreView, service: Service, node: Node) -> bool:
    others = {task.node_id for task in view.find(Task, "service", service.id) if _is_running(task)} - {node.id}
    return any(other.status.is_reachable for id in others if (other := view.get(Node, id)))


def _service_finding(view: StoreView, service: Service, task: Task, node: Node, loads: list[NodeLoad]) -> DoctorFinding:
    name, off_peak = service.spec.name, "stop the node during a maintenance window"
    group = TaskGroup(view, task, service.spec.task_template)
    text = (
        f"service {name} runs only on this node"
        if not has_job_mode(service)
        else f"job {name} is running on this node and would {'fail' if runs_at_most_once(service) else 'restart'}"
    )
    if not has_job_mode(service) and (pin := group.own_pin):
        text += f", and would wait for it, because {pin.reason}"
        hint = f"{off_peak}. A drain moves anonymous volumes, but not host paths or ports"
    elif not has_job_mode(service) and (remedy := suggest_platform_change(group, node)):
        text += f", and no other node that accepts it has its platform {format_platform(node.description.platform)}"
        hint = f"{off_peak}, or {remedy}"
    elif volumes := sorted(_single_copy_volumes(view, service, task, node)):
        text += f", and its data exists only here: volume {', '.join(volumes)}"
        hint = f"{off_peak}, or run `shoal volume move {volumes[0]} NODE` first"
    elif not has_job_mode(service) and (reason := explain_missing_item(group, node, MOVABLE)):
        text += f", and would wait for it, because {reason}"
        hint = off_peak
    elif has_job_mode(service):
        hint = f"wait for the job to complete: `shoal service ps {name}`"
    elif rejection := Eligibility(group, MOVABLE).explain_rejection(loads):
        text += f", and cannot be scheduled elsewhere: {rejection}" if loads else ""
        hint = off_peak
    else:
        hint = _suggest_drain(view, node, "move it with")
    return DoctorFinding(level=WARNING, topic="services", text=text, next=hint)


def _single_copy_volumes(view: StoreView, service: Service, task: Task, node: Node) -> set[str]:
    """Return the task's volumes that are not replicated and exist on no other node."""
    names = data_volume_names(view, task, service.spec.task_template)
    placements = {name: placement for name in names if (placement := find_volume_placement(view, name))}
    placed = {name for name, p in placements.items() if p.primary == node.id and not has_replica(view, p)}
    unplaced = {*names} - placements.keys()
    elsewhere = (other.description.volumes or () for other in view.all(Node) if other.id != node.id)
    return placed | unplaced.intersection(node.description.volumes or unplaced).difference(*elsewhere)


def check_registry_blobs(state: ClusterCheckInput, node: Node) -> Iterator[DoctorFinding]:
    """Report registry blobs that only this node stores."""
    view = state.view
    only_here = (content for content in view.find(RegistryContent, "node", node.id) if content.holders == [node.id])
    if view.count(Node) > 1 and (count := sum(content_affects_cluster_status(view, content) for content in only_here)):
        text = f"cluster registry blobs stored only on this node: {count}. Images that use them could not be pulled"
        hint = "wait for replication to finish: `shoal registry df` shows pending nodes"
        yield DoctorFinding(level=WARNING, topic="registry", text=text, next=hint)


CHECKS: tuple[Check, ...] = (
    check_quorum,
    check_leased_writers,
    check_services,
    check_ordered_services,
    check_replicated_volumes,
    check_registry_blobs,
)


def _suggest_drain(view: StoreView, node: Node, introduction: str) -> str:
    if node.spec.availability == "drain":
        return "the node is draining: wait for the move, and check again"
    return f"{introduction} `shoal node update --availability drain {unique_node_name(view, node)}`"
