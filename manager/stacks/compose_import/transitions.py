"""Decides an import's next state, from the store and its node's report. Each result is one transaction.

The stack is tested while no client can reach it. Until the commit, it has therefore acknowledged no write, and can be deleted.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.compose.runtime_policy import ready_timeout
from common.ids import random_object_id
from common.model import Node, Service, SlotPin, Task, Volume, VolumeSpec
from common.model.compose_import import (
    COPYING,
    IMPORTED,
    PREPARING,
    RESTARTING,
    REVERTED,
    REVERTING,
    STARTING,
    SWITCHING,
    UNCOMMITTED_STATES,
    VERIFYING,
    ComposeImport,
)
from common.protocol.compose_import_api import ImportReport
from common.specs.bind_mounts import read_only_host_paths
from manager.stacks.removal.teardown import plan_stack_removal, remove_in_order
from manager.state.services import health
from manager.state.services.stop_order import is_stopping, mark_stopped_in_order
from manager.state.services.task_condition import TaskCondition, classify_task, find_previous_task
from manager.state.stacks.compose_imports import store_import
from manager.state.stacks.progress import is_ready, monitor_deadline
from manager.state.tasks.slots import NOT_UNBLOCKED, should_task_run
from manager.state.tasks.specs import host_mode_ports
from manager.state.tasks.task_counts import keeps_failing
from manager.state.volumes.slot_pins import is_pinnable, new_slot_pin, pin_id, written_local_paths
from manager.state.volumes.volumes import find_volume_placement
from manager.store.base import Change, PutObject, StoreView


def needs_node(view: StoreView, record: ComposeImport) -> bool:
    """Return whether the node has work to do. Compose's containers start again only after the stack's tasks are deleted."""
    if record.state == REVERTING:
        return not any(view.get(Service, id) or view.find(Task, "service", id) for id in record.services.values())
    return record.state != RESTARTING and not record.error


def advance_import(view: StoreView, record: ComposeImport, report: ImportReport) -> list[Change]:
    """Return the next changes. `report` must be the node's response for the record's current state."""
    if view.get(Node, record.node_id) is None:
        return abandon_import(view, record, f"node {record.node_name} was removed")
    if (record.error or report.error) and record.state in UNCOMMITTED_STATES:
        return _revert(view, record, record.error or report.error)
    if record.state == VERIFYING:
        return _verify(view, record, report)
    if record.state == RESTARTING:
        return [] if any(map(is_stopping, _services(view, record))) else _publish(view, record)
    if record.state == STARTING:
        return _finish_when_started(view, record, report)
    if not report.is_done:
        return _show_progress(view, record, report.error or report.message)

    record = replace(record, notes=[*record.notes, *report.notes])
    if record.state == PREPARING:
        return [_enter(view, record, COPYING)]
    if record.state == COPYING:
        return [_enter(view, replace(record, has_switched=True), SWITCHING)]
    if record.state == SWITCHING:
        return _start_stack(view, record)
    record = replace(record, notes=["Compose's containers are as they were before, and the stack is removed."])
    return [_end(view, record, REVERTED), *_remove_new_volumes(view, record)]


def _revert(view: StoreView, record: ComposeImport, error: str) -> list[Change]:
    """Remove the stack, after which the node starts Compose's containers. Its services stay unpublished until they have stopped."""
    removals, _ = plan_stack_removal(view, record.stack, remove=remove_in_order)
    return [_enter(view, replace(record, error=error), REVERTING), *removals]


def abandon_import(view: StoreView, record: ComposeImport, cause: str) -> list[Change]:
    """End an import whose outcome cannot be known. No data is deleted, and an unpublished stack stays stopped."""
    error = f"{cause}: check whether Docker or the stack has the current data before you start either"
    changes = [_end(view, replace(record, error=error), REVERTED)]
    for service in _services(view, record):
        is_stopped = service.stopped or service.unpublished
        changes.append(PutObject(replace(service, stopped=is_stopped, unpublished=False, import_node="")))
    return changes


def _start_stack(view: StoreView, record: ComposeImport) -> list[Change]:
    if not record.was_running:  # there is nothing to return to
        return _publish(view, record)
    return [_enter(view, record, VERIFYING), *(PutObject(_started(service)) for service in _services(view, record))]


def _verify(view: StoreView, record: ComposeImport, report: ImportReport) -> list[Change]:
    services = _services(view, record)
    if failure := _find_failure(view, record):
        return _revert(view, record, failure)

    wait = _describe_unready_service(view, record) or report.message
    if not wait and any(monitor_deadline(view, service) for service in services):
        wait = "monitoring the new tasks"
    if wait or not report.is_done:
        if _has_timed_out(view, record):
            return _revert(view, record, f"the stack did not become ready in time ({wait})")
        return _show_progress(view, record, wait)

    if any(host_mode_ports(service.spec) for service in services):  # only a new container can get such a port
        return [_enter(view, record, RESTARTING), *map(PutObject, mark_stopped_in_order(view, services))]
    return _publish(view, record)


