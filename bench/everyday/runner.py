"""Measures an area's rows. The columns take turns, so that all see the same load."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from bench.everyday.report import FLOOR, Measurement
from bench.everyday.seats import CommandFailed, CommandTimedOut, Seat, open_seat
from bench.everyday.table import TIME_LIMIT, Area, Column, Group, Once, Row, Step
from tests.harness.daemon import TMPFS_DIR

# A cycle is repeated up to this many rounds while it has taken less than this many seconds per row.
_SECONDS_BY_ROUNDS = {3: 0.6, 9: 0.35}
# Docker's client removes concurrently, which is faster than the daemons' own cleanup.
_CLEAN_UP = (
    "docker service ls -q | xargs -r docker service rm; docker ps -aq | xargs -r timeout 30 docker rm -f || true"
)


def measure_area(area: Area, seed: int, rounds: int) -> Iterator[Measurement]:
    """Yield a measurement for each row. If the area's daemons or its preparation fail, so do its remaining rows."""
    remaining = area.rows()
    if not remaining:
        return

    try:
        with TemporaryDirectory(prefix="shoal-everyday-", dir=TMPFS_DIR) as name, ExitStack() as stack:
            top = Path(name)
            _write_inputs(area, top / "inputs", seed)
            columns = [column for column in Column if any(column in row.commands for row in remaining)]
            seats = {column: stack.enter_context(open_seat(area, column, top)) for column in columns}

            for group in area.groups():
                for measurement in _measure_group(area.name, group, seats, rounds):
                    remaining.pop(0)
                    yield measurement
            _run_step(Step(_CLEAN_UP), seats)
    except Exception as error:  # noqa: BLE001 - the other areas still run
        yield Measurement(
            area.name, f"preparation or cleanup of {area.name}", failures={"step": str(error) or repr(error)}
        )
        for row in remaining:
            yield Measurement(area.name, row.name, failures={"step": "not run"})


def _write_inputs(area: Area, directory: Path, seed: int) -> None:
    directory.mkdir()
    for name, write in area.inputs.items():
        write(directory / name, Random(f"{seed}/{area.name}/{name}"))


def _measure_group(area: str, group: Group, seats: Mapping[Column, Seat], rounds: int) -> list[Measurement]:
    measurements = {row.name: Measurement(area, row.name, row.floor.name if row.floor else "") for row in group.rows}
    started_at = time.monotonic()
    completed = 0
    while True:
        for item in group.items:
            if isinstance(item, Row):
                _time_row(item, seats, measurements[item.name])
                continue
            try:
                _run_step(item, seats)
            except CommandFailed as error:
                if not group.rows:
                    raise
                measurements[group.rows[0].name].failures["step"] = str(error)
        completed += 1

        if isinstance(group, Once) or any(measurement.failures for measurement in measurements.values()):
            break
        if not _needs_another_round(completed, (time.monotonic() - started_at) / len(group.rows), rounds):
            break
    return list(measurements.values())


def _needs_another_round(completed: int, seconds_per_row: float, requested: int) -> bool:
    if requested:
        return completed < requested
    return any(completed < rounds and seconds_per_row < seconds for rounds, seconds in _SECONDS_BY_ROUNDS.items())


def _run_step(step: Step, seats: Mapping[Column, Seat]) -> None:
    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(seat.run_script, step.script) for column, seat in seats.items() if column in step.columns]
    for run in runs:
        run.result()


def _time_row(row: Row, seats: Mapping[Column, Seat], measurement: Measurement) -> None:
    for column in row.commands:
        if column is Column.DOCKER and measurement.exceeded_limit:
            continue
        try:
            _time_column(row, column, seats[column], measurement)
        except (CommandFailed, OSError) as error:
            if column is Column.DOCKER and isinstance(error, CommandTimedOut):
                measurement.exceeded_limit = row.docker_limit
            else:
                measurement.failures[column] = str(error)

    if row.floor:
        seat = seats[list(row.commands)[-1]]
        try:
            measurement.record(FLOOR, seat.time_command(row.floor.command, row.floor.check, row.stdin))
        except (CommandFailed, OSError) as error:
            measurement.failures[FLOOR] = str(error)


def _time_column(row: Row, column: Column, seat: Seat, measurement: Measurement) -> None:
    limit = row.docker_limit if column is Column.DOCKER else TIME_LIMIT
    seconds = seat.time_command(row.commands[column], row.check, row.stdin, limit, is_endless=row.is_endless)
    if row.verify and column not in measurement.seconds:
        seat.run_script(row.verify)
    measurement.record(column, seconds)
