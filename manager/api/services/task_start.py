"""Replaces an ended task of a `shoal up` service when a user starts its container (worker/api/containers/task_start.py)."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.compose.runtime_policy import runtime_policy
from common.errors import Conflict
from common.ids import random_object_id
from common.model import Service, Task, TaskState
from common.one_off import ONE_OFF_LABEL
from common.protocol import task_start
from common.protocol.task_start import TaskStartProgress
from manager.api.base import Endpoints
from manager.auth.ca.authorizer import check_node_identity, is_manager_request
from manager.stacks.services.rerun import resume_held_container, start_service
from manager.state.lookup import require_object
from manager.state.services.health import assess_health
from manager.state.tasks.held_containers import is_container_held
from manager.state.tasks.slots import has_job_mode, should_task_run, slot_order
from manager.store.base import Change, StoreView
from manager.store.indices import base_slot_key


class TaskStartApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(task_start.PATH, self.start)]

    async def start(self, request: web.Request) -> web.Response:
        """Start the task's slot. A worker may only end a hold, and only in a slot that has run on it."""

        def build(view: StoreView) -> tuple[Sequence[Change], TaskStartProgress]:
            service = require_object(view, Service, request.match_info["id"])
            task = view.get(Task, request.match_info["task"])
            if task is None or task.service_id != service.id or not _starts_with_container(service):
                raise _finished_error(service)
            check_node_identity(request, task.node_id)

            slot_tasks = view.find(Task, "slot", base_slot_key(task))
            newest = max(slot_tasks, key=slot_order)
            if has_job_mode(service) and newest.status.state is TaskState.COMPLETE and not service.stopped:
                raise _finished_error(service)
            if should_task_run(newest) and not service.stopped:  # if it is `task`, its exit has yet to be processed
                return (), _describe_progress(view, service, "" if newest.id == task.id else newest.node_id)
            if is_container_held(view, newest):
                check_node_identity(request, newest.node_id)
                return resume_held_container(view, service, newest, random_object_id), TaskStartProgress()
            if not is_manager_request(request, view):
                raise _finished_error(service)
            return start_service(view, service, random_object_id), TaskStartProgress()

        return http.json_response(await self._context.transact(build))


def _starts_with_container(service: Service) -> bool:
    if service.pending_delete or service.spec.schedule or ONE_OFF_LABEL in service.spec.labels:
        return False
    return runtime_policy(service.spec.labels).restarts_as_container


def _finished_error(service: Service) -> Conflict:
    return Conflict(
        f"its task has finished; if it is not replaced automatically, run `shoal start {service.spec.name}` on a manager"
    )


def _describe_progress(view: StoreView, service: Service, node_id: str) -> TaskStartProgress:
    health = assess_health(view, service)
    is_blocked = health.dependency_stopped or health.dependency_failed
    return TaskStartProgress(node_id=node_id, reason=health.reason, is_blocked=is_blocked)
