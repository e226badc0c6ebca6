"""Checks that CI fails for each way in which a test can be skipped, unless the reason is allowed."""

import os
import re
import subprocess
import sys
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]

CASES = """
import pytest
from tests.harness.skips import skip_inapplicable

@pytest.fixture
def program(): pytest.skip("no program")

def test_fixture(program): pass

def test_call(): pytest.skip("no kernel feature")

@pytest.mark.skipif(True, reason="no plugin")
def test_marker(): pass

def test_allowed(): pytest.skip("cgroup v1 is not mounted")

def test_inapplicable(): skip_inapplicable("ext4 has no reflinks")

@pytest.mark.xfail
def test_expected_failure(): assert False
"""


def run_cases(directory: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    (directory / "test_cases.py").write_text(CASES)
    (directory / "test_module.py").write_text("import pytest\npytest.importorskip('missing_module')\n")
    environment = {"PATH": os.defpath, "PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.harness.skips", "--continue-on-collection-errors"]
    return subprocess.run(
        command, cwd=directory, env=environment | variables, capture_output=True, text=True, check=False
    )


def list_failures(result: subprocess.CompletedProcess[str]) -> list[str]:
    return sorted(re.findall(r"^(?:FAILED|ERROR) (?:\S+::)?(\w+)", result.stdout, re.MULTILINE))


def test_unlisted_skips_fail_in_ci(tmp_path: Path) -> None:
    result = run_cases(tmp_path, CI="true")

    assert result.returncode == 1
    assert list_failures(result) == ["test_call", "test_fixture", "test_marker", "test_module"]
    assert "1 skipped: cgroup v1 is not mounted" in result.stdout


def test_listed_skips_fail_in_the_gate(tmp_path: Path) -> None:
    result = run_cases(tmp_path, SHOAL_RELEASE_GATE="true")

    assert result.returncode == 1
    assert list_failures(result) == ["test_allowed", "test_call", "test_fixture", "test_marker", "test_module"]


def test_skips_are_only_listed_outside_ci(tmp_path: Path) -> None:
    result = run_cases(tmp_path)

    assert result.returncode == 0, result.stdout
    assert "1 skipped: no program" in result.stdout
    assert "reflinks" not in result.stdout
