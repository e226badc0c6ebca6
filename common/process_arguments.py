"""Masks credentials in the arguments of the running process."""

from __future__ import annotations

import ctypes
import re
from pathlib import Path

_ARGV_USERINFO = re.compile(rb"(?<=://)[^/\0]*@")
_ARGV_STAT_FIELDS = slice(45, 47)  # arg_start and arg_end in proc(5), counted from the state field


def mask_process_command_line() -> None:
    """Mask credentials in this process's command line, which every user of the machine can read."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end = (int(field) for field in fields[_ARGV_STAT_FIELDS])
    argv = ctypes.string_at(start, end - start)
    masked = _ARGV_USERINFO.sub(lambda match: b"*" * (len(match[0]) - 1) + b"@", argv)
    ctypes.memmove(start, masked, len(argv))
