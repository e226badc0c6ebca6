"""Converts the revisions that version 0.2.0 and earlier wrote, which have no progress per service.

A manager of those versions also drops the progress whenever it changes a revision, so this applies during a rolling upgrade too.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.service_names import cluster_service_name
from common.model import EPOCH, Revision, Service, Stack
from common.model.stack import DEPLOYING, FAILED, ServiceProgress
from manager.state.stacks.progress import with_progress, with_rollback
from manager.store.base import StoreView


def convert_legacy_stack(view: StoreView, stack: Stack) -> Stack:
    """Return `stack` with progress in its current revision."""
    current = stack.current_revision
    if current.progress or not current.number:
        return stack

    progress = {}
    for key in current.project.get("services", {}):
        name = cluster_service_name(stack.spec.name, key)
        service = next(iter(view.find(Service, "name", name)), None)
        if service:
            progress[key] = _infer_progress(current, service)
        elif error := _recorded_error(current, name):  # removing the failed service must not make the revision succeed
            progress[key] = ServiceProgress(service_id="", state=FAILED, error=error)
    earlier = map(_without_unknown_result, stack.revisions[:-1])
    return replace(stack, revisions=[*earlier, with_progress(stack, current, progress)])


def _infer_progress(revision: Revision, service: Service) -> ServiceProgress:
    """Return the service's record. A failure has no `spec_version`, because the service may run another one by now."""
    stable_version = service.fallback.spec_version if service.fallback else 0
    progress = ServiceProgress(service_id=service.id, stable_version=stable_version)

    update = service.update_status
    if update and update.state.startswith("rollback") and (update.started_at or EPOCH) >= revision.at:
        return with_rollback(service, progress)
    if error := _recorded_error(revision, service.spec.name):
        return replace(progress, state=FAILED, error=error)
    return replace(progress, spec_version=service.spec_version.index)


def _recorded_error(revision: Revision, service_name: str) -> str:
    """Return the service's error if it failed the revision, or else ""."""
    name, _, error = revision.error.partition(": ")
    return error if revision.status == FAILED and name == service_name else ""


def _without_unknown_result(revision: Revision) -> Revision:
    """Clear the status of a revision that was replaced by a manager from before 0.2.0, which recorded no results."""
    return replace(revision, status="") if revision.status == DEPLOYING and not revision.progress else revision
