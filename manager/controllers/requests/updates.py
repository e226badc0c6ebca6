"""Polls the nodes for the responses of each task while a `shoal up` service with a route is updated.

The counts stay in the leader's memory. Only a suspicion is stored, so a healthy update writes nothing and never waits for a poll. A
new leader counts from zero, and a node that reports nothing adds nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime

from msgspec.structs import replace

from common.errors import VersionConflict
from common.model import Service, Task, TaskState
from common.model.web import TLS_PASSTHROUGH, UpdateSuspicion
from common.protocol.wire import LoadReport, LoadRequest
from common.web.service_routes import explicit_web_routes
from manager.controllers.requests.comparison import UpdateResponses, add_poll, judge_responses, start_counting
from manager.controllers.requests.controller import MAX_NODES_PER_SECOND
from manager.controllers.runner import ONLY_KEY, Controller
from manager.dispatcher.request_counts import QueryLoads
from manager.state.lookup import proxy_node_ids
from manager.state.services.dependencies import is_replacing_tasks
from manager.state.services.policy import service_policy
from manager.state.services.stable_version import has_current_version
from manager.state.tasks.canary import awaits_approval, is_canary_awaiting_promotion
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import is_rolling_back
from manager.store.base import ObjectChange, PutObject, Store, StoreView

POLL_INTERVAL = 0.5  # seconds; several polls fit into a trial
CANARY_POLL_INTERVAL = 5.0  # seconds, while only canaries wait, which can take days

UpdateId = tuple[int, datetime | None]  # the spec version, and when its update started


class UpdateResponseController(Controller):
    """Writes `Service.update_suspicion`."""

    name = "update responses"
    kinds = (Service,)

    def __init__(self, store: Store, query_loads: QueryLoads) -> None:
        self._store = store
        self._query_loads = query_loads
        self._service_ids: set[str] = set()
        self._counts: dict[str, tuple[UpdateId, UpdateResponses]] = {}  # by service ID

    def start(self, view: StoreView) -> Iterable[str]:
        self._service_ids = {service.id for service in view.all(Service) if _needs_sync(service)}
        return (ONLY_KEY,)

    def keys(self, change: ObjectChange) -> Iterable[str]:
        """Poll immediately when an update starts, while only its old tasks have responded."""
        service = change.after
        if not isinstance(service, Service) or not _needs_sync(service):
            return ()
        self._service_ids.add(service.id)
        return (ONLY_KEY,) if self._find_counts(service) is None else ()

    async def sync(self, key: str) -> float | None:
        view = self._store.view()
        services = [each for id in self._service_ids if (each := view.get(Service, id)) and _needs_sync(each)]
        self._service_ids = {service.id for service in services}
        compared = [service for service in services if _is_compared(service)]
        self._counts = {each.id: self._counts[each.id] for each in compared if each.id in self._counts}
        if not services:
            return None

        node_ids = proxy_node_ids(view) if compared else []
        if compared:
            request = LoadRequest(updating_services=sorted(service.id for service in compared))
            reports = await self._query_loads(dict.fromkeys(node_ids, request))
            for service in compared:
                self._count(service, reports)
        for service in services:
            await self._store_suspicion(service.id)

        interval = CANARY_POLL_INTERVAL if all(map(is_canary_awaiting_promotion, services)) else POLL_INTERVAL
        return max(interval, len(node_ids) / MAX_NODES_PER_SECOND)

    def _find_counts(self, service: Service) -> UpdateResponses | None:
        update_id, counts = self._counts.get(service.id, (None, None))
        return counts if update_id == _identify_update(service) else None

    def _count(self, service: Service, reports: Mapping[str, LoadReport]) -> None:
        responses = [report.responses[service.id] for report in reports.values() if service.id in report.responses]
        serving = [task for task in self._store.view().find(Task, "service", service.id) if _is_serving(task)]
        new_ids = {task.id for task in serving if has_current_version(service, task)}
        old_ids = {task.id for task in serving} - new_ids

        before = self._find_counts(service) or start_counting(responses)
        self._counts[service.id] = _identify_update(service), add_poll(before, responses, old_ids, new_ids)

    async def _store_suspicion(self, service_id: str) -> None:
        """Store a change of the verdict. Other counts alone cause no write."""
        service = self._store.view().get(Service, service_id)
        if service is None:
            return

        suspicion = self._judge(service)
        stored = service.update_suspicion
        if suspicion and stored:
            stored = replace(stored, description=suspicion.description)
        if suspicion != stored:
            with suppress(VersionConflict):  # the next poll decides again
                await self._store.commit([PutObject(replace(service, update_suspicion=suspicion))], leading=True)

    def _judge(self, service: Service) -> UpdateSuspicion | None:
        counts = self._find_counts(service) if _is_compared(service) else None
        suspicion = judge_responses(counts) if counts else None
        if suspicion is None:
            return None

        spec_version, started_at = _identify_update(service)
        return UpdateSuspicion(
            spec_version=spec_version,
            update_started_at=started_at,
            is_conclusive=suspicion.is_conclusive,
            description=suspicion.description,
        )


def _needs_sync(service: Service) -> bool:
    return service.update_suspicion is not None or _is_compared(service)


def _is_compared(service: Service) -> bool:
    """Return whether the service is in an update that its responses can fail. A rollback has no better version to return to."""
    if not (is_replacing_tasks(service) or awaits_approval(service)) or is_rolling_back(service) or service.stopped:
        return False
    policy = service_policy(service)
    if not policy.tracks_stable_version or policy.update.failure_action == "continue":
        return False
    return any(route.tls != TLS_PASSTHROUGH for route in explicit_web_routes(service.spec))


def _identify_update(service: Service) -> UpdateId:
    return service.spec_version.index, service.update_status.started_at if service.update_status else None


def _is_serving(task: Task) -> bool:
    return should_task_run(task) and task.status.state is TaskState.RUNNING and task.status.healthy
