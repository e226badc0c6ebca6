"""Tests what a node reads from real cgroups for the topic `load`."""

from tempfile import TemporaryDirectory

from common.protocol.wire import ResourceLoad
from common.settings import DaemonSettings
from tests.harness.daemon import Daemon
from tests.harness.wait import until
from worker.agent.status.load.meter import read_node
from worker.agent.status.load.summary import Workload

MIB = 1 << 20


def test_shared_memory_counts_and_active_page_cache_does_not(shoald: Daemon) -> None:
    fill = "dd if=/dev/zero of=/dev/shm/data bs=1M count=16; dd if=/dev/zero of=/disk/file bs=1M count=64"
    script = f"{fill}; cat /disk/file /disk/file >/dev/null; echo filled; exec sleep 1000"
    with TemporaryDirectory(dir="/var/tmp") as disk:  # the daemon's own directory may be on tmpfs
        id = shoald.launch("cache", "sh", "-c", script, Binds=[f"{disk}:/disk"])
        try:
            until(lambda: "filled" in shoald.docker("logs", id), "the container has filled its memory")
            cgroup_root = DaemonSettings(root=shoald.root, state=shoald.state).cgroup_root
            reading = read_node(cgroup_root, {id: Workload("container cache")}, ResourceLoad(0.0))
        finally:
            shoald.remove_containers("cache")

    assert 16 * MIB <= reading.workloads[id].memory < 24 * MIB
    assert 0 < reading.workloads[id].cpu < reading.cpu_busy < reading.cpu_total
    assert reading.workloads[id].memory < reading.memory_used < reading.memory_total
