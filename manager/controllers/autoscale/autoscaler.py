"""Runs the autoscaler on the leader. Only scaling decisions and errors are written to the store, never the samples."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

import structlog

from common.errors import NoSpace, Unavailable, VersionConflict
from common.model import Service
from common.model.service import ScalingStatus
from manager.controllers.autoscale.tracker import AutoscaleLoadTracker, LoadReports
from manager.controllers.runner import Controller
from manager.dispatcher.remote.managers import LoadRequests
from manager.state.tasks.slots import desired_replicas
from manager.store.base import PutObject, Store

POLL_INTERVAL = 10.0  # seconds

log = structlog.get_logger()


class Autoscaler(Controller):
    """Polls nodes for task load and scales services."""

    name, retry_delays = "autoscaler", (POLL_INTERVAL, POLL_INTERVAL)

    def __init__(self, store: Store, query_loads: Callable[[LoadRequests], Awaitable[LoadReports]]) -> None:
        self._store = store
        self._query_loads = query_loads
        self._tracker = AutoscaleLoadTracker()

    async def sync(self, key: str) -> float:
        requests = self._tracker.build_requests(self._store.view())
        reports = await self._query_loads(requests) if requests else {}
        for service in self._tracker.process_reports(self._store.view(), reports, time.monotonic()):
            await self._commit(service)
        return POLL_INTERVAL

    async def _commit(self, service: Service) -> None:
        """Commit a scaling decision. After a conflict or a store failure, the next poll decides again."""
        with suppress(VersionConflict, Unavailable, NoSpace):
            await self._store.commit([PutObject(service)], leading=True)
            status, name = service.scaling or ScalingStatus(), service.spec.name
            if status.error:
                log.warning("failed to collect autoscaling metrics", service=name, reason=status.error)
            else:
                log.info(
                    "autoscaled service",
                    service=name,
                    tasks=desired_replicas(service.spec.mode),
                    reason=status.reason,
                )
