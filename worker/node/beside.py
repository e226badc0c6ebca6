"""Processes of ours that live on beside the daemon: the next daemon finds them again."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

START_TIMEOUT = 10.0  # seconds that one may take to begin
_SOURCE_ROOT = str(Path(__file__).resolve().parents[2])


def start_detached(module: str, argument: str, errors: Path, stdin: int = subprocess.DEVNULL) -> None:
    """Run `python -m MODULE ARGUMENT`, which leaves the process that starts here at once. It has the standard library and our own
    modules, nothing else; what it says goes to the file `errors`. Blocks. Raises OSError, subprocess.SubprocessError."""
    with errors.open("wb") as file:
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
