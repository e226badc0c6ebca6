"""The endpoint with which a remote `shoal watch` records that it is about to change a task's files.

The next deploy then replaces the service's tasks (manager/stacks/services/services.py), and nodes restore their mounts
(worker/engine/synced_mounts.py).
"""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.errors import Conflict
from common.model import Service, Task
from common.responses.services import SyncRecordedJson
from manager.api.base import Endpoints
from manager.state.lookup import require_object
from manager.store.base import Change, PutObject, StoreView

PATH = "/shoal/v1/cluster/services/{id}/synced"


class SyncedFilesApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self.record_sync)]

    async def record_sync(self, request: web.Request) -> web.Response:
        task_id = request.query.get("task", "")

        def build(view: StoreView) -> tuple[Sequence[Change], SyncRecordedJson]:
            service = require_object(view, Service, request.match_info["id"])
            task = view.get(Task, task_id)
            if task is None or task.service_id != service.id:
                raise Conflict(f"service {service.spec.name} has no task {task_id!r}: it may have been replaced")

            version = task.spec_version.index
            response: SyncRecordedJson = {"Version": version, "RestoresMounts": True}  # clients of 0.8.0 read it
            if version in service.synced_versions:
                return (), response

            in_use = (service.spec_version.index, *service.past_templates)
            kept = [other for other in service.synced_versions if other in in_use]
            return (PutObject(replace(service, synced_versions=[*kept, version])),), response

        return http.json_response(await self._context.transact(build))
