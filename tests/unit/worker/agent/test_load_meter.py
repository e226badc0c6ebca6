"""Tests what a node's load leaves out."""

import shutil
import subprocess
from pathlib import Path

import pytest

from common.protocol.wire import ResourceLoad
from worker.agent.status.load.meter import read_node
from worker.host import capacity

GIB = 1 << 30
ARC_STATS = f"""9 1 0x01 147 39984 4406011929 8810523101
name                            type data
c_min                           4    {GIB}
size                            4    {12 * GIB}
compressed_size                 4    {9 * GIB}
"""


@pytest.mark.parametrize(("visible", "free"), [(16, 12), (4, 1)], ids=["server", "LXC"])
def test_cache_of_zfs_is_free_memory_of_the_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, visible: int, free: int
) -> None:
    stats = tmp_path / "arcstats"
    stats.write_text(ARC_STATS)
    monkeypatch.setattr(capacity, "_ZFS_CACHE_STATS", stats)
    monkeypatch.setattr(capacity, "_list_enclosing_cgroups", lambda _: [])
    monkeypatch.setattr(capacity, "host_memory", lambda: 16 * GIB)
    monkeypatch.setattr(capacity, "read_meminfo", lambda: {"MemTotal": visible * GIB, "MemAvailable": GIB})

    assert capacity.read_free_memory("shoal") == free * GIB


def test_cpu_time_of_a_backup_is_expendable(tmp_path: Path) -> None:
    restic = tmp_path / "restic"
    restic.symlink_to(shutil.which("bash") or "")
    script = "for ((i = 0; i < 100000; i++)); do :; done; echo; read"
    with subprocess.Popen([restic, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        (backup,) = read_node("no-containers", {}, ResourceLoad(0.0)).workloads.values()

    assert backup.workload.is_expendable
    assert backup.cpu > 0
