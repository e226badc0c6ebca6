"""Starts helper processes that outlive the daemon. A restarted daemon finds and reuses them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

START_TIMEOUT = 10.0  # seconds
_SOURCE_ROOT = str(Path(__file__).resolve().parents[2])


def start_detached_process(module: str, argument: str, log_file: Path, stdin: int = subprocess.DEVNULL) -> None:
    """Run `python -m MODULE ARGUMENT`, which must daemonize immediately, with its output in `log_file`.
    This blocks. The process can import only the standard library and Shoal's own modules. Raises OSError or
    subprocess.SubprocessError.
    """
    with log_file.open("wb") as file:
        subprocess.run(
            [sys.executable, "-S", "-P", "-m", module, argument],
            stdin=stdin,
            stdout=file,
            stderr=file,
            cwd="/",
            env={"PYTHONPATH": _SOURCE_ROOT, "PYTHONHASHSEED": "random", "PYTHONDONTWRITEBYTECODE": "1"},
            timeout=START_TIMEOUT,
            check=True,
        )
