"""Tests the idle helper process that is kept for the next build."""

import asyncio

from worker.builder.file_workers import WarmHelperProcess


async def test_idle_helper_is_terminated_on_shutdown() -> None:
    process = await asyncio.create_subprocess_exec("sleep", "1000")
    warm_helper = WarmHelperProcess()
    assert warm_helper.try_keep_for_reuse(process)
    await warm_helper.aclose()
    assert process.returncode is not None
    assert warm_helper.acquire() is None
    await warm_helper.aclose()
