"""Reads and writes volume files in a child process that dies with the daemon: `python -m worker.storage.replication.child '<job as JSON>'`.

Responses are JSON lines: {"ok": …} or {"error": code, "message": …}. A scan job runs one pass per line of standard input, so that
no process has to start while containers are frozen. Each pass reports {"part": n} for every completed segment, {"free": null}
once it no longer needs the volume, {"seen": …} with its result, and {"ok": null, "cpu": seconds}. An empty line ends the scan,
which reports {"ok": null} once it has closed the index.

After a job has succeeded, the process reads the next one from standard input.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from common.errors import ShoalError
from common.fs.durable import write_file_atomically
from common.host.user_namespace import is_in_user_namespace
from worker.images.child import error_response
from worker.runtime.child_job import accept_job, clear_umask
from worker.runtime.syscalls import syncfs
from worker.storage.replication.applier import ReplicationStepApplier
from worker.storage.replication.index import open_volume_index
from worker.storage.replication.index_adoption import adopt_index
from worker.storage.replication.job_types import (
    AdoptIndexJob,
    ApplyPassesJob,
    ApplySegmentJob,
    ListReplicaJob,
    ReplicationJob,
    ScanJob,
)
from worker.storage.replication.manifest import write_file_manifest
from worker.storage.replication.replica_manifest import iter_replica_entries
from worker.storage.replication.scan_plan import FilesystemChanges
from worker.storage.replication.scan_session import VolumeScanSession
from worker.storage.replication.shadows import ShadowStore
from worker.storage.replication.steps import ReplicationSegmentWriter

PROGRESS_FILE = "applied"  # stored next to the segments; counts the durably applied ones
_BACKGROUND_NICENESS = 10
_NORMAL_NICENESS = 0
_URGENT_NICENESS = -10  # for work that blocks containers


def _set_niceness(niceness: int) -> None:
    """Change this process's priority, except in a user namespace, in which it could never be raised again."""
    if not is_in_user_namespace():
        os.setpriority(os.PRIO_PROCESS, 0, niceness)


def _scan_volume(job: ScanJob, resources: ExitStack) -> None:
    """Run a pass for each request on standard input. VolumeScanJob (child_client.py) describes the job."""
    with open_volume_index(Path(job["index"])) as index:
        session = VolumeScanSession(
            _open_directory(job["folder"], resources),
            index,
            _create_segment_writer(job),
            ShadowStore(Path(job["shadows"]), reshares=job["reshares"], volume_size=index.size)
            if job["shadows"]
            else None,
            job["snapshot"],
            flushes=not (job["timeless"] or job["awaited"]),  # a flush only saves work in the next pass
            backlog_only=job.get("backlog_only", False),
        )
        session.set_replicas(job["bases"], job["manifests"], job["absent"])
        for snapshot, path in job.get("indexes", {}).items():
            index.import_index(snapshot, Path(path))
        while line := sys.stdin.readline().strip():
            _run_pass(session, json.loads(line), _choose_niceness(job))
    _respond({"ok": None})


def _choose_niceness(job: ScanJob) -> int:
    """Let scans that read whole files yield the CPU. Incremental ones do not, because any delay adds to the lag."""
    if job["awaited"]:
        return _URGENT_NICENESS
    if job["shadows"] and not job["manifests"]:
        return _NORMAL_NICENESS
    return _BACKGROUND_NICENESS


def _create_segment_writer(job: ScanJob) -> ReplicationSegmentWriter:
    directory = Path(job["room"], "parts")
    directory.mkdir()
    return ReplicationSegmentWriter(directory, lambda number: _respond({"part": number}))


def _run_pass(session: VolumeScanSession, command: dict[str, Any], niceness: int) -> None:
    """Run one pass. If it is `urgent`, writers are frozen until it reports "free", so it does not wait for the network until then."""

    def release_volume() -> None:
        _respond({"free": None})
        _set_niceness(niceness)
        session.segments.backpressure = True

    cpu_before = time.process_time()
    is_frozen = command["urgent"]
    _set_niceness(_URGENT_NICENESS if is_frozen else niceness)
    session.segments.backpressure = not is_frozen
    changes = FilesystemChanges(*command["changes"]) if command.get("changes") else None
    result = session.run_pass(changes, release_volume, is_frozen=is_frozen)
    _respond({"seen": result._asdict() | {"parts": session.segments.segment_count}})
    _respond({"ok": None, "cpu": time.process_time() - cpu_before, "settled": session.settled_before})


def _list_replica(job: ListReplicaJob, resources: ExitStack) -> None:
    """Write the manifest of `folder` to the file `new`, with the fingerprint key `key`."""
    _set_niceness(_BACKGROUND_NICENESS)
    key = bytes.fromhex(job["key"])
    write_file_manifest(Path(job["new"]), key, iter_replica_entries(_open_directory(job["folder"], resources), key))
    _respond({"ok": None})


def _apply_passes(job: ApplyPassesJob, resources: ExitStack) -> None:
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


def _apply_segment(job: ApplySegmentJob, resources: ExitStack) -> None:
    """Apply the single segment `part` to `folder`, a replica that is still in its initial sync."""
    with ReplicationStepApplier(_open_directory(job["folder"], resources)) as applier:
        applier.apply([Path(job["part"])])
    _respond({"ok": None})


def _adopt_index(job: AdoptIndexJob, resources: ExitStack) -> None:
    shadows = ShadowStore(Path(job["shadows"]), reshares=False) if job["shadows"] else None
    with open_volume_index(Path(job["index"])) as index:
        adopt_index(_open_directory(job["folder"], resources), index, shadows, job["snapshot"], job["sender"])
    _respond({"ok": None})


_JOBS: dict[str, Callable[[Any, ExitStack], None]] = {
    "scan": _scan_volume,
    "list": _list_replica,
    "apply": _apply_passes,
    "adopt": _adopt_index,
    "take": _apply_segment,
}


def _run_job(job: ReplicationJob) -> None:
    with ExitStack() as resources:
        resources.callback(_set_niceness, os.getpriority(os.PRIO_PROCESS, 0))
        _JOBS[job["do"]](job, resources)


def _open_directory(path: str, resources: ExitStack) -> int:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    resources.callback(os.close, fd)
    return fd


def _respond(response: dict[str, Any]) -> None:
    sys.stdout.write(json.dumps(response) + "\n")
    sys.stdout.flush()


def main() -> int:
    job = accept_job()
    clear_umask()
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
