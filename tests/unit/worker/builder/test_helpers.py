"""Tests the idle helper process that is kept for the next build."""

import asyncio

from worker.builder.file_workers import WarmHelper


async def test_idle_helper_is_terminated_on_shutdown() -> None:
    process = await asyncio.create_subprocess_exec("sleep", "1000")
    spare = WarmHelper()
    assert spare.offer(process)
    await spare.aclose()
    assert process.returncode is not None
    assert spare.acquire() is None
    await spare.aclose()
