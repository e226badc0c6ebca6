"""Tests the table that compares an update's canary tasks with the other tasks."""

from typing import Any

from cli.service.canary import canary_comparison_rows

SINCE = "2026-01-01T00:01:00Z"


def task(id: str, slot: int, minute: int, state: str = "running") -> dict[str, Any]:
    timestamp = f"2026-01-01T00:0{minute}:00Z"
    desired_state = "running" if state == "running" else "shutdown"
    return {
        "ID": id,
        "Slot": slot,
        "CreatedAt": timestamp,
        "DesiredState": desired_state,
        "Status": {"State": state, "Timestamp": timestamp},
    }


def test_rows_show_tasks_failures_and_mean_usage_per_version() -> None:
    tasks = [
        task("a", 1, 0, "failed"),
        task("b", 1, 2, "failed"),
        task("c", 1, 3),
        task("d", 2, 0),
        task("e", 3, 0),
    ]
    usage = {"c": [0.5, 2 << 20], "d": [0.1, 1 << 20], "e": [0.3, 3 << 20]}
    assert canary_comparison_rows(tasks, {"b", "c"}, usage, SINCE)[1:] == [
        ("new", "1", "1", "1", "50.0%", "2MiB"),
        ("previous", "2", "0", "0", "20.0%", "2MiB"),
    ]
    assert canary_comparison_rows(tasks[:1], set(), {}, SINCE)[2] == ("previous", "0", "0", "0", "--", "--")
