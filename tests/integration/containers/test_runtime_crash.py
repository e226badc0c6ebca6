"""Kills the daemon at random points in a container's lifecycle and checks that the next daemon recovers the state and leaks nothing."""

import asyncio
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.harness import warm
from tests.harness.bundles import RuntimeHarness, runtime_harness
from tests.harness.machine import cgroup_directories
from worker.runtime.base import ExitStatus
from worker.runtime.conmon import ConmonRuntime

SEED = int(os.environ.get("SEED", "0")) or random.SystemRandom().randrange(1 << 30)
TRIES = int(os.environ.get("TRIES", "20"))
REPO = Path(__file__).resolve().parents[3]


@pytest.fixture
async def harness() -> AsyncIterator[RuntimeHarness]:
    async with runtime_harness() as testbed:
        yield testbed


def processes_mentioning(directory: Path) -> list[str]:
    """Return the command lines of all processes that mention `directory`."""
    processes = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            text = path.read_bytes().replace(b"\0", b" ").decode(errors="replace")
        except OSError:
            continue
        if str(directory) in text:
            processes.append(text)
    return processes


def run_child_and_kill(harness: RuntimeHarness, delay: float) -> None:
    """Run a child process that drives the runtime, and kill it after `delay` seconds."""
    argv = [sys.executable, "-m", "tests.harness.runtime_child", str(harness.directory), harness.settings.runtime]
    with warm.Popen(argv, cwd=REPO, stdout=subprocess.PIPE) as victim:
        assert victim.stdout is not None
        victim.stdout.readline()
        time.sleep(delay)  # the test varies the time of the kill
        victim.send_signal(signal.SIGKILL)


async def recover_and_delete(harness: RuntimeHarness) -> None:
    """Recover and delete the container, as a restarted daemon would."""
    runtime = ConmonRuntime(harness.settings)
    await runtime.start_up()
    async with asyncio.timeout(20):
        state = await runtime.recover("c", harness.bundle("c"))
        if isinstance(state, int):
            await runtime.kill("c", signal.SIGKILL)
            assert (await runtime.wait("c")).code == 137
        elif isinstance(state, ExitStatus):
            assert state.code == 137
        await runtime.delete("c", force=True)
    await runtime.close()


@pytest.mark.slow
async def test_daemon_killed_at_any_point_leaks_nothing(harness: RuntimeHarness) -> None:
    print(f"seed {SEED}")  # noqa: T201 - to repeat a failure
    rng = random.Random(SEED)
    bundle = harness.bundle("c")
    bundle.mkdir(parents=True)
    (bundle / "config.json").write_text(json.dumps(harness.config("c", ["sleep", "1000"])))
    for _ in range(TRIES):
        await asyncio.to_thread(run_child_and_kill, harness, rng.random() * 0.15)
        await recover_and_delete(harness)
        assert list(harness.runtime.oci.root.iterdir()) == []
        assert not cgroup_directories(harness.settings.cgroup_root)
        remaining = {path.name for path in bundle.iterdir() if not path.name.startswith("log")}
        assert remaining <= {"config.json", "exit", "persist", "execs"}
        deadline = time.monotonic() + 10
        while processes := processes_mentioning(harness.directory):
            assert time.monotonic() < deadline, processes
            await asyncio.sleep(0.01)


async def test_recovery_discards_partially_written_launch_file(harness: RuntimeHarness) -> None:
    bundle = harness.bundle("c")
    bundle.mkdir(parents=True)
    (bundle / "launch.new").write_text('{"id": "c')
    await recover_and_delete(harness)
    assert list(bundle.iterdir()) == []
