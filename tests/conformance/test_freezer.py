"""Tests freezes that race with an execve, a stop or fencing, on real cgroups."""

import asyncio
import itertools
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from common.errors import Unavailable
from examples.lab.cgroups import LabCgroup
from tests.harness.wait import eventually, until
from worker.engine.lifecycle import freezer
from worker.engine.lifecycle.freezer import Suspension, freeze_containers, release_hold, suspend_container
from worker.runtime.cgroups import Cgroup

# An execve waits for the other threads to exit. On cgroup v1, a few percent of all freezes catch them first.
EXEC_LOOP = """
import _thread, os, sys, time
for _ in range(30):
    _thread.start_new_thread(time.sleep, (1000,))
os.execv(sys.executable, sys.orig_argv)
"""
FREEZE_COUNT = 200


@pytest.fixture
def script() -> str:
    return EXEC_LOOP


@pytest.fixture
def group(script: str) -> Iterator[LabCgroup]:
    """Yield a cgroup in which Python runs the script."""
    group = LabCgroup(f"shoal-freezer-{os.urandom(6).hex()}")
    group.create()
    with subprocess.Popen(group.wrap_command(sys.executable, "-ISc", script, leaf=False)) as process:
        try:
            until(group.pids, "the process has joined the cgroup")
            yield group
            assert process.poll() is None
        finally:
            process.kill()
            group.thaw()
            until(group.cgroup.try_remove, "the cgroup is removed")


@pytest.fixture
def container(group: LabCgroup, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", 120)
    monkeypatch.setattr(freezer, "_cgroup_of", lambda _: group.cgroup)
    return SimpleNamespace(id="c", name="c", bundle=tmp_path, frozen_until=0.0, suspended=False, paused=False)


async def freeze_briefly(container: SimpleNamespace) -> None:
    async with freeze_containers([container]):
        pass


async def test_container_freezes_during_an_execve(group: LabCgroup, container: SimpleNamespace) -> None:
    for _ in range(FREEZE_COUNT):
        async with freeze_containers([container]):
            assert group.cgroup.is_fully_frozen()

    assert not group.cgroup.is_freeze_requested()


async def test_lab_host_freezes_during_an_execve(group: LabCgroup) -> None:
    for _ in range(FREEZE_COUNT):
        group.freeze()
        assert group.is_frozen()

        group.thaw()
        await asyncio.sleep(0.001)  # the next freeze must find the process at another point


async def test_stop_during_a_slow_freeze_leaves_the_container_thawed(
    group: LabCgroup, container: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as slow_freeze:
        slow_freeze.setattr(Cgroup, "is_fully_frozen", lambda _: False)
        snapshot = asyncio.create_task(freeze_briefly(container))
        await eventually(group.cgroup.is_freeze_requested, "the freeze has started")

    release_hold(container)  # as before a stop signal

    with pytest.raises(Unavailable, match="stopped while being paused"):
        await snapshot
    assert not group.cgroup.is_freeze_requested()


async def count_thaws_in_slow_freeze(container: SimpleNamespace) -> int:
    """Return how often the container is thawed before a freeze of 200 polls completes."""
    polls = itertools.count()
    with patch.object(Cgroup, "is_fully_frozen", lambda _: next(polls) > 200), patch.object(Cgroup, "thaw") as thaw:
        async with freeze_containers([container]):
            return thaw.call_count


@pytest.mark.parametrize("script", ["import signal; signal.pause()"])
async def test_slow_freeze_without_a_deadlock_is_not_interrupted(container: SimpleNamespace) -> None:
    assert await count_thaws_in_slow_freeze(container) == 0


async def test_deadlock_does_not_thaw_a_suspended_container(
    container: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("worker.runtime.cgroups._has_pending_sigkill", lambda _: True)
    suspend_container(container, Suspension())

    assert await count_thaws_in_slow_freeze(container) == 0


@pytest.mark.parametrize("is_suspended", [True, False])
async def test_watchdog_thaws_a_container_unless_it_is_suspended(
    group: LabCgroup, container: SimpleNamespace, monkeypatch: pytest.MonkeyPatch, is_suspended: bool
) -> None:
    finished = container.bundle / "finished"
    monkeypatch.setattr(freezer, "_WATCHDOG_SCRIPT", f"{freezer._WATCHDOG_SCRIPT}; touch {finished}")
    monkeypatch.setattr(freezer, "MAX_FREEZE_SECONDS", 0.01)
    group.freeze()
    if is_suspended:
        suspend_container(container, Suspension())

    async with freezer._thaw_watchdog([container]):
        await eventually(finished.exists, "the watchdog has finished")

    assert group.cgroup.is_freeze_requested() == is_suspended
