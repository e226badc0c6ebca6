"""The rerun plugin reruns only marked tests. Each case runs a small suite under xdist, as `make test` does."""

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
_MARKED = "\npytestmark = pytest.mark.rerun(reason='uses a browser')\n"
_STABLE = "\ndef test_stable(): pass\n"
_FLAKY = """
def test_flaky(): assert not first("call")

@pytest.fixture
def ending():
    yield
    assert not first("teardown")

def test_flaky_teardown(ending): pass

def test_exit():
    if first("crash"): os._exit(1)
"""
_BROKEN = "\ndef test_broken(): assert first('never') is None\n"


def run_suite(directory: Path, files: dict[str, str]) -> subprocess.CompletedProcess[str]:
    (directory / "pytest.ini").write_text("[pytest]\nasyncio_default_fixture_loop_scope = function\nmarkers = rerun")
    for name, tests in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(_SUITE + tests)

    options = "-q -p tests.harness.rerun -n 1 --dist loadfile --max-worker-restart 1"
    command = [sys.executable, "-m", "pytest", *options.split()]
    env = os.environ | {"PYTHONPATH": str(REPO)}
    return subprocess.run(command, capture_output=True, text=True, check=False, cwd=directory, env=env)


def test_unmarked_test_is_not_rerun(tmp_path: Path) -> None:
    test = "def test_flaky(): assert not first(__name__)"
    result = run_suite(tmp_path, {"test_marked.py": _MARKED + test, "test_unmarked.py": test})
    assert result.returncode == 1
    assert "FAILED test_unmarked.py" in result.stdout
    assert "FLAKY test_marked.py::test_flaky: failed, then passed when rerun (uses a browser)" in result.stdout


def test_marker_is_an_error_without_a_reason_and_on_tests_that_are_never_rerun(tmp_path: Path) -> None:
    forbidden = ("unit/test_a.py", "simulation/test_b.py", "soak/test_c.py", "integration/test_crash.py")
    files = {f"tests/{name}": _MARKED + _STABLE for name in forbidden}
    files["test_no_reason.py"] = "@pytest.mark.rerun" + _STABLE

    result = run_suite(tmp_path, files)
    lines = result.stdout.splitlines()
    assert result.returncode == 1
    assert lines[-1].startswith("5 errors in"), result.stdout
    assert lines.count("unit tests, simulations and crash tests are never rerun: remove the marker") == len(forbidden)
    assert "the rerun marker needs a reason" in result.stdout


@pytest.mark.parametrize(
    ("suite", "code", "summary", "flaky"),
    [
        (_STABLE + _FLAKY, 0, "1 passed, 3 flaky in", ["test_exit", "test_flaky", "test_flaky_teardown"]),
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
    result = run_suite(tmp_path, {"test_small.py": _MARKED + suite})
    lines = result.stdout.splitlines()
    assert (result.returncode, lines[-1].partition(summary)[:2]) == (code, ("", summary)), result.stdout + result.stderr
    reported = [line.rpartition("::")[2].partition(":")[0] for line in lines if line.startswith("FLAKY")]
    assert sorted(reported) == flaky
