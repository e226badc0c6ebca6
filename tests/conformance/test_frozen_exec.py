"""Tests execs, commits and pauses of a container that replication, a backup or fencing has frozen, with every OCI runtime."""

import asyncio
import json
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from common.errors import Conflict, ShoalError
from tests.harness.bundles import RuntimeHarness, installed_runtimes, read_all, runtime_harness
from tests.harness.wait import eventually
from worker.api import archive
from worker.engine.lifecycle import stopping
from worker.engine.lifecycle.freezer import exec_between_freezes, freeze_containers, suspend_container
from worker.runtime.base import ExecSpec
from worker.runtime.cgroups import Cgroup


@pytest.fixture(params=installed_runtimes())
async def harness(request: pytest.FixtureRequest) -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness(request.param) as instance:
        yield instance


@pytest.fixture
async def container(harness: RuntimeHarness, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    monkeypatch.setattr("worker.engine.lifecycle.freezer.MAX_FREEZE_SECONDS", 300)
    await harness.run("c", "sleep", "1000")
    state = {"running": True, "restarting": False, "paused": False, "suspended": False, "frozen_until": 0.0}
    return SimpleNamespace(id="c", name="c", bundle=harness.bundle("c"), lock=asyncio.Lock(), **state)


def container_cgroup(harness: RuntimeHarness) -> Cgroup:
    return Cgroup(f"{harness.settings.cgroup_root}/c")


def echo_spec(container: SimpleNamespace) -> ExecSpec:
    process = json.loads((container.bundle / "config.json").read_text())["process"]
    return ExecSpec(id="e", process=process | {"args": ["echo", "hi"]})


async def test_exec_starts_after_a_brief_freeze(harness: RuntimeHarness, container: SimpleNamespace) -> None:
    refusals = []

    async def recording_exec(id: str, spec: ExecSpec):
        try:
            return await harness.runtime.exec(id, spec)
        except ShoalError as error:
            refusals.append(error)
            raise

    runtime = SimpleNamespace(exec=recording_exec)
    async with freeze_containers([container]):
        start = asyncio.create_task(exec_between_freezes(runtime, container, echo_spec(container)))
        await eventually(lambda: bool(refusals), timeout=120)

    process = await start
    output = await read_all(process.streams)
    process.streams.close()
    assert output[1] == b"hi\n"
    assert await process.wait() == 0
    assert len(refusals) == 1


async def test_exec_fails_in_a_suspended_container(harness: RuntimeHarness, container: SimpleNamespace) -> None:
    async with freeze_containers([container]):
        suspend_container(container)

    with pytest.raises(ShoalError, match="paused"):
        await exec_between_freezes(harness.runtime, container, echo_spec(container))


async def test_exec_fails_in_a_container_that_a_user_paused(
    harness: RuntimeHarness, container: SimpleNamespace
) -> None:
    await harness.runtime.pause("c")
    await eventually(container_cgroup(harness).is_fully_frozen, "the freeze has completed")  # crun does not wait for it

    with pytest.raises(ShoalError, match="paused"):
        await exec_between_freezes(harness.runtime, container, echo_spec(container))


async def test_commit_and_pause_leave_a_suspended_container_frozen(
    harness: RuntimeHarness, container: SimpleNamespace
) -> None:
    async with archive._frozen(harness.runtime, container, enabled=True):
        suspend_container(container)
    assert container_cgroup(harness).is_freeze_requested()

    async with archive._frozen(harness.runtime, container, enabled=True):
        pass
    assert container_cgroup(harness).is_freeze_requested()

    with pytest.raises(Conflict, match="until this node reaches its cluster"):
        await stopping.pause(SimpleNamespace(runtime=harness.runtime), container)
