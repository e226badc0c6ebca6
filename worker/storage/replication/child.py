"""Reads and writes volume files in a child process that dies with the daemon: `python -m worker.storage.replication.child '<job as JSON>'`.

Responses are JSON lines: {"ok": …} or {"error": code, "message": …}. A scan job runs one pass per line of standard input, so that
no process has to start while containers are frozen. Each pass reports {"part": n} for every completed segment, {"free": null}
once it no longer needs the volume, {"seen": …} with its result, and {"ok": null, "cpu": seconds}. An empty line ends the scan.

After a job has succeeded, the process reads the next one from standard input.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from common.errors import ShoalError
from common.fs.durable import write_file_atomically
from worker.images.child import error_response
from worker.runtime.syscalls import die_with_parent, syncfs
from worker.storage.replication.applier import ReplicationStepApplier
from worker.storage.replication.reflink import ReflinkSnapshot, supports_reflink
from worker.storage.replication.scanner import VolumeScanner
from worker.storage.replication.steps import ReplicationSegmentWriter
from worker.storage.replication.walk import LiveDirectoryTree, VolumeScanSource

Job = dict[str, Any]
PROGRESS_FILE = "applied"  # stored next to the segments; counts the durably applied ones
# high priority is for work that blocks containers
_BACKGROUND_NICENESS, _URGENT_NICENESS = (
    10,
    -10,
)


def _scan_volume(job: Job, resources: ExitStack) -> None:
    """Scan `folder` once for each request on standard input.

    `known` is the volume's previous manifest, `others` are the replicas' manifests, and `room` is an empty scratch directory. `key` is
    the fingerprint key. `timeless` means that file timestamps are unreliable, and `awaited` means that services are down until the job
    finishes.

    A request gives the path of the `new` manifest. During an `urgent` request, writers stay frozen until "free" is reported, so the
    pass does not wait for earlier segments to be sent.
    """
    root_fd = _open_directory(job["folder"], resources)
    segments_dir, clones_dir = Path(job["room"], "parts"), Path(job["room"], "clones")
    segments_dir.mkdir()
    clones_dir.mkdir()
    spool = ReplicationSegmentWriter(segments_dir, lambda number: _respond({"part": number}))
    known, others = job["known"] and Path(job["known"]), [Path(other) for other in job["others"]]
    can_reflink = supports_reflink(clones_dir)
    while line := sys.stdin.readline().strip():
        command, cpu_before = json.loads(line), time.process_time()
        new, urgent = Path(command["new"]), command["urgent"]
        os.setpriority(os.PRIO_PROCESS, 0, _URGENT_NICENESS if urgent or job["awaited"] else _BACKGROUND_NICENESS)
        source: VolumeScanSource = (
            ReflinkSnapshot(root_fd, known, clones_dir) if urgent and can_reflink else LiveDirectoryTree(root_fd)
        )
        if urgent and can_reflink:
            _respond({"free": None})
        spool.backpressure = not urgent
        scanner = VolumeScanner(source, known, others, spool)
        sync = None if urgent or job["awaited"] else root_fd  # syncfs only saves work in the next pass
        result = scanner.run(new, bytes.fromhex(job["key"]), sync_fd=sync, ignore_timestamps=job["timeless"])
        if not (urgent and can_reflink):
            _respond({"free": None})
        _respond({"seen": result._asdict() | {"parts": spool.segment_count}})
        scanner.close()
        _respond({"ok": None, "cpu": time.process_time() - cpu_before})
        known, others = new, [new]


def _apply_passes(job: Job, resources: ExitStack) -> None:
    """Apply the segments in directory `parts` to `folder`. `passes` lists each pass's last segment; an interrupted pass is replayed."""
    root_fd, parts = _open_directory(job["folder"], resources), Path(job["parts"])
    progress = parts / PROGRESS_FILE
    done = int(progress.read_text()) if progress.exists() else 0
    for last in job["passes"]:
        with ReplicationStepApplier(root_fd) as applier:
            applier.apply(parts / str(number) for number in range(done + 1, last + 1))
        if last > done:
            syncfs(root_fd)
            write_file_atomically(progress, str(last).encode())
        done = max(done, last)
    _respond({"ok": None})


def _apply_segment(job: Job, resources: ExitStack) -> None:
    """Apply the single segment `part` to `folder`, a replica that is still in its initial sync."""
    with ReplicationStepApplier(_open_directory(job["folder"], resources)) as applier:
        applier.apply([Path(job["part"])])
    _respond({"ok": None})


_JOBS: dict[str, Callable[[Job, ExitStack], None]] = {
    "survey": _scan_volume,
    "apply": _apply_passes,
    "take": _apply_segment,
}


def _run_job(job: Job) -> None:
    with ExitStack() as resources:
        resources.callback(os.setpriority, os.PRIO_PROCESS, 0, os.getpriority(os.PRIO_PROCESS, 0))
        _JOBS[job["do"]](job, resources)


def _open_directory(path: str, resources: ExitStack) -> int:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    resources.callback(os.close, fd)
    return fd


def _respond(response: Job) -> None:
    sys.stdout.write(json.dumps(response) + "\n")
    sys.stdout.flush()


def main() -> int:
    job = json.loads(sys.argv[1])
    die_with_parent(signal.SIGKILL)
    if os.getppid() != job["parent"]:
        return 1  # the daemon died before die_with_parent took effect
    os.umask(0)
    try:
        _run_job(job)
        while line := sys.stdin.readline():
            _run_job(json.loads(line))
    except BrokenPipeError:
        return 1
    except (ShoalError, OSError) as error:
        _respond(error_response(error))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
