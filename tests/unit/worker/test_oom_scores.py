"""Tests that the kernel would kill background work before applications."""

import json
import os
import subprocess
import sys
from pathlib import Path

from worker.storage.backups.subprocesses import spawn_process


async def test_backup_tools_are_expendable() -> None:
    async with spawn_process("sleep", "100", env={}, stderr_fd=None) as process:
        assert _read_score(process.pid) == 1000


def test_job_processes_are_expendable() -> None:
    program = (
        "from worker.runtime.child_job import accept_job; accept_job(); print(open('/proc/self/oom_score_adj').read())"
    )
    assert int(subprocess.check_output([sys.executable, "-c", program, json.dumps({"parent": os.getpid()})])) == 1000


def _read_score(pid: int) -> int:
    return int(Path(f"/proc/{pid}/oom_score_adj").read_text())
