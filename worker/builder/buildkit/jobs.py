"""Tracks the builds that clients have started. The Control and LLBBridge services share this state."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path

from common.aio.rendezvous import OFFER_TIMEOUT
from common.errors import Conflict, NotFound, ShoalError
from worker.builder.buildkit.exports import BuildExport, parse_exporters
from worker.builder.buildkit.grpc import INTERNAL, UNKNOWN, GrpcStatusError
from worker.builder.buildkit.messages import RpcStatus, SolveRequest, TypedAttrs
from worker.builder.buildkit.progress import BuildStatusBuffer
from worker.builder.buildkit.traces import ParentTraceSpan, parse_traceparent

_MAX_FINISHED_JOBS = 50
_CANCELED = 1  # gRPC status code


class BuildJob:
    """One build. `frontend_result` completes when the client's frontend finishes.

    `attrs` are the frontend attributes, `exporter_response` is the build's result, and `parent` is the client's trace span.
    """

    def __init__(self, request: SolveRequest, parent: ParentTraceSpan) -> None:
        self.request = request
        self.parent = parent
        self.attrs: dict[str, str] = {}
        self.exporter_response: dict[str, str] = {}
        self.started_at = datetime.now(UTC)
        self.ended_at: datetime | None = None
        self.failure: RpcStatus | None = None
        self.pinned = False
        self.trace = b""  # encoded on first request
        self.exports: tuple[BuildExport, ...] = ()
        self.progress = BuildStatusBuffer()
        self.frontend_result: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.images: set[str] = set()  # ids of the images built for this job
        self.fetched_dirs: dict[str, Path] = {}  # directories of fetched files, by ref
        self.resources = AsyncExitStack()  # closed when the job ends

    @property
    def tags(self) -> tuple[str, ...]:
        """The tags that the image gets on this node."""
        return tuple(tag for export in self.exports if export.kind == "moby" for tag in export.tags)


def _exporters(request: SolveRequest) -> tuple[TypedAttrs, ...]:
    if request.exporters or not request.exporter:
        return request.exporters
    return (TypedAttrs(type=request.exporter, attrs=request.exporter_attrs),)


class BuildJobs:
    """Holds jobs by client-chosen ref. `changed` is set and replaced whenever a job starts, ends or is deleted."""

    def __init__(self) -> None:
        self._running: dict[str, BuildJob] = {}
        self._finished: dict[str, BuildJob] = {}
        self.changed = asyncio.Event()

    def list_jobs(self) -> list[BuildJob]:
        """Return the jobs, oldest first, without the internal ones that clients use to probe capabilities."""
        return [job for job in (*self._finished.values(), *self._running.values()) if not job.request.internal]

    def delete(self, ref: str) -> None:
        """Delete a finished job. Raises NotFound if it is running or unknown."""
        if self._finished.pop(ref, None) is None:
            raise NotFound(f"cannot delete build {ref}: it is still running or does not exist")
        self._notify()

    def pin(self, ref: str, *, pinned: bool) -> None:
        """Pin or unpin a job. A pinned job is never evicted from the history. Raises NotFound."""
        if (job := self._find(ref)) is None:
            raise NotFound(f"no such build: {ref}")
        job.pinned = pinned

    def _notify(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()

    @asynccontextmanager
    async def start_job(self, request: SolveRequest, traceparent: str = "") -> AsyncIterator[BuildJob]:
        """Register a job during the block. Even a rejected job gets an empty status stream, because clients wait for it to end."""
        if request.ref in self._running:
            raise Conflict(f"build {request.ref} is already running")
        job = BuildJob(request, parse_traceparent(traceparent, request.ref))
        self._running[request.ref] = job
        self._notify()
        try:
            job.exports = parse_exporters(_exporters(request))
            async with job.resources:
                yield job
        except BaseException as error:
            job.failure = _error_status(error)
            raise
        finally:
            job.progress.close()
            if not job.frontend_result.cancel() and not job.frontend_result.cancelled():
                job.frontend_result.exception()  # mark as retrieved, in case nothing awaited it
            self._record_finished(self._running.pop(request.ref))

    def _record_finished(self, job: BuildJob) -> None:
        job.ended_at = datetime.now(UTC)
        self._finished.pop(job.request.ref, None)
        self._finished[job.request.ref] = job
        evictable = [
            ref
            for ref, other in self._finished.items()
            if not other.pinned and other.request.internal is job.request.internal
        ]
        for ref in evictable[:-_MAX_FINISHED_JOBS]:
            del self._finished[ref]
        self._notify()

    async def get_running(self, ref: str) -> BuildJob:
        """Return a running job, waiting briefly for it to start. Raises NotFound."""
        job = await self.wait_for_job(ref)
        if self._running.get(ref) is not job:
            raise NotFound(f"build {ref} has already finished")
        return job

    async def wait_for_job(self, ref: str) -> BuildJob:
        """Return a running or finished job, waiting briefly for it to start. A short build may have ended already."""
        try:
            async with asyncio.timeout(OFFER_TIMEOUT):
                while (job := self._find(ref)) is None:
                    await self.changed.wait()
                return job
        except TimeoutError:
            raise NotFound(f"no such build: {ref}") from None

    def _find(self, ref: str) -> BuildJob | None:
        return self._running.get(ref) or self._finished.get(ref)


def _error_status(error: BaseException) -> RpcStatus:
    match error:
        case asyncio.CancelledError():
            return RpcStatus(code=_CANCELED, message="context canceled")
        case GrpcStatusError(code=code, message=message):
            return RpcStatus(code=code, message=message)
        case ShoalError(message=message):
            return RpcStatus(code=UNKNOWN, message=message)
    return RpcStatus(code=INTERNAL, message=f"internal error: {type(error).__name__}")
