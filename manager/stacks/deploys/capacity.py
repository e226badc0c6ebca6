"""Predicts whether the new tasks of a deploy fit the current nodes, by the scheduler's own rules, and their networks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator
from itertools import count, filterfalse, islice
from operator import attrgetter

from msgspec.structs import replace

from common.model import Network, Node, Service, Task
from common.model.service_policy import START_FIRST
from common.specs.subnet_warnings import describe_address_shortage, describe_shortage_remedy
from manager.scheduling.allocator.addresses import count_addresses
from manager.scheduling.allocator.networks import allocate_networks, is_network_allocated
from manager.scheduling.allocator.services import service_overlay_networks
from manager.scheduling.scheduler.eligibility import MOVABLE, Eligibility, TaskGroup
from manager.scheduling.scheduler.filters import (
    NodeFilterPipeline,
    is_schedulable,
    needs_global_task,
)
from manager.scheduling.scheduler.pins import has_slot_affinity
from manager.scheduling.scheduler.placement import build_spread_tree, spread_labels
from manager.scheduling.scheduler.resources import claim_generic_resources
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache, task_reservation
from manager.stacks.deploys.planner import PlannedDeploy
from manager.stacks.plans.plan import DeployPlan, DeployPlanStep
from manager.state.overlay_view import view_after_changes
from manager.state.services.policy import service_policy
from manager.state.tasks.slots import desired_replicas, new_task, should_task_run
from manager.state.tasks.specs import host_mode_ports
from manager.store.base import StoreView


def add_capacity_errors_to_plan(view: StoreView, deploy: PlannedDeploy) -> DeployPlan:
    """Return the plan with a scheduling error on each service whose new tasks do not fit. Global services are not checked.

    A note names each of these services' networks that will be nearly full.
    """
    planned = view_after_changes(view, deploy.changes)
    changed = ((step.name, _changed_service(planned, step)) for step in deploy.plan.steps)
    services = {name: service for name, service in changed if service is not None}
    restarted = {step.name for step in deploy.plan.steps if step.restarts}
    for name in restarted.intersection(services):
        if service_policy(services[name]).update.order != START_FIRST:
            for task in view.find(Task, "service", services[name].id):
                planned.delete(task)
    loads = NodeLoadCache().node_loads(planned)
    ready = sorted(filter(is_schedulable, loads), key=lambda load: load.node.id)
    demand = _count_new_addresses(planned, services.values(), restarted, ready)
    notes = [*deploy.plan.notes, *_describe_address_shortages(planned, demand)]
    errors = {
        name: _simulate_placement(planned, service, loads, ready, name in restarted)
        for name, service in services.items()
    }
    steps = [
        replace(step, scheduling_error=errors[step.name]) if errors.get(step.name) else step
        for step in deploy.plan.steps
    ]
    return replace(deploy.plan, steps=steps, notes=notes)


def _changed_service(view: StoreView, step: DeployPlanStep) -> Service | None:
    if step.kind != "service" or step.action not in ("create", "update"):
        return None
    return next(iter(view.find(Service, "name", step.name)), None)


def _count_new_addresses(
    view: StoreView, services: Iterable[Service], restarted: Container[str], ready: list[NodeLoad]
) -> Counter[str]:
    """Return how many more addresses the services and their tasks need, by network ID."""
    demand: Counter[str] = Counter()
    for service in services:
        replicas = _count_replicas(view, service, ready)
        for_scaling = _count_new_tasks(view, service, replicas, restarted=False)
        for_update = _count_new_tasks(view, service, replicas, service.spec.name in restarted)
        has_vips = service.spec.endpoint_spec is None or service.spec.endpoint_spec.mode != "dnsrr"
        allocated = {vip.network_id for vip in service.endpoint.virtual_ips}
        for network in service_overlay_networks(view, service):
            is_joining = has_vips and network.id not in allocated
            demand[network.id] += replicas + 1 if is_joining else max(for_scaling, for_update)
    return demand


def _count_replicas(view: StoreView, service: Service, ready: list[NodeLoad]) -> int:
    mode = service.spec.mode
    if not (mode.global_ or mode.global_job):
        return desired_replicas(mode) or 0
    template = service.spec.task_template
    eligibility = Eligibility(TaskGroup(view, new_task(service, "new"), template))
    return sum(needs_global_task(load.node, service, template) and eligibility.accepts(load) for load in ready)


def _describe_address_shortages(view: StoreView, demand: Counter[str]) -> Iterator[str]:
    networks = [network for id in demand if (network := view.get(Network, id))]
    new = [*filterfalse(is_network_allocated, networks)]
    for network in (*filter(is_network_allocated, networks), *allocate_networks(view, new)):
        needed = demand[network.id]
        if network.spec.ingress:
            needed += view.count(Node) - view.size(Node, "network", network.id)
        if text := describe_address_shortage(network.spec.name, count_addresses(view, network), needed):
            yield f"{text}: {describe_shortage_remedy(is_ingress=network.spec.ingress)}"


def _simulate_placement(
    view: StoreView, service: Service, loads: list[NodeLoad], ready: list[NodeLoad], restarted: bool
) -> str:
    """Simulate placing the service's new tasks, and return a rejection reason or "". Placed tasks are added to `loads`."""
    tasks = [*_new_tasks(view, service, restarted)]
    if not tasks:
        return ""
    batches = [[task] for task in tasks] if has_slot_affinity(view, service) else [tasks]
    errors = (_place_identical_tasks(view, service, batch, loads, ready) for batch in batches)
    return next(filter(None, errors), "")


def _place_identical_tasks(
    view: StoreView, service: Service, tasks: list[Task], loads: list[NodeLoad], ready: list[NodeLoad]
) -> str:
    spec = service.spec.task_template
    reservation = task_reservation(spec)
    eligibility = Eligibility(TaskGroup(view, tasks[0], spec), MOVABLE)  # the deploy may move volumes and groups
    pipeline = NodeFilterPipeline(eligibility.create_filters(), filterfalse(is_schedulable, loads))

    ready.sort(key=attrgetter("tasks"))
    nodes = build_spread_tree(service.id, ready, spread_labels(spec), frozenset())
    for task in tasks:
        load = nodes.best_node(pipeline.fits)
        if load is None:
            return pipeline.rejection_reason
        load.add_task(replace(task, assigned_generic_resources=claim_generic_resources(load, spec)), reservation)
        nodes.record_placement()
    return ""


def _count_new_tasks(view: StoreView, service: Service, replicas: int, restarted: bool) -> int:
    """Return how many more tasks an update or a change of scale runs. The result is negative for scaling down."""
    live = sum(map(should_task_run, view.find(Task, "service", service.id)))
    if restarted and live:  # start-first: new tasks run next to old ones, one batch at a time
        return min(replicas, service_policy(service).update.parallelism or replicas)
    return replicas - live


def _new_tasks(view: StoreView, service: Service, restarted: bool) -> Iterator[Task]:
    needed = _count_new_tasks(view, service, desired_replicas(service.spec.mode) or 0, restarted)
    ports = tuple(host_mode_ports(service.spec))
    live = {task.slot for task in view.find(Task, "service", service.id) if should_task_run(task)}
    slots = (slot for slot in count(1) if restarted or slot not in live)
    for slot in islice(slots, max(needed, 0)):
        yield replace(new_task(service, f"new{slot}", slot=slot), endpoint_ports=ports)
