"""Tests cgroup paths and statistics on fake v1 and v2 hierarchies."""

from pathlib import Path

import pytest

from worker.runtime.cgroup_stats import host_memory, read_cgroup_stats
from worker.runtime.cgroups import Cgroup, CgroupHierarchies, parse_mountinfo

HYBRID_MOUNTINFO = """25 24 0:22 / /sys/fs/cgroup ro,nosuid - tmpfs tmpfs ro,mode=755
26 25 0:23 / /sys/fs/cgroup/unified rw,nosuid - cgroup2 cgroup2 rw
27 25 0:24 / /sys/fs/cgroup/systemd rw,nosuid - cgroup cgroup rw,xattr,name=systemd
28 25 0:25 / /sys/fs/cgroup/cpu,cpuacct rw,nosuid - cgroup cgroup rw,cpu,cpuacct
29 25 0:26 / /sys/fs/cgroup/memory rw,nosuid shared:9 - cgroup cgroup rw,memory
"""
UNIFIED_MOUNTINFO = "25 24 0:22 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"


def test_hybrid_layout_is_cgroup_v1() -> None:
    hierarchies = parse_mountinfo(HYBRID_MOUNTINFO)
    assert hierarchies.version == 1
    assert hierarchies.v1["cpuacct"] == hierarchies.v1["cpu"] == Path("/sys/fs/cgroup/cpu,cpuacct")
    assert hierarchies.v2 == Path("/sys/fs/cgroup/unified")
    assert Cgroup("/shoal/x", hierarchies).controller_dir("memory") == Path("/sys/fs/cgroup/memory/shoal/x")


def test_unified_layout_is_cgroup_v2() -> None:
    hierarchies = parse_mountinfo(UNIFIED_MOUNTINFO)
    assert (hierarchies.version, hierarchies.v1) == (2, {})
    assert Cgroup("/shoal/x", hierarchies).controller_dir("memory") == Path("/sys/fs/cgroup/shoal/x")


@pytest.fixture
def v1(tmp_path: Path) -> Cgroup:
    mounts = {name: tmp_path / name for name in ("cpu", "cpuacct", "memory", "pids", "blkio", "freezer")}
    files = {
        "cpuacct/cpuacct.usage": "1500", "cpuacct/cpuacct.usage_percpu": "1000 500 \n",
        "cpuacct/cpuacct.stat": "user 3\nsystem 2\n", "cpu/cpu.stat": "nr_periods 4\nnr_throttled 1\nthrottled_time 9\n",
        "memory/memory.usage_in_bytes": "4096", "memory/memory.max_usage_in_bytes": "8192", "memory/memory.failcnt": "7",
        "memory/memory.limit_in_bytes": "9223372036854771712", "memory/memory.stat": "cache 10\ntotal_inactive_file 3\n",
        "memory/memory.oom_control": "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n",
        "pids/pids.current": "3", "pids/pids.max": "max", "pids/cgroup.procs": "11\n12\n", "pids/sub/cgroup.procs": "13\n",
        "blkio/blkio.throttle.io_service_bytes_recursive": "8:0 Read 4096\n8:0 Write 0\nTotal 4096\n",
        "freezer/freezer.state": "FREEZING\n",
    }  # fmt: skip
    return _make_cgroup(tmp_path, files, CgroupHierarchies(mounts, None))


@pytest.fixture
def v2(tmp_path: Path) -> Cgroup:
    files = {
        "cpu.stat": "usage_usec 1500\nuser_usec 1000\nsystem_usec 500\nnr_periods 4\nnr_throttled 1\nthrottled_usec 9\n",
        "memory.current": "4096", "memory.max": "1048576", "memory.stat": "anon 1\ninactive_file 3\n",
        "memory.events": "oom 1\noom_kill 1\n", "pids.current": "3", "pids.max": "100", "cgroup.procs": "11\n",
        "io.stat": "8:0 rbytes=4096 wbytes=10 rios=1 wios=2 dbytes=0 dios=0\n", "cgroup.freeze": "0\n",
    }  # fmt: skip
    return _make_cgroup(tmp_path, {f"./{name}": text for name, text in files.items()}, CgroupHierarchies({}, tmp_path))


