"""Measures `shoal volume download` of one small file from a 2 GB backup, compared with `restic dump` of that file.

Both read the same directory repository with a warm cache, and write the file to tmpfs. restic is given the snapshot's ID, whereas Shoal
selects the snapshot. The node remembers a directory's snapshots until they change. The first download after a change needs one more
restic process to list them, as does every download from a server, and is measured separately.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.daemons import USER_ENV, run_shoald
from bench.figure import BenchResult, interleaved_medians
from tests.harness.machine import run

TOTAL_SIZE = 2 * 10**9  # bytes
FILE_COUNTS = (2000, 20_000)
FILES_PER_DIRECTORY = 1000
ROUNDS = 9
_NOTE = b"12 EUR\n"
_SHOAL = str(Path(sys.executable).with_name("shoal"))


def main() -> Iterator[BenchResult]:
    for count in FILE_COUNTS:
        yield from _measure(count)


def _measure(count: int) -> Iterator[BenchResult]:
    with (
        _large_disk() as disk,
        run_shoald(disk=disk, new=True) as (peer, daemon),
        TemporaryDirectory(prefix="shoal-download-", dir="/dev/shm") as name,
    ):
        shoal = (_SHOAL, "-H", peer.url, "volume")
        repository = str(daemon.directory / "repository")
        key = Path(name, "key")
        note = Path(name, "note")

        _fill(Path(daemon.call_api("/volumes/create", "POST", body={"Name": "data"})["Mountpoint"]), count)
        daemon.call_api("/volumes/create", "POST", body={"Name": "other"})
        key.write_bytes(_run(*shoal, "target", "add", "offsite", repository))
        _run(*shoal, "backup", "data", "--to", "offsite")
        snapshot = _run(*shoal, "snapshots", "-q", "offsite").decode().strip()
        run("sync", "--file-system", str(disk), timeout=600)

        restic = ("restic", "-r", repository, "-p", str(key), "--cache-dir", f"{name}/cache")
        dump = (*restic, "dump", "--no-lock", snapshot, "/volumes/data/0/note")
        download = (*shoal, "download", "data", "0/note", str(note), "--from", "offsite")
        _run(*dump)  # fills restic's cache, as the backup has filled Shoal's

        def time_command(*command: str) -> float:
            started_at = time.perf_counter()
            if output := _run(*command):
                note.write_bytes(output)
            milliseconds = (time.perf_counter() - started_at) * 1000
            assert note.read_bytes() == _NOTE
            note.unlink()
            return milliseconds

        def time_download_after_change() -> float:
            _run(*shoal, "backup", "other", "--to", "offsite")
            return time_command(*download)

        after_change, unchanged, theirs = interleaved_medians(
            ROUNDS,
            time_download_after_change,
            lambda: time_command(*download),
            lambda: time_command(*dump),
        )
    for figure, value in ((f"download_{count}_files", unchanged), (f"first_download_{count}_files", after_change)):
        yield BenchResult(name=figure, value=value, unit="ms", peer="restic dump", peer_value=theirs)


def _fill(volume: Path, count: int) -> None:
    for number in range(count):
        directory = volume / str(number // FILES_PER_DIRECTORY)
        directory.mkdir(exist_ok=True)
        (directory / str(number)).write_bytes(os.urandom(TOTAL_SIZE // count))
    (volume / "0/note").write_bytes(_NOTE)


def _run(*command: str) -> bytes:
    return subprocess.run(command, check=True, env=USER_ENV, capture_output=True).stdout


@contextmanager
def _large_disk() -> Iterator[Path]:
    """Provide a private ext4 with space for the volume, its staging copy and the repository."""
    with TemporaryDirectory(prefix="shoal-disk-", dir="/var/tmp") as name:
        file = Path(name, "ext4")
        point = Path(name, "d")
        point.mkdir()
        run("truncate", "--size", str(10 * TOTAL_SIZE), str(file))
        run("mkfs.ext4", "-q", str(file))
        run("mount", "-o", "loop", str(file), str(point))
        try:
            yield point
        finally:
            run("umount", str(point))
