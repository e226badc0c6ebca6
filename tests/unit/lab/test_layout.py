"""Tests the host names, addresses and directories of a lab."""

from pathlib import Path

import pytest

from examples.lab.layout import Blueprint, Folder, LabError


def test_hosts() -> None:
    hosts = Blueprint(managers=3, workers=2).hosts()
    assert [(host.name, host.number, host.ip, host.ip6) for host in hosts] == [
        ("manager1", 1, "10.77.0.11", "fd77::11"),
        ("manager2", 2, "10.77.0.12", "fd77::12"),
        ("manager3", 3, "10.77.0.13", "fd77::13"),
        ("worker1", 4, "10.77.0.101", "fd77::101"),
        ("worker2", 5, "10.77.0.102", "fd77::102"),
    ]
    max_hosts = Blueprint(managers=80, workers=80).hosts()
    assert len({host.ip for host in max_hosts}) == len({host.mac for host in max_hosts}) == 160
    with pytest.raises(LabError, match="invalid number of managers 81"):
        Blueprint(managers=81).hosts()


def test_each_lab_directory_has_its_own_cgroup() -> None:
    first, second = Folder.named("a", Path("/x")), Folder.named("a", Path("/y"))
    assert first.group != second.group
    for name in ("", "../a", "A", "a" * 40):
        with pytest.raises(LabError, match="invalid lab name"):
            Folder.named(name)


def test_blueprint_is_saved_and_loaded(tmp_path: Path) -> None:
    directory = Folder.named("a", tmp_path)
    with pytest.raises(LabError, match="no lab found in"):
        directory.load()
    directory.path.mkdir()
    directory.save(Blueprint(managers=1, flags=["--log-level", "debug"]))
    assert directory.load() == Blueprint(managers=1, flags=["--log-level", "debug"])
