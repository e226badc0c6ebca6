"""Implements BuildKit's Control service: starts builds, streams their status and describes the worker."""

from __future__ import annotations

import platform
from collections.abc import AsyncIterator, Mapping

from common.errors import Unsupported
from common.version import VERSION
from worker.builder.buildkit.bridge import LLBBridgeService
from worker.builder.buildkit.exports import check_cache_exports
from worker.builder.buildkit.grpc import GrpcMethod
from worker.builder.buildkit.jobs import BuildJobs
from worker.builder.buildkit.llb import LLB_UNSUPPORTED
from worker.builder.buildkit.messages import (
    Empty,
    InfoResponse,
    ListWorkersResponse,
    Platform,
    SolveRequest,
    SolveResponse,
    StatusRequest,
    StatusResponse,
    Version,
    Worker,
)
from worker.builder.buildkit.outputs import BuildResultExporter

_SERVICE_PATH = "/moby.buildkit.v1.Control/"
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
Headers = Mapping[str, str]


def describe_buildkit_worker(name: str) -> Worker:
    """Describe this node as the only BuildKit worker."""
    machine = platform.machine()
    return Worker(
        id=name,
        labels={"org.mobyproject.buildkit.worker.hostname": name, "org.mobyproject.buildkit.worker.executor": "shoal"},
        platforms=(Platform(architecture=_ARCHITECTURES.get(machine, machine), os="linux"),),
        buildkit_version=_VERSION,
    )


_VERSION = Version(package="shoal", version=f"v{VERSION}")


class BuildKitControlService:
    def __init__(self, jobs: BuildJobs, bridge: LLBBridgeService, outputs: BuildResultExporter, worker: Worker) -> None:
        self._jobs = jobs
        self._bridge = bridge
        self._outputs = outputs
        self._worker = worker

    def methods(self) -> dict[str, GrpcMethod]:
        return {
            f"{_SERVICE_PATH}Info": GrpcMethod(Empty, self._info),
            f"{_SERVICE_PATH}ListWorkers": GrpcMethod(Empty, self._list_workers),
            f"{_SERVICE_PATH}Solve": GrpcMethod(SolveRequest, self._solve),
            f"{_SERVICE_PATH}Status": GrpcMethod(StatusRequest, self._status),
        }

    async def _info(self, _: Headers, __: Empty) -> InfoResponse:
        return InfoResponse(buildkit_version=_VERSION)

    async def _list_workers(self, _: Headers, __: Empty) -> ListWorkersResponse:
        return ListWorkersResponse(record=(self._worker,))

    async def _solve(self, headers: Headers, request: SolveRequest) -> SolveResponse:
        """Run the requested frontend, or wait for the client to run its own frontend. Then export the result."""
        async with self._jobs.start_job(request, headers.get("traceparent", "")) as job:
            if request.definition is not None and request.definition.operations:
                raise Unsupported(LLB_UNSUPPORTED)
            check_cache_exports(request.cache.exports)
            if request.frontend:
                image = await self._bridge.build(job, request.frontend, request.frontend_attrs, request.cache.imports)
            else:  # an empty definition has no result
                image = await job.frontend_result if request.definition is None else ""
            job.exporter_response = await self._outputs.export_result(job, image)
            return SolveResponse(exporter_response=job.exporter_response)

    async def _status(self, _: Headers, request: StatusRequest) -> AsyncIterator[StatusResponse]:
        job = await self._jobs.wait_for_job(request.ref)
        if job.ended_at and job.progress.is_drained:  # a repeated request gets a replay
            yield job.progress.replay()
        async for response in job.progress.follow():
            yield response
