"""Endpoint that runs a job on demand, independently of its schedule. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from common.api import http
from common.errors import Conflict, InvalidArgument
from common.model import Service, Spec
from common.responses.services import JobRunJson
from manager.api.base import Endpoints
from manager.state.lookup import require_object
from manager.state.tasks.runs import run_blocked_reason
from manager.state.tasks.slots import has_job_mode
from manager.store.base import Change, PutObject, StoreView
from manager.validation.admission import admit_job_run


class RunJobRequest(Spec, frozen=True, kw_only=True):
    """A request to run a job. `args` overrides the job's arguments unless it is None."""

    args: list[str] | None = None


class JobRunsApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post("/shoal/v1/cluster/services/{id}/run", self.run)]

    async def run(self, request: web.Request) -> web.Response:
        """Start a run and return its number without waiting for it."""
        body = await http.read_json(request, RunJobRequest)

        def build(view: StoreView) -> tuple[Sequence[Change], int]:
            service = require_object(view, Service, request.match_info["id"])
            _check_runnable(service)
            after = admit_job_run(view, service, body.args)
            assert after.job_status is not None
            return [PutObject(after)], after.job_status.job_iteration.index

        response: JobRunJson = {"Run": await self._context.transact(build)}
        return http.json_response(response, 201)


def _check_runnable(service: Service) -> None:
    name, subject = service.spec.name, ("service", service.spec.name)
    if not has_job_mode(service):
        raise InvalidArgument(f"service {name} is not a job: only jobs can be run", subject)
    if service.stopped:
        raise Conflict(f"service {name} is stopped: start it first", subject)
    if reason := run_blocked_reason(service):
        raise Conflict(f"job {name} cannot run now: it is {reason}", subject)
