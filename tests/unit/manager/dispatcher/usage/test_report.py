"""Tests building a node's per-service usage report from its counters."""

from worker.agent.status.usage import build_usage_report
from worker.engine.resource_usage import DiskSpace, UsageCounters, UsageSample

SECOND = 10**9


def test_task_usage_is_summed_per_service_and_new_tasks_start_at_zero() -> None:
    before = UsageSample(
        100.0, UsageCounters(0, 5), {"t1": UsageCounters(0, 1, 1000), "t2": UsageCounters(9 * SECOND, 1, 9000)}
    )
    tasks = {
        "t1": UsageCounters(10 * SECOND, 7, 11000),
        "t2": UsageCounters(5 * SECOND, 7, 5000),  # restarted
        "t3": UsageCounters(5 * SECOND, 7, 1000),
        "other": UsageCounters(SECOND, 7),
    }
    now = UsageSample(110.0, UsageCounters(15 * SECOND, 50), tasks, DiskSpace(77, 23))
    report = build_usage_report(300, before, now, {"t1": "web", "t2": "web", "t3": "db"})
    assert report.node == (1.5, 50, 77)
    assert report.services == {"web": (1.5, 14, 1500), "db": (0.5, 7, 100)}
