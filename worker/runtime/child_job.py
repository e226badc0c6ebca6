"""Implements the child's side of `start_job_process` (common/host/child_process.py)."""

from __future__ import annotations

import json
import os
import signal
import sys
from typing import Any

from common.host.oom import mark_expendable
from worker.runtime.syscalls import die_with_parent


def accept_job() -> Any:
    """Return the job on the command line, after making sure that this process dies with the daemon, and before applications."""
    job = json.loads(sys.argv[1])
    die_with_parent(signal.SIGKILL)
    if os.getppid() != job["parent"]:
        sys.exit(1)  # the daemon died before the death signal was set
    mark_expendable()
    return job


def clear_umask() -> None:
    """Let this process create files with exactly the modes that it passes."""
    sys.dont_write_bytecode = True  # a later import would create a __pycache__ in which any user can plant code
    os.umask(0)
