"""Tests that missing executables are reported before any benchmark starts."""

from pathlib import Path

import pytest

from bench.main import main
from bench.requirements import missing_programs


def test_missing_executable_is_reported_in_one_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(["scheduler", "managers", "--json"]) == 1
    assert capsys.readouterr() == ("", "bench/run requires etcd: run `packaging/setup bench` first.\n")


def test_only_executables_of_selected_benchmarks_are_required(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "etcd").touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert missing_programs(["managers", "scheduler"]) == []
    assert "docker-registry" in missing_programs(["pull"])
