"""Keeps an error in one job's schedule, or in the cleanup of one object, from stopping the manager and all its other work."""

from __future__ import annotations

from datetime import timedelta

import structlog

from common.aio.duties import duty_ledger
from common.aio.supervise import describe_failure
from common.model.duty import Duty
from manager.loops.base import ControlLoop, Requeue
from manager.loops.images.blob_replication import BlobGarbageCollector
from manager.loops.images.manifest_gc import ManifestGarbageCollector
from manager.loops.previews import PreviewRemovalLoop
from manager.loops.services.one_offs import OneOffGarbageCollector
from manager.loops.services.schedules import CronLoop
from manager.loops.stacks.stack_gc import StackGarbageCollector
from manager.loops.tasks.orphans import OrphanedTaskLoop
from manager.loops.tasks.reaper import TaskReaper
from manager.store.base import Change, StoreView

RETRY_DELAY = timedelta(seconds=30)
# The `reconcile` of these loops changes no cache, so an exception leaves nothing inconsistent.
_DUTIES_BY_LOOP = {
    CronLoop.name: Duty.SCHEDULE,
    OrphanedTaskLoop.name: Duty.CLUSTER_MAINTENANCE,
    TaskReaper.name: Duty.CLUSTER_MAINTENANCE,
    OneOffGarbageCollector.name: Duty.CLUSTER_MAINTENANCE,
    StackGarbageCollector.name: Duty.CLUSTER_MAINTENANCE,
    PreviewRemovalLoop.name: Duty.CLUSTER_MAINTENANCE,
    ManifestGarbageCollector.name: Duty.CLUSTER_MAINTENANCE,
    BlobGarbageCollector.name: Duty.CLUSTER_MAINTENANCE,
}

log = structlog.get_logger()


def supervise_if_duty(loop: ControlLoop) -> ControlLoop:
    duty = _DUTIES_BY_LOOP.get(loop.name)
    return SupervisedLoop(loop, duty) if duty else loop


class SupervisedLoop:
    """Wraps a loop, records the outcome for each key and retries after an error."""

    def __init__(self, loop: ControlLoop, duty: Duty) -> None:
        self._loop = loop
        self._duty = duty
        self._subject_prefix = "" if duty is Duty.SCHEDULE else f"{loop.name} "  # a schedule's subject is its service
        self.name = loop.name
        self.serial = loop.serial
        self.kinds = loop.kinds
        self.keys = loop.keys
        self.start = loop.start

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        subject = self._subject_prefix + key
        try:
            results = self._loop.reconcile(view, key)
        except Exception as error:  # noqa: BLE001 (one key must not stop the others)
            log.warning("control loop failed, retrying", loop=self.name, key=key, reason=describe_failure(error))
            duty_ledger().record_failure(self._duty, subject, error)
            return [Requeue(key, view.now + RETRY_DELAY)]

        if any(isinstance(result, Requeue) and result.key == key for result in results):
            duty_ledger().record_success(self._duty, subject)
        else:
            duty_ledger().forget(self._duty, subject)  # no further work is planned
        return results
