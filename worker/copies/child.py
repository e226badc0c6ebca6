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
from worker.copies.applying import Applier
from worker.copies.clones import Clones, can_clone
from worker.copies.steps import Spool
from worker.copies.survey import Survey
from worker.copies.walk import Live, Source
from worker.images.child import failure
from worker.runtime.syscalls import die_with_parent, syncfs

Job = dict[str, Any]
APPLIED = "applied"  # the file beside a run's parts that says how many are in the folder for sure
_BEHIND, _AHEAD = 10, -10  # the niceness of work for which nobody stands still, and of that for which somebody does


def _survey(job: Job) -> None:
    """`folder`, `known` and `others` (lists), `room` (an empty folder), `key`, `timeless`, `awaited`: services stand still until all of it
    is over. Orders: `new` (a list), and whether it is `urgent`: then nobody writes to the folder until it is free, and no step waits for
    others to be sent."""
    top, parts, place = _folder(job["folder"]), Path(job["room"], "parts"), Path(job["room"], "clones")
    parts.mkdir()
    place.mkdir()
    spool = Spool(parts, lambda number: _say({"part": number}))
    known, others = job["known"] and Path(job["known"]), [Path(other) for other in job["others"]]
    clones = can_clone(place)
    for line in sys.stdin:
        order = json.loads(line)
        new, urgent = Path(order["new"]), order["urgent"]
        os.setpriority(os.PRIO_PROCESS, 0, _AHEAD if urgent or job["awaited"] else _BEHIND)
        source: Source = Clones(top, known, place) if urgent and clones else Live(top)
        if urgent and clones:
            _say({"free": None})
        spool.patient = not urgent
        survey = Survey(source, known, others, spool)
        sync = None if urgent or job["awaited"] else top  # it only saves work for the next pass
        seen = survey.run(new, bytes.fromhex(job["key"]), sync=sync, timeless=job["timeless"])
        if not (urgent and clones):
            _say({"free": None})
        _say({"seen": seen._asdict() | {"parts": spool.number}})
        survey.close()
        _say({"ok": None})
        known, others = new, [new]


def _apply(job: Job) -> None:
    """`folder`, `parts`: the folder with them, `passes`: the number of each one's last part. One that a crash interrupted is done again."""
    top, parts = _folder(job["folder"]), Path(job["parts"])
    applied = parts / APPLIED
    done = int(applied.read_text()) if applied.exists() else 0
    for last in job["passes"]:
        with Applier(top) as applier:
            applier.apply(parts / str(number) for number in range(done + 1, last + 1))
        if last > done:
            syncfs(top)
            write_file(applied, str(last).encode())
        done = max(done, last)
    _say({"ok": None})


def _take(job: Job) -> None:
    """`folder`, `part`: one file of steps, for a folder that is of no use yet."""
    with Applier(_folder(job["folder"])) as applier:
        applier.apply([Path(job["part"])])
    _say({"ok": None})


_JOBS: dict[str, Callable[[Job], None]] = {"survey": _survey, "apply": _apply, "take": _take}


def _folder(path: str) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)


def _say(answer: Job) -> None:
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
        _say(failure(error))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
