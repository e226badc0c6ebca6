"""Tests concurrency limits for reading users' compose files on a node."""

import asyncio
from pathlib import Path

import pytest

from common.auth import caller
from common.auth.caller import Caller
from worker.api.projects import compose_file


async def test_compose_file_reads_are_serialized_per_user(monkeypatch: pytest.MonkeyPatch) -> None:
    readers: list[str] = []
    peak = dict.fromkeys(("anna", "bert"), 0)
    barrier = asyncio.Barrier(2)

    async def read(*_: object, **__: object) -> dict[str, object]:
        name = caller.current_caller().name
        readers.append(name)
        peak[name] = max(peak[name], readers.count(name))
        await barrier.wait()  # different users must not block each other
        readers.remove(name)
        return {}

    async def read_as_user(name: str) -> None:
        caller.set_caller(Caller(name, "deploy", ("shop",)))
        await compose_file.load_compose_file(Path("/nowhere"), "compose.yaml", "shop")

    monkeypatch.setattr(compose_file, "_load_in_child", read)
    async with asyncio.timeout(30):
        await asyncio.gather(*(read_as_user(name) for name in [*peak] * 5))
    assert peak == {"anna": 1, "bert": 1}
