"""Tracks canary updates. A few tasks get the new version, and the rest wait for approval or for a quiet period to pass.

This module owns `Service.canary_state`. manager/loops/updates/updater.py decides when the canary is healthy.
"""

from __future__ import annotations

from datetime import datetime

from msgspec.structs import replace

from common.model import Service, ServiceSpec, Task, UpdateStatus
from common.model.service import CanaryState
from common.reasons import Reason
from common.specs.project_mounts import project_volume_images
from manager.state.tasks.slots import desired_replicas, group_by_slot, has_job_mode, should_task_run
from manager.state.tasks.specs import is_version_outdated
from manager.store.base import StoreView

PAUSED_STATES = ("paused", "rollback_paused")
IN_PROGRESS_MESSAGE = "update in progress"


def with_canary_state(view: StoreView, before: Service, after: Service, approved_version: int | None) -> Service:
    """Return the updated service `after` with its canary state. The tasks outside a new canary keep `approved_version`."""
    if after.spec.canary is None:
        return replace(after, canary_state=None)
    if before.spec_version != after.spec_version:
        return replace(after, canary_state=_start_canary(view, before, after, approved_version))
    status = before.update_status if is_canary_active(before) else after.update_status
    return replace(after, canary_state=before.canary_state, update_status=status)


def _start_canary(view: StoreView, before: Service, after: Service, old_version: int | None) -> CanaryState | None:
    """Create the canary state, or return None if no running task needs to be replaced."""
    slots = group_by_slot(filter(should_task_run, view.find(Task, "service", before.id)))
    if (
        has_job_mode(after)
        or not slots
        or old_version is None
        or old_version == after.spec_version.index
        or not is_version_outdated(after, old_version)
    ):
        return None
    # This is checked only here, so that a later scale-down cannot approve the canary.
    if declares_one_replica(after.spec):
        return None
    unapproved = {before.spec_version.index} - {old_version}
    if before.canary_state:
        unapproved.update(before.canary_state.superseded_versions)
    live = {task.spec_version.index for tasks in slots.values() for task in tasks}
    return CanaryState(
        previous_spec_version=old_version,
        since=view.now,
        superseded_versions=sorted(unapproved & live),
        records_scaling=before.canary_state is None or before.canary_state.records_scaling,
    )


def declares_one_replica(spec: ServiceSpec) -> bool:
    """Return whether the service is meant to run a single task, so that it has none to spare for a canary.

    The current count of an autoscaled or global service does not matter: the load or a drain must not approve an update.
    """
    most_replicas = spec.autoscale.max if spec.autoscale else desired_replicas(spec.mode)
    return most_replicas == 1


def keeps_approved_slot(service: Service) -> bool:
    """Return whether one slot stays on the approved version until a user promotes the canary, even after a scale-down.

    That is impossible if the update changes the files in a project volume, because all tasks share them.
    """
    if service.canary_state is None or service.spec.canary is None or service.spec.canary.quiet_period:
        return False
    approved_files = project_volume_images(service.previous_spec.task_template if service.previous_spec else None)
    canary_files = project_volume_images(service.spec.task_template)
    return all(canary_files.get(volume, image) == image for volume, image in approved_files.items())


def awaits_approval(service: Service) -> bool:
    """Return whether the update is waiting only for a user's approval."""
    return (
        service.canary_state is not None
        and service.canary_state.approval_requested_at is not None
        and is_update_paused(service)
    )


def is_canary_active(service: Service) -> bool:
    """Return whether the canary is rolling out or holding back the other tasks. False after a failure and while there are no tasks."""
    status = service.update_status
    return (
        service.canary_state is not None
        and status is not None
        and (status.state == "updating" or awaits_approval(service))
    )


def is_canary_awaiting_promotion(service: Service) -> bool:
    """Return whether the canary is up and the other tasks are waiting for approval or for the quiet period to end."""
    status = service.update_status
    return status is not None and is_canary_active(service) and status.reason.code == Reason.AWAITS_PROMOTION


def is_update_paused(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state in PAUSED_STATES


def pause_for_canary_approval(service: Service, message: str, now: datetime) -> Service:
    """Pause the update until it is approved. Docker clients understand the paused state and display its message."""
    assert service.canary_state is not None
    assert service.update_status is not None
    status = replace(service.update_status, state="paused").with_message(message, Reason.AWAITS_PROMOTION)
    trial = replace(
        service.canary_state,
        approval_requested_at=service.canary_state.approval_requested_at if awaits_approval(service) else now,
    )
    return replace(service, canary_state=trial, update_status=status)


def resume_canary(service: Service) -> Service:
    """Return the update to the in-progress state, because the canary is incomplete or no longer healthy."""
    assert service.update_status is not None
    return replace(
        clear_approval_request(service),
        update_status=replace(
            service.update_status, state="updating", message=IN_PROGRESS_MESSAGE, recorded_reason=None
        ),
    )


def promote_canary(service: Service, now: datetime) -> Service:
    """Promote the canary, so that all other tasks are updated. Earlier canary failures no longer count."""
    status = UpdateStatus(state="updating", started_at=now, message=IN_PROGRESS_MESSAGE)
    return replace(service, canary_state=None, update_status=status)


def clear_approval_request(service: Service) -> Service:
    return (
        replace(service, canary_state=replace(service.canary_state, approval_requested_at=None))
        if service.canary_state
        else service
    )
