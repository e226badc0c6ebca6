import asyncio

import pytest

from worker.storage.replication import child_client


async def test_child_process_is_reaped_when_the_task_is_cancelled_during_cleanup() -> None:
    processes = []

    async def run_job() -> None:
        async with child_client._spawn_child({"do": "nothing"}) as process:
            processes.append(process)
            asyncio.current_task().cancel()  # delivered at the next await, which is in the cleanup

    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(run_job())
    assert processes[0].returncode is not None
