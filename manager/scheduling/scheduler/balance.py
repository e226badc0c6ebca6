"""Plans the task moves that rebalance the cluster after nodes have joined or returned. The plan is a pure function of the view.

Moves follow the scheduler's own ranking (manager/scheduling/scheduler/placement.py): first the spread of the service, then the total number
of tasks per node. Each move reduces an imbalance by at least one task, so rebalancing terminates. All services are spread before
totals are evened out, because spreading changes the totals and could otherwise force a task to move back.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import count, islice
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from common.model import Service, ServiceSpec, Task, TaskState
from common.model.service import Reservation
from common.model.service_policy import START_FIRST
from common.model.shared import Mount
from common.specs.volume_placement import is_shared_storage
from common.web.service_routes import explicit_web_routes
from manager.scheduling.scheduler.eligibility import Eligibility, TaskGroup
from manager.scheduling.scheduler.filters import is_schedulable
from manager.scheduling.scheduler.pins import find_node_affinity
from manager.scheduling.scheduler.placement import node_label_value, spread_labels
from manager.scheduling.scheduler.usage import NodeLoad, task_reservation
from manager.state.services.policy import service_policy
from manager.state.services.update_order import starts_replacement_first
from manager.state.tasks.sidecars import is_in_sidecar_group
from manager.state.tasks.slots import awaits_dependencies, desired_replicas, service_mode_name
from manager.state.tasks.specs import route_ports
from manager.store.base import StoreView

_STATELESS_MOUNT_TYPES = ("tmpfs", "image")


class TaskMove(NamedTuple):
    """Replaces `task` with a new task on `node_id`."""

    service: Service
    task: Task
    node_id: str


def plan_rebalance_moves(
    view: StoreView,
    loads: Iterable[NodeLoad],
    limit: int,
    exclude: Collection[str] = (),
    *,
    concurrent: bool = False,
    stateless_only: bool = False,
) -> list[TaskMove]:
    """Return up to `limit` moves.
    `loads` covers all nodes, and `exclude` lists the IDs of services to skip. With `concurrent`, each service is limited to its update
    parallelism. With `stateless_only`, a task moves only if neither its clients nor its application would notice.
    """
    simulation = SimulatedNodeLoads(loads)
    services = sorted(view.all(Service), key=lambda service: service.spec.name)
    movable = [service for service in services if service.id not in exclude and not unmovable_reason(service)]
    tasks = (each for service in movable for each in _find_sensitive_tasks(view, service))
    kept = {task.id for task in tasks} if stateless_only else set()
    moves: list[TaskMove] = []
    for even_totals in (False, True):
        while True:
            before = len(moves)
            for service in movable:
                parallelism = _update_parallelism(service) if concurrent else 0
                skipped = kept | {move.task.id for move in moves}
                moves += islice(
                    _plan_service_moves(view, service, simulation, skipped, even_totals), parallelism or limit
                )
                if len(moves) >= limit:
                    return moves[:limit]
            if concurrent and moves:
                return moves
            if len(moves) == before:
                break
    return moves


def _find_sensitive_tasks(view: StoreView, service: Service) -> Iterator[Task]:
    """Yield the tasks that only a user's request may move.

    That leaves web servers without data, whose replicas are interchangeable and whose updates overlap tasks anyway. A single
    replica, a sticky one, or a server such as memcached may keep state in its memory or its container.
    """
    has_siblings = (desired_replicas(service.spec.mode) or 0) > 1
    is_sticky = any(route.sticky for route in explicit_web_routes(service.spec))
    is_interchangeable = has_siblings and bool(route_ports(service.spec)) and not is_sticky
    for task in view.find(Task, "service", service.id):
        if not (is_interchangeable and task.status.stateless and starts_replacement_first(view, service, task)):
            yield task


def unmovable_reason(service: Service) -> str:
    """Return why the service's tasks cannot be moved now, or "" if they can."""
    status = service.update_status
    if service_mode_name(service) != "replicated":
        return "only replicated services are rebalanced"
    if service.stopped or service.pending_delete:
        return "the service is stopped"
    if service.spec.one_by_one:
        return "replicas start one by one"
    if awaits_dependencies(service) or service.canary_state or (status is not None and status.completed_at is None):
        return "an update has not completed"
    is_singleton = (desired_replicas(service.spec.mode) or 0) < 2 and service_policy(
        service
    ).update.order != START_FIRST
    return _node_affinity_reason(service.spec) or (
        "the service has one replica and its update order is not start-first" if is_singleton else ""
    )


def _node_affinity_reason(spec: ServiceSpec) -> str:
    """Return what ties the tasks to their nodes, or "" if nothing does."""
    container, ports = spec.task_template.container_spec, spec.endpoint_spec.ports if spec.endpoint_spec else ()
    networks = (*spec.task_template.networks, *spec.networks)
    if any(map(has_local_data, container.mounts if container else ())):
        return "the service uses node-local storage"
    if any(port.publish_mode == "host" for port in ports):
        return "the service publishes host-mode ports"
    if any(n.ipv4_address or n.ipv6_address or n.mac_address for n in networks):
        return "the service uses static addresses"
    return ""


def has_local_data(mount: Mount) -> bool:
    return mount.type not in _STATELESS_MOUNT_TYPES and not is_shared_storage(mount)


def _update_parallelism(service: Service) -> int:
    return service_policy(service).update.parallelism