def _make_cgroup(root: Path, files: dict[str, str], hierarchies: CgroupHierarchies) -> Cgroup:
    for name, text in files.items():
        controller, _, rest = name.partition("/")
        path = root / controller / "shoal/c" / rest
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return Cgroup("/shoal/c", hierarchies)


def test_cgroup_v1_stats(v1: Cgroup) -> None:
    stats = read_cgroup_stats(v1)
    usage = {"total_usage": 1500, "percpu_usage": [1000, 500], "usage_in_kernelmode": 20_000_000}
    assert stats["cpu_stats"]["cpu_usage"] == usage | {"usage_in_usermode": 30_000_000}
    assert stats["cpu_stats"]["throttling_data"] == {"periods": 4, "throttled_periods": 1, "throttled_time": 9}
    assert stats["cpu_stats"]["system_cpu_usage"] > 0
    assert stats["cpu_stats"]["online_cpus"] > 0
    memory = {"usage": 4096, "max_usage": 8192, "failcnt": 7, "limit": host_memory()}
    assert stats["memory_stats"] == memory | {"stats": {"cache": 10, "total_inactive_file": 3}}
    assert stats["pids_stats"] == {"current": 3}
    read = {"major": 8, "minor": 0, "op": "read", "value": 4096}
    assert stats["blkio_stats"]["io_service_bytes_recursive"][0] == read
    assert len(stats["blkio_stats"]["io_service_bytes_recursive"]) == 2


def test_cgroup_v2_stats(v2: Cgroup) -> None:
    stats = read_cgroup_stats(v2)
    usage = {"total_usage": 1_500_000, "usage_in_kernelmode": 500_000, "usage_in_usermode": 1_000_000}
    assert stats["cpu_stats"]["cpu_usage"] == usage
    assert stats["cpu_stats"]["throttling_data"]["throttled_time"] == 9000
    memory = {"usage": 4096, "failcnt": 1, "limit": 1048576}
    assert stats["memory_stats"] == memory | {"stats": {"anon": 1, "inactive_file": 3}}
    assert stats["pids_stats"] == {"current": 3, "limit": 100}
    assert [e["value"] for e in stats["blkio_stats"]["io_service_bytes_recursive"]] == [4096, 10]
    assert [e["value"] for e in stats["blkio_stats"]["io_serviced_recursive"]] == [1, 2]


def test_cgroup_v1_pids_freezer_and_oom_kills(v1: Cgroup) -> None:
    assert v1.pids() == [11, 12, 13]
    assert v1.oom_kill_count() == 2
    assert v1.is_freeze_requested()
    v1.thaw()
    assert not v1.is_freeze_requested()


def test_cgroup_v2_pids_freezer_and_oom_kills(v2: Cgroup) -> None:
    assert (v2.pids(), v2.oom_kill_count(), v2.is_freeze_requested()) == ([11], 1, False)


def test_removed_cgroup_reports_zeros(tmp_path: Path) -> None:
    removed = Cgroup("/shoal/none", CgroupHierarchies({}, tmp_path))
    assert read_cgroup_stats(removed)["memory_stats"]["usage"] == 0
    assert (removed.pids(), removed.is_freeze_requested(), removed.oom_kill_count()) == ([], False, 0)
    assert removed.try_remove()


def test_remove_deletes_child_cgroups_first(tmp_path: Path) -> None:
    (tmp_path / "shoal/c/inner/more").mkdir(parents=True)
    assert Cgroup("/shoal/c", CgroupHierarchies({}, tmp_path)).try_remove()
    assert list((tmp_path / "shoal").iterdir()) == []


@pytest.mark.parametrize("version", ["v1", "v2"])
def test_freezing(version: str, request: pytest.FixtureRequest) -> None:
    """The kernel signals a completed freeze through a different file (v2) or state (v1)."""
    group: Cgroup = request.getfixturevalue(version)
    assert not group.is_fully_frozen()
    group.freeze()
    assert group.is_freeze_requested()
    if version == "v2":
        assert not group.is_fully_frozen()
        (group.controller_dir("freezer") / "cgroup.events").write_text("populated 1\nfrozen 1\n")
    assert group.is_fully_frozen()
    file, value = group.thaw_file_and_value
    group.thaw()
    assert file.read_text() == value
    assert not group.is_freeze_requested()
