"""Looks up what a stack's revisions have recorded about a service. manager/state/stacks/progress.py writes those records."""

from __future__ import annotations

from common.compose.names import STACK_LABEL
from common.compose.service_names import compose_service_key
from common.model import Revision, Service, Stack
from common.model.stack import COMPLETED, REACHED_STATES, ROLLED_BACK, SKIPPED, SUCCEEDED, ServiceProgress
from manager.state.tasks.specs import is_version_outdated
from manager.store.base import StoreView


def find_service_stack(view: StoreView, service: Service) -> Stack | None:
    name = service.spec.labels.get(STACK_LABEL)
    return next(iter(view.find(Stack, "name", name)), None) if name else None


def progress_in_revision(revision: Revision, service: Service) -> ServiceProgress | None:
    progress = revision.progress.get(compose_service_key(service.spec.name, service.spec.labels))
    return progress if progress and progress.service_id == service.id else None


def current_progress(view: StoreView, service: Service) -> ServiceProgress | None:
    stack = find_service_stack(view, service)
    return progress_in_revision(stack.current_revision, service) if stack else None


def is_marked_stable(view: StoreView, service: Service) -> bool:
    """Return whether the service's current version has worked for its monitor period, whatever its state now."""
    progress = current_progress(view, service)
    return progress is not None and progress.stable_version == service.spec_version.index


def is_migration(progress: ServiceProgress) -> bool:
    return progress.has_completed or progress.state in (COMPLETED, SKIPPED)


def is_skipped_migration(view: StoreView, service: Service) -> bool:
    """Return whether a rollback or another deploy has stored the service's definition without running it."""
    progress = current_progress(view, service) if service.stopped else None
    return progress is not None and progress.state == SKIPPED


def is_stopped_after_completion(view: StoreView, service: Service) -> bool:
    """Return whether the service's current version had run to completion when it was stopped."""
    progress = current_progress(view, service) if service.stopped else None
    return progress is not None and progress.state == COMPLETED and progress.spec_version == service.spec_version.index


def find_running_revision(stack: Stack, service: Service) -> Revision:
    """Return the revision whose definition of the service is in effect. It is an earlier one if the service was rolled back."""
    latest = progress_in_revision(stack.current_revision, service)
    version = service.spec_version.index
    if latest is None or _describes_version(latest, version):
        return stack.current_revision

    key = compose_service_key(service.spec.name, service.spec.labels)
    for revision in reversed(stack.revisions[:-1]):
        if progress := progress_in_revision(revision, service):
            is_match = _describes_version(progress, version)
            is_match |= (
                progress.state in REACHED_STATES and progress.stable_version == version
            )  # after a forced restart
        elif key in revision.progress:
            is_match = False  # an earlier service with the same name
        else:  # version 0.2.0 recorded no progress
            is_defined = key in revision.project.get("services", {})
            is_match = is_defined and latest.state == ROLLED_BACK and revision.status == SUCCEEDED
        if is_match:
            return revision
    if latest.state == ROLLED_BACK:  # a direct update or a stored value has changed the restored version
        return _find_last_reached_revision(stack, service)
    return stack.current_revision


def find_version_revision(stack: Stack, service: Service, version: int) -> Revision:
    """Return the revision of the tasks with this spec version, which an unfinished update may not have replaced yet."""
    if version == service.spec_version.index or not is_version_outdated(service, version):
        return find_running_revision(stack, service)
    for revision in reversed(stack.revisions):
        progress = progress_in_revision(revision, service)
        if progress and _describes_version(progress, version):
            return revision
    return _find_last_reached_revision(stack, service)


def _describes_version(progress: ServiceProgress, version: int) -> bool:
    """Return whether the record is of this version. Before 0.9.0, updates reused the numbers of rolled back ones."""
    return progress.spec_version == version and progress.state != ROLLED_BACK


def _find_last_reached_revision(stack: Stack, service: Service) -> Revision:
    for revision in reversed(stack.revisions):
        progress = progress_in_revision(revision, service)
        if progress and (progress.state in REACHED_STATES or progress.was_ready):
            return revision
    return stack.current_revision
