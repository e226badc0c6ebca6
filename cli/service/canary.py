"""Compares the canary tasks of an update with the tasks of the previous version."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from cli.api.client import DaemonClient
from cli.api.usage import TASKS, fetch_cluster_usage
from cli.show.table import render_table
from common.notation.times import timestamp_seconds
from common.text.sizes import format_binary_size

Task = dict[str, Any]
_TABLE_HEADER = ("VERSION", "TASKS", "FAILED", "RESTARTED", "CPU %", "MEMORY")


def format_canary_comparison(client: DaemonClient, service: dict[str, Any]) -> Iterator[str]:
    """Yield the lines of the comparison table, or nothing if the service has no canary."""
    if not (canary := service.get("Trial")):
        return
    tasks = client.get("/tasks", filters={"service": [service["ID"]]})
    current = client.get("/tasks", filters={"service": [service["ID"]], "_up-to-date": ["true"]})
    running = [task["ID"] for task in tasks if _is_running(task)]
    usage = fetch_cluster_usage(client, TASKS, running)[TASKS] if running else {}
    yield "Canary:"
    yield from (
        f" {line}"
        for line in render_table(
            canary_comparison_rows(tasks, {task["ID"] for task in current}, usage, canary["Since"])
        )
    )


def canary_comparison_rows(
    tasks: Sequence[Task], current: Collection[str], usage: Mapping[str, Sequence[float]], since: str
) -> list[tuple[str, ...]]:
    """Build the table rows. `current` holds the IDs of up-to-date tasks. Failures and restarts are counted from `since`."""
    new = [
        task
        for task in tasks
        if task["ID"] in current and timestamp_seconds(task["CreatedAt"]) >= timestamp_seconds(since)
    ]
    old = [task for task in tasks if task["ID"] not in current]
    return [
        _TABLE_HEADER,
        ("new", *_version_stats(new, usage, timestamp_seconds(since))),
        ("previous", *_version_stats(old, usage, timestamp_seconds(since))),
    ]


def _version_stats(tasks: Sequence[Task], usage: Mapping[str, Sequence[float]], since: float) -> tuple[str, ...]:
    """Return the cells for one version. CPU and memory are averages per task."""
    running = [task["ID"] for task in tasks if _is_running(task)]
    samples = [usage[id] for id in running if id in usage]
    cpu, memory = (sum(sample[index] for sample in samples) / len(samples) if samples else 0.0 for index in (0, 1))
    recent = [task for task in tasks if timestamp_seconds(task["Status"].get("Timestamp")) >= since]
    failed = sum(task["Status"]["State"] in ("failed", "rejected") for task in recent)
    cells = (f"{100 * cpu:.1f}%", format_binary_size(int(memory))) if samples else ("--", "--")
    return str(len(running)), str(failed), str(_count_restarts(tasks, since)), *cells


def _count_restarts(tasks: Sequence[Task], since: float) -> int:
    """Count the tasks that replaced a task of the same version."""
    count, slots = 0, set()
    for task in sorted(tasks, key=lambda task: timestamp_seconds(task["CreatedAt"])):
        slot = task.get("Slot") or task.get("NodeID")
        count += slot in slots and timestamp_seconds(task["CreatedAt"]) >= since
        slots.add(slot)
    return count


def _is_running(task: Task) -> bool:
    return bool(task["Status"]["State"] == task["DesiredState"] == "running")