class SimulatedNodeLoads:
    """Simulates the node loads after the planned moves.

    The resources of a moved task stay reserved on its old node, because they are not free until the task has exited.
    """

    def __init__(self, loads: Iterable[NodeLoad]) -> None:
        self.loads = {load.node.id: _copy_load(load) for load in loads}
        self._schedulable = [*filter(is_schedulable, self.loads.values())]

    def candidate_nodes(self, service_id: str) -> Iterator[NodeLoad]:
        """Yield the schedulable nodes, ordered by their number of tasks of this service and then by their total."""
        self._schedulable.sort(key=attrgetter("tasks"))  # already nearly sorted
        yield from (load for load in self._schedulable if not load.services[service_id])
        yield from sorted(
            (load for load in self._schedulable if load.services[service_id]),
            key=lambda load: load.services[service_id],
        )

    def move(self, task: Task, target: NodeLoad, reservation: Reservation) -> None:
        source = self.loads[task.node_id]
        source.tasks -= 1
        source.services[task.service_id] -= 1
        target.add_task(task, reservation)


def _copy_load(load: NodeLoad) -> NodeLoad:
    return replace(
        load,
        services=load.services.copy(),
        networks=load.networks.copy(),
        ports=load.ports.copy(),
        discrete=load.discrete.copy(),
        named=load.named.copy(),
    )


class ServiceSpread:
    """Counts one service's tasks per branch of its spread preferences, outermost label first."""

    def __init__(self, service: Service, simulation: SimulatedNodeLoads) -> None:
        self._id = service.id
        self._labels = spread_labels(service.spec.task_template)
        self._counts: Counter[tuple[str, ...]] = Counter()
        for load in simulation.loads.values() if self._labels else ():
            branch = self.spread_label_values(load)
            for depth in range(1, len(branch) + 1):
                self._counts[branch[:depth]] += load.services[self._id]

    def improves_balance(self, source: NodeLoad, target: NodeLoad, even_totals: bool) -> bool:
        """Return whether moving a task to `target` improves the spread or, with `even_totals`, evens out the total task counts."""
        src, dst = self.spread_label_values(source), self.spread_label_values(target)
        if src != dst:
            depth = next(depth for depth in count(1) if src[:depth] != dst[:depth])
            return self._counts[src[:depth]] - self._counts[dst[:depth]] > 1
        difference = source.services[self._id] - target.services[self._id]
        return difference > 1 or (even_totals and difference == 1 and source.tasks - target.tasks > 1)

    def spread_label_values(self, load: NodeLoad) -> tuple[str, ...]:
        """Return the node's values for the spread labels."""
        return tuple(node_label_value(load.node, label) for label in self._labels)


def _plan_service_moves(
    view: StoreView, service: Service, simulation: SimulatedNodeLoads, skipped: Collection[str], even_totals: bool
) -> Iterator[TaskMove]:
    if is_in_sidecar_group(view, service):
        return
    movable = (task for task in view.find(Task, "service", service.id) if _is_movable(service, task))
    tasks = {task.id: task for task in movable if task.id not in skipped and not is_task_pinned(view, service, task)}
    if not tasks:
        return

    # A movable task has no bind mounts, so all slots need the same items.
    group = TaskGroup(view, next(iter(tasks.values())), service.spec.task_template)
    eligibility = Eligibility(group)
    items = group.affinity.items

    def is_suitable(load: NodeLoad) -> bool:
        return eligibility.is_worth_moving_to(load) and (not items or items.is_confirmed_on(load.node))

    while move := _best_move(service, simulation, tasks.values(), is_suitable, even_totals):
        simulation.move(move.task, simulation.loads[move.node_id], task_reservation(service.spec.task_template))
        del tasks[move.task.id]
        yield move


def is_task_pinned(view: StoreView, service: Service, task: Task) -> bool:
    """Return whether the task has data that its spec does not show, or belongs on a node that a tool observes."""
    affinity = find_node_affinity(view, service, task.slot, service.spec.task_template)
    return affinity.required is not None or affinity.is_watched_node


def _is_movable(service: Service, task: Task) -> bool:
    status = task.status
    healthy = status.state is TaskState.RUNNING and status.healthy and not status.err
    may_overlap = (
        service_policy(service).update.is_configured
        or (desired_replicas(service.spec.mode) or 0) > 1
        or status.stateless
    )
    return (
        healthy
        and may_overlap
        and task.desired_state is TaskState.RUNNING
        and task.spec_version == service.spec_version
    )


def _best_move(
    service: Service,
    simulation: SimulatedNodeLoads,
    tasks: Iterable[Task],
    is_suitable: Callable[[NodeLoad], bool],
    even_totals: bool,
) -> TaskMove | None:
    """Return a move from the most loaded node to the least loaded node that accepts the task."""
    spread = ServiceSpread(service, simulation)
    by_node = {task.node_id: task for task in sorted(tasks, key=attrgetter("slot"))}
    sources = sorted(
        (simulation.loads[id] for id in by_node if id in simulation.loads),
        key=lambda load: (-load.services[service.id], -load.tasks, load.node.id),
    )
    for source in _busiest_per_branch(spread, sources):
        task, done = by_node[source.node.id], set()
        for target in simulation.candidate_nodes(service.id):
            if (branch := spread.spread_label_values(target)) in done:
                continue
            if not spread.improves_balance(source, target, even_totals):
                done.add(branch)  # later nodes in this branch are no better
                if not branch:
                    break
            elif is_suitable(target):
                return TaskMove(service, task, target.node.id)
    return None


def _busiest_per_branch(spread: ServiceSpread, sources: Iterable[NodeLoad]) -> Iterable[NodeLoad]:
    """Return the most loaded node of each branch. A move from any other node in the branch would help even less."""
    busiest: dict[tuple[str, ...], NodeLoad] = {}
    for source in sources:
        busiest.setdefault(spread.spread_label_values(source), source)
    return busiest.values()
