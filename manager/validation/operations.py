"""Rejects requests that would interfere with an operation that the managers have not finished yet."""

from __future__ import annotations

from collections.abc import Sequence

from common.compose.names import STACK_LABEL
from common.errors import Conflict
from common.model import Service, Stack, Volume, VolumePlacement
from common.model.compose_import import STARTING
from common.model.volume_restore import VolumeRestore
from manager.state.stacks.compose_imports import active_imports, find_import
from manager.state.volumes.volume_restores import active_restores, is_held_by_restore
from manager.store.base import Change, PutObject, StoreView


def check_operations_undisturbed(view: StoreView, changes: Sequence[Change]) -> None:
    """Raise Conflict if the changes start a service that is being removed, use a volume that is being restored, or touch an import."""
    if changes and active_imports(view):
        _check_imports_undisturbed(view, changes)
    restores = active_restores(view) if changes else []
    for subject in (change.object for change in changes if isinstance(change, PutObject)):
        if isinstance(subject, Service) and not subject.stopped:
            _check_not_being_removed(view.get(Service, subject.id))
        for restore in restores:
            if _disturbs_restore(subject, restore):
                name = restore.volume
                raise Conflict(
                    f"volume {name} is being restored: try again afterward, or run `shoal volume restore {name} --cancel`",
                    ("volume", name),
                )


def check_not_being_imported(view: StoreView, stack: str) -> None:
    record = find_import(view, stack)
    if record and record.is_active and record.state != STARTING:
        raise Conflict(
            f"stack {stack} is being imported from Docker Compose: try again afterward. An admin can follow the import "
            "with `shoal up --import`, and cancel it there with Ctrl-C",
            ("stack", stack),
        )


def _check_imports_undisturbed(view: StoreView, changes: Sequence[Change]) -> None:
    stacks = {volume: record.stack for record in active_imports(view) for volume in record.new_volumes}
    for subject in (change.object for change in changes):
        match subject:
            case Service():
                check_not_being_imported(view, subject.spec.labels.get(STACK_LABEL, ""))
                if stored := view.get(Service, subject.id):
                    check_not_being_imported(view, stored.spec.labels.get(STACK_LABEL, ""))
            case Stack():
                check_not_being_imported(view, subject.spec.name)
            case Volume() | VolumePlacement():
                check_not_being_imported(view, stacks.get(subject.spec.name, ""))


def _disturbs_restore(subject: object, restore: VolumeRestore) -> bool:
    match subject:
        case Service():
            return not subject.stopped and not subject.pending_delete and is_held_by_restore(subject, restore)
        case Volume():  # a removal
            return subject.spec.name == restore.volume
        case VolumePlacement():
            return subject.spec.name == restore.volume and bool(subject.move_target or subject.revert_to)
    return False


def _check_not_being_removed(service: Service | None) -> None:
    if service and service.pending_delete and service.stopped:
        raise Conflict(
            f"service {service.spec.name} is still being removed: deploy it again once it has stopped",
            ("service", service.id),
        )
