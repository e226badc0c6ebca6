"""Tests the lifetime of the replication helper processes."""

import asyncio
import os
from pathlib import Path

import pytest

from common.errors import ShoalError
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.storage.replication import child_client
from worker.storage.replication.child_client import ReplicationHelperPool, VolumeScanJob


async def test_child_process_is_reaped_when_the_task_is_cancelled_during_cleanup() -> None:
    processes = []

    async def run_job() -> None:
        async with ReplicationHelperPool()._start_job({"do": "nothing"}) as process:
            processes.append(process)
            asyncio.current_task().cancel()  # delivered at the next await, which is in the cleanup

    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(run_job())
    assert processes[0].returncode is not None


@pytest.mark.needs("privileges")
async def test_process_is_reused_until_a_job_fails_or_it_is_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    helpers, data = ReplicationHelperPool(), tmp_path / "data"
    data.mkdir()
    async with background_tasks(helpers.run()):
        async with helpers.start_scanner(
            VolumeScanJob(data, tmp_path / "index", tmp_path, "new", {}, {}), print
        ) as scanner:
            await scanner.start_pass(None)
            await scanner.finish_pass()
        (first,) = helpers._idle_since
        await helpers.run_job({"do": "apply", "folder": str(data), "parts": str(tmp_path), "passes": []})
        assert [*helpers._idle_since] == [first]
        assert os.getpriority(os.PRIO_PROCESS, first.pid) == os.getpriority(os.PRIO_PROCESS, 0)
        with pytest.raises(ShoalError):
            await helpers.run_job(
                {"do": "apply", "folder": str(tmp_path / "missing"), "parts": str(tmp_path), "passes": []}
            )
        assert (helpers._idle_since, first.returncode is not None) == ({}, True)

    monkeypatch.setattr(child_client, "HELPER_IDLE_TIMEOUT", 0.01)
    async with background_tasks(helpers.run()):
        await helpers.run_job({"do": "apply", "folder": str(data), "parts": str(tmp_path), "passes": []})
        (second,) = helpers._idle_since
        await eventually(lambda: second.returncode is not None)
