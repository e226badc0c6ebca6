"""Endpoint that approves an update after its canary phase. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.errors import Conflict, VersionConflict
from common.model import Service
from common.text.update_failure import summarize_update_failure
from manager.api.base import Endpoints
from manager.state.lookup import require_object
from manager.state.tasks.canary import awaits_approval, is_update_paused, promote_canary
from manager.store.base import Change, PutObject, StoreView


class CanaryApprovalApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post("/shoal/v1/cluster/services/{id}/approve", self.approve)]

    async def approve(self, request: web.Request) -> web.Response:
        """Approve the pending update. If `version` is given, reject the request when the spec has changed since that version."""
        version = http.query_int(request, "version")

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            service = require_object(view, Service, request.match_info["id"])
            if version is not None and not service.respecified_at < version <= service.version.index:
                raise VersionConflict("update out of sequence", ("service", service.id))
            _check_approvable(service)
            return [PutObject(promote_canary(service, view.now))], None

        await self._context.transact(build)
        return http.empty_response()


def _check_approvable(service: Service) -> None:
    """Raise Conflict if there is no canary or it has failed. A canary that is still starting can be approved."""
    name, status = service.spec.name, service.update_status
    if service.canary_state is None:
        raise Conflict(f"service {name} has no update awaiting approval", ("service", service.id))
    if status and is_update_paused(service) and not awaits_approval(service):
        hint = f"update the service again or run `shoal service rollback {name}`"
        raise Conflict(f"update of service {name} failed: {summarize_update_failure(status.message)}: {hint}")
