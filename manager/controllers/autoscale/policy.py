"""Computes a service's desired replica count from its load, like the Kubernetes HorizontalPodAutoscaler. All functions are pure.

Scaling up is immediate, while scaling down waits for a stabilization window. Tasks that are not ready or have no metrics can only
dampen a change.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil
from typing import NamedTuple

from common.masking import mask_url_query
from common.model import Autoscale
from common.specs.autoscale import is_per_task_metric

TOLERANCE = 0.1  # relative deviation from the target that is ignored
CPU, MEMORY, CUSTOM_METRIC = "CPU", "memory", "number"  # CPU and memory are percentages
SCALE_UP_STEP = 4  # one step may add this many tasks, or double the count
_EPSILON = 1e-9


class TaskLoad(NamedTuple):
    """Holds one task's known metric values by name. A task that is not `ready` is not serving yet."""

    ready: bool
    used: Mapping[str, float] = {}


class ScaleRecommendation(NamedTuple):
    """Holds a recommended task count, its time in monotonic seconds, and the reason."""

    at: float
    tasks: int
    reason: str = ""


def recommend_replicas(
    rule: Autoscale, count: int, loads: Sequence[TaskLoad], now: float, metric: float | None = None
) -> ScaleRecommendation | None:
    """Return the highest recommendation across all metrics for a service with `count` tasks, or None if no metric is known.

    `metric` is the value of the rule's shared custom metric. Per-task metrics are in `loads` instead.
    """
    is_shared = bool(rule.url) and not is_per_task_metric(rule)
    targets = {CPU: rule.cpu, MEMORY: rule.memory, CUSTOM_METRIC: 0 if is_shared else rule.per_task}
    targets = {name: target for name, target in targets.items() if target}
    proposals = []
    if is_shared and metric is not None:
        reason = f"{rule.metric or mask_url_query(rule.url)} at {metric:g}, target {rule.per_task:g} per task"
        proposals.append(ScaleRecommendation(now, replicas_for_total(count, metric / rule.per_task), reason))
        if not count or not (metric or rule.min):
            return proposals[0]  # the other metrics cannot show whether there is any work
    for name, target in targets.items():
        samples = [(load.ready, load.used.get(name)) for load in loads]
        if values := [value for ready, value in samples if ready and value is not None]:
            reason = _format_reason(rule, name, sum(values) / len(values), target)
            proposals.append(ScaleRecommendation(now, replicas_for_average(count, target, samples), reason))
    highest = max(proposals, key=lambda proposal: proposal.tasks, default=None)
    if highest and highest.tasks < count and len(proposals) < len(targets) + is_shared:
        return ScaleRecommendation(now, count)  # a missing metric might require all current tasks
    return highest


def apply_scale_to_zero(
    rule: Autoscale, count: int, proposal: ScaleRecommendation | None, has_requests: bool | None, now: float
) -> ScaleRecommendation | None:
    """Adjust a recommendation for a service that can scale to zero.

    The service stays up while its routes get requests or its custom metric is nonzero. `has_requests` is whether there were recent
    requests, or None if that is unknown.
    """
    if has_requests is False:
        return proposal if rule.url else ScaleRecommendation(now, 0, "no recent web requests")
    if proposal and proposal.tasks:
        return proposal
    if has_requests and (proposal or not count):
        return ScaleRecommendation(now, 1, "web request received")
    return ScaleRecommendation(now, count)


def _format_reason(rule: Autoscale, name: str, average: float, target: float) -> str:
    if name == CUSTOM_METRIC:
        return f"{rule.metric or mask_url_query(rule.url)} at {average:g} per task, target {target:g}"
    return f"{name} at {average:.0f}%, target {target}%"


def replicas_for_total(count: int, needed: float) -> int:
    """Return `needed` rounded up, or `count` if the two differ by at most TOLERANCE."""
    return count if count and abs(needed / count - 1) <= TOLERANCE else ceil(needed - _EPSILON)


def replicas_for_average(count: int, target: float, samples: Sequence[tuple[bool, float | None]]) -> int:
    """Return the task count that brings the average to `target`. `samples` holds (ready, value) for each task."""
    values = [value for ready, value in samples if ready and value is not None]
    missing = sum(ready and value is None for ready, value in samples)
    starting = sum(not ready for ready, _ in samples)
    scale_up = sum(values) > target * len(values)
    tasks = len(values) + missing + (starting if scale_up else 0)
    ratio = (sum(values) + (0 if scale_up else missing * target)) / target / tasks
    if abs(ratio - 1) <= TOLERANCE or (ratio > 1) is not scale_up:
        return count
    needed = ceil(ratio * tasks - _EPSILON)
    return max(needed, count) if scale_up else min(needed, count)


def stabilize_recommendation(
    rule: Autoscale, count: int, history: Sequence[ScaleRecommendation]
) -> ScaleRecommendation | None:
    """Return the count to scale to, given the recommendations in the stabilization window (newest last), or None to keep `count`."""
    newest, highest = history[-1], max(history, key=lambda entry: entry.tasks)
    if newest.tasks > count:
        result = newest._replace(tasks=min(newest.tasks, max(2 * count, count + SCALE_UP_STEP)))
    else:
        result = highest._replace(tasks=min(highest.tasks, count))
    result = result._replace(tasks=min(max(result.tasks, rule.min), rule.max))
    return None if result.tasks == count else result
