"""Makes a scheduled job's new version its stable one, once its release has succeeded (manager/state/services/job_releases.py)."""

from __future__ import annotations

from collections.abc import Iterable

from common.compose.names import STACK_LABEL
from common.model import Service
from manager.loops.base import Requeue
from manager.state.services.job_releases import has_passed_dependencies, list_services_with_same_image
from manager.state.services.stable_version import is_unproven, without_fallback
from manager.state.tasks.slots import has_job_mode
from manager.store.base import Change, ObjectChange, PutObject, StoreView


class JobReleaseLoop:
    """The key "job:<id>" checks one job, and "stack:<name>" queues the jobs of a stack in which an update has ended."""

    name = "job-releases"
    serial = False
    kinds = (Service,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        before, after = change.before, change.after
        if isinstance(after, Service) and _awaits_release(after):
            return (f"job:{after.id}",)
        if not isinstance(before, Service) or not is_unproven(before) or has_job_mode(before):
            return ()
        if isinstance(after, Service) and is_unproven(after) and after.spec_version == before.spec_version:
            return ()
        return (f"stack:{before.spec.labels.get(STACK_LABEL, '')}",)

    def start(self, view: StoreView) -> Iterable[str]:
        return [f"job:{service.id}" for service in view.all(Service) if _awaits_release(service)]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        kind, _, id = key.partition(":")
        if kind == "stack":
            jobs = filter(_awaits_release, view.find(Service, "stack", id))
            return [Requeue(f"job:{job.id}", view.now) for job in jobs]

        job = view.get(Service, id)
        if job is None or not _awaits_release(job) or not has_passed_dependencies(view, job):
            return []
        servers = (each for each in list_services_with_same_image(view, job) if not has_job_mode(each))
        return [] if any(map(is_unproven, servers)) else [PutObject(without_fallback(job))]


def _awaits_release(service: Service) -> bool:
    return service.spec.schedule is not None and service.fallback is not None
