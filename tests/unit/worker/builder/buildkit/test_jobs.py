"""Tests looking up builds by reference. The progress of recently finished builds remains available."""

import asyncio

import pytest

from common.errors import Conflict, NotFound, Unsupported
from worker.builder.buildkit.jobs import BuildJobs
from worker.builder.buildkit.messages import SolveRequest, TypedAttrs


async def test_progress_of_finished_build_remains_available() -> None:
    jobs = BuildJobs()
    async with jobs.start_job(SolveRequest(ref="one")) as job:
        assert await jobs.get_running("one") is job
        assert await jobs.wait_for_job("one") is job
        with pytest.raises(Conflict, match="is already running"):
            async with jobs.start_job(SolveRequest(ref="one")):
                pass
    assert await jobs.wait_for_job("one") is job
    assert [response async for response in job.progress.follow()] == []


async def test_only_recent_builds_are_retained() -> None:
    jobs = BuildJobs()
    for number in range(100):
        async with jobs.start_job(SolveRequest(ref=str(number))):
            pass
    assert len(jobs._finished) < 100
    assert (await jobs.wait_for_job("99")).request.ref == "99"


async def test_progress_stream_of_rejected_build_ends() -> None:
    """This also holds if the client subscribed before the build was submitted."""
    jobs = BuildJobs()
    early_waiter = asyncio.create_task(jobs.wait_for_job("no"))
    await asyncio.sleep(0)
    with pytest.raises(Unsupported, match="'oci'"):
        async with jobs.start_job(SolveRequest(ref="no", exporters=(TypedAttrs(type="oci"),))):
            pass
    for job in (await early_waiter, await jobs.wait_for_job("no")):
        assert [response async for response in job.progress.follow()] == []
    with pytest.raises(NotFound, match="has already finished"):
        await jobs.get_running("no")
