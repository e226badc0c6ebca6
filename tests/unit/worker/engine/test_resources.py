import resource
from pathlib import Path
from typing import Any

import msgspec
import pytest

from common.api.parse import convert_json_object
from common.errors import InvalidArgument, Unsupported
from common.model.container import Resources
from worker.engine.bundle.limits import oci_resources
from worker.engine.spec import resources
from worker.engine.spec.resources import validate_resource_limits
from worker.engine.spec.ulimits import oci_rlimits
from worker.runtime.cgroups import CgroupHierarchies

MB = 1 << 20


def parse_resources(raw: dict[str, Any]) -> Resources:
    return convert_json_object(raw, Resources)


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        ({"Memory": MB}, "Minimum memory limit allowed is 6MB"),
        ({"Memory": 64 * MB, "MemorySwap": 32 * MB}, "Minimum memoryswap limit"),
        ({"MemorySwap": 32 * MB}, "always set the Memory limit"),
        ({"Memory": 64 * MB, "MemoryReservation": 128 * MB}, "can not be less than memory reservation"),
        ({"MemorySwappiness": 101}, "swappiness range"),
        ({"NanoCpus": 10**9, "CpuPeriod": 1000}, "Nano CPUs and CPU Period"),
        ({"NanoCpus": 10**9, "CpuQuota": 1000}, "Nano CPUs and CPU Quota"),
        ({"NanoCpus": 10**15}, "range of CPUs"),
        ({"CpuShares": -1}, r"invalid CPU shares \(-1\): value must be a positive integer"),
        ({"CpuShares": 10**9}, "invalid CPU shares"),
        ({"CpuPeriod": 10}, "cfs period"),
        ({"CpuQuota": 10}, "cfs quota"),
        ({"CpusetCpus": "1-"}, "Invalid value"),
        ({"CpusetCpus": "100000"}, "not available"),
        ({"CpusetCpus": "0-99999999999"}, "not available"),
        ({"BlkioWeight": 5}, "blkio weight"),
        ({"BlkioDeviceReadBps": [{"Path": "/dev/null", "Rate": 1}]}, "not a block device"),
        ({"PidsLimit": -2}, "pids limit"),
        ({"Ulimits": [{"Name": "nope", "Soft": 1, "Hard": 1}]}, "invalid ulimit type"),
        ({"Ulimits": [{"Name": "nofile", "Soft": 9, "Hard": 1}]}, "soft limit must be less"),
    ],
)
def test_invalid_limits_are_rejected(raw: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        validate_resource_limits(parse_resources(raw))


@pytest.mark.parametrize(
    "raw",
    [
        {"CpuCount": 1},
        {"KernelMemory": 1},
        {"IOMaximumIOps": 1},
        {"CgroupParent": "/x"},
        {"DeviceRequests": [{"Count": 1}]},
    ],
)
def test_unsupported_resources_are_rejected(raw: dict[str, Any]) -> None:
    with pytest.raises(Unsupported):
        validate_resource_limits(parse_resources(raw))


def test_device_request_is_preserved_unchanged() -> None:
    device_request = {
        "Driver": "cdi",
        "Count": 0,
        "DeviceIDs": ["vendor.com/camera=front"],
        "Capabilities": None,
        "Options": {},
    }
    completed, _ = validate_resource_limits(parse_resources({"DeviceRequests": [device_request]}))
    assert msgspec.to_builtins(completed)["DeviceRequests"] == [device_request]


def test_ulimit_above_host_limit_is_clamped_with_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("worker.engine.spec.ulimits._can_raise_limits", lambda: False)
    host_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    completed, warnings = validate_resource_limits(
        parse_resources({"Ulimits": [{"Name": "nofile", "Soft": 100, "Hard": host_limit + 1}]})
    )
    assert oci_rlimits(completed.ulimits) == [{"type": "RLIMIT_NOFILE", "soft": 100, "hard": host_limit}]
    assert len(warnings) == 1
    assert "nofile=100" in warnings[0]


def test_containers_do_not_inherit_the_daemon_nofile_limit() -> None:
    host_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    hard_limit = 524288 if host_limit == -1 else min(host_limit, 524288)
    assert oci_rlimits([]) == [{"type": "RLIMIT_NOFILE", "soft": min(1024, hard_limit), "hard": hard_limit}]


def test_swap_allowance_defaults_to_the_memory_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resources, "_has_cgroup_file", lambda *_: True)
    assert validate_resource_limits(parse_resources({"Memory": 64 * MB}))[0].memory_swap == 128 * MB
    monkeypatch.setattr(resources, "_has_cgroup_file", lambda *files: "memory.swap.max" not in files)
    completed, warnings = validate_resource_limits(parse_resources({"Memory": 64 * MB, "MemorySwap": 64 * MB}))
    assert completed.memory_swap == -1
    assert "Memory limited without swap" in warnings[0]


def test_memory_limits_are_discarded_without_the_memory_controller(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(resources, "cgroup_hierarchies", lambda: CgroupHierarchies({}, tmp_path))
    (tmp_path / "cgroup.controllers").write_text("cpu io pids\n")
    limits = {"Memory": 64 * MB, "MemorySwap": 128 * MB, "MemoryReservation": 32 * MB, "PidsLimit": 9}
    completed, warnings = validate_resource_limits(parse_resources(limits))
    assert oci_resources(completed) == {"pids": {"limit": 9}}
    assert [warning.endswith("Limitation discarded.") for warning in warnings] == [True]
    assert validate_resource_limits(parse_resources({"PidsLimit": 9}))[1] == []


def test_resources_are_translated_to_oci_format() -> None:
    raw = {
        "Memory": 64 * MB,
        "MemorySwap": -1,
        "NanoCpus": 500_000_000,
        "CpuShares": 512,
        "PidsLimit": 9,
        "OomKillDisable": True,
    }
    assert oci_resources(parse_resources(raw)) == {
        "memory": {"limit": 64 * MB, "swap": -1, "disableOOMKiller": True},
        "cpu": {"shares": 512, "quota": 50_000, "period": 100_000},
        "pids": {"limit": 9},
    }
    assert oci_resources(parse_resources({"PidsLimit": -1})) == {}
    assert oci_resources(parse_resources({"PidsLimit": -1}), for_update=True)["pids"] == {"limit": -1}


def test_limit_unsupported_by_kernel_is_discarded_with_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resources, "_has_cgroup_file", lambda *_: False)
    completed, warnings = validate_resource_limits(parse_resources({"BlkioWeight": 100}))
    assert completed.blkio_weight == 0
    assert "does not support Block I/O weight" in warnings[0]
    with pytest.raises(InvalidArgument, match="real-time"):
        validate_resource_limits(parse_resources({"CpuRealtimeRuntime": 1000}))


def test_cgroup_v2_controller_counts_as_available_before_it_is_enabled(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(resources, "cgroup_hierarchies", lambda: CgroupHierarchies({}, tmp_path))
    (tmp_path / "system.slice").mkdir()
    (tmp_path / "system.slice/memory.max").touch()
    (tmp_path / "cgroup.controllers").write_text("cpu io memory\n")
    (tmp_path / "cgroup.subtree_control").write_text("memory\n")
    completed, warnings = validate_resource_limits(parse_resources({"BlkioWeight": 100, "Memory": 64 * MB}))
    assert (completed.blkio_weight, completed.memory_swap) == (100, -1)  # memory is enabled but lacks memory.swap.max
    assert ["swap" in warning for warning in warnings] == [True]
    with pytest.raises(InvalidArgument, match="real-time"):
        validate_resource_limits(parse_resources({"CpuRealtimeRuntime": 1000}))
