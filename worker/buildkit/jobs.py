"""Builds that clients have begun: what Control and LLBBridge know of one in common."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path

from common.errors import Conflict, NotFound, ShoalError
from common.rendezvous import OFFER_TIMEOUT
from worker.buildkit.exports import Export, parse_exporters
from worker.buildkit.grpc import INTERNAL, UNKNOWN, GrpcStatusError
from worker.buildkit.messages import RpcStatus, SolveRequest, Typed
from worker.buildkit.progress import StatusBuffer
from worker.buildkit.traces import ParentSpan, parse_traceparent

_MAX_FINISHED_JOBS = 50  # builds that have ended
_CANCELED = 1  # gRPC's code


class BuildJob:
    """One build. `returned` is set when the client's frontend has come to its end.

    `attrs`: what was asked of the frontend; `answer`: what the client was told of the result; `parent`: its span of a trace.
    """

    def __init__(self, request: SolveRequest, parent: ParentSpan) -> None:
        self.request = request
        self.parent = parent
        self.attrs: dict[str, str] = {}
        self.exporter_response: dict[str, str] = {}
        self.started_at = datetime.now(UTC)
        self.ended_at: datetime | None = None
        self.failure: RpcStatus | None = None
        self.pinned = False
        self.trace = b""  # made when somebody asks for it
        self.exports: tuple[Export, ...] = ()
        self.progress = StatusBuffer()
        self.frontend_result: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.images: set[str] = set()  # what was built for it
        self.fetched_dirs: dict[str, Path] = {}  # folders of files that were fetched for it, by reference
        self.resources = AsyncExitStack()  # what goes with it

    @property
    def tags(self) -> tuple[str, ...]:
        """The names that the image gets here."""
        return tuple(tag for export in self.exports if export.kind == "moby" for tag in export.tags)


def _exporters(request: SolveRequest) -> tuple[Typed, ...]:
    if request.exporters or not request.exporter:
        return request.exporters
    return (Typed(type=request.exporter, attrs=request.exporter_attrs),)


class BuildJobs:
    """By the references that clients choose. `news` is set, and replaced, when one begins, ends or is forgotten."""

    def __init__(self) -> None:
        self._running: dict[str, BuildJob] = {}
        self._finished: dict[str, BuildJob] = {}
        self.changed = asyncio.Event()

    def list_jobs(self) -> list[BuildJob]:
        """The oldest first, without the internal ones, by which clients find out what they may ask for."""
        return [job for job in (*self._finished.values(), *self._running.values()) if not job.request.internal]

    def delete(self, ref: str) -> None:
        """Raises NotFound for a build that goes on or is not known."""
        if self._finished.pop(ref, None) is None:
            raise NotFound(f"no build {ref} has ended")
        self._notify()

    def pin(self, ref: str, *, pinned: bool) -> None:
        """A pinned one is not forgotten for a newer one. Raises NotFound."""
        if (job := self._find(ref)) is None:
            raise NotFound(f"no such build: {ref}")
        job.pinned = pinned

    def _notify(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()

    @asynccontextmanager
    async def start_job(self, request: SolveRequest, traced: str = "") -> AsyncIterator[BuildJob]:
        """A job for the length of the block. One that is refused has a story too, an empty one: clients wait for its end.
        `traced`: the client's header `traceparent`."""
        if request.ref in self._running:
            raise Conflict(f"the build {request.ref} runs already")
        job = BuildJob(request, parse_traceparent(traced, request.ref))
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
                job.frontend_result.exception()  # it may have come too late for anybody to hear of it
            self._record_finished(self._running.pop(request.ref))

    def _record_finished(self, job: BuildJob) -> None:
        job.ended_at = datetime.now(UTC)
        self._finished.pop(job.request.ref, None)
        self._finished[job.request.ref] = job
        alike = [
            ref
            for ref, one in self._finished.items()
            if not one.pinned and one.request.internal is job.request.internal
        ]
        for ref in alike[:-_MAX_FINISHED_JOBS]:
            del self._finished[ref]
        self._notify()

    async def get_running(self, ref: str) -> BuildJob:
        """One that goes on; it may come a moment later. Raises NotFound."""
        job = await self.wait_for_job(ref)
        if self._running.get(ref) is not job:
            raise NotFound(f"the build {ref} has ended")
        return job

    async def wait_for_job(self, ref: str) -> BuildJob:
        """The same for whoever wants to hear of it only: a short one may have ended before."""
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
