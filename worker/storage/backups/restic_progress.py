"""Decides whether restic is making progress, and how much of its data it has sent.

Its status lines keep coming while an upload hangs, and its timers use CPU, so neither counts. It has advanced if its output has
changed in more than the time, as during a scan or a prune, or if it has transferred more data than a lock refresh takes.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from common.host.process_activity import read_transferred_bytes, read_written_bytes

MIN_TRANSFERRED_BYTES = 64 * 1024  # between two checks
_TIMES = re.compile(rb'"seconds_(elapsed|remaining)":\d+,?|^\[[\d:]+\]')
_PACK_FILE_PREFIX = "restic-temp-pack-"
_UNLINKED_SUFFIX = " (deleted)"  # /proc appends it once restic has unlinked a new pack, which is still the same pack


class ResticProgress:
    """Follows one restic process. Pass each line of its output to `observe_line`."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._last_line = b""
        self._has_new_output = False
        self._output_bytes = 0
        self._transferred_bytes = 0
        self._open_packs: set[str] = set()
        self._sent_bytes = 0

    def observe_line(self, line: bytes) -> None:
        self._output_bytes += len(line)
        content = _TIMES.sub(b"", line)
        self._has_new_output |= content != self._last_line
        self._last_line = content

    def has_advanced(self) -> bool:
        """Return whether restic has made progress since the last call."""
        transferred = read_transferred_bytes(self._pid) - self._output_bytes
        has_advanced = self._has_new_output or transferred - self._transferred_bytes >= MIN_TRANSFERRED_BYTES
        self._transferred_bytes = transferred
        self._has_new_output = False
        return has_advanced

    def measure_sent_share(self) -> float:
        """Estimate which share of the data that a backup has read so far has reached the repository.

        restic counts data as done once it has read it. It first writes it to a temporary pack file, which stays open until its upload
        is confirmed. Sent data has thus been written twice, and pending data once.
        """
        packs = _measure_open_packs(self._pid)
        pending = sum(packs.values())
        if self._open_packs - packs.keys():  # only after a confirmed upload, because failed attempts also write
            self._sent_bytes = max(read_written_bytes(self._pid) - self._output_bytes - pending, 0) // 2
        self._open_packs = {*packs}

        return self._sent_bytes / (self._sent_bytes + pending) if pending else 1.0


def _measure_open_packs(pid: int) -> dict[str, int]:
    """Return the sizes of the process's temporary pack files, by name."""
    sizes = {}
    with suppress(OSError):  # the process has exited
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):
                name = os.path.basename(os.readlink(descriptor)).removesuffix(_UNLINKED_SUFFIX)
                if name.startswith(_PACK_FILE_PREFIX):
                    sizes[name] = descriptor.stat().st_size
    return sizes
