"""The process that reads and writes volumes' files for the daemon: `python -m worker.copies.child '<job as JSON>'`.

It answers with lines of JSON: {"ok": …} or {"error": code, "message": …}. A look through a volume is one job with several orders, a line of
standard input each, so that no process has to start in a pause. It says {"part": n} when a file of steps is complete, {"free": null}
when it needs the volume no more, and {"seen": …} with what it found. It dies with the daemon.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from common.durable import write_file
from common.errors import ShoalError
from worker.copies.applying import StepApplier
from worker.copies.clones import ReflinkSnapshot, supports_reflink
from worker.copies.steps import SegmentWriter
from worker.copies.survey import VolumeScanner
from worker.copies.walk import LiveTree, ScanSource
from worker.images.child import error_response
from worker.runtime.syscalls import die_with_parent, syncfs

Job = dict[str, Any]
PROGRESS_FILE = "applied"  # the file beside a run's parts that says how many are in the folder for sure
_BACKGROUND_NICENESS, _URGENT_NICENESS = (
    10,
    -10,
)  # the niceness of work for which nobody stands still, and of that for which somebody does


def _scan_volume(job: Job) -> None:
    """`folder`, `known` and `others` (lists), `room` (an empty folder), `key`, `timeless`, `awaited`: services stand still until all of it
    is over. Orders: `new` (a list), and whether it is `urgent`: then nobody writes to the folder until it is free, and no step waits for
    others to be sent."""
    top, parts, place = _open_directory(job["folder"]), Path(job["room"], "parts"), Path(job["room"], "clones")
    parts.mkdir()
    place.mkdir()
    spool = SegmentWriter(parts, lambda number: _respond({"part": number}))
    known, others = job["known"] and Path(job["known"]), [Path(other) for other in job["others"]]
    clones = supports_reflink(place)
    for line in sys.stdin:
        order = json.loads(line)
        new, urgent = Path(order["new"]), order["urgent"]
        os.setpriority(os.PRIO_PROCESS, 0, _URGENT_NICENESS if urgent or job["awaited"] else _BACKGROUND_NICENESS)
        source: ScanSource = ReflinkSnapshot(top, known, place) if urgent and clones else LiveTree(top)
        if urgent and clones:
            _respond({"free": None})
        spool.backpressure = not urgent
        survey = VolumeScanner(source, known, others, spool)
        sync = None if urgent or job["awaited"] else top  # it only saves work for the next pass
        seen = survey.run(new, bytes.fromhex(job["key"]), sync=sync, timeless=job["timeless"])
        if not (urgent and clones):
            _respond({"free": None})
        _respond({"seen": seen._asdict() | {"parts": spool.segment_count}})
        survey.close()
        _respond({"ok": None})
        known, others = new, [new]


def _apply_passes(job: Job) -> None:
    """`folder`, `parts`: the folder with them, `passes`: the number of each one's last part. One that a crash interrupted is done again."""
    top, parts = _open_directory(job["folder"]), Path(job["parts"])
    applied = parts / PROGRESS_FILE
    done = int(applied.read_text()) if applied.exists() else 0
    for last in job["passes"]:
        with StepApplier(top) as applier:
            applier.apply(parts / str(number) for number in range(done + 1, last + 1))
        if last > done:
            syncfs(top)
            write_file(applied, str(last).encode())
        done = max(done, last)
    _respond({"ok": None})


def _apply_segment(job: Job) -> None:
    """`folder`, `part`: one file of steps, for a folder that is of no use yet."""
    with StepApplier(_open_directory(job["folder"])) as applier:
        applier.apply([Path(job["part"])])
    _respond({"ok": None})


_JOBS: dict[str, Callable[[Job], None]] = {"survey": _scan_volume, "apply": _apply_passes, "take": _apply_segment}


def _open_directory(path: str) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)


def _respond(answer: Job) -> None:
    sys.stdout.write(json.dumps(answer) + "\n")
    sys.stdout.flush()


def main() -> int:
    job = json.loads(sys.argv[1])
    die_with_parent(signal.SIGKILL)
    if os.getppid() != job["parent"]:
        return 1  # the daemon died before the line above took hold
    os.umask(0)
    try:
        _JOBS[job["do"]](job)
    except BrokenPipeError:
        return 1
    except (ShoalError, OSError) as error:
        _respond(error_response(error))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
