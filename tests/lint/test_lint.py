"""The linters and the type checker run as tests, so that one run has one progress display and one summary."""

import subprocess
import sys
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]


@pytest.mark.parametrize(
    "command", ["ruff check .", "ruff format --check .", "python -m tests.lint.response_reads", "lint-imports"]
)
def test_checker_reports_no_errors(command: str) -> None:
    executable, *arguments = command.split()
    result = subprocess.run(
        [Path(sys.executable).with_name(executable), *arguments],
        cwd=REPOSITORY,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        pytest.fail(f"`{command}` exited with {result.returncode}:\n{result.stdout}", pytrace=False)
