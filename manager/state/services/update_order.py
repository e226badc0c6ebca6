"""Decides whether a task's replacement starts before the task stops, in updates, rollbacks, drains and rebalancing.

`choose_update_order` (manager/state/services/policy.py) sets the order. This module adds what the definitions of the image, the volumes
and a sidecar group forbid.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.model import Node, Service, ServiceSpec, Task, Version
from common.model.service_policy import START_FIRST, STOP_FIRST, UpdatePolicy
from manager.state.services.policy import UpdateOrder, choose_update_order, resolve_policy
from manager.state.tasks.canary import is_update_paused
from manager.state.tasks.sidecars import list_sharers
from manager.state.tasks.slots import choose_task_version, is_evacuating, should_task_run
from manager.state.volumes.slot_pins import awaited_local_ports, has_pinned_ports, node_local_ports
from manager.state.volumes.volumes import single_writer_volume
from manager.store.base import StoreView


def starts_replacement_first(view: StoreView, service: Service, task: Task, *, rollback: bool = False) -> bool:
    """Return whether `task` keeps running until its replacement is ready."""
    # An earlier release may have stored an order that the service's ports or volumes forbid.
    policies = resolve_policy(_without_ports_left_behind(view, service.spec, task))
    policy = policies.rollback if rollback else policies.update
    if policy.order != START_FIRST or list_sharers(view, service):
        return False
    return not _has_unshared_volume(view, service, task, policy)


def _without_ports_left_behind(view: StoreView, spec: ServiceSpec, task: Task) -> ServiceSpec:
    """Omit the loopback ports of a task that has to leave its node. Its replacement binds them on another one, without a conflict."""
    if spec.endpoint_spec is None or not has_pinned_ports(spec) or awaited_local_ports(spec):
        return spec
    node = view.get(Node, task.node_id)
    if node is None or not (node.spec.availability == "drain" or is_evacuating(node)):
        return spec

    left_behind = node_local_ports(spec)
    ports = [port for port in spec.endpoint_spec.ports if port not in left_behind]
    return replace(spec, endpoint_spec=replace(spec.endpoint_spec, ports=ports))


def overlapping_version(service: Service, task: Task) -> Version:
    """Return the version of a successor that starts while `task` may still run."""
    if is_update_paused(service) and not service.canary_state:
        return task.spec_version  # the current one has failed
    return choose_task_version(service, (task,), task)


def _has_unshared_volume(view: StoreView, service: Service, task: Task, policy: UpdatePolicy) -> bool:
    if not policy.is_configured and not task.status.stateless:
        return True  # only the worker knows the volumes that the image declares
    return bool(single_writer_volume(view, service))


def expected_update_order(view: StoreView, service: Service) -> UpdateOrder:
    """Return the order in which an update will replace the service's current tasks."""
    if sharers := list_sharers(view, service):
        return UpdateOrder(STOP_FIRST, f"{sharers[0].spec.name} shares its namespace")
    chosen = choose_update_order(service.spec)
    tasks = filter(should_task_run, view.find(Task, "service", service.id))
    if chosen.order == STOP_FIRST or any(starts_replacement_first(view, service, task) for task in tasks):
        return chosen
    return UpdateOrder(STOP_FIRST, "its current tasks may write to a volume, such as one that the image declares")
