"""Python children import Shoal's code, wherever the daemon was started."""

import subprocess
from pathlib import Path

import pytest

from common.host.child_process import python_command

REPOSITORY = Path(__file__).resolve().parents[4]


@pytest.mark.parametrize("inherited_path", ["", ".", ":/nonexistent"])
def test_child_ignores_modules_in_the_working_directory(tmp_path: Path, inherited_path: str) -> None:
    for name in ("worker", "json"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('imported from the working directory')")
    command = python_command("worker.runtime.child_job", env={"PYTHONPATH": inherited_path})

    result = subprocess.run(command.argv, env=command.env, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert (result.returncode, result.stderr) == (0, "")


def test_only_the_launcher_builds_python_command_lines() -> None:
    files = [
        file for package in ("common", "manager", "shoal", "worker") for file in (REPOSITORY / package).rglob("*.py")
    ]
    assert [file.name for file in files if "sys.executable," in file.read_text()] == ["child_process.py"]