def _publish(view: StoreView, record: ComposeImport) -> list[Change]:
    changes = [_enter(view, record, STARTING)]
    for service in _services(view, record):
        changes.append(PutObject(replace(_started(service), unpublished=False)))
        changes += _pin_host_paths(view, record, service)
    return changes


def _pin_host_paths(view: StoreView, record: ComposeImport, service: Service) -> Iterator[Change]:
    """Record where the service's host paths are. Its tasks record only those that they write to, and only if they start.

    A removed stack of the same name may have left pins on another node, also for slots that this service does not run yet.
    """
    paths = written_local_paths(view, service.spec.task_template)
    read_only = sorted(read_only_host_paths(service.spec.task_template))
    if not (paths or read_only) or not is_pinnable(service.spec):
        return

    pins = {pin.slot: pin for pin in view.find(SlotPin, "service", service.spec.name)}
    pins.setdefault(1, new_slot_pin(service, 1))
    for pin in pins.values():
        pin = replace(pin, id=pin_id(pin.spec.name), service_id=service.id, host_paths=paths, imported_paths=read_only)
        yield PutObject(replace(pin, node_id=record.node_id, node_name=record.node_name))


def _finish_when_started(view: StoreView, record: ComposeImport, report: ImportReport) -> list[Change]:
    """End a committed import. From then on, the services can leave the node, and their failures are those of a deploy."""
    wait = "" if _find_failure(view, record) else _describe_unready_service(view, record)
    if (wait or not report.is_done) and not _has_timed_out(view, record):
        return _show_progress(view, record, wait or report.error)
    if record.placeholders and not report.is_done:
        names = ", ".join(record.placeholders)
        record = replace(record, notes=[*record.notes, f"WARNING: Docker can still start {names}: {report.error}"])
    released = (_release(service, report) for service in _services(view, record))
    return [_end(view, record, IMPORTED), *map(PutObject, released)]


def _release(service: Service, report: ImportReport) -> Service:
    container = service.spec.task_template.container_spec
    copies = {name: copy for name, copy in report.image_copies.items() if container and name == container.image}
    return replace(service, import_node="", image_copies=copies)


def _find_failure(view: StoreView, record: ComposeImport) -> str:
    for service in _services(view, record):
        current = health.assess_health(view, service)
        if current.state in (health.FAILING, health.FAILED) and _is_final(view, record, service, current):
            return f"service {service.spec.name} failed: {current.reason}"
    return ""


def _is_final(view: StoreView, record: ComposeImport, service: Service, current: health.ServiceHealth) -> bool:
    """Return whether an update would stop waiting for the tasks. A port conflict may be a stale report about Docker."""
    conditions = set()
    for task in filter(should_task_run, view.find(Task, "service", service.id)):
        conditions.add(classify_task(view, service, task, record.changed_at))
        if keeps_failing(service, task) and (previous := find_previous_task(view, task)):
            conditions.add(classify_task(view, service, previous, record.changed_at))
    if conditions & {TaskCondition.UNHEALTHY, TaskCondition.EXITED}:
        return True
    if conditions & {TaskCondition.SLOW, TaskCondition.RETRIED}:
        return False
    return current.state == health.FAILED or TaskCondition.UNSCHEDULABLE in conditions


def _describe_unready_service(view: StoreView, record: ComposeImport) -> str:
    for service in _services(view, record):
        current = health.assess_health(view, service)
        if not service.stopped and not is_ready(view, service, current):
            return f"{service.spec.name}: {current.reason or 'starting'}"
    return ""


def _has_timed_out(view: StoreView, record: ComposeImport) -> bool:
    seconds = max((ready_timeout(service.spec.labels) for service in _services(view, record)), default=0)
    return view.now > record.changed_at + timedelta(seconds=seconds)


def _remove_new_volumes(view: StoreView, record: ComposeImport) -> Iterator[Change]:
    """Remove the placements and replicas that the stack's test has left. The node has deleted the copies."""
    for name in record.new_volumes:
        if find_volume_placement(view, name) and not view.find(Volume, "name", name):
            spec = VolumeSpec(name=name, labels={STACK_LABEL: record.stack})
            yield PutObject(Volume(id=random_object_id(), spec=spec))


def _started(service: Service) -> Service:
    return replace(service, stopped=False, unblocked_generation=NOT_UNBLOCKED) if service.stopped else service


def _services(view: StoreView, record: ComposeImport) -> list[Service]:
    return [service for id in record.services.values() if (service := view.get(Service, id))]


def _show_progress(view: StoreView, record: ComposeImport, message: str) -> list[Change]:
    return [] if message == record.message else [store_import(view, replace(record, message=message))]


def _enter(view: StoreView, record: ComposeImport, state: str) -> Change:
    return store_import(view, replace(record, state=state, changed_at=view.now, message=""))


def _end(view: StoreView, record: ComposeImport, state: str) -> Change:
    summary = ComposeImport(
        id=record.id, stack=record.stack, engine=record.engine, notes=record.notes, error=record.error
    )
    return _enter(view, summary, state)
