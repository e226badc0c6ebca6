"""Tests the fencing watchdog (worker/storage/fencing/guard.py) on cgroup v2, run independently of the daemon."""

import docker
import pytest

from examples.lab.hosts import Host
from tests.harness.wait import until

pytestmark = pytest.mark.slow
WATCHDOG = "worker.storage.fencing.guard"
IGNORE_SIGTERM_SCRIPT = "trap 'echo signaled' TERM; echo ready; (sleep 100000 & wait) & while :; do sleep 0.2; done"
WRITE_DEADLINE_SCRIPT = """
import os, signal, sys, time
from pathlib import Path
from worker.storage.fencing.guard import WAKE_FIFO
from worker.storage.fencing.deadline_file import DEADLINE_FILE, FencingDeadline, encode_fencing_deadlines
from worker.runtime.cgroups import Cgroup

group, pid, directory, kill_after = Cgroup(sys.argv[1]), sys.argv[2], Path(sys.argv[3]), float(sys.argv[4])
if not directory.exists():
    directory.mkdir()
    (directory / "pid").write_text(pid)
    os.mkfifo(directory / WAKE_FIFO)
paths = directory / "pid", group.controller_dir("pids"), group.thaw_file_and_value[0]
deadline = FencingDeadline(5.0, kill_after, signal.SIGTERM, *map(str, paths))
(directory / "new").write_bytes(encode_fencing_deadlines([time.clock_gettime(time.CLOCK_BOOTTIME)], [deadline]))
(directory / "new").rename(directory / DEADLINE_FILE)
os.write(os.open(directory / WAKE_FIFO, os.O_RDWR), b"1")
"""


def test_frozen_container_receives_its_stop_signal_and_is_then_killed(vm: Host, client: docker.DockerClient) -> None:
    container = client.containers.run("busybox", ["sh", "-c", IGNORE_SIGTERM_SCRIPT], detach=True)
    try:
        until(lambda: b"ready" in container.logs(), "the container is running", every=0.5)
        container.pause()
        container.reload()
        directory, pid = f"/run/guard-{container.id[:12]}", str(container.attrs["State"]["Pid"])

        def write_deadline(kill_after: float) -> None:
            arguments = [f"/docker/{container.id}", pid, directory, str(kill_after)]
            vm.run("env", "PYTHONPATH=/opt/shoal", "python3", "-c", WRITE_DEADLINE_SCRIPT, *arguments, timeout=600)

        # The kill deadline is set only after the signal has arrived, so the machine's speed does not matter.
        write_deadline(kill_after=100_000)
        start = f"PYTHONPATH=/opt/shoal python3 -S -P -m {WATCHDOG} {directory} </dev/null >{directory}/log 2>&1"
        vm.run("sh", "-c", start, timeout=600)
        until(lambda: b"signaled" in container.logs(), "the container receives SIGTERM", timeout=120, every=0.5)
        write_deadline(kill_after=5)
        assert container.wait(timeout=300)["StatusCode"] == 137
        assert container.logs().split() == [b"ready", b"signaled"]
        until(lambda: WATCHDOG not in vm.run("ps", "-ef"), "the watchdog exits", every=0.5)
        assert vm.run("cat", f"{directory}/log") == ""
        vm.run("rm", "-r", directory)
    finally:
        container.remove(force=True)
