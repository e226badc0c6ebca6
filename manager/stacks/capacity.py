"""Predicts whether the new tasks of a deploy can be scheduled on the current nodes, using the scheduler's own rules."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import filterfalse
from operator import attrgetter

from msgspec.structs import replace

from common.model import Service, Task
from common.model.service_policy import START_FIRST
from manager.scheduling.scheduler.filters import NodeFilterPipeline, is_schedulable, node_filters_for_task
from manager.scheduling.scheduler.placement import build_spread_tree, spread_labels
from manager.scheduling.scheduler.resources import claim_generic_resources
from manager.scheduling.scheduler.usage import NodeLoad, NodeLoadCache, task_reservation
from manager.stacks.overlay_view import view_after_changes
from manager.stacks.plan import DeployPlan, DeployPlanStep
from manager.stacks.planner import PlannedDeploy
from manager.state.policy import service_policy
from manager.state.slots import desired_replicas, new_task, should_task_run
from manager.state.specs import host_mode_ports
from manager.store.base import StoreView


def add_capacity_errors_to_plan(view: StoreView, deploy: PlannedDeploy) -> DeployPlan:
    """Return the plan with a scheduling error on each service whose new tasks do not fit. Global services are not checked."""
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
    errors = {
        name: _simulate_placement(planned, service, loads, ready, name in restarted)
        for name, service in services.items()
    }
    steps = [
        replace(step, scheduling_error=errors[step.name]) if errors.get(step.name) else step
        for step in deploy.plan.steps
    ]
    return replace(deploy.plan, steps=steps)


def _changed_service(view: StoreView, step: DeployPlanStep) -> Service | None:
    if step.kind != "service" or step.action not in ("create", "update"):
        return None
    return next(iter(view.find(Service, "name", step.name)), None)


def _simulate_placement(
    view: StoreView, service: Service, loads: list[NodeLoad], ready: list[NodeLoad], restarted: bool
) -> str:
    """Simulate placing the service's new tasks, and return a rejection reason or "". Placed tasks are added to `loads`."""
    spec = service.spec.task_template
    tasks = _new_tasks(view, service, restarted)
    first = next(tasks, None)
    if first is None:
        return ""
    ready.sort(key=attrgetter("tasks"))
    reservation, pipeline = (
        task_reservation(spec),
        NodeFilterPipeline(node_filters_for_task(first, spec), filterfalse(is_schedulable, loads)),
    )
    nodes = build_spread_tree(service.id, ready, spread_labels(spec), frozenset())
    for task in (first, *tasks):
        load = nodes.best_node(pipeline.fits)
        if load is None:
            return pipeline.rejection_reason
        load.add_task(replace(task, assigned_generic_resources=claim_generic_resources(load, spec)), reservation)
        nodes.record_placement()
    return ""


def _new_tasks(view: StoreView, service: Service, restarted: bool) -> Iterator[Task]:
    live = sum(map(should_task_run, view.find(Task, "service", service.id)))
    count = desired_replicas(service.spec.mode) or 0
    if restarted and live:  # start-first: new tasks run next to old ones, one batch at a time
        count = min(count, service_policy(service).update.parallelism or count)
    else:
        count -= live
    ports = tuple(host_mode_ports(service.spec))
    for slot in range(1, count + 1):
        yield replace(new_task(service, f"new{slot}", slot=slot), endpoint_ports=ports)
