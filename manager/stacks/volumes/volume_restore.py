"""Plans the transactions of an in-place restore.

The first one records the restore and stops the volume's services. The leader then has the node replace the data
(manager/controllers/volume_restores.py). The last one records the result and starts the services that were running. In between,
manager/validation/operations.py keeps requests from starting them.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.errors import Conflict
from common.ids import random_object_id
from common.model import Cluster, Service, Task, Volume
from common.model.volume_restore import RESTORE_FAILED, RESTORED, VolumeRestore
from common.one_off import ONE_OFF_LABEL
from manager.stacks.services.rerun import start_service
from manager.state.operation_records import drop_oldest_finished
from manager.state.progress_lookup import is_skipped_migration
from manager.state.references import ReferenceReason, find_references, referencing_services
from manager.state.services.dependencies import resolve_dependency
from manager.state.services.health import FAILED, assess_health
from manager.state.services.stop_order import is_stopping, mark_stopped_in_order
from manager.state.tasks.slots import is_task_stopped
from manager.state.volumes.volume_losses import mark_losses_restored
from manager.state.volumes.volume_restores import active_restores
from manager.state.volumes.volumes import (
    describe_nodes,
    find_volume_placement,
    is_primary_available,
    task_mounts_volume,
)
from manager.store.base import Change, PutObject, StoreView
from manager.validation.slot_pins import check_host_paths_located

MAX_FINISHED_RESTORES = 20  # kept for the clients that wait for them


def begin_restore(view: StoreView, restore: VolumeRestore) -> list[Change]:
    """Return the changes that record a restore and stop its services. Raises Conflict."""
    _check_volume_idle(view, restore.volume, restore.node_id)
    references = find_references(view, "volume", restore.volume)

    services = []
    for service in referencing_services(references, ReferenceReason.SPEC, ReferenceReason.RUNNING):
        if _has_finished(view, service):
            continue
        if not service.stopped and not service.pending_delete and ONE_OFF_LABEL not in service.spec.labels:
            check_host_paths_located(view, service, service.spec)  # or it could not be started again
            service = replace(service, resumes_after_restore=True)
        services.append(service)

    restore = replace(restore, services=[service.id for service in services])
    return [store_restore(view, restore), *map(PutObject, mark_stopped_in_order(view, services))]


def _check_volume_idle(view: StoreView, name: str, node_id: str) -> None:
    placement = find_volume_placement(view, name)
    if any(other.volume == name for other in active_restores(view)):
        problem = f"is being restored from another backup: wait, or run `shoal volume restore {name} --cancel`"
    elif view.find(Volume, "name", name):
        problem = "is being removed: restore it once all nodes have deleted it"
    elif placement and (placement.move_target or placement.revert_to):
        problem = "is moving to another node: restore it once the move has finished"
    elif placement and placement.primary != node_id and is_primary_available(view, placement):
        problem = f"is now on {describe_nodes(view, [placement.primary])}: run the command again, without --on"
    else:
        return
    raise Conflict(f"volume {name} {problem}", ("volume", name))


def _has_finished(view: StoreView, service: Service) -> bool:
    """Return whether the service has exited for good, like a migration. A stop and a start would run it again."""
    if service.spec.schedule or not all(task.status.state.terminal for task in view.find(Task, "service", service.id)):
        return False
    health = assess_health(view, service)
    return health.state == FAILED or 0 < health.desired <= health.done


def find_restore_blockers(view: StoreView, restore: VolumeRestore) -> list[str]:
    """Return the names of the services that have yet to stop, and of the tasks that a removed service has left on the volume."""
    names = [service.spec.name for service in _existing_services(view, restore) if is_stopping(service)]
    for task in view.find(Task, "node", restore.node_id):
        is_leftover = view.get(Service, task.service_id) is None and not is_task_stopped(view, task)
        if is_leftover and task_mounts_volume(view, task, restore.volume):
            names.append(task.name)
    return names


def finish_restore(view: StoreView, restore: VolumeRestore, error: str = "") -> list[Change]:
    """Return the changes that record the result, and start the services that no other restore holds."""
    others = [other for other in active_restores(view) if other.id != restore.id]
    resumed = {
        service.id: replace(service, resumes_after_restore=False)
        for service in _existing_services(view, restore)
        if service.resumes_after_restore and service.stopped and not service.pending_delete
        if not any(service.id in other.services for other in others)
    }

    changes: list[Change] = []
    errors = [error] if error else []
    for service in resumed.values():
        try:
            changes += _resume_service(view, service)
        except Conflict as conflict:
            changes.append(PutObject(service))
            errors.append(f"failed to start service {service.spec.name}: {conflict.message}")

    placement = find_volume_placement(view, restore.volume)
    if placement and placement.losses and not error:
        changes.append(PutObject(mark_losses_restored(placement)))

    state = RESTORE_FAILED if error else RESTORED
    finished = replace(restore, state=state, error="; ".join(errors), restarted=[*resumed], sealed_target=b"")
    return [store_restore(view, finished), *changes]


def _resume_service(view: StoreView, service: Service) -> list[Change]:
    """Start the service after its dependencies. If a user had stopped one, it ran without that, and does not wait now."""
    for dependency in service.spec.depends_on:
        target = resolve_dependency(view, service, dependency)
        if target is None or not dependency.required or is_skipped_migration(view, target):
            continue
        if target.stopped and not target.resumes_after_restore:
            return [PutObject(replace(service, stopped=False))]
    return [*start_service(view, service, random_object_id)]


def store_restore(view: StoreView, restore: VolumeRestore) -> Change:
    """Return the change that adds or updates the record, and drops the oldest finished ones."""
    cluster = next(iter(view.all(Cluster)))
    others = [other for other in cluster.volume_restores if other.id != restore.id]
    kept = drop_oldest_finished(others, MAX_FINISHED_RESTORES)
    return PutObject(replace(cluster, volume_restores=[*kept, restore]))


def _existing_services(view: StoreView, restore: VolumeRestore) -> list[Service]:
    return [service for id in restore.services if (service := view.get(Service, id))]
