"""Tests the setup of a child process that runs jobs."""

import subprocess
import sys
from pathlib import Path

REPO = Path(__file__).resolve().parents[4]
IMPORT_LATE = """
import sys
from worker.runtime.child_job import clear_umask
sys.path.append(sys.argv[1])
clear_umask()
import late_module
"""


def test_import_without_umask_creates_no_bytecode_directory(tmp_path: Path) -> None:
    module = tmp_path / "late_module.py"
    module.touch()

    subprocess.run([sys.executable, "-E", "-c", IMPORT_LATE, str(tmp_path)], cwd=REPO, check=True)

    assert [*tmp_path.iterdir()] == [module]
