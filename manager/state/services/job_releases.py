"""Decides how a scheduled job follows its release. A job has no update of its own that could fail, because a deploy starts no run.

1. A new version keeps the last working one as its fallback (stable_version.py).
2. The job returns to it if a dependency fails (manager/loops/services/dependencies.py), or if a service of its stack with the same
   image is rolled back (manager/loops/updates/rollback.py). Its own failed runs never roll it back.
3. The fallback ends once neither can happen anymore (manager/loops/updates/job_releases.py).
"""

from __future__ import annotations

from common.compose.names import STACK_LABEL
from common.model import Service, Stack
from common.model.stack import ROLLED_BACK
from manager.state.progress_lookup import is_marked_stable, progress_in_revision
from manager.store.base import StoreView


def has_passed_dependencies(view: StoreView, job: Service) -> bool:
    """Return whether the job's current version has been allowed to run, although each run checks its dependencies again."""
    is_unblocked = job.unblocked_generation[0] == job.spec_version.index
    return not job.spec.depends_on or is_unblocked or is_marked_stable(view, job)


def list_services_with_same_image(view: StoreView, service: Service) -> list[Service]:
    """Return the stack's other services whose image has the same name or the same digest."""
    stack = service.spec.labels.get(STACK_LABEL)
    members = view.find(Service, "stack", stack) if stack else ()
    others = (each for each in members if each.id != service.id and not each.pending_delete)
    identifiers = _image_identifiers(service)
    return [each for each in others if identifiers & _image_identifiers(each)]


def _image_identifiers(service: Service) -> set[str]:
    container = service.spec.task_template.container_spec
    return {*container.image.split("@")} if container else set()


def was_replaced_by_last_deploy(stack: Stack, job: Service) -> bool:
    """Return whether the current revision has replaced a working version of the job with the one that it still has."""
    version = job.spec_version.index
    progress = progress_in_revision(stack.current_revision, job)
    if progress is None or progress.spec_version != version or progress.stable_version in (0, version):
        return False
    earlier = progress_in_revision(stack.revisions[-2], job) if len(stack.revisions) > 1 else None
    return earlier is not None and (earlier.spec_version != version or earlier.state == ROLLED_BACK)
