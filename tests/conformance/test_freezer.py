"""Tests freezes that race with an execve or a stop, on real cgroups."""

import asyncio
import itertools
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.errors import Unavailable
from examples.lab.cgroups import LabCgroup
from tests.harness.wait import eventually, until
from worker.engine.lifecycle import freezer
from worker.engine.lifecycle.freezer import freeze_containers, suspend_container, thaw_container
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
def group() -> Iterator[LabCgroup]:
    """Yield a cgroup with a multithreaded process that keeps executing itself."""
    group = LabCgroup(f"shoal-freezer-{os.urandom(6).hex()}")
    group.create()
    with subprocess.Popen(group.wrap_command(sys.executable, "-ISc", EXEC_LOOP, leaf=False)) as process:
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
    return SimpleNamespace(id="c", name="c", bundle=tmp_path, frozen_until=0.0, suspended=False)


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

    thaw_container(container)  # as before a stop signal

    with pytest.raises(Unavailable, match="stopped while being paused"):
        await snapshot
    assert not group.cgroup.is_freeze_requested()


async def test_slow_freeze_never_thaws_a_suspended_container(
    container: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    polls = itertools.count()
    thaw = Mock()
    suspend_container(container)
    with monkeypatch.context() as slow_freeze:
        slow_freeze.setattr(Cgroup, "is_fully_frozen", lambda _: next(polls) > 200)
        slow_freeze.setattr(Cgroup, "thaw", thaw)
        await freeze_briefly(container)

    assert not thaw.called
