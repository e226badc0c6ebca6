"""Tests firewall updates in a process with more than 1,024 open files, as in a daemon with hundreds of containers."""

import subprocess
import sys

from tests.harness.daemon import REPO


def test_nftables_are_changed_while_other_threads_open_files() -> None:
    command = ["unshare", "--net", sys.executable, "-m", "tests.harness.many_files"]
    result = subprocess.run(command, cwd=REPO, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
