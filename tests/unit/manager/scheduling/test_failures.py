"""Tests the count of recent task failures per service and node."""

from datetime import UTC, datetime

from msgspec.structs import replace

from common.model import Task, TaskState, TaskStatus
from manager.scheduling.scheduler.pending import FAILURE_THRESHOLD, FAILURE_WINDOW, RecentTaskFailures

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def failed_task(number: int, node: str = "n") -> Task:
    status = TaskStatus(state=TaskState.FAILED, timestamp=NOW)
    return Task(id=f"t{number}", service_id="web", node_id=node, status=status)


def test_node_is_flagged_temporarily_after_repeated_failures() -> None:
    failures = RecentTaskFailures(failed_task(number) for number in range(FAILURE_THRESHOLD))
    failures.apply_change(None, failed_task(FAILURE_THRESHOLD, "other"))
    assert failures.faulty_nodes("web", NOW) == {"n"}
    assert failures.faulty_nodes("db", NOW) == frozenset()
    assert failures.faulty_nodes("web", NOW + FAILURE_WINDOW) == frozenset()


def test_deleted_task_no_longer_counts_as_a_failure() -> None:
    failures = RecentTaskFailures()
    running = replace(failed_task(0), status=TaskStatus(state=TaskState.RUNNING))
    failures.apply_change(running, failed_task(0))
    for number in range(1, FAILURE_THRESHOLD):
        failures.apply_change(None, failed_task(number))
    assert failures.faulty_nodes("web", NOW) == {"n"}
    failures.apply_change(failed_task(0), None)
    assert failures.faulty_nodes("web", NOW) == frozenset()
    for number in range(1, FAILURE_THRESHOLD):
        failures.apply_change(failed_task(number), None)
    assert failures.faulty_nodes("web", NOW) == frozenset()
