"""Tests execs, commits and pauses of a container that replication, a backup or fencing has frozen, with every OCI runtime."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from common.errors import Conflict, ShoalError
from tests.harness.bundles import RUNTIMES, RuntimeHarness, read_all, runtime_harness
from tests.harness.wait import eventually
from worker.engine.lifecycle import stopping
from worker.engine.lifecycle.freezer import (
    Suspension,
    exec_between_freezes,
    freeze_containers,
    freeze_for_commit,
    pause_container,
    suspend_container,
    unpause_container,
)
from worker.runtime.base import ExecSpec
from worker.runtime.cgroups import Cgroup


@pytest.fixture(params=RUNTIMES)
async def harness(request: pytest.FixtureRequest) -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness(request.param) as instance:
        yield instance


@pytest.fixture
async def container(harness: RuntimeHarness, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    monkeypatch.setattr("worker.engine.lifecycle.freezer.MAX_FREEZE_SECONDS", 300)
    await harness.run("c", "sleep", "1000")
    state = {"running": True, "restarting": False, "paused": False, "suspended": False, "frozen_until": 0.0}
    container = SimpleNamespace(id="c", name="c", bundle=harness.bundle("c"), lock=asyncio.Lock(), **state)
    container.set_state = lambda status: setattr(container, "paused", status == "paused")
    return container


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
        suspend_container(container, Suspension())

    with pytest.raises(ShoalError, match="paused"):
        await exec_between_freezes(harness.runtime, container, echo_spec(container))


async def test_exec_fails_in_a_container_that_a_user_paused(
    harness: RuntimeHarness, container: SimpleNamespace
) -> None:
    await pause_container(container)
    assert container_cgroup(harness).is_fully_frozen()
    with pytest.raises(ShoalError, match="paused"):
        await exec_between_freezes(harness.runtime, container, echo_spec(container))

    unpause_container(container)
    process = await exec_between_freezes(harness.runtime, container, echo_spec(container))
    assert (await read_all(process.streams))[1] == b"hi\n"
    process.streams.close()
    assert await process.wait() == 0


async def test_exit_fails_a_pause_but_not_a_commit(harness: RuntimeHarness, container: SimpleNamespace) -> None:
    async with freeze_for_commit(container):
        await harness.runtime.kill("c", signal.SIGKILL)
        await harness.runtime.wait("c")

    async with freeze_for_commit(container):
        pass
    with pytest.raises(Conflict, match="not running"):
        await pause_container(container)


async def test_commit_and_pause_leave_a_suspended_container_frozen(
    harness: RuntimeHarness, container: SimpleNamespace
) -> None:
    async with freeze_for_commit(container):
        suspend_container(container, Suspension())
    assert container_cgroup(harness).is_freeze_requested()

    async with freeze_for_commit(container):
        pass
    assert container_cgroup(harness).is_freeze_requested()

    with pytest.raises(Conflict, match="until this node reaches its cluster"):
        await stopping.pause(SimpleNamespace(runtime=harness.runtime), container)
