"""Gives each host an adjustable wall clock.

All hosts share the machine's kernel, so their daemons preload a library that adds an offset to the time of day. Processes in
containers do not see it. As on real machines, monotonic clocks never jump.
"""

from __future__ import annotations

import platform
from pathlib import Path

from common.fs.durable import write_file_atomically
from examples.lab.layout import LabError
from examples.lab.processes import run

LIBRARY_PATH, OFFSET_PATH = "run/clock.so", "run/clock-offset"  # relative to a host's root
_SOURCE = Path(__file__).with_suffix(".c")
_CLOCK_GETTIME = {"x86_64": 228, "aarch64": 113}  # syscall number by architecture


def install(root: Path) -> str:
    """Compile the library into a host and return the environment setting that loads it. Requires tcc. Raises LabError."""
    number = _CLOCK_GETTIME.get(platform.machine())
    if number is None:
        raise LabError(f"per-host clocks are not supported on {platform.machine()}")
    run("tcc", "-shared", "-nostdlib", f"-DNUMBER={number}", "-o", str(root / LIBRARY_PATH), str(_SOURCE))
    return f"LD_PRELOAD=/{LIBRARY_PATH}"


def set_offset(root: Path, seconds: int) -> None:
    write_file_atomically(root / OFFSET_PATH, str(seconds).encode(), durable=False)
