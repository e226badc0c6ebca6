"""Tests the fencing watchdog (worker/storage/fencing/guard.py) on cgroup v2, run independently of the daemon."""

import docker
import pytest

from examples.lab.hosts import Host
from tests.harness.wait import until

pytestmark = pytest.mark.slow
IGNORE_SIGTERM_SCRIPT = "trap 'echo heard' TERM; echo ready; (sleep 100000 & wait) & while :; do sleep 0.2; done"
WRITE_DEADLINE_SCRIPT = """
import os, signal, sys, time  # a start of Python may take 20 seconds here
from pathlib import Path
from worker.storage.fencing.guard import WAKE_FIFO
from worker.storage.fencing.deadline_file import DEADLINE_FILE, FencingDeadline, encode_deadlines
from worker.runtime.cgroups import Cgroup

group, pid, folder = Cgroup(sys.argv[1]), sys.argv[2], Path(sys.argv[3])
folder.mkdir()
(folder / "pid").write_text(pid)
term = FencingDeadline(40.0, 60.0, signal.SIGTERM, str(folder / "pid"), str(group.controller_dir("pids")), str(group.thaw_command[0]))
(folder / DEADLINE_FILE).write_bytes(encode_deadlines([time.clock_gettime(time.CLOCK_BOOTTIME)], [term]))
os.mkfifo(folder / WAKE_FIFO)
"""


def test_frozen_container_receives_its_stop_signal_and_is_then_killed(vm: Host, client: docker.DockerClient) -> None:
    container = client.containers.run("busybox", ["sh", "-c", IGNORE_SIGTERM_SCRIPT], detach=True)
    try:
        until(lambda: b"ready" in container.logs(), "it runs", every=0.5)
        container.pause()
        container.reload()
        folder, pid = f"/run/guard-{container.id[:12]}", str(container.attrs["State"]["Pid"])
        vm.run(
            "env",
            "PYTHONPATH=/opt/shoal",
            "python3",
            "-c",
            WRITE_DEADLINE_SCRIPT,
            f"/docker/{container.id}",
            pid,
            folder,
        )
        start = f"PYTHONPATH=/opt/shoal python3 -S -P -m worker.storage.fencing.guard {folder} </dev/null >{folder}/log 2>&1"
        vm.run("sh", "-c", start)
        assert container.wait(timeout=300)["StatusCode"] == 137
        assert container.logs().split() == [b"ready", b"heard"]
        until(lambda: "worker.storage.fencing.guard" not in vm.run("ps", "-ef"), "the guard has gone", every=0.5)
        assert vm.run("cat", f"{folder}/log") == ""
        vm.run("rm", "-r", folder)
    finally:
        container.remove(force=True)
