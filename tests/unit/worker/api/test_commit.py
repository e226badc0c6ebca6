"""Tests pausing a container during a commit."""

import asyncio
from types import SimpleNamespace
from typing import Any

from common.errors import Conflict
from worker.api.archive import _frozen


async def test_commit_succeeds_if_container_exits_while_paused() -> None:
    steps: list[str] = []

    async def pause(id: str) -> None:
        steps.append("pause")

    async def resume(id: str) -> None:
        steps.append("resume")
        raise Conflict(f"OCI runtime resume failed: the container `{id}` is not running")

    runtime: Any = SimpleNamespace(pause=pause, resume=resume)
    container: Any = SimpleNamespace(id="a", running=True, paused=False, suspended=False, lock=asyncio.Lock())
    async with _frozen(runtime, container, enabled=True):
        steps.append("commit")
    assert steps == ["pause", "commit", "resume"]
