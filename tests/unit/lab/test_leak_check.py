"""The leak checks find a cgroup in every layout."""

from pathlib import Path

import pytest

from tests.harness import machine
from worker.runtime.cgroups import CgroupHierarchies


@pytest.mark.parametrize("version", [1, 2])
def test_cgroup_is_found(version: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    layouts = {1: CgroupHierarchies({"memory": tmp_path}, None), 2: CgroupHierarchies({}, tmp_path)}
    monkeypatch.setattr(machine, "cgroup_hierarchies", lambda: layouts[version])
    (tmp_path / "leaked").mkdir()

    assert machine.cgroup_directories("/leaked") == [tmp_path / "leaked"]
    assert machine.cgroup_directories("/removed") == []


def test_check_fails_without_a_hierarchy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "cgroup_hierarchies", lambda: CgroupHierarchies({}, None))

    with pytest.raises(AssertionError, match="no cgroup hierarchy"):
        machine.cgroup_directories("/leaked")
