"""Times every command of the client and the dashboard's main requests, on a small and a large input.

Each area is one table in `areas/`. table.py defines what a table can contain, seats.py starts its daemons, runner.py measures it,
and report.py prints the results. untimed.py lists the commands that no table has.
"""

from __future__ import annotations

import compileall
import re
import sys
import time

from bench.everyday.areas import all_areas
from bench.everyday.report import Measurement, format_json, format_progress, format_table
from bench.everyday.runner import measure_area
from bench.everyday.table import Sizes
from bench.figure import BenchResult
from tests.harness.daemon import REPO


def main(seed: int = 1, only: str = "", scale: float = 1, rounds: int = 0, json: bool = False) -> list[BenchResult]:
    """Measure the rows whose "AREA/NAME" matches `only`, and print them in a table of their own. Exit with 1 if any failed."""
    for package in ("cli", "common", "shoal"):
        compileall.compile_dir(REPO / package, quiet=1)  # as in an installation

    started_at = time.monotonic()
    measurements: list[Measurement] = []
    try:
        for area in all_areas(Sizes(scale)):
            for measurement in measure_area(area.select(re.compile(only)), seed, rounds):
                measurements.append(measurement)
                print(format_progress(measurement, time.monotonic() - started_at), file=sys.stderr, flush=True)
    finally:
        print(format_json(measurements) if json else format_table(measurements), flush=True)

    if not measurements:
        sys.exit(f"bench/run: no row matches --only {only}")
    if failed := sum(bool(measurement.failures) for measurement in measurements):
        sys.exit(f"bench/run: {failed} of {len(measurements)} rows failed")
    return []
