"""Tests concurrency limits for reading users' compose files on a node."""

import asyncio
from pathlib import Path

import pytest

from common.auth import caller
from common.auth.caller import Caller
from common.model import Deployment
from worker.api.projects import compose_file


async def test_compose_file_reads_are_serialized_per_user(monkeypatch: pytest.MonkeyPatch) -> None:
    reading: list[str] = []
    most = dict.fromkeys(("anna", "bert"), 0)
    both = asyncio.Barrier(2)

    async def read(*_: object) -> Deployment:
        name = caller.current().name
        reading.append(name)
        most[name] = max(most[name], reading.count(name))
        await both.wait()  # different users must not block each other
        reading.remove(name)
        return Deployment()

    async def read_as_user(name: str) -> None:
        caller.set_caller(Caller(name, "deploy", ("shop",)))
        await compose_file.load_compose_file(Path("/nowhere"), "compose.yaml", "shop")

    monkeypatch.setattr(compose_file, "_load_in_child", read)
    async with asyncio.timeout(30):
        await asyncio.gather(*(read_as_user(name) for name in [*most] * 5))
    assert most == {"anna": 1, "bert": 1}
