"""Serves `docker buildx history`: running BuildKit builds, and the most recent ones since the daemon started."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping

from common.errors import NotFound
from common.masking import mask_credentials
from worker.builder.buildkit.attributes import SENSITIVE_ATTR_PREFIXES
from worker.builder.buildkit.grpc import GrpcMethod
from worker.builder.buildkit.history_messages import (
    COMPLETE,
    DELETED,
    STARTED,
    BuildHistoryEvent,
    BuildHistoryRecord,
    BuildHistoryRequest,
    ContentInfo,
    ContentInfoRequest,
    ContentInfoResponse,
    Descriptor,
    ReadContentRequest,
    ReadContentResponse,
    UpdateBuildHistoryRequest,
)
from worker.builder.buildkit.jobs import BuildJob, BuildJobs
from worker.builder.buildkit.messages import Empty
from worker.builder.buildkit.traces import MEDIA_TYPE, encode_trace
from worker.images.config import digest_of

_CONTROL_PATH, _CONTENT_PATH = "/moby.buildkit.v1.Control/", "/containerd.services.content.v1.Content/"
_CHUNK_SIZE = 1 << 20
Headers = Mapping[str, str]


class BuildHistoryService:
    def __init__(self, jobs: BuildJobs) -> None:
        self._jobs = jobs

    def methods(self) -> dict[str, GrpcMethod]:
        return {
            f"{_CONTROL_PATH}ListenBuildHistory": GrpcMethod(BuildHistoryRequest, self._listen),
            f"{_CONTROL_PATH}UpdateBuildHistory": GrpcMethod(UpdateBuildHistoryRequest, self._update),
            f"{_CONTENT_PATH}Info": GrpcMethod(ContentInfoRequest, self._content_info),
            f"{_CONTENT_PATH}Read": GrpcMethod(ReadContentRequest, self._read_content),
        }

    async def _listen(self, _: Headers, request: BuildHistoryRequest) -> AsyncIterator[BuildHistoryEvent]:
        """Stream the current records, then each change. A slow client receives only the latest state of each build."""
        reported: dict[BuildJob, int] = {
            job: COMPLETE for job in self._jobs.list_jobs() if request.active_only and job.ended_at
        }
        while True:
            changed = self._jobs.changed
            for event in tuple(self._changes(reported, request.ref)):
                yield event
            if request.early_exit:
                return
            await changed.wait()

    def _changes(self, reported: dict[BuildJob, int], ref: str) -> Iterator[BuildHistoryEvent]:
        current = {
            job: COMPLETE if job.ended_at else STARTED for job in self._jobs.list_jobs() if ref in ("", job.request.ref)
        }
        for job in [job for job in reported if job not in current]:
            del reported[job]
            yield BuildHistoryEvent(type=DELETED, record=BuildHistoryRecord(ref=job.request.ref))
        for job, state in current.items():
            if reported.get(job) != state:
                reported[job] = state
                yield BuildHistoryEvent(type=state, record=_history_record(job))

    async def _update(self, _: Headers, request: UpdateBuildHistoryRequest) -> Empty:
        if request.delete:
            self._jobs.delete(request.ref)
        else:
            self._jobs.pin(request.ref, pinned=request.pinned)
        return Empty()

    async def _content_info(self, _: Headers, request: ContentInfoRequest) -> ContentInfoResponse:
        job, data = self._find_trace(request.digest)
        return ContentInfoResponse(
            info=ContentInfo(digest=request.digest, size=len(data), created_at=job.ended_at, updated_at=job.ended_at)
        )

    async def _read_content(self, _: Headers, request: ReadContentRequest) -> AsyncIterator[ReadContentResponse]:
        data = self._find_trace(request.digest)[1]
        end = request.offset + request.size if request.size else len(data)
        for start in range(request.offset, min(end, len(data)), _CHUNK_SIZE):
            yield ReadContentResponse(offset=start, data=data[start : min(start + _CHUNK_SIZE, end)])

    def _find_trace(self, digest: str) -> tuple[BuildJob, bytes]:
        for job in self._jobs.list_jobs():
            if job.ended_at and digest_of(data := _trace(job)) == digest:
                return job, data
        raise NotFound(f"content digest {digest}: not found")


def _history_record(job: BuildJob) -> BuildHistoryRecord:
    steps, request = job.progress.steps(), job.request
    trace = _trace(job)
    return BuildHistoryRecord(
        ref=request.ref,
        frontend=request.frontend,
        frontend_attrs=_redact_attrs(job.attrs or request.frontend_attrs),
        exporters=request.exporters,
        error=job.failure,
        created_at=job.started_at,
        completed_at=job.ended_at,
        exporter_response=job.exporter_response,
        trace=Descriptor(media_type=MEDIA_TYPE, digest=digest_of(trace), size=len(trace)) if trace else None,
        pinned=job.pinned,
        cached_steps=sum(step.cached for step in steps),
        total_steps=len(steps),
        completed_steps=sum(step.completed is not None for step in steps),
    )


def _redact_attrs(attrs: Mapping[str, str]) -> dict[str, str]:
    """Remove session keys and mask credentials, because other users can read the history."""
    return {
        name: mask_credentials(value) for name, value in attrs.items() if not name.startswith(SENSITIVE_ATTR_PREFIXES)
    }


def _trace(job: BuildJob) -> bytes:
    """Return the trace of a finished build, encoding it on first use."""
    if not job.trace and job.ended_at:
        name, error = f"build {job.request.ref}", job.failure.message if job.failure else ""
        job.trace = encode_trace(job.parent, name, job.started_at, job.ended_at, error, job.progress.steps())
    return job.trace
