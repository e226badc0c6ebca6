"""A missing program is told before anything starts."""

from pathlib import Path

import pytest

from bench.main import main
from bench.needs import missing


def test_a_missing_program_is_one_sentence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(["scheduler", "managers", "--json"]) == 1
    assert capsys.readouterr() == ("", "bench/run needs etcd: run `packaging/setup bench` first.\n")


def test_only_what_the_names_run_is_asked_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "etcd").touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert missing(["managers", "scheduler"]) == []
    assert "docker-registry" in missing(["pull"])
