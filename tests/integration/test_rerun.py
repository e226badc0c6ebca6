"""The rerun plugin separates flaky tests from broken ones. Each case runs a small suite under xdist, as `make test` does."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.daemon import REPO

_SUITE = """
import os, pathlib, pytest

def first(name):
    '''Whether this is the first call by this name.'''
    file = pathlib.Path(__file__).parent / name
    return not file.exists() and not file.write_text("")
"""
_STABLE = "\ndef test_stable(): pass\n"
_FLAKY = """
def test_flaky(): assert not first("call")

@pytest.fixture
def ending():
    yield
    assert not first("teardown")

def test_flaky_teardown(ending): pass

def test_crash():
    if first("crash"): os._exit(1)
"""
_BROKEN = "\ndef test_broken(): assert first('never') is None\n"


@pytest.mark.parametrize(
    ("suite", "code", "summary", "flaky"),
    [
        (_STABLE + _FLAKY, 0, "1 passed, 3 flaky in", ["test_crash", "test_flaky", "test_flaky_teardown"]),
        (_STABLE + _BROKEN, 1, "1 failed, 1 passed in", []),
        ("def test_deadly(): os._exit(1)" + _STABLE, 1, "1 failed in", []),
        (_STABLE + "import nothing_of_this_name", 1, "1 error in", []),
        (_STABLE + "def test_interrupted(): raise KeyboardInterrupt", 2, "1 failed, 1 passed in", []),
        ("", 5, "no tests ran in", []),
    ],
    ids=["flaky", "broken", "deadly", "unreadable", "interrupted", "empty"],
)
def test_exit_code_and_summary_reflect_the_rerun(
    tmp_path: Path, suite: str, code: int, summary: str, flaky: list[str]
) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nasyncio_default_fixture_loop_scope = function")
    (tmp_path / "test_small.py").write_text(_SUITE + suite)
    options = "-q -p tests.harness.rerun -n 1 --dist loadfile --max-worker-restart 1"
    command = [sys.executable, "-m", "pytest", *options.split()]
    env = os.environ | {"PYTHONPATH": str(REPO)}
    result = subprocess.run(command, capture_output=True, text=True, check=False, cwd=tmp_path, env=env)
    lines = result.stdout.splitlines()
    assert (result.returncode, lines[-1].partition(summary)[:2]) == (code, ("", summary)), result.stdout + result.stderr
    reported = [line.rpartition("::")[2].partition(":")[0] for line in lines if line.startswith("FLAKY")]
    assert sorted(reported) == flaky
