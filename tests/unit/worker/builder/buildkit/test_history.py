"""Tests the build history API that `docker buildx history` uses."""

import asyncio
import json
from contextlib import aclosing
from datetime import UTC, datetime

import pytest

from common.errors import NotFound, Unsupported
from worker.builder.base import BuildPlanned, BuildStep, StepCached, StepCompleted, StepOutput, StepStarted
from worker.builder.buildkit.history import BuildHistoryService
from worker.builder.buildkit.history_messages import (
    COMPLETE,
    DELETED,
    STARTED,
    BuildHistoryEvent,
    BuildHistoryRequest,
    ContentInfoRequest,
    ReadContentRequest,
    UpdateBuildHistoryRequest,
)
from worker.builder.buildkit.jobs import BuildJobs
from worker.builder.buildkit.messages import SolveRequest
from worker.builder.buildkit.steps import make_build_step, track_build_step
from worker.builder.buildkit.traces import ParentTraceSpan, parse_traceparent

TRACEPARENT = f"00-{'ab' * 16}-{'cd' * 8}-01"


@pytest.fixture
def jobs() -> BuildJobs:
    return BuildJobs()


async def build(jobs: BuildJobs, ref: str, *, fails: bool = False) -> None:
    async with jobs.start_job(SolveRequest(ref=ref), TRACEPARENT) as job:
        job.attrs = {"filename": "Dockerfile"}
        steps = [BuildStep(id=f"sha256:{n}", text=f"RUN {n}", stage_total=2, stage_number=n) for n in (1, 2)]
        job.progress(BuildPlanned(tuple(steps)))
        for step in steps[: 1 if fails else 2]:
            job.progress(StepStarted(step, datetime.now(UTC)))
            job.progress(StepOutput(step, 1, b"said\n"))
            job.progress(StepCompleted(step, datetime.now(UTC)))
        job.progress(StepCached(steps[0]))
        if fails:
            raise Unsupported("unsupported instruction")


async def history_events(jobs: BuildJobs, **request: object) -> list[BuildHistoryEvent]:
    events = BuildHistoryService(jobs)._listen({}, BuildHistoryRequest(early_exit=True, **request))  # type: ignore[arg-type]
    return [event async for event in events]


async def test_record_has_attributes_step_counts_and_error(jobs: BuildJobs) -> None:
    await build(jobs, "one")
    with pytest.raises(Unsupported):
        await build(jobs, "two", fails=True)
    succeeded, failed = (event.record for event in await history_events(jobs))
    assert succeeded is not None
    assert failed is not None
    assert (succeeded.ref, succeeded.frontend_attrs, succeeded.error) == ("one", {"filename": "Dockerfile"}, None)
    assert (succeeded.total_steps, succeeded.completed_steps, succeeded.cached_steps) == (2, 2, 1)
    assert (failed.completed_steps, failed.error and failed.error.message) == (1, "unsupported instruction")
    assert succeeded.created_at < succeeded.completed_at  # type: ignore[operator]
    assert [event.record and event.record.ref for event in await history_events(jobs, ref="two")] == ["two"]
    assert await history_events(jobs, active_only=True) == []
    async with jobs.start_job(SolveRequest(ref="probe", internal=True)):
        assert len(await history_events(jobs)) == 2


async def test_record_hides_client_credentials_and_session_ids(jobs: BuildJobs) -> None:
    attrs = {"context": "https://me:secret@git.example/x.git", "local-sessionid:context": "abc", "target": "app"}
    async with (
        jobs.start_job(SolveRequest(ref="one", frontend_attrs=attrs)) as job,
        track_build_step(job.progress, make_build_step(f"load {attrs['context']}")),
    ):
        pass
    (event,) = await history_events(jobs)
    assert event.record is not None
    assert event.record.frontend_attrs == {"context": "https://***@git.example/x.git", "target": "app"}
    assert [step.name for step in job.progress.steps()] == ["load https://***@git.example/x.git"]


async def test_listener_receives_started_complete_and_deleted_events(jobs: BuildJobs) -> None:
    await build(jobs, "before")
    async with aclosing(BuildHistoryService(jobs)._listen({}, BuildHistoryRequest(active_only=True))) as events:  # type: ignore[type-var]
        next_event = asyncio.ensure_future(anext(events))
        await asyncio.sleep(0)
        async with jobs.start_job(SolveRequest(ref="now")):
            event = await next_event
            assert (event.type, event.record.ref, event.record.trace) == (STARTED, "now", None)
        event = await anext(events)
        assert (event.type, event.record.ref) == (COMPLETE, "now")
        await BuildHistoryService(jobs)._update({}, UpdateBuildHistoryRequest(ref="before", delete=True))
        event = await anext(events)
        assert (event.type, event.record.ref) == (DELETED, "before")


async def test_a_pinned_build_outlives_newer_ones(jobs: BuildJobs) -> None:
    history = BuildHistoryService(jobs)
    await build(jobs, "kept")
    await history._update({}, UpdateBuildHistoryRequest(ref="kept", pinned=True))
    for number in range(60):
        await build(jobs, str(number))
    refs = [event.record.ref for event in await history_events(jobs) if event.record]
    assert refs[:2] == ["kept", "10"]
    for request in (UpdateBuildHistoryRequest(ref="0", delete=True), UpdateBuildHistoryRequest(ref="0", pinned=True)):
        with pytest.raises(NotFound):
            await history._update({}, request)


async def test_build_trace_continues_client_trace(jobs: BuildJobs) -> None:
    history = BuildHistoryService(jobs)
    await build(jobs, "one")
    (event,) = await history_events(jobs)
    assert event.record is not None
    assert event.record.trace is not None
    digest, size = event.record.trace.digest, event.record.trace.size
    info = (await history._content_info({}, ContentInfoRequest(digest=digest))).info
    assert info is not None
    assert info.size == size
    data = b"".join([chunk.data async for chunk in history._read_content({}, ReadContentRequest(digest=digest))])
    assert len(data) == size
    assert [
        chunk.data async for chunk in history._read_content({}, ReadContentRequest(digest=digest, offset=2, size=3))
    ] == [data[2:5]]
    root_span, *steps = map(json.loads, data.splitlines())
    assert {span["SpanContext"]["TraceID"] for span in (root_span, *steps)} == {"ab" * 16}
    assert root_span["Parent"]["SpanID"] == "cd" * 8
    assert [(step["Name"], step["Parent"]) for step in steps] == [
        (name, root_span["SpanContext"]) for name in ("[1/2] RUN 1", "[2/2] RUN 2")
    ]
    with pytest.raises(NotFound):
        await history._content_info({}, ContentInfoRequest(digest="sha256:0"))


def test_trace_id_is_generated_if_traceparent_is_missing_or_invalid() -> None:
    for header in ("", "00-x-y-01", f"00-{'zz' * 16}-{'cd' * 8}-01"):
        parent = parse_traceparent(header, "ref")
        assert (len(parent.trace), parent.span) == (32, "0" * 16)
    assert parse_traceparent(TRACEPARENT, "ref") == ParentTraceSpan("ab" * 16, "cd" * 8)


async def test_progress_of_finished_build_can_be_replayed(jobs: BuildJobs) -> None:
    await build(jobs, "one")
    (job,) = jobs.list_jobs()
    assert not job.progress.is_drained
    first = [response async for response in job.progress.follow()]
    assert job.progress.is_drained
    assert job.progress.replay() == first[0]
