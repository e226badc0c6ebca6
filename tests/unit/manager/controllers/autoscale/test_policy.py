"""Tests the replica counts that the autoscaler recommends, partly with examples from the Kubernetes manual."""

import pytest
from msgspec.structs import replace

from common.model import SECOND, Autoscale
from manager.controllers.autoscale.policy import (
    CPU,
    CUSTOM_METRIC,
    MEMORY,
    ScaleRecommendation,
    TaskLoad,
    recommend_replicas,
    replicas_for_average,
    stabilize_recommendation,
)

RULE = Autoscale(min=1, max=20, cpu=50)


def task_loads(*shares: float | None, starting: int = 0) -> list[tuple[bool, float | None]]:
    return [*((True, share) for share in shares), *([(False, None)] * starting)]


@pytest.mark.parametrize(
    ("shares", "starting", "expected"),
    [
        ((200.0,), 0, 2),  # twice the target doubles the tasks
        ((50.0, 50.0), 0, 1),
        ((109.0, 109.0), 0, 2),  # within the tolerance
        ((91.0, 91.0), 0, 2),
        ((150.0, 150.0, 150.0), 0, 5),
        ((200.0, 200.0), 2, 4),  # starting tasks will take their share
        ((400.0, 400.0), 2, 8),
        ((130.0, None), 0, 2),  # scaling up: a missing metric counts as idle
        ((50.0, 50.0, 50.0, None), 0, 3),  # scaling down: it counts as on target
        ((10.0, None), 0, 2),
        ((0.0, 0.0), 2, 0),
    ],
)
def test_replica_count_brings_average_load_to_target(
    shares: tuple[float | None, ...], starting: int, expected: int
) -> None:
    assert replicas_for_average(len(shares) + starting, 100, task_loads(*shares, starting=starting)) == expected


def test_metric_with_highest_recommendation_wins() -> None:
    rule = Autoscale(max=10, cpu=50, memory=50)
    both = TaskLoad(ready=True, used={CPU: 25, MEMORY: 150})
    assert recommend_replicas(rule, 2, [both, both], 7) == ScaleRecommendation(7, 6, "memory at 150%, target 50%")


def test_missing_metrics_never_cause_scale_down() -> None:
    rule = Autoscale(max=10, cpu=50, memory=50)
    assert recommend_replicas(rule, 2, [TaskLoad(ready=True), TaskLoad(ready=False)], 0) is None
    idle, busy = TaskLoad(ready=True, used={CPU: 1}), TaskLoad(ready=True, used={CPU: 100})
    assert [
        recommendation.tasks
        for load in (idle, busy)
        if (recommendation := recommend_replicas(rule, 2, [load, load], 0))
    ] == [2, 4]


def test_scale_up_is_immediate_but_limited_to_double_or_four_more() -> None:
    assert stabilize_recommendation(
        RULE, 1, [ScaleRecommendation(0, 1), ScaleRecommendation(10, 9, "busy")]
    ) == ScaleRecommendation(10, 5, "busy")
    assert stabilize_recommendation(
        RULE, 8, [ScaleRecommendation(0, 8), ScaleRecommendation(10, 30)]
    ) == ScaleRecommendation(10, 16)
    assert stabilize_recommendation(RULE, 16, [ScaleRecommendation(10, 30)]) == ScaleRecommendation(10, 20)


def test_scale_down_uses_highest_recommendation_in_stabilization_window() -> None:
    assert stabilize_recommendation(RULE, 8, [ScaleRecommendation(0, 8), ScaleRecommendation(10, 2)]) is None
    assert stabilize_recommendation(
        RULE, 8, [ScaleRecommendation(0, 5, "less"), ScaleRecommendation(10, 2)]
    ) == ScaleRecommendation(0, 5, "less")
    assert stabilize_recommendation(RULE, 8, [ScaleRecommendation(0, 0)]) == ScaleRecommendation(0, 1)


def test_stabilization_window_defaults_to_five_minutes() -> None:
    assert Autoscale().down_after == 300 * SECOND


QUEUE_RULE = Autoscale(min=0, max=10, url="http://queue:8080/length", per_task=20)


@pytest.mark.parametrize(
    ("metric", "count", "expected"),
    [(0, 3, 0), (0, 0, 0), (1, 0, 1), (95, 0, 5), (100, 5, 5), (109, 5, 5), (121, 5, 7), (20, 5, 1), (None, 5, None)],
)
def test_external_metric_is_divided_by_per_task_target(metric: float | None, count: int, expected: int | None) -> None:
    recommendation = recommend_replicas(QUEUE_RULE, count, [TaskLoad(ready=True)] * count, 0, metric)
    assert (recommendation and recommendation.tasks) == expected


def test_zero_external_metric_scales_to_zero_regardless_of_cpu() -> None:
    busy = [TaskLoad(ready=True, used={CPU: 100})] * 2
    for rule, metric, expected in (
        (replace(QUEUE_RULE, cpu=50), 0, 0),
        (replace(QUEUE_RULE, cpu=50, min=1), 0, 4),
        (replace(QUEUE_RULE, cpu=50), 1, 4),
    ):
        recommendation = recommend_replicas(rule, 2, busy, 0, metric)
        assert recommendation
        assert recommendation.tasks == expected


def test_custom_metric_can_be_reported_per_task() -> None:
    rule = Autoscale(max=10, url="http://localhost/metrics", metric="jobs", per_task=5)
    loads = [TaskLoad(ready=True, used={CUSTOM_METRIC: 10}), TaskLoad(ready=True, used={CUSTOM_METRIC: 20})]
    assert recommend_replicas(rule, 2, loads, 0) == ScaleRecommendation(0, 6, "jobs at 15 per task, target 5")
