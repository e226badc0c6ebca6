"""Checks invariants that must hold at every store revision. Used only by tests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from common.model import Node, Service, Task, TaskState, VolumePlacement
from common.net.address_numbers import address_to_int
from manager.scheduling.allocator.services import all_published_ports
from manager.scheduling.scheduler.takeover import shares_predecessor_resources
from manager.scheduling.scheduler.usage import holds_resources, port_keys, task_reservation
from manager.state.tasks.slots import group_by_slot, should_task_run
from manager.state.tasks.specs import task_spec
from manager.store.base import ObjectChange, StoreView


def find_invariant_violations(view: StoreView) -> list[str]:
    """Return a description of every invariant violation in `view`."""
    return [
        *_check_slots(view),
        *_check_addresses(view),
        *_check_ingress_ports(view),
        *_check_node_resources(view),
        *_check_task_assignment(view),
    ]


def find_transition_violations(change: ObjectChange) -> list[str]:
    """Return the violations in one change. Tasks must not regress or change nodes, and a new primary needs a higher epoch."""
    before, after = change.before, change.after
    if isinstance(before, VolumePlacement) and isinstance(after, VolumePlacement):
        valid = after.epoch > before.epoch or (after.epoch, after.primary) == (before.epoch, before.primary)
        return (
            []
            if valid
            else [f"volume {after.spec.name} changed its primary or epoch without advancing the epoch ({after.epoch})"]
        )
    if not isinstance(before, Task) or not isinstance(after, Task):
        return []
    violations = []
    if after.status.state.order < before.status.state.order:
        violations.append(f"task {after.id} regressed from {before.status.state} to {after.status.state}")
    if after.desired_state.order < before.desired_state.order:
        violations.append(
            f"desired state of task {after.id} regressed from {before.desired_state} to {after.desired_state}"
        )
    if before.node_id and after.node_id != before.node_id:
        violations.append(f"task {after.id} moved from {before.node_id} to {after.node_id}")
    return violations


def _check_slots(view: StoreView) -> Iterator[str]:
    """Check that a slot has one live task, or two during an update, a drain or a rebalancing move."""
    for service in view.all(Service):
        for slot, tasks in group_by_slot(view.find(Task, "service", service.id)).items():
            alive = [task for task in tasks if should_task_run(task)]
            ids = {task.id for task in alive}
            versions = {(task.spec_version, task.replaces in ids) for task in alive}
            if len(alive) > 2 or len(versions) < len(alive):
                yield f"slot {slot} has {len(alive)} live tasks: {[task.id for task in alive]}"


def _check_addresses(view: StoreView) -> Iterator[str]:
    counts: Counter[tuple[str, int]] = Counter()
    for service in view.all(Service):
        counts.update((vip.network_id, address_to_int(vip.addr)) for vip in service.endpoint.virtual_ips)
    for task in view.all(Task):
        if not task.status.state.terminal:
            counts.update(
                (a.network_id, address_to_int(text)) for a in task.networks_attachments for text in a.addresses
            )
    yield from (f"address {address} is allocated {count} times" for address, count in counts.items() if count > 1)


def _check_ingress_ports(view: StoreView) -> Iterator[str]:
    ports = [port for _, port in all_published_ports(view) if port.publish_mode == "ingress"]
    yield from _check_unique("ingress port", port_keys(ports))


def _check_node_resources(view: StoreView) -> Iterator[str]:
    for node in view.all(Node):
        tasks = [task for task in view.find(Task, "node", node.id) if holds_resources(task)]
        tasks = [task for task in tasks if not shares_predecessor_resources(view, task)]
        cpus = sum(task_reservation(task_spec(view, task)).nano_cpus for task in tasks)
        if cpus > node.description.resources.nano_cpus:
            yield f"node {node.id} has {node.description.resources.nano_cpus} CPUs, {cpus} are reserved"
        yield from _check_unique(f"host port on {node.id}", [key for t in tasks for key in port_keys(t.endpoint_ports)])


def _check_task_assignment(view: StoreView) -> Iterator[str]:
    for task in view.all(Task):
        if task.status.state.order >= TaskState.ASSIGNED.order and not task.node_id:
            yield f"task {task.id} is {task.status.state} but has no node"


def _check_unique(label: str, keys: Iterable[tuple[str, int]]) -> Iterator[str]:
    yield from (f"{label} {key} is allocated {count} times" for key, count in Counter(keys).items() if count > 1)
