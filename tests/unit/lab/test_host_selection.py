"""Tests which hosts `Lab.each` acts on."""

from pathlib import Path

from examples.lab.hosts import Host, Lab
from examples.lab.layout import Blueprint, Folder


def test_empty_selection_means_no_hosts_and_no_selection_means_all(tmp_path: Path) -> None:
    lab = Lab(Folder(tmp_path), Blueprint(managers=2, workers=0))
    visited: list[Host] = []
    lab.each(visited.append, lab.some("workers"))
    assert visited == []
    lab.each(visited.append)
    assert sorted(host.name for host in visited) == ["manager1", "manager2"]
