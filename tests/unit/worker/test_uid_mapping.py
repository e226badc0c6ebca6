"""Tests mapping a process's user and group IDs to host IDs."""

import os
import subprocess

import pytest

from common.errors import Conflict
from worker.host.userns import map_to_host_ids


def test_exited_process_raises_conflict_with_its_pid() -> None:
    assert map_to_host_ids(os.getpid(), {"uid": 1, "gid": 2}) == (1, 2)
    process = subprocess.Popen(["true"])
    process.wait()
    with pytest.raises(Conflict, match=f"process {process.pid} has exited"):
        map_to_host_ids(process.pid, {"uid": 0, "gid": 0})
