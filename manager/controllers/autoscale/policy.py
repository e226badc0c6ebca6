"""Computes a service's desired replica count from its load, like the Kubernetes HorizontalPodAutoscaler. All functions are pure.

Scaling up is immediate, while scaling down waits for a stabilization window. Tasks that are not ready or have no metrics can only
dampen a change.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import ceil
from typing import NamedTuple

from common.model import Autoscale
from manager.state.scale import is_per_task_metric

TOLERANCE = 0.1  # relative deviation from the target that is ignored
CPU, MEMORY, CUSTOM_METRIC = "CPU", "memory", "number"  # CPU and memory are percentages
SCALE_UP_STEP = 4  # one step may add this many tasks, or double the count
_EPSILON = 1e-9


class TaskLoad(NamedTuple):
    """Holds one task's known metric values by name. A task that is not `ready` is not serving yet."""

    ready: bool
    used: Mapping[str, float] = {}


class Recommendation(NamedTuple):
    """Holds a recommended task count, its time in monotonic seconds, and the reason."""

    at: float
    tasks: int
    why: str = ""


def recommend_replicas(
    rule: Autoscale, count: int, loads: Sequence[TaskLoad], now: float, number: float | None = None
) -> Recommendation | None:
    """Return the highest recommendation across all metrics for a service with `count` tasks, or None if no metric is known.

    `number` is the value of the rule's custom metric, if that is shared and not per task.
    """
    common = bool(rule.url) and not is_per_task_metric(rule)
    targets = {CPU: rule.cpu, MEMORY: rule.memory, CUSTOM_METRIC: 0 if common else rule.per_task}
    targets = {name: target for name, target in targets.items() if target}
    found = []
    if common and number is not None:
        why = f"{rule.metric or rule.url} at {number:g}, wanted {rule.per_task:g} for each task"
        found.append(Recommendation(now, replicas_for_total(count, number / rule.per_task), why))
        if not count or not (number or rule.min):
            return found[0]  # the other metrics cannot show whether there is any work
    for name, target in targets.items():
        shares = [(load.ready, load.used.get(name)) for load in loads]
        if known := [share for ready, share in shares if ready and share is not None]:
            why = _format_reason(rule, name, sum(known) / len(known), target)
            found.append(Recommendation(now, replicas_for_average(count, target, shares), why))
    most = max(found, key=lambda wish: wish.tasks, default=None)
    if most and most.tasks < count and len(found) < len(targets) + common:
        return Recommendation(now, count)  # a missing metric might require all current tasks
    return most


def apply_scale_to_zero(
    rule: Autoscale, count: int, wish: Recommendation | None, visited: bool | None, now: float
) -> Recommendation | None:
    """Adjust a recommendation for a service that scales to zero unless its routes get requests or its custom metric is nonzero.

    `visited` is whether there were recent requests, or None if that is unknown.
    """
    if visited is False:
        return wish if rule.url else Recommendation(now, 0, "no requests to its web address")
    if wish and wish.tasks:
        return wish
    if visited and (wish or not count):
        return Recommendation(now, 1, "a request to its web address")
    return Recommendation(now, count)


def _format_reason(rule: Autoscale, name: str, average: float, target: float) -> str:
    if name == CUSTOM_METRIC:
        return f"{rule.metric or rule.url} at {average:g} for each task, wanted {target:g}"
    return f"{name} at {average:.0f}%, wanted {target}%"


def replicas_for_total(count: int, needed: float) -> int:
    """Return `needed` rounded up, or `count` if that is within the tolerance."""
    return count if count and abs(needed / count - 1) <= TOLERANCE else ceil(needed - _EPSILON)


def replicas_for_average(count: int, target: float, shares: Sequence[tuple[bool, float | None]]) -> int:
    """Return the task count that brings the average to `target`. `shares` holds (ready, value) for each task."""
    known = [share for ready, share in shares if ready and share is not None]
    missing = sum(ready and share is None for ready, share in shares)
    starting = sum(not ready for ready, _ in shares)
    more = sum(known) > target * len(known)
    tasks = len(known) + missing + (starting if more else 0)
    ratio = (sum(known) + (0 if more else missing * target)) / target / tasks
    if abs(ratio - 1) <= TOLERANCE or (ratio > 1) is not more:
        return count
    needed = ceil(ratio * tasks - _EPSILON)
    return max(needed, count) if more else min(needed, count)


def stabilize_recommendation(rule: Autoscale, count: int, wishes: Sequence[Recommendation]) -> Recommendation | None:
    """Return the count to scale to, given the recommendations in the stabilization window (newest last), or None to keep `count`."""
    newest, most = wishes[-1], max(wishes, key=lambda wish: wish.tasks)
    if newest.tasks > count:
        found = newest._replace(tasks=min(newest.tasks, max(2 * count, count + SCALE_UP_STEP)))
    else:
        found = most._replace(tasks=min(most.tasks, count))
    found = found._replace(tasks=min(max(found.tasks, rule.min), rule.max))
    return None if found.tasks == count else found
