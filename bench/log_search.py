"""Measures a search of the logs of removed tasks, compared with `grep` on the same files."""

from __future__ import annotations

import random
import re
import subprocess
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

from bench.daemons import IMAGE, BenchDaemon, run_shoald
from bench.figure import BenchResult, interleaved_medians
from tests.harness.wait import until

ROUNDS = 7
TASKS = 6
LINES_PER_TASK = 600_000  # 80 MB of records, which the default rotation keeps whole
PATTERNS = {"word": "ERROR", "phrase": "connection refused", "regex": "timeout|refused"}
_RARE_LINE = "ERROR connection refused after a timeout\n"
_RARE_LINE_INTERVAL = 20_000


def main() -> Iterator[BenchResult]:
    with run_shoald(new=True) as (ours, daemon):
        source, archive = daemon.root.parent / "access.log", daemon.root / "task-logs"
        _write_access_log(source)
        _run_and_remove_tasks(ours, source, archive)
        megabytes = sum(path.stat().st_size for path in archive.glob("*/log*")) / 1e6
        resident = _reset_peak_memory(ours.main_pid)
        for name, pattern in PATTERNS.items():
            query = urlencode({"service": "web", "stdout": 1, "grep": pattern})
            search = [
                "curl",
                "-sfN",
                "--unix-socket",
                str(ours.socket),
                f"http://localhost/shoal/v1/cluster/logs?{query}",
            ]
            grep = ["grep", "-rhE", pattern, str(archive)]
            own, peer = interleaved_medians(ROUNDS, partial(_time_search, search), partial(_time_search, grep))
            yield (
                BenchResult(
                    name=f"log_search_{name}",
                    value=megabytes / own,
                    unit="MB/s",
                    peer="grep",
                    peer_value=megabytes / peer,
                )
            )
        growth = _memory_field(ours.main_pid, "VmHWM") - resident
        yield BenchResult(name="log_search_memory_growth", value=growth, unit="MB")


def _write_access_log(path: Path) -> None:
    bits = random.Random(1).getrandbits
    with path.open("w") as file:
        for number in range(LINES_PER_TASK):
            request = f'"{("GET", "POST")[bits(1)]} /api/items/{bits(20)} HTTP/1.1"'
            line = f"10.0.{bits(8)}.{bits(8)} {request} 200 {bits(12)} {bits(6)}ms request_id={bits(64):016x}\n"
            file.write(line if number % _RARE_LINE_INTERVAL else _RARE_LINE)


def _run_and_remove_tasks(ours: BenchDaemon, source: Path, archive: Path) -> None:
    mount = {"Type": "bind", "Source": str(source), "Target": "/access.log", "ReadOnly": True}
    container = {"Image": IMAGE, "Command": ["cat", "/access.log"], "Mounts": [mount]}
    mode = {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": TASKS}}
    ours.client.post("/services/create", {"Name": "web", "TaskTemplate": {"ContainerSpec": container}, "Mode": mode})

    def count_completed() -> int:
        return sum(task["Status"]["State"] == "complete" for task in ours.client.get("/tasks"))

    until(lambda: count_completed() == TASKS, "all tasks have written their logs", timeout=600)
    ours.client.delete("/services/web")
    until(lambda: len([*archive.glob("*/task.json")]) == TASKS, "all logs are archived")


def _time_search(command: Sequence[str]) -> float:
    """Return the seconds that the command takes. Raises RuntimeError if it misses more than the odd line that conmon has split."""
    started = time.perf_counter()
    found = subprocess.run(command, capture_output=True, check=True).stdout.count(b" after a timeout")
    seconds, expected = time.perf_counter() - started, TASKS * LINES_PER_TASK // _RARE_LINE_INTERVAL
    if not 0.95 * expected <= found <= expected:
        raise RuntimeError(f"{command[0]} found {found} of {expected} lines")
    return seconds


def _reset_peak_memory(pid: int) -> float:
    """Reset the process's peak resident size to the current one, and return it in MB."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return _memory_field(pid, "VmRSS")


def _memory_field(pid: int, name: str) -> float:
    (kibibytes,) = re.findall(rf"{name}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(kibibytes) * 1024 / 1e6
