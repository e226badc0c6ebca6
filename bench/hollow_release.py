"""Compares the time of `hollow`, and its manager's CPU time per task and memory, with those of an earlier release.

The release is exported from the repository's history and runs its own copy of the benchmark. Runs of the two alternate, so that
both see the same load.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

from bench.figure import BenchResult
from bench.hollow import REPO, format_count

RELEASE = "bd34eae9"  # version 0.3.0
ROUNDS = 3


def main(nodes: int = 1000, tasks: int = 30_000) -> list[BenchResult]:
    with tempfile.TemporaryDirectory(prefix="shoal-release-") as name:
        _export_release(Path(name))
        rounds = [[_run_hollow(tree, nodes, tasks) for tree in (REPO, Path(name))] for _ in range(ROUNDS)]

    def compare(name: str, figure: str, unit: str, scale: float = 1) -> BenchResult:
        current, released = (median(run[figure] for run in runs) * scale for runs in zip(*rounds, strict=True))
        return BenchResult(name=name, value=current, unit=unit, peer=RELEASE, peer_value=released)

    return [
        compare("all_tasks_running_s", f"tasks_{format_count(tasks)}_{format_count(nodes)}_s", "s"),
        compare("manager_cpu_per_task_us", "manager_work_s", "µs", 1e6 / tasks),
        compare("manager_mb", "manager_mb", "MB"),
    ]


def _export_release(directory: Path) -> None:
    archive = subprocess.run(["git", "archive", RELEASE], cwd=REPO, capture_output=True, check=False)
    if archive.returncode:
        raise SystemExit(f"cannot export commit {RELEASE}: run this benchmark in a Git clone with full history")
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)


def _run_hollow(tree: Path, nodes: int, tasks: int) -> dict[str, float]:
    """Run the benchmark of a source tree, and return its figures by name."""
    command = [sys.executable, "bench/run", "hollow", "--json", f"--nodes={nodes}", f"--tasks={tasks}"]
    with subprocess.Popen(command, cwd=tree, stdout=subprocess.PIPE) as process:
        try:
            output, _ = process.communicate()
        finally:
            process.send_signal(signal.SIGINT)  # if this process is interrupted, let the run stop its manager
    if process.returncode:
        raise RuntimeError(f"bench/run hollow failed in {tree} with exit code {process.returncode}")
    return {figure["name"]: figure["value"] for figure in map(json.loads, output.splitlines())}
